/* Every way to wait for the disk. A sync takes virtual time, in which other threads run. See virtual_time.h. */
#include "calls.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/uio.h>

static int64_t await_disk(struct thread *thread, int64_t result) {
  if (result < 0 || (thread->state == THROTTLED && thread->deadline_ns == NEVER)) return result;
  thread->activity = (struct activity){0};
  throttle(thread, draw_sync_ns());
  return result;
}

/* Likewise, for a call that also makes data durable. */
static int64_t await_sync(struct thread *thread, int64_t result) {
  return result >= 0 && sync_disk(thread, &result) ? result : await_disk(thread, result);
}

/* Before a call that writes to a regular file. */
void perform_file_write(struct thread *thread, int copy, const struct stat *file) {
  int flags = fcntl(copy, F_GETFL);
  if ((flags & O_ACCMODE) == O_RDONLY) return;
  stamp_file(file, FILE_CONTENT);
  if (flags & O_DSYNC || arg(thread, thread->call.type->file_flags) & (RWF_DSYNC | RWF_SYNC))
    stop_after_call(thread, await_sync);
  else if (flags & O_DIRECT) stop_after_call(thread, await_disk);
}

/* Returns the mode of the call's file, or 0 if its descriptor allows no I/O. */
static mode_t mode_of_file(struct thread *thread) {
  struct duplicate *duplicate = share_descriptor(thread, arg(thread, 1));
  mode_t mode = duplicate != NULL && !(fcntl(duplicate->copy, F_GETFL) & O_PATH) ? duplicate->file.st_mode : 0;
  release_duplicate(duplicate);
  return mode;
}

/* The real disk is not synced. A call with invalid arguments goes to the kernel, for its error. */

void perform_sync(struct thread *thread) { complete_call(thread, await_sync(thread, 0)); }

void perform_syncfs(struct thread *thread) {
  if (mode_of_file(thread) != 0) perform_sync(thread);
}

void perform_fsync(struct thread *thread) {
  mode_t mode = mode_of_file(thread);
  if (S_ISREG(mode) || S_ISDIR(mode)) perform_sync(thread);
}

void perform_sync_file_range(struct thread *thread) {
  unsigned flags = arg(thread, 4), waits = SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WAIT_AFTER;
  replace_arg(thread, 4, flags & ~(waits | SYNC_FILE_RANGE_WRITE));
  stop_after_call(thread, flags & waits ? await_disk : NULL);
}

/* If a part of the range is not mapped, Linux still syncs the rest. */
static int64_t await_msync(struct thread *thread, int64_t result) {
  if (result == 0 || result == -ENOMEM) sync_mappings(thread, &result);
  return await_disk(thread, result);
}

void perform_msync(struct thread *thread) {
  int flags = arg(thread, 3);
  if (flags & MS_ASYNC) return;
  replace_arg(thread, 3, flags & ~MS_SYNC);
  stop_after_call(thread, await_msync);
}
