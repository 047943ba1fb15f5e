/* The calls that take a timeout. It becomes a deadline on the virtual clock. See virtual_time.h. */
#include "calls.h"

#include <linux/futex.h>
#include <stdlib.h>

/* Go's monitor thread sleeps for this long in a loop, which would be a third of all calls. It oversleeps instead, as on
 * a busy machine. glibc sleeps with another call. */
#define GO_MONITOR_NS 20000
#define IDLE_MONITOR_NS (200 * NS_PER_MS) /* how much longer it may sleep while it has nothing to do */
#define GO_STUBS_BYTES 4096               /* the calls of Go's runtime are this close to each other */

bool has_lazy_monitor;

/* EINTR, or one of the kernel's internal codes for a call that it may restart. */
bool is_interruption(int64_t result) { return result == -EINTR || (result <= -512 && result >= -516); }

/* Returns the timeout of a call as it was passed, NEVER for none, or -1 for one that the kernel will reject. */
static int64_t timeout_ns(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  uint64_t given = arg(thread, type->timeout);
  if (type->unit == MILLISECONDS) return (int)given < 0 ? NEVER : (int)given * NS_PER_MS;
  if (given == 0 && type->await != await_sleep) return NEVER;
  int64_t parts[2], scale = type->unit == TIMEVAL ? 1000 : 1;
  if (!read_memory(thread->tid, given, parts, sizeof parts) || parts[0] < 0 || parts[1] < 0) return -1;
  if (type->unit == TIMESPEC && parts[1] >= NS_PER_S) return -1;
  return parts[1] > UINT32_MAX ? NEVER : duration_ns(parts[0], parts[1] * scale);
}

static bool is_absolute_sleep(struct thread *thread) { return arg(thread, thread->call.type->flags) & TIMER_ABSTIME; }

/* Returns the time on the monotonic clock from which the timeout of a call counts. */
static int64_t find_origin_ns(struct thread *thread) {
  struct call *call = &thread->call;
  int futex_operation = call->type->number == SYS_futex ? arg(thread, 2) : 0;
  if ((futex_operation & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET)
    call->has_wall_deadline = futex_operation & FUTEX_CLOCK_REALTIME;
  else if (is_absolute_sleep(thread)) call->has_wall_deadline = is_wall_clock(arg(thread, 1));
  else return clocks->now_ns;
  return call->has_wall_deadline ? -clocks->wall_offset_ns : 0;
}

/* A call that the kernel has restarted keeps its first deadline. */
void set_deadline(struct thread *thread, int64_t deadline_ns) {
  thread->deadline_ns = thread->restart_deadline_ns != NEVER ? thread->restart_deadline_ns : with_latency(deadline_ns);
}

static void write_time_left(struct thread *thread, bool is_interrupted) {
  const struct call_type *type = thread->call.type;
  uint64_t output = arg(thread, type->time_left);
  if (output == 0 || (thread->deadline_ns == NEVER && !thread->call.has_expired)) return;
  if (type->await == await_sleep && (!is_interrupted || is_absolute_sleep(thread))) return;
  int64_t left_ns =
      thread->call.has_expired || thread->deadline_ns < clocks->now_ns ? 0 : thread->deadline_ns - clocks->now_ns;
  if (left_ns > 0 && left_ns > timeout_ns(thread)) left_ns = timeout_ns(thread); /* the deadline includes a latency */
  int64_t left[2] = {left_ns / NS_PER_S, left_ns % NS_PER_S / (type->unit == TIMEVAL ? 1000 : 1)};
  write_memory(thread->tid, output, left, sizeof left);
}

/* A signal without a handler interrupts only traced programs, so the call is then restarted with the same deadline. */
static int64_t leave_timed(struct thread *thread, int64_t result) {
  const struct call *call = &thread->call;
  if (call->has_expired && !call->is_poll && is_interruption(result)) result = -call->type->timeout_error;
  write_time_left(thread, is_interruption(result));
  if (is_interruption(result)) {
    thread->restart_deadline_ns = thread->deadline_ns;
    return call->type->number == SYS_futex && thread->deadline_ns == NEVER ? result : RESTART_UNLESS_HANDLED;
  }
  if (call->is_poll && result == -call->type->timeout_error) count_empty_poll(thread);
  return call->type->leave != NULL ? call->type->leave(thread, result) : result;
}

static void enter_without_timeout(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  if (thread->call.is_poll) return stop_after_call(thread, leave_timed);
  if (type->await == await_sleep) replace_call(thread, SYS_pause);
  else replace_arg(thread, type->timeout, type->unit == MILLISECONDS ? -1ULL : 0);
  block_in_kernel(thread, leave_timed);
  if (thread->call.has_expired) thread->deadline_ns = clocks->now_ns;
}

void perform_timed(struct thread *thread) {
  struct call *call = &thread->call;
  if (!call->is_retry) {
    int64_t given_ns = timeout_ns(thread);
    if (given_ns < 0) return;
    if (given_ns == GO_MONITOR_NS && call->type->number == SYS_nanosleep) {
      given_ns = go_monitor_ns;
      /* Go has the time at the top of its stack, where a C library has a return address. */
      call->is_lazy_monitor = has_lazy_monitor && arg(thread, 1) == call->regs.rsp;
    }
    if (given_ns == 0) call->is_poll = call->has_expired = true;
    else if (given_ns != NEVER) set_deadline(thread, find_origin_ns(thread) + given_ns);
  }
  enum wait outcome = call->type->await(thread);
  if (outcome == WAIT_PARKED) return;
  unpark(thread);
  if (outcome == WAIT_IN_KERNEL) return enter_without_timeout(thread);
  write_time_left(thread, false);
  if (outcome == WAIT_EXPIRED) complete_call(thread, -call->type->timeout_error);
  if (outcome == WAIT_EXPIRED && call->is_poll) count_empty_poll(thread);
}

/* Whether a thread waits in Go's scheduler, and so keeps no goroutine from running. */
static bool is_idle_in_go(const struct thread *thread, const struct thread *monitor) {
  const registers *regs = &thread->call.regs;
  if (thread->state != PARKED) return false;
  if (regs->orig_rax == SYS_epoll_pwait) return true;
  return regs->orig_rax == SYS_futex && llabs((int64_t)(regs->rip - monitor->call.regs.rip)) < GO_STUBS_BYTES;
}

/* Returns when a thread's timeout expires, on a host that gets its work done within each step.
 *
 * Go's monitor takes the processor from a thread that is stuck, for example in a sync. While none is, its wake-ups
 * achieve nothing, but would be half of all steps. So it then sleeps on. */
int64_t deadline_at_leisure_ns(const struct thread *thread) {
  if (!thread->call.is_lazy_monitor || thread->state != PARKED) return thread->deadline_ns;
  for (int i = 0; i < thread_count; i++) {
    const struct thread *other = threads[i];
    if (other == thread || other->pid != thread->pid || other->state == READY) continue;
    if (!is_idle_in_go(other, thread)) return thread->deadline_ns;
  }
  return thread->deadline_ns + IDLE_MONITOR_NS;
}

void perform_clock_nanosleep(struct thread *thread) {
  clockid_t clock = arg(thread, 1);
  bool cannot_sleep = clock >= CLOCK_THREAD_CPUTIME_ID && clock <= CLOCK_MONOTONIC_COARSE;
  if (cannot_sleep || read_clock(thread, clock) < 0) return; /* the kernel rejects it */
  if (is_cpu_clock(clock)) return reject_call(thread, "clock_nanosleep on CPU time");
  perform_timed(thread);
}

/* For a call whose timeout is not simulated. */
void perform_untimed(struct thread *thread) {
  (arg(thread, thread->call.type->timeout) != 0 ? perform_unsupported : perform_blocking)(thread);
}

/* Even with a timeout of zero, the kernel would sleep for its timer slack. */
enum wait await_sleep(struct thread *thread) { return thread->call.is_poll ? WAIT_EXPIRED : park(thread); }

enum wait await_in_kernel(struct thread *thread) {
  (void)thread;
  return WAIT_IN_KERNEL;
}
