/* The calls that read, write or accept on one descriptor. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#define CHUNK_BYTES (1 << 16)

bool is_input(unsigned long long number) {
  return number == SYS_read || number == SYS_readv || number == SYS_recvfrom || number == SYS_recvmsg ||
         number == SYS_recvmmsg || number == SYS_accept || number == SYS_accept4;
}

static bool is_output(unsigned long long number) {
  return number == SYS_write || number == SYS_writev || number == SYS_sendto || number == SYS_sendmsg ||
         number == SYS_sendmmsg;
}

int transfer_flags(const registers *regs) {
  switch (regs->orig_rax) {
  case SYS_recvmsg:
  case SYS_sendmsg:
    return regs->rdx;
  case SYS_recvfrom:
  case SYS_sendto:
  case SYS_recvmmsg:
  case SYS_sendmmsg:
    return regs->r10;
  default:
    return 0;
  }
}

bool is_blocking(const struct thread *thread, int copy) {
  return !(transfer_flags(&thread->call.regs) & MSG_DONTWAIT) && !(fcntl(copy, F_GETFL) & O_NONBLOCK);
}

/* Copies what a call sends, without its first `skipped` bytes. Returns the size, or -1 for bad arguments. */
ssize_t read_payload(const struct thread *thread, uint64_t skipped, char *into, size_t space) {
  const registers *regs = &thread->call.regs;
  struct iovec parts[IOV_MAX];
  struct msghdr message = {.msg_iov = (void *)regs->rsi, .msg_iovlen = regs->rdx};
  if (regs->orig_rax == SYS_write || regs->orig_rax == SYS_sendto) {
    parts[0] = (struct iovec){(void *)regs->rsi, regs->rdx};
    message.msg_iovlen = 1;
  } else {
    if (regs->orig_rax != SYS_writev && !read_memory(thread->tid, regs->rsi, &message, sizeof message)) return -1;
    if (message.msg_iovlen > IOV_MAX) return -1;
    if (!read_memory(thread->tid, (uint64_t)message.msg_iov, parts, message.msg_iovlen * sizeof *parts)) return -1;
  }
  size_t size = 0;
  for (struct iovec *part = parts; part < parts + message.msg_iovlen && size < space; part++) {
    if (skipped >= part->iov_len) {
      skipped -= part->iov_len;
      continue;
    }
    size_t count = part->iov_len - skipped < space - size ? part->iov_len - skipped : space - size;
    if (!read_memory(thread->tid, (uint64_t)part->iov_base + skipped, into + size, count)) return -1;
    size += count;
    skipped = 0;
  }
  return size;
}

/* A blocking send returns only when all is sent. The tracer sends what fits, and parks the thread in between. */
static void send_in_parts(struct thread *thread, int copy) {
  static char chunk[CHUNK_BYTES];
  struct call *call = &thread->call;
  enum wait outcome = WAIT_OVER;
  for (ssize_t size; outcome == WAIT_OVER && (size = read_payload(thread, call->sent_bytes, chunk, sizeof chunk)) > 0;) {
    ssize_t sent = send(copy, chunk, size, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent > 0) call->sent_bytes += sent;
    else outcome = errno == EAGAIN ? await_descriptor(thread, copy, POLLOUT) : WAIT_IN_KERNEL;
  }
  if (outcome == WAIT_PARKED) return;
  if (call->sent_bytes > 0) complete_call(thread, call->sent_bytes);
  else if (outcome == WAIT_EXPIRED) complete_call(thread, -EAGAIN);
  else call->is_in_kernel = true; /* for its error, or its signal */
}

static void perform_output(struct thread *thread, int copy) {
  struct call *call = &thread->call;
  if (call->socket_kind >= UDP4 && send_datagram(thread, copy)) return;
  if (!is_blocking(thread, copy)) {
    if (poll(&(struct pollfd){copy, POLLOUT, 0}, 1, 0) <= 0) count_poll(thread);
  } else if ((call->socket_kind == TCP4 || call->socket_kind == TCP6) && call->regs.orig_rax != SYS_sendmmsg) {
    send_in_parts(thread, copy);
  } else {
    call->is_in_kernel = true;
  }
}

static void perform_input(struct thread *thread, int copy) {
  struct call *call = &thread->call;
  struct pollfd state = {copy, POLLIN, 0};
  bool is_ready = poll(&state, 1, 0) > 0;
  bool is_empty_read = call->regs.orig_rax == SYS_read && call->regs.rdx == 0;
  if (call->socket_kind != REAL_SOCKET && state.revents & POLLHUP && report_socket_error(thread, copy)) return;
  if (!is_ready && !is_empty_read && is_blocking(thread, copy)) {
    enum wait outcome = await_descriptor(thread, copy, POLLIN);
    if (outcome == WAIT_EXPIRED) complete_call(thread, -EAGAIN);
    if (outcome == WAIT_EXPIRED || outcome == WAIT_PARKED) return;
    call->is_in_kernel = true;
  } else if (!is_ready) {
    count_poll(thread);
  } else if (transfer_flags(&call->regs) & MSG_WAITALL) {
    call->is_in_kernel = true;
  }
  if (call->socket_kind != REAL_SOCKET) expect_address(thread);
}

static bool is_random_device(const struct stat *status) {
  return S_ISCHR(status->st_mode) && (status->st_rdev == makedev(1, 8) || status->st_rdev == makedev(1, 9));
}

/* Returns whether the call is one of this file's. */
bool perform_transfer(struct thread *thread) {
  struct call *call = &thread->call;
  unsigned long long number = call->regs.orig_rax;
  if (!is_input(number) && !is_output(number)) return false;
  struct stat status = {0};
  int copy = copy_descriptor(thread, call->regs.rdi);
  if (copy >= 0) fstat(copy, &status);
  else stat_descriptor(thread, call->regs.rdi, &status);

  if (S_ISREG(status.st_mode)) {
    call->is_file_access = true;
  } else if (number == SYS_read && is_random_device(&status)) {
    write_random(thread->tid, call->regs.rsi, call->regs.rdx);
    complete_call(thread, call->regs.rdx);
  } else if (copy < 0) {
    call->is_in_kernel = true;
  } else {
    if (S_ISSOCK(status.st_mode)) call->socket_kind = kind_of_socket(copy);
    (is_input(number) ? perform_input : perform_output)(thread, copy);
  }
  if (copy >= 0) close(copy);
  return true;
}
