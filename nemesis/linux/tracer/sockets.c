/* Replaces the TCP and UDP sockets of a host with Unix sockets, which have no timers in the kernel.
 *
 * The simulator holds their other ends, so reads, writes and polls need no translation. A call that involves an address
 * or the state of a connection goes to the simulator, with a copy of the descriptor. This file only moves arguments and
 * results. A socket carries its `enum socket_kind` as its priority, so the tracer needs no table of descriptors.
 */
#include "virtual_time.h"

#include <errno.h>
#include <linux/netlink.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#define TYPE_MASK 0xf
#define PROTOCOL_MPTCP 262
#define DATAGRAM_BYTES_MAX 65536

enum operation { BIND, LISTEN, CONNECT, ACCEPTED, LOCAL_NAME, PEER_NAME, GET_OPTION, SET_OPTION, SEND, RECEIVED };

static struct socket_call {
  int64_t message, operation, kind, inode, arguments[2], value_size;
  char value[32]; /* an address, or the value of an option */
  char payload[DATAGRAM_BYTES_MAX];
} question = {.message = SOCKET_CALL};

static struct {
  int64_t result;
  char value[256];
} answer;
static uint32_t answer_size; /* of its value */

enum socket_kind kind_of_socket(int copy) {
  int priority = REAL_SOCKET;
  if (is_host) getsockopt(copy, SOL_SOCKET, SO_PRIORITY, &priority, &(socklen_t){sizeof priority});
  return priority;
}

static int64_t inode_of(int copy) {
  struct stat status = {0};
  fstat(copy, &status);
  return status.st_ino;
}

/* Passes a call to the simulator and returns its result. For SEND, `first` is the size of the payload. */
static int64_t forward(const struct thread *thread, int copy, enum operation operation, int64_t first, int64_t second) {
  question.operation = operation;
  question.kind = thread->call.socket_kind;
  question.inode = inode_of(copy);
  question.arguments[0] = first;
  question.arguments[1] = second;
  union {
    struct cmsghdr header;
    char space[CMSG_SPACE(sizeof copy)];
  } rights = {.header = {.cmsg_len = CMSG_LEN(sizeof copy), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS}};
  memcpy(CMSG_DATA(&rights.header), &copy, sizeof copy);
  struct iovec content = {&question, offsetof(struct socket_call, payload) + (operation == SEND ? first : 0)};
  struct msghdr message = {.msg_iov = &content, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = sizeof rights};
  if (TEMP_FAILURE_RETRY(sendmsg(control, &message, MSG_NOSIGNAL)) < 0) shut_down(0);
  ssize_t size = TEMP_FAILURE_RETRY(read(control, &answer, sizeof answer));
  if (size < (ssize_t)sizeof answer.result) shut_down(0);
  answer_size = size - sizeof answer.result;
  question.value_size = 0;
  return answer.result;
}

static void read_value(const struct thread *thread, uint64_t address, uint32_t size) {
  if (size > sizeof question.value) size = sizeof question.value;
  question.value_size = read_memory(thread->tid, address, question.value, size) ? size : 0;
}

/* Where a call returns an address or an option, and where the size of that is. */
struct output {
  uint64_t value, size;
};

static struct output output_of(const struct thread *thread) {
  const registers *regs = &thread->call.regs;
  uint64_t name = 0;
  switch (regs->orig_rax) {
  case SYS_read:
  case SYS_readv:
    return (struct output){0, 0};
  case SYS_getsockopt:
    return (struct output){regs->r10, regs->r8};
  case SYS_recvfrom:
    return (struct output){regs->r8, regs->r9};
  case SYS_recvmsg:
  case SYS_recvmmsg:
    read_memory(thread->tid, regs->rsi + offsetof(struct msghdr, msg_name), &name, sizeof name);
    return (struct output){name, regs->rsi + offsetof(struct msghdr, msg_namelen)};
  default:
    return (struct output){regs->rsi, regs->rdx};
  }
}

static void measure_output(struct thread *thread) {
  struct output output = output_of(thread);
  if (output.value != 0) read_memory(thread->tid, output.size, &thread->call.address_space, sizeof(uint32_t));
}

static void write_output(const struct thread *thread) {
  struct output output = output_of(thread);
  if (output.value == 0) return;
  uint32_t size = answer_size < thread->call.address_space ? answer_size : thread->call.address_space;
  write_memory(thread->tid, output.value, answer.value, size);
  write_memory(thread->tid, output.size, thread->call.regs.orig_rax == SYS_getsockopt ? &size : &answer_size, sizeof size);
}

static bool create_socket(struct thread *thread) {
  registers regs = thread->call.regs;
  int family = regs.rdi, type = regs.rsi & TYPE_MASK, protocol = regs.rdx;
  /* The kernel would list none of the simulated sockets, and a script that waits for a port would wait forever. */
  if (family == AF_NETLINK && protocol == NETLINK_SOCK_DIAG) return reject_call(thread, "sock_diag to list sockets");
  if (family == AF_UNIX || family == AF_NETLINK || family == AF_ALG) return true;
  if (family != AF_INET && family != AF_INET6) return reject_call(thread, "socket of another family than IP");
  if (protocol == PROTOCOL_MPTCP) return complete_call(thread, -EPROTONOSUPPORT); /* Go tries it first */
  bool is_tcp = type == SOCK_STREAM && (protocol == 0 || protocol == IPPROTO_TCP);
  bool is_udp = type == SOCK_DGRAM && (protocol == 0 || protocol == IPPROTO_UDP);
  if (!is_tcp && !is_udp) return reject_call(thread, "socket other than TCP and UDP");
  thread->call.socket_kind = (is_tcp ? TCP4 : UDP4) + (family == AF_INET6);
  regs.rdi = AF_UNIX;
  regs.rdx = 0;
  ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
  return stop_after_call(thread);
}

/* A socket is not writable until the simulator has completed or failed its handshake. */
static void connect_socket(struct thread *thread, int copy) {
  read_value(thread, thread->call.regs.rsi, thread->call.regs.rdx);
  int64_t result = forward(thread, copy, CONNECT, 0, 0);
  if ((result == -EINPROGRESS || result == -EALREADY) && is_blocking(thread, copy)) {
    enum wait outcome = await_descriptor(thread, copy, POLLOUT);
    if (outcome == WAIT_PARKED) return;
    if (outcome == WAIT_IN_KERNEL) { /* the kernel handles the signal and restarts the call, if it still has its number */
      registers regs = thread->call.regs;
      regs.orig_rax = SYS_pause;
      ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
      thread->call.is_in_kernel = true;
      return;
    }
    result = -EINPROGRESS;
  }
  complete_call(thread, result);
}

static void query(struct thread *thread, int copy, enum operation operation) {
  measure_output(thread);
  int64_t result = forward(thread, copy, operation, (int)thread->call.regs.rsi, (int)thread->call.regs.rdx);
  if (result == 0) write_output(thread);
  complete_call(thread, result);
}

static void perform_on_socket(struct thread *thread, int copy) {
  const registers *regs = &thread->call.regs;
  switch (regs->orig_rax) {
  case SYS_bind:
    read_value(thread, regs->rsi, regs->rdx);
    complete_call(thread, forward(thread, copy, BIND, 0, 0));
    break;
  case SYS_listen:
    complete_call(thread, forward(thread, copy, LISTEN, (int)regs->rsi, 0));
    break;
  case SYS_setsockopt:
    read_value(thread, regs->r10, regs->r8);
    complete_call(thread, forward(thread, copy, SET_OPTION, (int)regs->rsi, (int)regs->rdx));
    break;
  case SYS_connect:
    connect_socket(thread, copy);
    break;
  case SYS_getsockopt:
    query(thread, copy, GET_OPTION);
    break;
  default:
    query(thread, copy, regs->orig_rax == SYS_getsockname ? LOCAL_NAME : PEER_NAME);
  }
}

/* Returns whether the call is one of this file's. */
bool perform_socket_call(struct thread *thread) {
  struct call *call = &thread->call;
  unsigned long long number = call->regs.orig_rax;
  if (number == SYS_socket) return create_socket(thread);
  if (number != SYS_bind && number != SYS_listen && number != SYS_connect && number != SYS_getsockname &&
      number != SYS_getpeername && number != SYS_getsockopt && number != SYS_setsockopt)
    return false;
  int copy = copy_descriptor(thread, call->regs.rdi);
  call->socket_kind = kind_of_socket(copy);
  if (call->socket_kind != REAL_SOCKET) perform_on_socket(thread, copy);
  else if (number == SYS_connect) call->is_in_kernel = true;
  else if (number == SYS_setsockopt && (int)call->regs.rdx == SO_PRIORITY) complete_call(thread, 0);
  if (copy >= 0) close(copy);
  return true;
}

/* Emulates a send that names its destination, and returns whether it does. Of several messages it sends the first. */
bool send_datagram(struct thread *thread, int copy) {
  const registers *regs = &thread->call.regs;
  struct msghdr message = {0};
  if (regs->orig_rax == SYS_sendto) message = (struct msghdr){.msg_name = (void *)regs->r8, .msg_namelen = regs->r9};
  if (regs->orig_rax == SYS_sendmsg || regs->orig_rax == SYS_sendmmsg)
    read_memory(thread->tid, regs->rsi, &message, sizeof message);
  if (message.msg_name == NULL) return false;
  read_value(thread, (uint64_t)message.msg_name, message.msg_namelen);
  ssize_t size = read_payload(thread, 0, question.payload, sizeof question.payload);
  int64_t result = size < 0 ? -EFAULT : forward(thread, copy, SEND, size, 0);
  count_poll(thread); /* it never blocks, so an endless stream must let time pass */
  if (result < 0 || regs->orig_rax != SYS_sendmmsg) return complete_call(thread, result < 0 ? result : size);
  write_memory(thread->tid, regs->rsi + offsetof(struct mmsghdr, msg_len), &(uint32_t){size}, sizeof(uint32_t));
  return complete_call(thread, 1);
}

/* For a read from a socket whose other end is closed: fails it with the connection's error, if there is one. */
bool report_socket_error(struct thread *thread, int copy) {
  int unread = 0, error = 0;
  if (ioctl(copy, FIONREAD, &unread) != 0 || unread > 0) return false;
  if (forward(thread, copy, GET_OPTION, SOL_SOCKET, SO_ERROR) == 0) memcpy(&error, answer.value, sizeof error);
  return error != 0 && complete_call(thread, -error);
}

static bool is_accept(const struct call *call) {
  return call->regs.orig_rax == SYS_accept || call->regs.orig_rax == SYS_accept4;
}

/* Before an accept or a receive: arranges for `leave_socket_call` to replace the Unix address that it returns. */
void expect_address(struct thread *thread) {
  struct call *call = &thread->call;
  measure_output(thread);
  if (!is_accept(call) && call->socket_kind < UDP4 && call->address_space == 0) return;
  if (call->regs.orig_rax == SYS_recvmmsg) ptrace(PTRACE_POKEUSER, thread->tid, offsetof(registers, rdx), 1L);
  if (!call->is_in_kernel) stop_after_call(thread);
}

/* Marks a new descriptor of the program, and returns its inode. */
static int64_t mark(struct thread *thread, int descriptor) {
  int copy = copy_descriptor(thread, descriptor);
  if (copy < 0 || setsockopt(copy, SOL_SOCKET, SO_PRIORITY, &thread->call.socket_kind, sizeof(int)) != 0)
    fail("reach a socket with pidfd_getfd, which needs Linux 5.6");
  int64_t inode = inode_of(copy);
  close(copy);
  return inode;
}

void leave_socket_call(struct thread *thread, int64_t result) {
  struct call *call = &thread->call;
  if (call->socket_kind == REAL_SOCKET || result < 0) return;
  if (call->regs.orig_rax == SYS_socket) mark(thread, result);
  if (!is_input(call->regs.orig_rax)) return;
  int copy = copy_descriptor(thread, call->regs.rdi);
  if (copy < 0) return;
  answer_size = 0; /* a stream reports no sender */
  if (is_accept(call)) forward(thread, copy, ACCEPTED, mark(thread, result), 0);
  else if (call->socket_kind >= UDP4) forward(thread, copy, RECEIVED, transfer_flags(&call->regs), 0);
  write_output(thread);
  close(copy);
}
