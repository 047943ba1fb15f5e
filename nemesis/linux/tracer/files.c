/* The calls that change or report the times of files, other than writes. See file_times.c. */
#include "calls.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/sysmacros.h>
#include <sys/un.h>
#include <unistd.h>

#define SELF "/proc/self/"
#define OWN_DESCRIPTORS "/dev/fd/"

void read_string(pid_t tid, uint64_t address, char *into, size_t space) {
  size_t size = 0;
  while (address != 0 && size < space - 1 && memchr(into, '\0', size) == NULL) {
    size_t part = PAGE_SIZE - (address + size) % PAGE_SIZE; /* the next page may not be mapped */
    if (part > space - 1 - size) part = space - 1 - size;
    if (!read_memory(tid, address + size, into + size, part)) break;
    size += part;
  }
  into[size] = '\0';
}

static struct location locate_name(pid_t tid, int directory, const char *name) {
  struct location at = {.is_descriptor = *name == '\0'};
  if (strncmp(name, SELF, strlen(SELF)) == 0)
    snprintf(at.path, sizeof at.path, "/proc/%d/%s", tid, name + strlen(SELF));
  else if (strncmp(name, OWN_DESCRIPTORS, strlen(OWN_DESCRIPTORS)) == 0)
    snprintf(at.path, sizeof at.path, "/proc/%d/fd/%s", tid, name + strlen(OWN_DESCRIPTORS));
  else if (*name == '/' || directory == AT_FDCWD)
    snprintf(at.path, sizeof at.path, "/proc/%d/%s/%s", tid, *name == '/' ? "root" : "cwd", name);
  else snprintf(at.path, sizeof at.path, "/proc/%d/fd/%d%s%s", tid, directory, at.is_descriptor ? "" : "/", name);
  return at;
}

struct location locate_argument(struct thread *thread, position directory, position path) {
  char name[PATH_MAX] = "";
  read_string(thread->tid, arg(thread, path), name, sizeof name);
  return locate_name(thread->tid, directory != 0 ? (int)arg(thread, directory) : AT_FDCWD, name);
}

struct location locate(struct thread *thread) {
  return locate_argument(thread, thread->call.type->directory, thread->call.type->path);
}

/* Returns the name of an open file with symbolic links resolved. */
static struct location locate_open_file(pid_t tid, int descriptor) {
  char name[PATH_MAX] = "";
  struct location link = locate_name(tid, descriptor, "");
  return readlink(link.path, name, sizeof name - 1) > 0 ? locate_name(tid, AT_FDCWD, name) : link;
}

/* Returns the status of the file that a call names; st_mode is 0 if there is none. */
struct stat named_file(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  struct location at = locate(thread);
  bool is_on_link = !at.is_descriptor && (type->is_on_link || arg(thread, type->flags) & AT_SYMLINK_NOFOLLOW);
  struct stat file;
  return (is_on_link ? lstat : stat)(at.path, &file) == 0 ? file : (struct stat){0};
}

static void stamp_parent(struct location at) {
  struct stat directory;
  if (stat(dirname(at.path), &directory) == 0) stamp_file(&directory, FILE_CONTENT);
}

static void stamp_creation(const struct thread *thread, struct location at) {
  struct stat file;
  assign_owner(thread, at);
  if (lstat(at.path, &file) == 0) stamp_file(&file, FILE_CREATION);
  stamp_parent(at);
}

bool is_log(const struct stat *file) {
  static struct stat log;
  if (log.st_mode == 0 && fstat(STDERR_FILENO, &log) != 0) return false;
  return file->st_ino == log.st_ino && file->st_dev == log.st_dev;
}

static int64_t leave_on_success(struct thread *thread, int64_t result) {
  return result < 0 ? result : thread->call.type->leave(thread, result);
}

/* Some Antithesis SDKs empty their output file in each process, or never flush it. So the file that the harness has
 * chosen (harness/clusters/real/machines.py) is append-only, and has a block size at which glibc does not buffer. */
#define ASSERTIONS_PATTERN "/proc/*/root//dev/*/*-assertions.jsonl"
static struct stat assertions; /* st_mode is 0 until a program has opened it */

static bool names_assertions(struct thread *thread) {
  return fnmatch(ASSERTIONS_PATTERN, locate(thread).path, FNM_PATHNAME) == 0;
}

static bool is_assertions(const struct stat *file) {
  return assertions.st_mode != 0 && file->st_ino == assertions.st_ino && file->st_dev == assertions.st_dev;
}

/* Appends an empty line in place of an ftruncate. That shows the harness a writer that does not buffer: Go's SDK. */
static bool skip_truncation(struct thread *thread) {
  if (thread->call.type->number != SYS_ftruncate || assertions.st_mode == 0) return false;
  struct stat file = named_file(thread);
  struct duplicate *output = is_assertions(&file) ? share_descriptor(thread, arg(thread, 1)) : NULL;
  bool is_written = output != NULL && write(output->copy, "\n", 1) == 1;
  release_duplicate(output);
  if (is_written) complete_call(thread, 0);
  return is_written;
}

void perform_on_file(struct thread *thread) {
  if (skip_truncation(thread)) return;
  thread->call.is_file_access = true;
  stop_after_call(thread, leave_on_success);
}

/* For a call that may change which file a name refers to. */
void perform_on_name(struct thread *thread) {
  position flags = thread->call.type->file_flags;
  thread->call.file = named_file(thread);
  /* A server's output is usually a pipe, which `> /dev/stderr` does not empty. */
  if (flags != 0 && (is_log(&thread->call.file) || (arg(thread, flags) & O_CREAT && names_assertions(thread))))
    replace_arg(thread, flags, (arg(thread, flags) & ~O_TRUNC) | O_APPEND);
  perform_on_file(thread);
}

/* -- reading times ------------------------------------------------------------------------------------------------ */

int64_t leave_stat(struct thread *thread, int64_t result) {
  uint64_t output = arg(thread, thread->call.type->data);
  struct stat file;
  if (!read_memory(thread->tid, output, &file, sizeof file)) return result;
  struct file_times times = times_of(&file);
  file.st_atim = times.accessed;
  file.st_mtim = times.modified;
  file.st_ctim = times.changed;
  if (hides_kernel) file.st_blksize = PAGE_SIZE; /* libraries buffer this much */
  if (is_assertions(&file)) file.st_blksize = 1;
  file.st_dev = visible_device(thread, &file);
  if (is_container) {
    struct owner owner = owner_of(thread, locate(thread).path, file.st_mode);
    file.st_uid = owner.user;
    file.st_gid = owner.group;
  }
  write_memory(thread->tid, output, &file, sizeof file);
  return result;
}

static struct statx_timestamp to_timestamp(struct timespec time) {
  return (struct statx_timestamp){.tv_sec = time.tv_sec, .tv_nsec = time.tv_nsec};
}

int64_t leave_statx(struct thread *thread, int64_t result) {
  uint64_t output = arg(thread, thread->call.type->data);
  struct statx file;
  if (!read_memory(thread->tid, output, &file, sizeof file)) return result;
  /* The kernel may leave out times that were not requested. */
  struct statx_timestamp modified = file.stx_mask & STATX_MTIME ? file.stx_mtime : file.stx_btime;
  struct stat status = {
      .st_dev = makedev(file.stx_dev_major, file.stx_dev_minor),
      .st_ino = file.stx_ino,
      .st_mode = file.stx_mode,
      .st_mtim = {modified.tv_sec, modified.tv_nsec},
      .st_ctim = {file.stx_mask & STATX_CTIME ? file.stx_ctime.tv_sec : NEVER, file.stx_ctime.tv_nsec},
  };
  struct file_times times = times_of(&status);
  dev_t device = visible_device(thread, &status);
  file.stx_dev_major = major(device);
  file.stx_dev_minor = minor(device);
  if (hides_kernel) file.stx_blksize = PAGE_SIZE;
  file.stx_atime = to_timestamp(times.accessed);
  file.stx_mtime = to_timestamp(times.modified);
  file.stx_ctime = to_timestamp(times.changed);
  file.stx_btime = to_timestamp(times.created);
  if (is_container) {
    struct owner owner = owner_of(thread, locate(thread).path, file.stx_mode);
    file.stx_uid = owner.user;
    file.stx_gid = owner.group;
  }
  write_memory(thread->tid, output, &file, sizeof file);
  return result;
}

/* -- changing them ------------------------------------------------------------------------------------------------ */

int open_flags(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  int flags = type->number == SYS_creat ? O_WRONLY | O_CREAT | O_TRUNC : arg(thread, type->file_flags);
  if (type->data != 0) read_memory(thread->tid, arg(thread, type->data), &flags, sizeof flags);
  return flags;
}

int64_t leave_open(struct thread *thread, int64_t result) {
  int flags = open_flags(thread);
  struct stat file;
  if (!stat_descriptor(thread, result, &file) || !S_ISREG(file.st_mode)) return result;
  if (flags & O_CREAT && names_assertions(thread)) assertions = file;
  bool is_new_name = flags & O_CREAT && thread->call.file.st_mode == 0;
  if (is_new_name) stamp_creation(thread, locate_open_file(thread->tid, result));
  if (is_new_name || (flags & O_TMPFILE) == O_TMPFILE) stamp_file(&file, FILE_CREATION);
  else if (flags & O_TRUNC) stamp_file(&file, FILE_CONTENT);
  return result;
}

int64_t leave_create(struct thread *thread, int64_t result) {
  stamp_creation(thread, locate(thread));
  return result;
}

int64_t leave_unix_bind(struct thread *thread, int64_t result) {
  struct {
    struct sockaddr_un address;
    char end;
  } given = {0};
  uint32_t size = arg(thread, 3);
  if (result != 0 || size > sizeof given.address || !read_memory(thread->tid, arg(thread, 2), &given, size))
    return result;
  if (given.address.sun_family != AF_UNIX || given.address.sun_path[0] == '\0') return result;
  struct location at = locate_name(thread->tid, AT_FDCWD, given.address.sun_path);
  stamp_creation(thread, at);
  report_creation(thread, at);
  return result;
}

int64_t leave_remove(struct thread *thread, int64_t result) {
  stamp_file(&thread->call.file, FILE_STATUS);
  stamp_parent(locate(thread));
  return result;
}

/* For link and rename. */
int64_t leave_link(struct thread *thread, int64_t result) {
  const struct call_type *type = thread->call.type;
  struct stat file = named_file(thread);
  if (file.st_ino == thread->call.file.st_ino) return result; /* a rename onto the same file does nothing */
  stamp_file(&file, FILE_STATUS);
  if (type->old_path != 0) stamp_parent(locate_argument(thread, type->old_directory, type->old_path));
  return leave_remove(thread, result);
}

int64_t leave_resize(struct thread *thread, int64_t result) {
  struct stat file = named_file(thread);
  stamp_file(&file, FILE_CONTENT);
  return result;
}

int64_t leave_chmod(struct thread *thread, int64_t result) {
  struct stat file = named_file(thread);
  stamp_file(&file, FILE_STATUS);
  return result;
}

/* The kernel has stored the times that the program gave. Only "now" differs. */
int64_t leave_utime(struct thread *thread, int64_t result) {
  uint64_t input = arg(thread, thread->call.type->data);
  struct timespec given[2] = {0};
  if (input == 0) given[0].tv_nsec = given[1].tv_nsec = UTIME_NOW;
  else if (thread->call.type->unit == TIMESPEC) read_memory(thread->tid, input, given, sizeof given);
  if (given[0].tv_nsec == UTIME_OMIT && given[1].tv_nsec == UTIME_OMIT) return result;
  struct stat file = named_file(thread);
  struct file_times *times = stamp_file(&file, FILE_STATUS);
  if (times == NULL) return result;
  if (given[0].tv_nsec != UTIME_OMIT) times->accessed = given[0].tv_nsec == UTIME_NOW ? times->changed : file.st_atim;
  if (given[1].tv_nsec != UTIME_OMIT) times->modified = given[1].tv_nsec == UTIME_NOW ? times->changed : file.st_mtim;
  return result;
}
