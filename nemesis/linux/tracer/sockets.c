/* The calls on simulated sockets, other than transfers. See sockets.h. */
#include "sockets.h"

#include <fcntl.h>
#include <linux/fs.h>
#include <linux/netlink.h>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/ioctl.h>

#define TYPE_FLAGS (SOCK_NONBLOCK | SOCK_CLOEXEC)
#define OPTION_BYTES_MAX 256
#define KEEPALIVE_S_MAX 32767

/* Passes a call on the socket that the thread holds to the simulator. */
struct socket_result forward(struct thread *thread, struct socket_call call) {
  return call_simulator(thread->call.socket->inode, call);
}

/* Fills a buffer from the program, and shortens it to the size. Returns 0 or an error. */
int read_input(pid_t tid, uint64_t address, size_t size, struct iovec *into) {
  if (size > into->iov_len) return -EINVAL;
  into->iov_len = size;
  return size == 0 || read_memory(tid, address, into->iov_base, size) ? 0 : -EFAULT;
}

/* Writes as much of a value as the program has room for, and then its whole size. Returns 0 or an error. */
int write_address(pid_t tid, uint64_t address, uint64_t size_address, struct iovec value) {
  int space, size = value.iov_len;
  if (!read_memory(tid, size_address, &space, sizeof space)) return -EFAULT;
  if (space < 0) return -EINVAL;
  if (!write_memory(tid, address, value.iov_base, size < space ? size : space)) return -EFAULT;
  return write_memory(tid, size_address, &size, sizeof size) ? 0 : -EFAULT;
}

/* -- waiting ------------------------------------------------------------------------------------------------------ */

static int64_t restart(struct thread *thread, int64_t result) {
  (void)result;
  thread->restart_deadline_ns = thread->deadline_ns;
  return thread->deadline_ns == NEVER ? RESTART_IF_REQUESTED : RESTART_UNLESS_HANDLED;
}

/* Parks the thread, or lets a signal interrupt its call. Returns false if the caller must complete the call instead. */
bool wait_or_interrupt(struct thread *thread) {
  const struct call *call = &thread->call;
  enum wait outcome = park(thread);
  if (outcome != WAIT_IN_KERNEL) return outcome == WAIT_PARKED;
  if (call->has_expired || call->done_bytes > 0 || call->done_messages > 0) return false;
  replace_call(thread, SYS_pause);
  block_in_kernel(thread, restart);
  return true;
}

/* Likewise, until the next event of the call's socket, if that is a blocking one. A timeout of 0 is none. */
bool await_socket(struct thread *thread, int64_t timeout_ns) {
  if (!thread->call.is_retry) {
    if (is_nonblocking(thread->call.duplicate->copy)) return false;
    if (timeout_ns > 0) set_deadline(thread, clocks->now_ns + timeout_ns);
  }
  return wait_or_interrupt(thread);
}

/* -- new sockets -------------------------------------------------------------------------------------------------- */

static void create_placeholder(struct thread *thread, int flags, leave_handler *on_leave) {
  registers regs = thread->call.regs;
  regs.orig_rax = SYS_socket;
  *argument(&regs, 1) = AF_UNIX;
  *argument(&regs, 2) = SOCK_STREAM | (flags & TYPE_FLAGS);
  *argument(&regs, 3) = 0;
  trace(PTRACE_SETREGS, thread->tid, 0, &regs);
  stop_after_call(thread, on_leave);
}

static int64_t leave_socket(struct thread *thread, int64_t result) {
  int family = arg(thread, 1), type = arg(thread, 2) & ~TYPE_FLAGS;
  if (result < 0) return result;
  struct socket *socket = add_socket(thread, result);
  struct socket_call call = {OPEN, .first = family, .second = type};
  if (type == SOCK_STREAM && defer_call(socket->inode, call)) socket->state = NEW_STREAM_STATE;
  else call_simulator(socket->inode, call);
  return result;
}

void perform_socket(struct thread *thread) {
  int family = arg(thread, 1), type = arg(thread, 2) & ~TYPE_FLAGS, protocol = arg(thread, 3);
  /* The kernel would list none of the simulated sockets, and a script that waits for a port would wait forever. */
  if (family == AF_NETLINK && protocol == NETLINK_SOCK_DIAG) return reject_call(thread, "sock_diag to list sockets");
  if (family == AF_UNIX || family == AF_NETLINK || family == AF_ALG) return;
  if (family != AF_INET && family != AF_INET6)
    return fail_as_unavailable(thread, "socket of another family than IP", EAFNOSUPPORT);
  if (type == SOCK_RAW || type == SOCK_PACKET || protocol == IPPROTO_ICMP || protocol == IPPROTO_ICMPV6)
    return reject_call(thread, "socket other than TCP and UDP");
  if (protocol == IPPROTO_SCTP || protocol == IPPROTO_UDPLITE)
    return fail_as_unavailable(thread, "socket other than TCP and UDP", EPROTONOSUPPORT);
  if (type < 0 || type > SOCK_PACKET || protocol < 0) return complete_call(thread, -EINVAL);
  if (type != SOCK_STREAM && type != SOCK_DGRAM) return complete_call(thread, -ESOCKTNOSUPPORT);
  if (protocol != 0 && protocol != (type == SOCK_STREAM ? IPPROTO_TCP : IPPROTO_UDP))
    return complete_call(thread, -EPROTONOSUPPORT); /* Go tries Multipath TCP first */
  create_placeholder(thread, arg(thread, 2), leave_socket);
}

static int64_t leave_accept(struct thread *thread, int64_t result) {
  uint64_t address = arg(thread, 2), size_address = arg(thread, 3);
  if (result < 0) return result;
  struct socket_result peer = forward(thread, (struct socket_call){ACCEPT, .first = add_socket(thread, result)->inode});
  if (address != 0) write_address(thread->tid, address, size_address, peer.address);
  return result;
}

void perform_accept(struct thread *thread) {
  int descriptor = arg(thread, 1), flags = thread->call.type->number == SYS_accept4 ? arg(thread, 4) : 0;
  if (flags & ~TYPE_FLAGS) return;
  if (!find_socket(thread, descriptor)) {
    struct duplicate *listener = share_descriptor(thread, descriptor);
    if (listener == NULL) return perform_blocking(thread);
    await_input(thread, listener->copy);
    return release_duplicate(listener);
  }
  uint32_t state = thread->call.socket->state;
  struct socket_result queued = {.value = state & POLLIN ? 0 : -EAGAIN};
  if (!(state & SOCKET_LISTENS)) queued = forward(thread, (struct socket_call){.operation = ACCEPT});
  if (queued.value == 0) create_placeholder(thread, flags, leave_accept);
  else finish_transfer(thread, queued, 0);
}

/* -- addresses and connections ------------------------------------------------------------------------------------ */

static struct socket_result forward_with_address(struct thread *thread, struct socket_call call) {
  char address[ADDRESS_BYTES_MAX];
  call.address = (struct iovec){address, sizeof address};
  int error = read_input(thread->tid, arg(thread, 2), (uint32_t)arg(thread, 3), &call.address);
  return error != 0 ? (struct socket_result){.value = error} : forward(thread, call);
}

void perform_bind(struct thread *thread) {
  if (!find_socket(thread, arg(thread, 1))) return stop_after_call(thread, leave_unix_bind);
  complete_call(thread, forward_with_address(thread, (struct socket_call){.operation = BIND}).value);
}

static int64_t count_connection(struct thread *thread, int64_t result) {
  (void)thread;
  reply.connections += !is_host && (result == 0 || result == -EINPROGRESS);
  return result;
}

void perform_connect(struct thread *thread) {
  if (!find_socket(thread, arg(thread, 1))) return block_in_kernel(thread, count_connection);
  bool is_blocking = !is_nonblocking(thread->call.duplicate->copy);
  struct socket_result result = forward_with_address(
      thread, (struct socket_call){CONNECT, .first = is_blocking, .second = thread->call.is_retry});
  if ((result.value == -EINPROGRESS || result.value == -EALREADY) && await_socket(thread, result.timeout_ns)) return;
  complete_call(thread, result.value);
  if (result.value < 0 && result.value != -EINPROGRESS) count_empty_poll(thread);
}

static void forward_with_number(struct thread *thread, enum operation operation) {
  int descriptor = arg(thread, 1), number = arg(thread, 2);
  if (find_socket(thread, descriptor))
    complete_call(thread, forward(thread, (struct socket_call){operation, .first = number}).value);
}

void perform_listen(struct thread *thread) { forward_with_number(thread, LISTEN); }
void perform_shutdown(struct thread *thread) { forward_with_number(thread, SHUTDOWN); }

static void return_name(struct thread *thread, enum operation operation) {
  uint64_t address = arg(thread, 2), size_address = arg(thread, 3);
  if (!find_socket(thread, arg(thread, 1))) return;
  struct socket_result name = forward(thread, (struct socket_call){.operation = operation});
  complete_call(thread, name.value < 0 ? name.value : write_address(thread->tid, address, size_address, name.address));
}

void perform_getsockname(struct thread *thread) { return_name(thread, LOCAL_NAME); }
void perform_getpeername(struct thread *thread) { return_name(thread, PEER_NAME); }

/* -- options ------------------------------------------------------------------------------------------------------ */

void perform_getsockopt(struct thread *thread) {
  int descriptor = arg(thread, 1), level = arg(thread, 2), name = arg(thread, 3);
  uint64_t output = arg(thread, 4), size_address = arg(thread, 5);
  uint32_t space;
  if (!find_socket(thread, descriptor)) {
    if (is_container && level == SOL_SOCKET && name == SO_PEERCRED) stop_after_call(thread, leave_peer_credentials);
    return;
  }
  if (!read_memory(thread->tid, size_address, &space, sizeof space)) return complete_call(thread, -EFAULT);
  struct socket_result option = {.payload = {&(int){0}, sizeof(int)}};
  if (level != SOL_SOCKET || name != SO_ERROR || !(thread->call.socket->state & SOCKET_IS_STEADY))
    option = forward(thread, (struct socket_call){GET_OPTION, .first = level, .second = name});
  if (option.payload.iov_len > space) option.payload.iov_len = space;
  complete_call(thread,
                option.value < 0 ? option.value : write_address(thread->tid, output, size_address, option.payload));
}

/* Runtimes set these on every connection. They succeed, and leave its state as it is. */
static bool is_routine_option(const struct socket_call *call) {
  int value = 0, level = call->first, name = call->second;
  if (call->payload.iov_len == sizeof value) memcpy(&value, call->payload.iov_base, sizeof value);
  if (value < 1 || value > KEEPALIVE_S_MAX) return false;
  if (level == SOL_SOCKET) return name == SO_KEEPALIVE;
  return level == IPPROTO_TCP && (name == TCP_NODELAY || name == TCP_KEEPIDLE || name == TCP_KEEPINTVL);
}

void perform_setsockopt(struct thread *thread) {
  int descriptor = arg(thread, 1), level = arg(thread, 2), name = arg(thread, 3), size = arg(thread, 5);
  char value[OPTION_BYTES_MAX];
  if (!find_socket(thread, descriptor)) return;
  struct socket_call call = {SET_OPTION, .first = level, .second = name, .payload = {value, sizeof value}};
  int error = read_input(thread->tid, arg(thread, 4), size < OPTION_BYTES_MAX ? size : OPTION_BYTES_MAX, &call.payload);
  const struct socket *socket = thread->call.socket;
  if (error == 0 && !(socket->state & SOCKET_IS_STEADY && is_routine_option(&call) && defer_call(socket->inode, call)))
    error = forward(thread, call).value;
  complete_call(thread, error);
}

void perform_ioctl(struct thread *thread) {
  unsigned request = arg(thread, 2);
  uint64_t address = arg(thread, 3);
  int value;
  if (request == FICLONE || request == FICLONERANGE) return complete_call(thread, -EOPNOTSUPP); /* as on ext4 */
  if (!find_socket(thread, arg(thread, 1))) return;
  switch (request) {
  case FIOASYNC:
    if (read_memory(thread->tid, address, &value, sizeof value) && value != 0)
      reject_call(thread, "ioctl(FIOASYNC) on a socket");
    return;
  case SIOCINQ:
  case SIOCOUTQ:
  case SIOCOUTQNSD:
  case SIOCATMARK:
    value = forward(thread, (struct socket_call){QUEUE_SIZE, .first = request}).value;
    if (value < 0) complete_call(thread, value);
    else return_data(thread, address, &value, sizeof value, 0);
    if (value == 0) count_empty_poll(thread);
    return;
  case SIOCGIFADDR:
  case SIOCGIFDSTADDR:
  case SIOCGIFBRDADDR:
  case SIOCGIFNETMASK:
    return complete_call(thread, query_interface(thread->tid, request, address));
  case SIOCSIFADDR:
  case SIOCSIFFLAGS:
  case SIOCSIFMTU:
  case SIOCADDRT:
  case SIOCDELRT:
    return reject_call(thread, "ioctl to configure the network");
  }
}

/* For F_SETFL. */
void perform_fcntl(struct thread *thread) {
  int descriptor = arg(thread, 1), flags = arg(thread, 3);
  thread->call.is_file_access = true;
  if (flags & O_ASYNC && find_socket(thread, descriptor)) reject_call(thread, "fcntl(O_ASYNC) on a socket");
}
