/* The calls that take a timeout. It becomes a deadline on the virtual clock. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <linux/futex.h>

#define YEARS_100_S (100LL * 365 * 24 * 3600)
#define RESTART_UNLESS_HANDLED (-514) /* the kernel's ERESTARTNOHAND */

enum unit { MILLISECONDS, TIMESPEC, TIMEVAL };

static const struct timed_call {
  unsigned long long number;
  int argument; /* the timeout */
  enum unit unit;
  int result; /* when it expires */
} timed_calls[] = {
    {SYS_futex, 3, TIMESPEC, -ETIMEDOUT},  {SYS_nanosleep, 0, TIMESPEC, 0},
    {SYS_clock_nanosleep, 2, TIMESPEC, 0}, {SYS_poll, 2, MILLISECONDS, 0},
    {SYS_ppoll, 2, TIMESPEC, 0},           {SYS_select, 4, TIMEVAL, 0},
    {SYS_pselect6, 4, TIMESPEC, 0},        {SYS_epoll_wait, 3, MILLISECONDS, 0},
    {SYS_epoll_pwait, 3, MILLISECONDS, 0}, {SYS_epoll_pwait2, 3, TIMESPEC, 0},
    {SYS_rt_sigtimedwait, 2, TIMESPEC, -EAGAIN}, {SYS_semtimedop, 3, TIMESPEC, -EAGAIN},
};

static const struct timed_call *timed_call(unsigned long long number) {
  for (size_t i = 0; i < COUNT(timed_calls); i++)
    if (timed_calls[i].number == number) return timed_calls + i;
  return NULL;
}

/* EINTR, or one of the kernel's internal codes for a call that it may restart. */
bool is_interruption(int64_t result) { return result == -EINTR || (result <= -512 && result >= -516); }

int64_t duration_ns(int64_t seconds, int64_t nanoseconds) {
  return seconds > YEARS_100_S ? NEVER : seconds * NS_PER_S + nanoseconds;
}

/* Returns the timeout of a call as it was passed, NEVER for none, or -1 for one that the kernel will reject. */
static int64_t timeout_ns(pid_t tid, registers *regs, const struct timed_call *call) {
  unsigned long long given = *argument(regs, call->argument);
  if (call->unit == MILLISECONDS) return (int)given < 0 ? NEVER : (int)given * NS_PER_MS;
  if (given == 0) return NEVER;
  int64_t parts[2], scale = call->unit == TIMEVAL ? 1000 : 1;
  if (!read_memory(tid, given, parts, sizeof parts) || parts[0] < 0 || parts[1] < 0 || parts[1] >= NS_PER_S) return -1;
  return duration_ns(parts[0], parts[1] * scale);
}

/* Returns the time on the monotonic clock from which the timeout of a call counts. */
static int64_t origin_ns(const registers *regs) {
  if (regs->orig_rax == SYS_futex && (regs->rsi & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET)
    return regs->rsi & FUTEX_CLOCK_REALTIME ? -clocks->wall_offset_ns : 0;
  if (regs->orig_rax == SYS_clock_nanosleep && regs->rsi & TIMER_ABSTIME)
    return is_wall_clock(regs->rdi) ? -clocks->wall_offset_ns : 0;
  return clocks->now_ns;
}

/* Writes what a call returns in memory: the time that is left, and for an expired select its empty sets. */
static void write_outputs(struct thread *thread, const struct timed_call *call, bool has_expired, bool is_interrupted) {
  registers *regs = &thread->call.regs;
  int64_t left_ns = thread->deadline_ns != NEVER && thread->deadline_ns > clocks->now_ns ? thread->deadline_ns - clocks->now_ns : 0;
  int64_t left[2] = {left_ns / NS_PER_S, left_ns % NS_PER_S / (call->unit == TIMEVAL ? 1000 : 1)};
  bool is_select = call->number == SYS_select || call->number == SYS_pselect6;
  bool is_sleep = call->number == SYS_nanosleep || (call->number == SYS_clock_nanosleep && !(regs->rsi & TIMER_ABSTIME));
  uint64_t address = is_select || call->number == SYS_ppoll ? *argument(regs, call->argument)
                     : is_sleep && is_interrupted           ? *argument(regs, call->argument + 1)
                                                            : 0;
  if (address != 0) write_memory(thread->tid, address, left, sizeof left);
  for (int set = 1; set <= 3 && is_select && has_expired; set++)
    for (uint64_t bit = 0; *argument(regs, set) != 0 && bit < (uint32_t)regs->rdi; bit += 64)
      write_memory(thread->tid, *argument(regs, set) + bit / 8, &(uint64_t){0}, 8);
}

static void enter_without_timeout(struct thread *thread, const struct timed_call *call) {
  registers regs = thread->call.regs;
  if (call->number == SYS_nanosleep || call->number == SYS_clock_nanosleep) regs.orig_rax = SYS_pause;
  else *argument(&regs, call->argument) = call->unit == MILLISECONDS ? -1ULL : 0;
  ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
  thread->call.is_in_kernel = true;
  if (thread->call.has_expired) thread->deadline_ns = clocks->now_ns;
}

/* Sets the deadline of a new call; returns false if the call cannot block. */
static bool set_deadline(struct thread *thread, const struct timed_call *call) {
  int64_t given_ns = timeout_ns(thread->tid, &thread->call.regs, call);
  if (given_ns <= 0) return false;
  if (given_ns == NEVER) return true;
  bool is_restart = thread->restart_deadline_ns != NEVER;
  thread->deadline_ns = is_restart ? thread->restart_deadline_ns : with_latency(origin_ns(&thread->call.regs) + given_ns);
  return true;
}

/* Returns whether the call is one of this file's. */
bool perform_timed_call(struct thread *thread) {
  const struct timed_call *call = timed_call(thread->call.regs.orig_rax);
  if (call == NULL) return false;
  if (!thread->call.is_retry && !set_deadline(thread, call)) {
    /* Even without a timeout, these would sleep for the kernel's timer slack. */
    bool is_sleep = call->number == SYS_futex || call->number == SYS_nanosleep || call->number == SYS_clock_nanosleep;
    if (is_sleep && timeout_ns(thread->tid, &thread->call.regs, call) == 0) complete_call(thread, call->result);
    count_poll(thread);
    return true;
  }
  switch (await_timed_call(thread)) {
  case WAIT_OVER:
    if (call->number == SYS_futex) return complete_call(thread, thread->call.is_woken ? 0 : -EAGAIN);
    if (call->unit == MILLISECONDS) return true; /* it returns at once, and does not report the time that is left */
    enter_without_timeout(thread, call);
    return stop_after_call(thread);
  case WAIT_EXPIRED:
    write_outputs(thread, call, true, false);
    return complete_call(thread, call->result);
  case WAIT_IN_KERNEL:
    enter_without_timeout(thread, call);
    return true;
  default:
    return true;
  }
}

/* Returns the result that the program gets. A signal without a handler interrupts only traced programs, so the call is
 * then restarted with the same deadline. */
int64_t leave_timed_call(struct thread *thread, int64_t result) {
  const struct timed_call *call = timed_call(thread->call.regs.orig_rax);
  if (call == NULL || (!thread->call.has_expired && thread->deadline_ns == NEVER && call->number == SYS_futex))
    return result;
  bool has_expired = thread->call.has_expired && is_interruption(result);
  if (thread->call.has_expired || thread->deadline_ns != NEVER)
    write_outputs(thread, call, has_expired, !has_expired && is_interruption(result));
  if (has_expired) return call->result;
  if (!is_interruption(result)) return result;
  thread->restart_deadline_ns = thread->deadline_ns;
  return RESTART_UNLESS_HANDLED;
}
