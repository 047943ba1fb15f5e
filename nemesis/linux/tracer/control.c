/* The tracer's end of the control socket. control.py has the same layouts. */
#include "sockets.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/time.h>

/* How often a running thread is checked for an untraced blocking call, and for spinning: at first, and once the
 * program has done either. */
#define WATCH_US 32000
#define CLOSE_WATCH_US 4000
#define CHANGES_BYTES_MAX 65536

enum outgoing { REPLY, SOCKET_CALL, DEFERRED_CALL, SITE, STACK, DISK_CALL };

struct reply reply = {.message = REPLY, .exit_status = -1};

/* A request or a result. The changes are followed by a result's address, control messages and payload. */
static struct {
  int64_t changes_size;
  int64_t is_continued; /* the message holds only changes, and another one follows */
  union {
    struct request request;
    struct {
      int64_t value, timeout_ns, flags, is_partial, address_size, control_size;
    } result;
  };
  char data[CHANGES_BYTES_MAX + ADDRESS_BYTES_MAX + CONTROL_BYTES_MAX + CHUNK_BYTES];
} incoming;

/* Deferred calls, and then one item that needs a response. */
static char outgoing[DEFERRED_BYTES_MAX + 2 * CHUNK_BYTES];
static size_t outgoing_size;

static int control;
static long watch_us = WATCH_US;
static volatile sig_atomic_t is_watch_due;

static void on_watch(int signal) {
  (void)signal;
  is_watch_due = true;
}

/* Setting a timer is slow in a virtual machine, so it keeps running between steps that follow each other closely. */
static void set_watch(bool is_wanted) {
  static long set_us;
  long interval_us = is_wanted ? watch_us : 0;
  if (set_us != interval_us) setitimer(ITIMER_REAL, &(struct itimerval){{0, interval_us}, {0, interval_us}}, NULL);
  set_us = interval_us;
}

void watch_closely(void) {
  watch_us = CLOSE_WATCH_US;
  set_watch(true);
}

/* Call this before polling a descriptor of the program. A signalfd is readable for whoever has one of its signals
 * pending, so the tracer's timer must not expire meanwhile. `check_control` starts it again. */
void prepare_to_poll(void) {
  if (signalfd_signals & SIGNAL_BIT(SIGALRM)) set_watch(false);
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
  set_watch(true);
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
    struct socket_change change;
    for (int64_t at = 0; at < incoming.changes_size; at += sizeof change + change.preview_size) {
      memcpy(&change, incoming.data + at, sizeof change);
      apply_change(&change, incoming.data + at + sizeof change);
    }
  } while (incoming.is_continued);
  set_watch(true);
  return size;
}

bool receive_request(struct request *request) {
  if (receive() == 0) return false;
  *request = incoming.request;
  return true;
}

static void append(struct iovec part) {
  if (part.iov_len > 0) memcpy(outgoing + outgoing_size, part.iov_base, part.iov_len);
  outgoing_size += part.iov_len;
}

static bool flush(void) {
  size_t size = outgoing_size;
  outgoing_size = 0;
  return TEMP_FAILURE_RETRY(send(control, outgoing, size, MSG_NOSIGNAL)) > 0;
}

/* Sends the message, and returns the size of the response. */
static size_t exchange(void) {
  size_t size = flush() ? receive() : 0;
  if (size == 0) shut_down(0);
  return size;
}

bool send_reply(void) {
  if (is_host) reply.log_bytes = lseek(STDERR_FILENO, 0, SEEK_END);
  append((struct iovec){&reply, sizeof reply});
  return flush();
}

/* Makes the simulator end the run as unknown after this step. */
void report_unsupported(const char *name) { snprintf(reply.unsupported, sizeof reply.unsupported, "%s", name); }

/* Returns whether the thread must be held at the site. */
bool report_site(const struct site *site) {
  append((struct iovec){&(int64_t){SITE}, sizeof(int64_t)});
  append((struct iovec){(void *)site, offsetof(struct site, text) + strlen(site->text)});
  exchange();
  return incoming.result.value != 0;
}

/* Returns 0, or the error that the call gets. */
int64_t report_disk_call(const struct disk_call *call, bool *is_held) {
  append((struct iovec){&(int64_t){DISK_CALL}, sizeof(int64_t)});
  append((struct iovec){(void *)call, offsetof(struct disk_call, path) + strlen(call->path) + 1});
  append((struct iovec){(void *)call->source, strlen(call->source)});
  exchange();
  *is_held = incoming.result.is_partial;
  return incoming.result.value;
}

void report_stack(const void *snapshot, size_t size) {
  append((struct iovec){&(int64_t){STACK}, sizeof(int64_t)});
  append((struct iovec){(void *)snapshot, size});
  exchange();
}

static void append_call(enum outgoing kind, uint32_t inode, const struct socket_call *call) {
  int64_t header[] = {kind, call->operation, inode, call->first, call->second, call->done_bytes, call->control_space};
  int64_t sizes[] = {call->address.iov_len, call->control.iov_len, call->payload.iov_len};
  append((struct iovec){header, sizeof header});
  append((struct iovec){sizes, sizeof sizes});
  append(call->address);
  append(call->control);
  append(call->payload);
}

/* Queues a call whose result the tracer knows. Returns false if there is no room for it. */
bool defer_call(uint32_t inode, struct socket_call call) {
  if (outgoing_size + call.payload.iov_len > DEFERRED_BYTES_MAX) return false;
  append_call(DEFERRED_CALL, inode, &call);
  return true;
}

struct socket_result call_simulator(uint32_t inode, struct socket_call call) {
  append_call(SOCKET_CALL, inode, &call);
  size_t size = exchange();
  char *address = incoming.data + incoming.changes_size;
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
