/* Emulates the calls for clocks and randomness, and takes the timeout out of blocking calls. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#define READING_NS 1000 /* each reading advances the clock, so no two are equal */
/* A thread that polls without blocking waits for time to pass. It sleeps for THROTTLE_NS after every POLLS_PER_SLEEP
 * polls, which is about what they cost; once it is certainly in a loop, after every few. */
#define THROTTLE_NS NS_PER_MS
#define POLLS_PER_SLEEP 100
#define POLLS_OF_A_LOOP 1000
#define POLLS_PER_SLEEP_IN_A_LOOP 4
#define CPU_MASK 0x3 /* runtimes size their thread pools by it, so it must be the same on every machine */
#define YEARS_100_S (100LL * 365 * 24 * 3600)
#define ALL_BITS 0xffffffff
#define TRACE_IF_VIRTUAL_PID(name) TRACE_IF(name, 0, ALL_BITS, BPF_JGE, 1 << 22)
#define UNSUPPORTED(name) ON_CALL(name, SECCOMP_RET_ERRNO | ENOSYS)
#ifndef SYS_epoll_pwait2
#define SYS_epoll_pwait2 441
#endif
#ifndef SYS_futex_waitv
#define SYS_futex_waitv 449
#endif

const struct sock_filter filter_rules[] = {
    TRACE(clock_gettime), TRACE(gettimeofday), TRACE(time), TRACE(getrandom), TRACE(getpid), TRACE(sched_yield),
    TRACE(sched_getaffinity),
    /* Calls with a timeout. */
    TRACE_IF(futex, 1, 0x7f, BPF_JEQ, FUTEX_WAIT), TRACE_IF(futex, 1, 0x7f, BPF_JEQ, FUTEX_WAIT_BITSET),
    TRACE(nanosleep), TRACE(clock_nanosleep), TRACE(poll), TRACE(ppoll), TRACE(select), TRACE(pselect6),
    TRACE(epoll_wait), TRACE(epoll_pwait), TRACE(epoll_pwait2), TRACE(rt_sigtimedwait),
    /* Calls that often block. The scheduler adopts the others, but a long write must not be interrupted halfway. */
    TRACE(read), TRACE(readv), TRACE(recvfrom), TRACE(recvmsg), TRACE(wait4), TRACE(waitid), TRACE(pause),
    TRACE(rt_sigsuspend), TRACE(connect), TRACE(writev), TRACE(sendmsg), TRACE(sendto),
    TRACE_IF(write, 2, ALL_BITS, BPF_JGT, PIPE_BUF),
    /* It tells the scheduler which sleepers to check. */
    TRACE_IF(futex, 1, 0x7f, BPF_JEQ, FUTEX_WAKE),
    /* timers.c */
    TRACE(alarm), TRACE(setitimer), TRACE(timer_create), TRACE(timer_settime), TRACE(timer_delete),
    TRACE(timerfd_settime),
    /* Calls whose first argument may be a result of getpid. */
    TRACE_IF_VIRTUAL_PID(kill), TRACE_IF_VIRTUAL_PID(tgkill), TRACE_IF_VIRTUAL_PID(rt_sigqueueinfo),
    TRACE_IF_VIRTUAL_PID(rt_tgsigqueueinfo), TRACE_IF_VIRTUAL_PID(prlimit64), TRACE_IF_VIRTUAL_PID(getpgid),
    TRACE_IF_VIRTUAL_PID(getsid), TRACE_IF_VIRTUAL_PID(pidfd_open),
    /* Their timeouts are out of reach, and programs fall back to the calls above. */
    UNSUPPORTED(io_uring_setup), UNSUPPORTED(futex_waitv),
};
const size_t filter_rule_count = COUNT(filter_rules);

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
    {SYS_rt_sigtimedwait, 2, TIMESPEC, -EAGAIN},
};

static int64_t cpu_time_ns;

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

void write_random(pid_t tid, uint64_t address, size_t size) {
  uint64_t words[512];
  for (size_t done = 0; done < size; done += sizeof words) {
    size_t part = size - done < sizeof words ? size - done : sizeof words;
    for (size_t i = 0; i * 8 < part; i++) words[i] = next_random(&entropy);
    if (!write_memory(tid, address + done, words, part)) return;
  }
}

static void count_poll(struct thread *thread) {
  thread->polls++;
  if (thread->polls % (thread->polls < POLLS_OF_A_LOOP ? POLLS_PER_SLEEP : POLLS_PER_SLEEP_IN_A_LOOP) != 0) return;
  thread->state = THROTTLED;
  thread->deadline_ns = now_ns + THROTTLE_NS;
  cpu_time_ns += THROTTLE_NS;
}

static void read_clock(struct thread *thread, registers *regs) {
  clockid_t clock = regs->orig_rax == SYS_clock_gettime ? (clockid_t)regs->rdi : CLOCK_REALTIME;
  now_ns += READING_NS;
  cpu_time_ns += READING_NS;
  bool is_cpu_time = clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
  return_time(thread->tid, regs, is_cpu_time ? cpu_time_ns : now_ns + is_wall_clock(clock) * wall_offset_ns);
  count_poll(thread);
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
    return regs->rsi & FUTEX_CLOCK_REALTIME ? -wall_offset_ns : 0;
  if (regs->orig_rax == SYS_clock_nanosleep && regs->rsi & TIMER_ABSTIME)
    return is_wall_clock(regs->rdi) ? -wall_offset_ns : 0;
  return now_ns;
}

static void enter_timed_call(struct thread *thread, registers *regs, const struct timed_call *call) {
  int64_t given_ns = timeout_ns(thread->tid, regs, call);
  if (given_ns == 0) { /* it cannot block */
    thread->is_in_call = false;
    count_poll(thread);
    return;
  }
  if (given_ns < 0) return;
  if (given_ns != NEVER) {
    bool is_restart = thread->restart_deadline_ns != NEVER;
    thread->deadline_ns = is_restart ? thread->restart_deadline_ns : with_latency(origin_ns(regs) + given_ns);
  }
  if (call->number == SYS_nanosleep || call->number == SYS_clock_nanosleep) regs->orig_rax = SYS_pause;
  else *argument(regs, call->argument) = call->unit == MILLISECONDS ? -1ULL : 0;
  ptrace(PTRACE_SETREGS, thread->tid, 0, regs);
}

static bool emulate(struct thread *thread, registers *regs) {
  switch (regs->orig_rax) {
  case SYS_clock_gettime:
  case SYS_gettimeofday:
  case SYS_time:
    read_clock(thread, regs);
    return true;
  case SYS_getrandom:
    write_random(thread->tid, regs->rdi, regs->rsi);
    skip_call(thread->tid, regs, regs->rsi);
    return true;
  case SYS_getpid:
    skip_call(thread->tid, regs, thread->virtual_pid);
    return true;
  case SYS_sched_getaffinity: {
    bool is_written = regs->rsi >= 8 && write_memory(thread->tid, regs->rdx, &(uint64_t){CPU_MASK}, 8);
    skip_call(thread->tid, regs, is_written ? 8 : -EINVAL);
    return true;
  }
  case SYS_sched_yield: /* the shortest sleep, so that the thread for which it waits runs first */
    skip_call(thread->tid, regs, 0);
    thread->state = THROTTLED;
    thread->deadline_ns = now_ns + READING_NS;
    count_poll(thread);
    return true;
  default:
    return enter_timer_call(thread, regs);
  }
}

bool is_futex_wake(const registers *regs) {
  return regs->orig_rax == SYS_futex && (regs->rsi & FUTEX_CMD_MASK) == FUTEX_WAKE;
}

bool takes_pid(unsigned long long number) {
  return number == SYS_kill || number == SYS_tgkill || number == SYS_rt_sigqueueinfo ||
         number == SYS_rt_tgsigqueueinfo || number == SYS_prlimit64 || number == SYS_getpgid || number == SYS_getsid ||
         number == SYS_pidfd_open;
}

void enter_call(struct thread *thread) {
  registers regs;
  if (ptrace(PTRACE_GETREGS, thread->tid, 0, &regs) != 0) return; /* it was killed */
  thread->at_entry = regs;
  thread->has_expired = false;
  if (is_futex_wake(&regs)) return;
  const struct timed_call *call = timed_call(regs.orig_rax);
  thread->is_in_call = !emulate(thread, &regs);
  if (call != NULL) {
    enter_timed_call(thread, &regs, call);
  } else if (takes_pid(regs.orig_rax)) {
    regs.rdi = real_pid(regs.rdi);
    ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
  }
  thread->restart_deadline_ns = NEVER;
}

/* Writes what a call returns in memory: the time that is left, and for an expired select its empty sets. */
static void write_outputs(struct thread *thread, const struct timed_call *call, bool has_expired, bool is_interrupted) {
  registers *regs = &thread->at_entry;
  int64_t left_ns = thread->deadline_ns != NEVER && thread->deadline_ns > now_ns ? thread->deadline_ns - now_ns : 0;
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

static bool is_random_device(pid_t tid, int descriptor) {
  char path[64];
  struct stat status;
  snprintf(path, sizeof path, "/proc/%d/fd/%d", tid, descriptor);
  return stat(path, &status) == 0 && S_ISCHR(status.st_mode) &&
         (status.st_rdev == makedev(1, 8) || status.st_rdev == makedev(1, 9));
}

void leave_call(struct thread *thread) {
  registers regs = thread->at_entry, now;
  thread->is_in_call = false;
  if (ptrace(PTRACE_GETREGS, thread->tid, 0, &now) != 0) return;
  int64_t result = regs.rax = now.rax;
  const struct timed_call *call = timed_call(regs.orig_rax);
  if (call != NULL) {
    bool has_expired = thread->has_expired && is_interruption(result);
    if (thread->has_expired || thread->deadline_ns != NEVER)
      write_outputs(thread, call, has_expired, !has_expired && is_interruption(result));
    if (has_expired) regs.rax = call->result;
    else if (is_interruption(result) && result != -EINTR) thread->restart_deadline_ns = thread->deadline_ns;
  }
  /* Compilers rely on a call leaving its arguments in their registers. */
  if (call != NULL || takes_pid(regs.orig_rax)) ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
  thread->deadline_ns = NEVER;
  if (regs.orig_rax == SYS_read && result > 0 && regs.rdi > 2 && is_random_device(thread->tid, regs.rdi))
    write_random(thread->tid, regs.rsi, result);
  if (regs.orig_rax == SYS_connect && (result == 0 || result == -EINPROGRESS)) reply.connections++;
  leave_timer_call(thread, result);
  if (result == -EAGAIN && call == NULL) count_poll(thread);
}
