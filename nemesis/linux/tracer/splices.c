/* The calls that move data between two descriptors. See sockets.h. */
#include "sockets.h"

#include <fcntl.h>

static char chunk[CHUNK_BYTES];

static size_t at_most_a_chunk(uint64_t size) { return size < sizeof chunk ? size : sizeof chunk; }

/* For a call without a simulated socket. */
static void leave_to_kernel(struct thread *thread, int output) {
  struct duplicate *target = share_descriptor(thread, output);
  if (target == NULL) return;
  const struct call_type *type = thread->call.type;
  if (!S_ISREG(target->file.st_mode)) perform_blocking(thread);
  else if (!has_disk() || type->number == SYS_sendfile) perform_file_write(thread, target->copy, &target->file);
  else fail_as_unavailable(thread, type->name, type->number == SYS_splice ? EINVAL : ENOSYS); /* disk.c cannot follow */
  release_duplicate(target);
}

void perform_copy_file_range(struct thread *thread) { leave_to_kernel(thread, arg(thread, 3)); }

static struct socket_result send_chunk(struct thread *thread, size_t size, int flags) {
  uint64_t done = thread->call.done_bytes;
  struct socket_result result = forward(thread, (struct socket_call){SEND, .first = flags, .second = done + size,
                                                                     .done_bytes = done, .payload = {chunk, size}});
  if (result.value > 0) thread->call.done_bytes += result.value;
  return result;
}

static struct socket_result send_file(struct thread *thread, int file) {
  uint64_t offset_address = arg(thread, 3), count = arg(thread, 4);
  struct socket_result result = {0};
  off_t offset = lseek(file, 0, SEEK_CUR);
  if (offset_address != 0 && !read_memory(thread->tid, offset_address, &offset, sizeof offset))
    return (struct socket_result){.value = -EFAULT};
  while (thread->call.done_bytes < count) {
    ssize_t size = pread(file, chunk, at_most_a_chunk(count - thread->call.done_bytes), offset);
    if (size < 0) result.value = errno == EISDIR ? -EINVAL : -errno;
    if (size <= 0 || (result = send_chunk(thread, size, 0)).value < 0) break;
    offset += result.value;
  }
  if (offset_address != 0) write_memory(thread->tid, offset_address, &offset, sizeof offset);
  else lseek(file, offset, SEEK_SET);
  return result;
}

void perform_sendfile(struct thread *thread) {
  int output = arg(thread, 1);
  struct duplicate *input = share_descriptor(thread, arg(thread, 2));
  if (input == NULL) return;
  if (socket_of(&input->file) != NULL) complete_call(thread, -EINVAL); /* as before Linux 5.12 */
  else if (find_socket(thread, output)) finish_transfer(thread, send_file(thread, input->copy), 0);
  else leave_to_kernel(thread, output);
  release_duplicate(input);
}

/* A splice looks at its input, and consumes only what the output has taken. `staging` is an empty pipe of the tracer,
 * which lets it peek at the program's pipe, and fill it without blocking. */

static struct socket_result splice_to_socket(struct thread *thread, int pipe, const int staging[2], size_t size) {
  ssize_t count = tee(pipe, staging[1], size, SPLICE_F_NONBLOCK);
  if (count <= 0 || read(staging[0], chunk, count) != count)
    return (struct socket_result){.value = count == 0 ? 0 : -errno};
  struct socket_result result = send_chunk(thread, count, arg(thread, 6) & SPLICE_F_MORE ? MSG_MORE : 0);
  if (result.value > 0 && read(pipe, chunk, result.value) != result.value) fail("read from a pipe");
  return result;
}

static struct socket_result splice_from_socket(struct thread *thread, int pipe, const int staging[2], size_t size) {
  struct socket_result result = forward(thread, (struct socket_call){RECEIVE, .first = MSG_PEEK, .second = size});
  if (result.value <= 0) return result;
  ssize_t count = write(staging[1], result.payload.iov_base, result.payload.iov_len);
  if (count < 0 || (count = splice(staging[0], NULL, pipe, NULL, count, SPLICE_F_NONBLOCK)) < 0)
    return (struct socket_result){.value = -errno};
  return forward(thread, (struct socket_call){RECEIVE, .second = count});
}

void perform_splice(struct thread *thread) {
  int input = arg(thread, 1), output = arg(thread, 3), flags = arg(thread, 6), staging[2];
  size_t size = at_most_a_chunk(arg(thread, 5));
  bool has_offset = arg(thread, 2) != 0 || arg(thread, 4) != 0;
  release_socket(thread);
  bool is_send = find_socket(thread, output);
  if (!is_send && !find_socket(thread, input)) return leave_to_kernel(thread, output);
  const struct watch *pipe = watch(thread, is_send ? input : output, is_send ? POLLIN | POLLHUP : POLLOUT | POLLERR);
  if (pipe == NULL || size == 0 || has_offset || fcntl(pipe->duplicate->copy, F_GETPIPE_SZ) < 0)
    return unpark(thread); /* the kernel moves nothing */
  if (ready_events(pipe) == 0) {
    if (!(flags & SPLICE_F_NONBLOCK) && !is_nonblocking(pipe->duplicate->copy) && wait_or_interrupt(thread)) return;
    unpark(thread);
    return finish_transfer(thread, (struct socket_result){.value = -EAGAIN}, MSG_DONTWAIT);
  }
  if (pipe2(staging, O_NONBLOCK) != 0) fail("create a pipe");
  struct socket_result result =
      (is_send ? splice_to_socket : splice_from_socket)(thread, pipe->duplicate->copy, staging, size);
  close(staging[0]);
  close(staging[1]);
  unpark(thread);
  finish_transfer(thread, result, 0);
}
