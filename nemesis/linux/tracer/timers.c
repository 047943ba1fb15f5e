/* Timers that do not block their caller: alarm, setitimer, POSIX timers and timerfd. See virtual_time.h.
 *
 * The kernel's timer is never armed by the program. At the deadline the tracer sends the signal itself, or lets a copy
 * of the timerfd expire at once.
 */
#include "virtual_time.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define TIMERS_MAX 4096
#define EXPIRY_WAIT_MS 1000

enum kind { ALARM, POSIX_TIMER, TIMER_FD };

static struct timer {
  pid_t pid;
  enum kind kind;
  int id; /* of a POSIX timer, or the program's file descriptor */
  int copy; /* the tracer's descriptor of a timerfd, or -1 */
  clockid_t clock;
  struct sigevent event;
  int64_t due_ns, fires_ns, interval_ns; /* `fires_ns` includes the latency; NEVER if it is not armed */
} timers[TIMERS_MAX];
static int timer_count;

static struct timer *find(pid_t pid, enum kind kind, int id) {
  for (int i = 0; i < timer_count; i++)
    if (timers[i].pid == pid && timers[i].kind == kind && timers[i].id == id) return timers + i;
  return NULL;
}

static struct timer *find_or_add(pid_t pid, enum kind kind, int id) {
  struct timer *timer = find(pid, kind, id);
  if (timer != NULL) return timer;
  errno = EAGAIN;
  if (timer_count == TIMERS_MAX) fail("follow more timers");
  timer = timers + timer_count++;
  *timer = (struct timer){.pid = pid, .kind = kind, .id = id, .copy = -1, .fires_ns = NEVER};
  timer->event.sigev_notify = SIGEV_SIGNAL;
  timer->event.sigev_signo = SIGALRM;
  return timer;
}

static void forget(struct timer *timer) {
  if (timer->copy >= 0) close(timer->copy);
  memmove(timer, timer + 1, (timers + --timer_count - timer) * sizeof *timer);
}

void forget_timers(pid_t pid) {
  for (int i = timer_count - 1; i >= 0; i--)
    if (timers[i].pid == pid) forget(timers + i);
}

static void arm(struct timer *timer, int64_t value_ns, int64_t interval_ns, bool is_absolute) {
  int64_t origin_ns = !is_absolute ? clocks->now_ns : is_wall_clock(timer->clock) ? -clocks->wall_offset_ns : 0;
  timer->due_ns = value_ns == 0 || value_ns == NEVER ? NEVER : origin_ns + value_ns;
  timer->fires_ns = with_latency(timer->due_ns);
  timer->interval_ns = interval_ns == NEVER ? 0 : interval_ns;
}

static int64_t left_ns(const struct timer *timer) {
  return timer->fires_ns == NEVER ? 0 : timer->due_ns > clocks->now_ns ? timer->due_ns - clocks->now_ns : 1000;
}

/* Sets a timer from an itimerspec, or with `scale` 1000 from an itimerval, and returns the result of the call. */
static int set(pid_t tid, struct timer *timer, uint64_t new_address, uint64_t old_address, int scale, bool is_absolute) {
  int64_t given[4], left = left_ns(timer);
  int64_t old[4] = {timer->interval_ns / NS_PER_S, timer->interval_ns % NS_PER_S / scale, left / NS_PER_S,
                    left % NS_PER_S / scale};
  if (!read_memory(tid, new_address, given, sizeof given)) return -EFAULT;
  for (int i = 0; i < 4; i++)
    if (given[i] < 0 || (i % 2 == 1 && given[i] >= NS_PER_S / scale)) return -EINVAL;
  if (old_address != 0 && !write_memory(tid, old_address, old, sizeof old)) return -EFAULT;
  arm(timer, duration_ns(given[2], given[3] * scale), duration_ns(given[0], given[1] * scale), is_absolute);
  return 0;
}

static clockid_t clock_of_timerfd(int descriptor) {
  char path[64], line[128];
  clockid_t clock = CLOCK_MONOTONIC;
  snprintf(path, sizeof path, "/proc/self/fdinfo/%d", descriptor);
  FILE *info = fopen(path, "re");
  while (info != NULL && fgets(line, sizeof line, info) != NULL) sscanf(line, "clockid: %d", &clock);
  if (info != NULL) fclose(info);
  return clock;
}

static int set_timerfd(struct thread *thread, const registers *regs) {
  int copy = copy_descriptor(thread, regs->rdi);
  if (copy < 0 && errno != EBADF) fail("reach a timerfd; run with --clock real");
  if (copy < 0) return -EBADF;
  if (timerfd_settime(copy, 0, &(struct itimerspec){0}, NULL) != 0) { /* which also discards earlier expirations */
    close(copy);
    return -EINVAL;
  }
  struct timer *timer = find_or_add(thread->pid, TIMER_FD, regs->rdi);
  if (timer->copy >= 0) close(timer->copy);
  timer->copy = copy;
  timer->clock = clock_of_timerfd(copy);
  return set(thread->tid, timer, regs->rdx, regs->r10, 1, regs->rsi & TFD_TIMER_ABSTIME);
}

/* Returns whether the call was emulated. */
bool emulate_timer_call(struct thread *thread) {
  const registers *regs = &thread->call.regs;
  struct timer *timer;
  int64_t result;
  switch (regs->orig_rax) {
  case SYS_alarm:
    timer = find_or_add(thread->pid, ALARM, 0);
    result = (left_ns(timer) + NS_PER_S - 1) / NS_PER_S;
    arm(timer, duration_ns((unsigned)regs->rdi, 0), 0, false);
    break;
  case SYS_setitimer:
    if ((int)regs->rdi != ITIMER_REAL) return false;
    result = set(thread->tid, find_or_add(thread->pid, ALARM, 0), regs->rsi, regs->rdx, 1000, false);
    break;
  case SYS_timer_settime:
    if ((timer = find(thread->pid, POSIX_TIMER, regs->rdi)) == NULL) return false;
    result = set(thread->tid, timer, regs->rdx, regs->r10, 1, regs->rsi & TIMER_ABSTIME);
    break;
  case SYS_timerfd_settime:
    result = set_timerfd(thread, regs);
    break;
  default:
    return false;
  }
  return complete_call(thread, result);
}

void leave_timer_call(struct thread *thread, int64_t result) {
  const registers *regs = &thread->call.regs;
  struct timer *timer;
  int id;
  if (result != 0) return;
  if (regs->orig_rax == SYS_timer_create && read_memory(thread->tid, regs->rdx, &id, sizeof id)) {
    timer = find_or_add(thread->pid, POSIX_TIMER, id);
    timer->clock = regs->rdi;
    timer->event.sigev_value.sival_int = id;
    if (regs->rsi != 0) read_memory(thread->tid, regs->rsi, &timer->event, sizeof timer->event);
  } else if (regs->orig_rax == SYS_timer_delete && (timer = find(thread->pid, POSIX_TIMER, regs->rdi)) != NULL) {
    forget(timer);
  }
}

static struct timer *next_timer(void) {
  struct timer *next = NULL;
  for (int i = 0; i < timer_count; i++)
    if (timers[i].fires_ns < (next != NULL ? next->fires_ns : NEVER)) next = timers + i;
  return next;
}

int64_t next_timer_ns(void) {
  struct timer *next = next_timer();
  return next != NULL ? next->fires_ns : NEVER;
}

static void send_signal(const struct timer *timer) {
  siginfo_t info = {.si_signo = timer->event.sigev_signo, .si_code = SI_TIMER};
  expect_signal(timer->pid, info.si_signo);
  info.si_timerid = timer->id;
  info.si_value = timer->event.sigev_value;
  if (timer->event.sigev_notify == SIGEV_THREAD_ID)
    syscall(SYS_rt_tgsigqueueinfo, timer->pid, timer->event._sigev_un._tid, info.si_signo, &info);
  else if (timer->event.sigev_notify == SIGEV_SIGNAL)
    syscall(SYS_rt_sigqueueinfo, timer->pid, info.si_signo, &info);
}

/* The program may consume the expiration first, so wait for the kernel's timer to end rather than for the descriptor. */
static void expire_timerfd(int descriptor) {
  struct itimerspec setting = {.it_value = {0, 1}};
  timerfd_settime(descriptor, 0, &setting, NULL);
  for (int waited_ms = 0; waited_ms < EXPIRY_WAIT_MS; waited_ms++) {
    if (poll(&(struct pollfd){descriptor, POLLIN, 0}, 1, 1) > 0) return;
    if (timerfd_gettime(descriptor, &setting) != 0 || setting.it_value.tv_nsec == 0) return;
  }
}

void fire_next_timer(void) {
  struct timer *timer = next_timer();
  if (timer->kind == TIMER_FD) expire_timerfd(timer->copy);
  else send_signal(timer);
  if (timer->interval_ns == 0) {
    timer->fires_ns = NEVER;
    return;
  }
  timer->due_ns += ((clocks->now_ns - timer->due_ns) / timer->interval_ns + 1) * timer->interval_ns;
  timer->fires_ns = with_latency(timer->due_ns);
}
