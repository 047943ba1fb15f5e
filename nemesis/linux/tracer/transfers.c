/* The calls that read or write one descriptor. See virtual_time.h. */
#include "sockets.h"

#include <fcntl.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>

bool is_nonblocking(int copy) { return fcntl(copy, F_GETFL) & O_NONBLOCK; }

static bool may_block(struct thread *thread, int copy) {
  const struct call_type *type = thread->call.type;
  return !(arg(thread, type->flags) & MSG_DONTWAIT) && !(arg(thread, type->file_flags) & RWF_NOWAIT) &&
         !is_nonblocking(copy);
}

/* Applies the timeout that a Unix socket may have. */
static void set_socket_deadline(struct thread *thread, int copy, int option) {
  struct timeval limit;
  if (thread->call.is_retry || getsockopt(copy, SOL_SOCKET, option, &limit, &(socklen_t){sizeof limit}) != 0) return;
  int64_t limit_ns = duration_ns(limit.tv_sec, limit.tv_usec * 1000);
  if (limit_ns != 0 && limit_ns != NEVER) set_deadline(thread, clocks->now_ns + limit_ns);
}

static int64_t leave_transfer(struct thread *thread, int64_t result) {
  return thread->call.has_expired && is_interruption(result) ? -EAGAIN : result;
}

/* For a read or an accept on a pipe, a Unix socket or the like. */
void await_input(struct thread *thread, int copy) {
  bool has_input = poll_copy(copy, POLLIN) != 0;
  if (has_input && !(arg(thread, thread->call.type->flags) & MSG_WAITALL)) return count_progress(thread);
  if (!may_block(thread, copy)) return count_empty_poll(thread);
  if ((fcntl(copy, F_GETFL) & O_ACCMODE) == O_WRONLY) return; /* the kernel rejects it */
  set_socket_deadline(thread, copy, SO_RCVTIMEO);
  bool can_park =
      !has_input && signalfd_pending(thread) == 0 && watch(thread, arg(thread, 1), POLLIN | POLLHUP | POLLERR) != NULL;
  enum wait outcome = can_park ? park(thread) : WAIT_IN_KERNEL;
  if (outcome == WAIT_EXPIRED) complete_call(thread, -EAGAIN);
  if (outcome == WAIT_IN_KERNEL) block_in_kernel(thread, leave_transfer);
}

static void await_output(struct thread *thread, int copy) {
  bool has_room = poll_copy(copy, POLLOUT) != 0;
  if (has_room && thread->call.type->layout == BUFFER && arg(thread, 3) <= PIPE_BUF) return;
  if (may_block(thread, copy)) {
    set_socket_deadline(thread, copy, SO_SNDTIMEO);
    block_in_kernel(thread, leave_transfer);
  } else if (!has_room) {
    count_empty_poll(thread);
  }
}

static bool is_random_device(const struct stat *file) {
  return S_ISCHR(file->st_mode) && (file->st_rdev == makedev(1, 8) || file->st_rdev == makedev(1, 9));
}

static int64_t read_random(struct thread *thread) {
  struct buffers buffers;
  int error = find_buffers(thread, &buffers);
  for (size_t i = 0; error == 0 && i < (size_t)buffers.header.msg_iovlen; i++)
    if (!write_random(thread->tid, (uint64_t)buffers.parts[i].iov_base, buffers.parts[i].iov_len)) error = -EFAULT;
  return error != 0 ? error : (int64_t)buffers.size;
}

static void transfer_on_file(struct thread *thread, int copy, const struct stat *file) {
  thread->call.is_file_access = true;
  count_progress(thread);
  if (read_control_groups(thread, copy, file)) return;
  if (is_host && thread->call.type->is_input) refresh_generated_file(file, copy);
  else if (is_host && arg(thread, 3) != 0) perform_file_write(thread, copy, file);
}

/* Whether the kernel returns at once for a descriptor that is not a file. */
static bool moves_nothing(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  bool has_offset = type->offset != 0 && (type->file_flags == 0 || (int64_t)arg(thread, type->offset) != -1);
  return has_offset || (type->is_input && type->flags == 0 && arg(thread, 3) == 0);
}

void perform_transfer(struct thread *thread) {
  if (thread->call.socket != NULL) return transfer_on_socket(thread);
  bool is_input = thread->call.type->is_input;
  struct stat file = {0};
  int descriptor = arg(thread, 1);
  struct duplicate *duplicate = share_descriptor(thread, descriptor);
  int copy = duplicate != NULL ? duplicate->copy : -1;
  if (duplicate != NULL) file = duplicate->file;
  else stat_descriptor(thread, descriptor, &file);

  if (S_ISREG(file.st_mode)) {
    transfer_on_file(thread, copy, &file);
  } else if (is_input && is_random_device(&file)) {
    complete_call(thread, read_random(thread));
  } else if (copy < 0 || moves_nothing(thread)) {
    perform_blocking(thread);
  } else if (socket_of(&file) != NULL) {
    hold_socket(thread, duplicate);
    return transfer_on_socket(thread);
  } else if (!receive_routes(thread, copy, &file)) {
    if (is_input && S_ISSOCK(file.st_mode)) expect_close(); /* it may discard descriptors that were passed */
    (is_input ? await_input : await_output)(thread, copy);
  }
  release_duplicate(duplicate);
}
