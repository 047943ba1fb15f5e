/* Reports each change of a host's data directory or volumes to the simulator, which keeps the journal for a power loss.
 *
 * The simulator learns of a change before and after the kernel makes it, and no other thread runs in between. It may
 * fail the call, cut a write short, or hold the thread afterwards.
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

/* The length in the program's vector that a short write has replaced until its call returns; or an address of 0. */
static struct { uint64_t address, length; } cut_part;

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

/* Programs often ask sendfile for far more than its input has. */
static uint64_t size_of_sendfile(struct thread *thread) {
  struct stat file = {0};
  struct duplicate *input = share_descriptor(thread, arg(thread, 2));
  if (input == NULL) return arg(thread, 4);
  off_t offset = lseek(input->copy, 0, SEEK_CUR);
  if (arg(thread, 3) != 0) read_memory(thread->tid, arg(thread, 3), &offset, sizeof offset);
  fstat(input->copy, &file);
  release_duplicate(input);
  uint64_t rest = offset >= 0 && offset < file.st_size ? (uint64_t)(file.st_size - offset) : UINT64_MAX;
  return rest < arg(thread, 4) ? rest : arg(thread, 4);
}

static bool describe_write(struct thread *thread, struct disk_call *call) {
  const struct call_type *type = thread->call.type;
  struct buffers buffers;
  struct stat file;
  if (type->perform == perform_sendfile) buffers.size = size_of_sendfile(thread);
  else if (find_buffers(thread, &buffers) != 0) return false;
  struct duplicate *output = share_descriptor(thread, arg(thread, 1));
  if (output == NULL) return false;
  int copy = output->copy;
  bool is_file = fstat(copy, &file) == 0 && S_ISREG(file.st_mode);
  bool has_offset = type->offset != 0 && (int64_t)arg(thread, type->offset) != -1;
  bool appends = fcntl(copy, F_GETFL) & O_APPEND || arg(thread, type->file_flags) & RWF_APPEND;
  call->offset = appends ? file.st_size : has_offset ? (int64_t)arg(thread, type->offset) : lseek(copy, 0, SEEK_CUR);
  call->size = buffers.size;
  release_duplicate(output);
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
    call->offset = arg(thread, 3);
    call->size = arg(thread, 4);
  } else if (type->leave == leave_resize) {
    call->size = arg(thread, 2);
  }
  return strcmp(effect, "write") == 0 ? describe_write(thread, call) : call->offset >= 0 && call->size >= 0;
}

static int64_t consult(struct thread *thread, struct disk_call *call) {
  bool is_held;
  call->tid = thread->tid;
  int64_t result = report_disk_call(call, &is_held);
  if (is_held) hold(thread);
  return result;
}

/* Lets the kernel write only the first `size` bytes. A vector may be in read-only memory, which ptrace can change. */
static void cut_write(struct thread *thread, uint64_t size) {
  struct buffers buffers;
  if (thread->call.type->perform == perform_sendfile) return replace_arg(thread, 4, size);
  if (thread->call.type->layout == BUFFER) return replace_arg(thread, 3, size);
  if (thread->call.type->layout != VECTOR || find_buffers(thread, &buffers) != 0 || size > buffers.size) return;
  size_t last = 0;
  while (size > buffers.parts[last].iov_len) size -= buffers.parts[last++].iov_len;
  replace_arg(thread, 3, last + 1);
  cut_part.address = arg(thread, 2) + last * sizeof(struct iovec) + offsetof(struct iovec, iov_len);
  cut_part.length = buffers.parts[last].iov_len;
  trace(PTRACE_POKEDATA, thread->tid, cut_part.address, size);
}

/* Before a call is performed. Returns whether the simulator has failed it. */
bool begin_disk_change(struct thread *thread) {
  const char *effect = has_disk() && !thread->call.is_retry ? effect_of(thread) : NULL;
  if (effect == NULL || strcmp(effect, "sync") == 0) return false;
  struct stat file;
  if (strcmp(effect, "write") == 0 && stat_descriptor(thread, arg(thread, 1), &file) && !S_ISREG(file.st_mode))
    return false;
  struct disk_call call = {0};
  if (!describe_change(thread, effect, &call)) return false;
  int64_t result = consult(thread, &call);
  cut_part.address = 0;
  if (result < 0) complete_call(thread, result);
  if (result > 0) cut_write(thread, result);
  thread->call.changes_disk = result >= 0;
  return result < 0;
}

void end_disk_change(struct thread *thread, int64_t result) {
  if (thread->call.changes_disk && cut_part.address != 0)
    trace(PTRACE_POKEDATA, thread->tid, cut_part.address, cut_part.length);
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

/* Opens the list of mappings for a call of msync; NULL if its range is empty. */
static FILE *open_mappings(struct thread *thread) {
  char path[64];
  snprintf(path, sizeof path, "/proc/%d/smaps", thread->tid);
  return arg(thread, 2) != 0 ? fopen(path, "re") : NULL;
}

/* msync syncs each file in its range whose mapping has the flag "sh". A mapping has that if it is shared and its
 * descriptor was open for writing, whatever its protection. */
static bool next_synced_file(struct thread *thread, FILE *mappings, char path[PATH_MAX]) {
  char line[PATH_MAX + 128];
  bool is_concerned = false;
  while (fgets(line, sizeof line, mappings) != NULL) {
    unsigned long start, end;
    int fields = sscanf(line, "%lx-%lx %*s %*s %*s %*s %4095[^\n]", &start, &end, path);
    if (fields >= 2) {
      if (start >= arg(thread, 1) + arg(thread, 2)) break;
      is_concerned = fields == 3 && end > arg(thread, 1) && access(path, F_OK) == 0;
    } else if (is_concerned && strncmp(line, "VmFlags:", 8) == 0 && strstr(line, " sh ") != NULL) {
      return true;
    }
  }
  return false;
}

bool first_synced_file(struct thread *thread, char path[PATH_MAX]) {
  FILE *mappings = open_mappings(thread);
  if (mappings == NULL) return false;
  bool is_found = next_synced_file(thread, mappings, path);
  fclose(mappings);
  return is_found;
}

/* Like `sync_disk`, for each file of an msync. */
void sync_mappings(struct thread *thread, int64_t *result) {
  FILE *mappings = has_disk() ? open_mappings(thread) : NULL;
  if (mappings == NULL) return;
  struct disk_call call = {.name = "sync"};
  while (*result != -EIO && next_synced_file(thread, mappings, call.path)) {
    if (!move_to_disk(call.path)) continue;
    call.size = draw_sync_ns();
    int64_t error = consult(thread, &call);
    if (error != 0) *result = error;
  }
  fclose(mappings);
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
