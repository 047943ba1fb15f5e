/* Reports each change of a host's data directory or volumes to the simulator, which keeps the journal for a power loss.
 *
 * The simulator learns of a change before and after the kernel makes it, and no other thread runs in between. It may
 * fail the call, or hold the thread afterwards.
 */
#include "sockets.h"

#include <fcntl.h>
#include <libgen.h>
#include <linux/fs.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#define DIRECTORIES_MAX 64

static struct {
  char *path;
  size_t length;
} directories[DIRECTORIES_MAX];
static int directory_count;

/* The path may have symbolic links, as /var/run in many images. */
void add_disk_directory(const char *path) {
  errno = E2BIG;
  char *real = directory_count < DIRECTORIES_MAX ? realpath(path, NULL) : NULL;
  if (real == NULL) fail("follow the changes of a directory");
  directories[directory_count].path = real;
  directories[directory_count++].length = strlen(real);
}

bool has_disk(void) { return directory_count > 0; }

/* Replaces the start of a path with the number of its directory, of which a later one may be inside an earlier one. */
static bool move_to_disk(char *path) {
  for (int i = directory_count - 1; i >= 0; i--) {
    size_t length = directories[i].length;
    if (strncmp(path, directories[i].path, length) != 0 || (path[length] != '/' && path[length] != '\0')) continue;
    memmove(path + 1, path + length, strlen(path + length) + 1);
    *path = '0' + i;
    return true;
  }
  return false;
}

/* The next two return whether the file is in one of these directories. */

static bool describe_descriptor(struct thread *thread, int descriptor, struct disk_call *call) {
  snprintf(call->source, sizeof call->source, "/proc/%d/fd/%d", thread->tid, descriptor);
  return readlink(call->source, call->path, sizeof call->path - 1) > 0 && move_to_disk(call->path);
}

static bool describe_name(struct location at, bool follows_link, char path[PATH_MAX]) {
  if (!follows_link || realpath(at.path, path) == NULL) {
    struct location parent = at;
    if (realpath(dirname(parent.path), path) == NULL) return false;
    snprintf(path + strlen(path), PATH_MAX - strlen(path), "/%s", basename(at.path));
  }
  return move_to_disk(path);
}

static bool describe_write(struct thread *thread, struct disk_call *call) {
  const struct call_type *type = thread->call.type;
  struct buffers buffers;
  struct stat file;
  if (type->perform == perform_sendfile) buffers.size = arg(thread, 4);
  else if (find_buffers(thread, &buffers) != 0) return false;
  int copy = copy_descriptor(thread, arg(thread, 1));
  bool is_file = fstat(copy, &file) == 0 && S_ISREG(file.st_mode);
  bool has_offset = type->offset != 0 && (int64_t)arg(thread, type->offset) != -1;
  bool appends = fcntl(copy, F_GETFL) & O_APPEND || arg(thread, type->file_flags) & RWF_APPEND;
  call->offset = appends ? file.st_size : has_offset ? (int64_t)arg(thread, type->offset) : lseek(copy, 0, SEEK_CUR);
  call->size = buffers.size;
  close(copy);
  return is_file && call->size > 0 && call->offset >= 0;
}

static bool describe_change(struct thread *thread, const char *effect, struct disk_call *call) {
  const struct call_type *type = thread->call.type;
  bool follows_link = type->leave == leave_open || type->leave == leave_resize;
  bool is_inside = type->path != 0 ? describe_name(locate(thread), follows_link, call->path)
                                   : describe_descriptor(thread, arg(thread, 1), call);
  if (!is_inside) return false;
  strcpy(call->name, effect);
  if (type->old_path != 0) {
    call->flags = type->number == SYS_renameat2 ? (unsigned)arg(thread, 5) : 0;
    return describe_name(locate_argument(thread, type->old_directory, type->old_path), false, call->source);
  }
  if (type->number == SYS_fallocate) {
    call->flags = (int)arg(thread, 2);
    call->size = arg(thread, 3) + arg(thread, 4);
  } else if (type->leave == leave_resize) {
    call->size = arg(thread, 2);
  }
  return strcmp(effect, "write") == 0 ? describe_write(thread, call) : call->size >= 0;
}

static int64_t consult(struct thread *thread, struct disk_call *call) {
  bool is_held;
  call->tid = thread->tid;
  int64_t result = report_disk_call(call, &is_held);
  if (is_held) hold(thread);
  return result;
}

/* Before a call is performed. Returns whether the simulator has failed it. */
bool begin_disk_change(struct thread *thread) {
  const char *effect = has_disk() && !thread->call.is_retry ? effect_of(thread) : NULL;
  if (effect == NULL || strcmp(effect, "sync") == 0) return false;
  struct disk_call call = {0};
  if (!describe_change(thread, effect, &call)) return false;
  int64_t error = consult(thread, &call);
  if (error != 0) complete_call(thread, error);
  thread->call.changes_disk = error == 0;
  return error != 0;
}

void end_disk_change(struct thread *thread, int64_t result) {
  consult(thread, &(struct disk_call){.name = "end", .size = result});
}

/* For a name that a call has created as a side effect. */
void report_creation(struct thread *thread, struct location at) {
  struct disk_call call = {.name = "link"};
  if (has_disk() && describe_name(at, false, call.path) && consult(thread, &call) == 0) end_disk_change(thread, 0);
}

/* Returns whether the simulator takes over a sync. It then holds the thread, and may replace the result. */
bool sync_disk(struct thread *thread, int64_t *result) {
  if (!has_disk()) return false;
  struct disk_call call = {.name = "sync", .size = draw_sync_ns()};
  unsigned number = thread->call.type->number;
  if (number == SYS_sync || number == SYS_syncfs) strcpy(call.name, "sync all");
  else if (!describe_descriptor(thread, arg(thread, 1), &call)) return false;
  int64_t error = consult(thread, &call);
  if (error != 0) *result = error;
  return true;
}

/* Writes through a shared mapping cannot be followed. */
void perform_mmap(struct thread *thread) {
  int protection = arg(thread, 3), flags = arg(thread, 4), descriptor = arg(thread, 5);
  struct disk_call call = {.name = "mmap"};
  thread->call.is_file_access = true;
  if (has_disk() && protection & PROT_WRITE && !(flags & MAP_ANONYMOUS) &&
      describe_descriptor(thread, descriptor, &call))
    consult(thread, &call);
}
