/* The tracer's end of the control socket. control.py has the same layouts. */
#include "sockets.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/time.h>

#define WATCH_US 4000 /* how often a running thread is checked for an untraced blocking call, and for spinning */
#define CHANGES_MAX 1024

enum outgoing { REPLY, SOCKET_CALL };

struct reply reply = {.message = REPLY, .exit_status = -1};

/* A request or a result. The changes are followed by a result's address, control messages and payload. */
static struct {
  int64_t change_count; /* if it is CHANGES_MAX, the message holds nothing else, and another one follows */
  union {
    struct request request;
    struct {
      int64_t value, timeout_ns, flags, is_partial, address_size, control_size;
    } result;
  };
  struct socket_change changes[CHANGES_MAX];
  char space[ADDRESS_BYTES_MAX + CONTROL_BYTES_MAX + CHUNK_BYTES];
} incoming;

static int control;
static volatile sig_atomic_t is_watch_due;

static void on_watch(int signal) {
  (void)signal;
  is_watch_due = true;
}

/* Setting a timer is slow in a virtual machine, so it keeps running between steps that follow each other closely. */
static void set_watch(bool is_wanted) {
  static bool is_set;
  long interval_us = is_wanted ? WATCH_US : 0;
  if (is_set != is_wanted) setitimer(ITIMER_REAL, &(struct itimerval){{0, interval_us}, {0, interval_us}}, NULL);
  is_set = is_wanted;
}

void open_control(int descriptor) {
  control = descriptor;
  if (fcntl(control, F_SETFD, FD_CLOEXEC) != 0) fail("use its control socket");
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, NULL);
  sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_watch}, NULL);
}

/* Shuts down if the simulator has closed the socket during a step. */
void check_control(void) {
  if (!is_watch_due) return;
  is_watch_due = false;
  if (poll(&(struct pollfd){control, POLLRDHUP, 0}, 1, 0) > 0) shut_down(0);
}

/* Returns the size of the next request or result, or 0 if the simulator has closed the socket. */
static size_t receive(void) {
  ssize_t size;
  do {
    while ((size = read(control, &incoming, sizeof incoming)) < 0 && errno == EINTR) set_watch(false);
    if (size <= 0) return 0;
    for (int64_t i = 0; i < incoming.change_count; i++) apply_change(incoming.changes + i);
  } while (incoming.change_count == CHANGES_MAX);
  set_watch(true);
  return size;
}

bool receive_request(struct request *request) {
  if (receive() == 0) return false;
  *request = incoming.request;
  return true;
}

bool send_reply(void) { return send(control, &reply, sizeof reply, MSG_NOSIGNAL) == sizeof reply; }

/* Makes the simulator end the run as unknown after this step. */
void report_unsupported(const char *name) { snprintf(reply.unsupported, sizeof reply.unsupported, "%s", name); }

struct socket_result call_simulator(uint32_t inode, struct socket_call call) {
  int64_t header[] = {SOCKET_CALL,        call.operation,       inode,
                      call.first,         call.second,          call.done_bytes,
                      call.control_space, call.address.iov_len, call.control.iov_len};
  struct iovec parts[] = {{header, sizeof header}, call.address, call.control, call.payload};
  struct msghdr message = {.msg_iov = parts, .msg_iovlen = COUNT(parts)};
  size_t size;
  if (TEMP_FAILURE_RETRY(sendmsg(control, &message, MSG_NOSIGNAL)) < 0 || (size = receive()) == 0) shut_down(0);
  char *address = (char *)(incoming.changes + incoming.change_count);
  char *controls = address + incoming.result.address_size, *payload = controls + incoming.result.control_size;
  return (struct socket_result){
      .value = incoming.result.value,
      .timeout_ns = incoming.result.timeout_ns,
      .flags = incoming.result.flags,
      .is_partial = incoming.result.is_partial,
      .address = {address, controls - address},
      .control = {controls, payload - controls},
      .payload = {payload, (char *)&incoming + size - payload},
  };
}
