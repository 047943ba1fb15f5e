/* Sending and receiving on simulated sockets, in chunks. A call that is parked keeps its progress. See sockets.h. */
#include "sockets.h"

#include <sys/uio.h>

static struct socket_result failure(int error) { return (struct socket_result){.value = error}; }

/* Performs a part of a send or a receive, if possible without waiting for the simulator. */
static struct socket_result transfer_part(struct thread *thread, struct socket_call call) {
  struct socket *socket = thread->call.socket;
  bool is_plain = !(call.first & ~(MSG_DONTWAIT | MSG_NOSIGNAL)) && call.done_bytes == 0;
  if (is_plain && call.operation == RECEIVE && socket->state & SOCKET_IS_AT_END) return (struct socket_result){0};
  bool is_known = is_plain && (call.operation == SEND ? socket->state & SOCKET_IS_STEADY : socket->unread_size > 0);
  if (!is_known || !defer_call(socket->inode, call)) return forward(thread, call);
  if (call.operation == SEND) return (struct socket_result){.value = call.payload.iov_len};
  struct iovec data = {socket->unread,
                       socket->unread_size < (size_t)call.second ? socket->unread_size : (size_t)call.second};
  socket->unread += data.iov_len;
  if ((socket->unread_size -= data.iov_len) == 0) {
    socket->state = (socket->state & ~(POLLIN | POLLRDNORM)) | SOCKET_IS_EMPTY;
    update_interests(socket, 0);
  }
  return (struct socket_result){.value = data.iov_len, .payload = data};
}

static struct socket_result send_message(struct thread *thread, const struct buffers *buffers, int flags) {
  static char address[ADDRESS_BYTES_MAX], control[CONTROL_BYTES_MAX], chunk[CHUNK_BYTES];
  const struct msghdr *header = &buffers->header;
  uint64_t *done = &thread->call.done_bytes;
  struct socket_call call = {SEND, .first = flags, .second = buffers->size, .address = {address, sizeof address},
                             .control = {control, sizeof control}};
  if (header->msg_controllen > sizeof control) return failure(-ENOBUFS);
  int error = read_input(thread->tid, (uint64_t)header->msg_name, header->msg_name != NULL ? header->msg_namelen : 0,
                         &call.address);
  if (error == 0) error = read_input(thread->tid, (uint64_t)header->msg_control, header->msg_controllen, &call.control);
  if (error != 0) return failure(error);
  for (;;) {
    call.done_bytes = *done;
    call.payload = (struct iovec){chunk, buffers->size - *done < sizeof chunk ? buffers->size - *done : sizeof chunk};
    if (!copy_buffers(buffers, *done, chunk, call.payload.iov_len, false)) return failure(-EFAULT);
    struct socket_result result = transfer_part(thread, call);
    if (result.value < 0 || (*done += result.value) == buffers->size) return result;
  }
}

int write_metadata(const struct buffers *buffers, const struct socket_result *result) {
  pid_t tid = buffers->tid;
  uint64_t header = buffers->header_address, name = (uint64_t)buffers->header.msg_name;
  if (header != 0) {
    write_memory(tid, (uint64_t)buffers->header.msg_control, result->control.iov_base, result->control.iov_len);
    write_memory(tid, header + offsetof(struct msghdr, msg_controllen), &result->control.iov_len, sizeof(size_t));
    write_memory(tid, header + offsetof(struct msghdr, msg_flags), &(int){result->flags}, sizeof(int));
  }
  return name != 0 ? write_address(tid, name, buffers->name_size_address, result->address) : 0;
}

static struct socket_result receive_message(struct thread *thread, const struct buffers *buffers, int flags) {
  uint64_t *done = &thread->call.done_bytes;
  struct socket_call call = {RECEIVE, .first = flags, .second = buffers->size,
                             .control_space = buffers->header.msg_controllen};
  struct socket_result result;
  do {
    if (thread->call.socket->state & SOCKET_IS_EMPTY && !(flags & (MSG_OOB | MSG_ERRQUEUE))) return failure(-EAGAIN);
    call.done_bytes = *done;
    if ((result = transfer_part(thread, call)).value < 0) return result;
    if (!copy_buffers(buffers, *done, result.payload.iov_base, result.payload.iov_len, true)) return failure(-EFAULT);
    int error = write_metadata(buffers, &result);
    if (error != 0) return failure(error);
    *done += result.value;
  } while (result.is_partial);
  return result;
}

static bool must_wait(struct thread *thread, struct socket_result last, int flags) {
  return last.value == -EAGAIN && !(flags & (MSG_DONTWAIT | MSG_ERRQUEUE)) && await_socket(thread, last.timeout_ns);
}

static void complete_transfer(struct thread *thread, int64_t result, int flags) {
  if (result == -EPIPE && !thread->call.type->is_input && !(flags & MSG_NOSIGNAL)) {
    expect_signal(thread->tid, SIGPIPE);
    syscall(SYS_tgkill, thread->pid, thread->tid, SIGPIPE);
  }
  complete_call(thread, result);
  (result > 0 ? count_progress : count_empty_poll)(thread);
}

/* Waits if the last part of a transfer would block. Otherwise returns the size so far, or else that part's error. */
void finish_transfer(struct thread *thread, struct socket_result last, int flags) {
  if (must_wait(thread, last, flags)) return;
  complete_transfer(thread, thread->call.done_bytes > 0 ? (int64_t)thread->call.done_bytes : last.value,
                    flags | last.flags);
}

static struct socket_result transfer_message(struct thread *thread, int flags) {
  const struct call_type *type = thread->call.type;
  struct buffers buffers;
  int error = find_buffers(thread, &buffers);
  if (error != 0) return failure(error);
  bool skips_protocol = buffers.size == 0 && type->flags == 0 && type->number != SYS_write;
  if (skips_protocol) return (struct socket_result){0};
  return (type->is_input ? receive_message : send_message)(thread, &buffers, flags);
}

static void transfer_messages(struct thread *thread, int flags) {
  struct call *call = &thread->call;
  uint64_t messages = arg(thread, 2);
  unsigned count = arg(thread, 3);
  struct socket_result last = {0};
  if (arg(thread, call->type->timeout) != 0 && !(flags & (MSG_WAITFORONE | MSG_DONTWAIT)))
    return reject_call(thread, "recvmmsg with a timeout");
  while (last.value >= 0 && call->done_messages < count && call->done_messages < IOV_MAX) {
    if (call->done_messages > 0 && call->socket->state & POLLERR) break; /* the next call reports it */
    if (call->done_messages > 0 && flags & MSG_WAITFORONE) flags |= MSG_DONTWAIT;
    last = transfer_message(thread, flags);
    if (must_wait(thread, last, flags)) return;
    if (last.value < 0 && call->done_bytes == 0) break;
    uint64_t size_address =
        messages + call->done_messages++ * sizeof(struct mmsghdr) + offsetof(struct mmsghdr, msg_len);
    write_memory(thread->tid, size_address, &(unsigned){call->done_bytes}, sizeof(unsigned));
    call->done_bytes = 0;
  }
  complete_transfer(thread, call->done_messages > 0 ? call->done_messages : last.value, flags | last.flags);
}

void transfer_on_socket(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  int flags = arg(thread, type->flags) | (arg(thread, type->file_flags) & RWF_NOWAIT ? MSG_DONTWAIT : 0);
  bool can_ask_later = thread->call.socket->state & SOCKET_IS_STEADY; /* in `await_socket`, which is seldom reached */
  if (!can_ask_later && !thread->call.is_retry && is_nonblocking(thread->call.duplicate->copy)) flags |= MSG_DONTWAIT;
  if (type->layout == MESSAGES) transfer_messages(thread, flags);
  else finish_transfer(thread, transfer_message(thread, flags), flags);
}
