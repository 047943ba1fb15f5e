/* Timers that do not block their caller: alarm, setitimer, POSIX timers and timerfd. See virtual_time.h.
 *
 * The kernel's timer is never armed. At the deadline the tracer sends the signal itself, or adds to the count of the
 * timerfd. It keeps no copy of a timerfd, which would stay in epoll after the program has closed it. Instead the kernel
 * stores the timer's ID as its interval, so that any descriptor of it can be recognized.
 */
#include "calls.h"

#include <string.h>
#include <sys/ioctl.h>
#include <sys/time.h>
#include <sys/timerfd.h>

#define TIMERS_MAX 16384
#define SWEEP_MIN 64
#define SET_TICKS _IOW('T', 0, uint64_t) /* TFD_IOC_SET_TICKS */

enum kind { INTERVAL_TIMER, POSIX_TIMER, TIMER_FD };

static struct timer {
  enum kind kind;
  int id;         /* within its process; a timerfd belongs to none */
  pid_t pid, tid; /* of the creator; for a timerfd, of its last known holder */
  int descriptor; /* of a timerfd in that process */
  clockid_t clock;
  int flags;
  struct sigevent event;
  int64_t due_ns;   /* on its clock of CPU time, or else on the monotonic clock; NEVER if it is not armed */
  int64_t fires_ns; /* the same, with the latency */
  int64_t interval_ns;
  bool has_fired;
  int overrun, earlier_overrun; /* of its last signal, and of the one before */
} timers[TIMERS_MAX];
static int timer_count;

static struct timer *find(pid_t pid, enum kind kind, int id) {
  for (struct timer *timer = timers; timer < timers + timer_count; timer++)
    if (timer->kind == kind && timer->id == id && (kind == TIMER_FD || timer->pid == pid)) return timer;
  return NULL;
}

static struct timer *add(const struct thread *thread, enum kind kind, int id, clockid_t clock, int signal) {
  errno = EAGAIN;
  if (timer_count == TIMERS_MAX) fail("follow more timers");
  struct timer *timer = timers + timer_count++;
  *timer = (struct timer){kind, id, thread->pid, thread->tid, .clock = clock, .due_ns = NEVER, .fires_ns = NEVER};
  timer->event = (struct sigevent){.sigev_notify = SIGEV_SIGNAL, .sigev_signo = signal, .sigev_value.sival_int = id};
  return timer;
}

static void forget(struct timer *timer) { memmove(timer, timer + 1, (timers + --timer_count - timer) * sizeof *timer); }

/* At the end of a process, or at its exec. */
void forget_timers(pid_t pid, bool is_exec) {
  for (int i = timer_count - 1; i >= 0; i--)
    if (timers[i].pid == pid && (timers[i].kind == POSIX_TIMER || (timers[i].kind == INTERVAL_TIMER && !is_exec)))
      forget(timers + i);
}

/* -- setting and reading ------------------------------------------------------------------------------------------ */

static int64_t now_for(const struct timer *timer) {
  if (!is_cpu_clock(timer->clock)) return clocks->now_ns;
  const struct thread *creator = find_thread(timer->tid);
  return read_clock(creator != NULL ? creator : find_thread(timer->pid), timer->clock);
}

static void set_due(struct timer *timer, int64_t due_ns) {
  timer->due_ns = due_ns;
  timer->fires_ns = is_cpu_clock(timer->clock) ? due_ns : with_latency(due_ns);
}

static bool follows_wall_clock(const struct timer *timer) {
  return timer->flags & TIMER_ABSTIME && is_wall_clock(timer->clock);
}

static void arm(struct timer *timer, int64_t value_ns, int64_t interval_ns, int flags) {
  timer->flags = flags;
  int64_t origin_ns = follows_wall_clock(timer) ? -clocks->wall_offset_ns : flags & TIMER_ABSTIME ? 0 : now_for(timer);
  set_due(timer, value_ns == 0 || value_ns == NEVER ? NEVER : origin_ns + value_ns);
  bool keeps_interval = timer->kind == TIMER_FD || (timer->kind == INTERVAL_TIMER && timer->id != ITIMER_REAL);
  timer->interval_ns = interval_ns == NEVER || (value_ns == 0 && !keeps_interval) ? 0 : interval_ns;
  timer->overrun = timer->earlier_overrun = 0;
}

void move_wall_timers(int64_t jump_ns) {
  for (struct timer *timer = timers; timer < timers + timer_count; timer++) {
    if (!follows_wall_clock(timer)) continue;
    if (timer->flags & TFD_TIMER_CANCEL_ON_SET)
      report_unsupported("timerfd_settime(TFD_TIMER_CANCEL_ON_SET) under a clock fault");
    if (timer->due_ns == NEVER) continue;
    timer->due_ns -= jump_ns;
    timer->fires_ns -= jump_ns;
  }
}

static int64_t left_ns(const struct timer *timer) {
  if (timer->due_ns == NEVER) return 0;
  return timer->due_ns - now_for(timer) > 1000 ? timer->due_ns - now_for(timer) : 1000;
}

static int scale_of(const struct thread *thread) { return thread->call.type->unit == TIMEVAL ? 1000 : 1; }

/* Writes an itimerspec or an itimerval, and returns the result of the call. */
static int get(struct thread *thread, const struct timer *timer, uint64_t output) {
  int64_t left = left_ns(timer), scale = scale_of(thread);
  int64_t setting[4] = {timer->interval_ns / NS_PER_S, timer->interval_ns % NS_PER_S / scale, left / NS_PER_S,
                        left % NS_PER_S / scale};
  return write_memory(thread->tid, output, setting, sizeof setting) ? 0 : -EFAULT;
}

static int set(struct thread *thread, struct timer *timer, uint64_t input, uint64_t output, int flags) {
  int64_t given[4] = {0}, scale = scale_of(thread);
  if ((input != 0 || timer->kind != INTERVAL_TIMER) && !read_memory(thread->tid, input, given, sizeof given))
    return -EFAULT;
  for (int i = 0; i < 4; i++)
    if (given[i] < 0 || (i % 2 == 1 && given[i] >= NS_PER_S / scale)) return -EINVAL;
  int result = output != 0 ? get(thread, timer, output) : 0;
  arm(timer, duration_ns(given[2], given[3] * scale), duration_ns(given[0], given[1] * scale), flags);
  return result;
}

/* -- interval timers; here and below, the kernel rejects a call on a timer that does not exist ----------------------
 */

static struct timer *interval_timer(const struct thread *thread, unsigned which) {
  static const int signals[] = {[ITIMER_REAL] = SIGALRM, [ITIMER_VIRTUAL] = SIGVTALRM, [ITIMER_PROF] = SIGPROF};
  struct timer *timer = find(thread->pid, INTERVAL_TIMER, which);
  if (timer != NULL || which >= COUNT(signals)) return timer;
  return add(thread, INTERVAL_TIMER, which, which == ITIMER_REAL ? CLOCK_MONOTONIC : CLOCK_PROCESS_CPUTIME_ID,
             signals[which]);
}

void perform_alarm(struct thread *thread) {
  unsigned seconds = arg(thread, 1);
  struct timer *timer = interval_timer(thread, ITIMER_REAL);
  int64_t left = left_ns(timer);
  arm(timer, duration_ns(seconds, 0), 0, 0);
  complete_call(thread, left > 0 && left < NS_PER_S ? 1 : (left + NS_PER_S / 2) / NS_PER_S);
}

void perform_setitimer(struct thread *thread) {
  struct timer *timer = interval_timer(thread, arg(thread, 1));
  if (timer != NULL) complete_call(thread, set(thread, timer, arg(thread, 2), arg(thread, 3), 0));
}

static void return_setting(struct thread *thread, const struct timer *timer) {
  if (timer != NULL) complete_call(thread, get(thread, timer, arg(thread, 2)));
  count_empty_poll(thread);
}

void perform_getitimer(struct thread *thread) { return_setting(thread, interval_timer(thread, arg(thread, 1))); }

/* -- POSIX timers ------------------------------------------------------------------------------------------------- */

static struct timer *posix_timer(struct thread *thread) { return find(thread->pid, POSIX_TIMER, arg(thread, 1)); }

static int64_t leave_timer_create(struct thread *thread, int64_t result) {
  uint64_t clock = arg(thread, 1), event = arg(thread, 2), output = arg(thread, 3);
  int id;
  if (result != 0 || !read_memory(thread->tid, output, &id, sizeof id)) return result;
  struct timer *timer = add(thread, POSIX_TIMER, id, clock, SIGALRM);
  if (event != 0) read_memory(thread->tid, event, &timer->event, sizeof timer->event);
  return result;
}

void perform_timer_create(struct thread *thread) { stop_after_call(thread, leave_timer_create); }

void perform_timer_settime(struct thread *thread) {
  struct timer *timer = posix_timer(thread);
  int flags = arg(thread, 2) & TIMER_ABSTIME;
  if (timer != NULL) complete_call(thread, set(thread, timer, arg(thread, 3), arg(thread, 4), flags));
}

void perform_timer_gettime(struct thread *thread) { return_setting(thread, posix_timer(thread)); }

void perform_timer_delete(struct thread *thread) {
  if (posix_timer(thread) != NULL) forget(posix_timer(thread));
}

static pid_t receiver_of(const struct timer *timer) {
  return timer->event.sigev_notify == SIGEV_THREAD_ID ? timer->event._sigev_un._tid : timer->pid;
}

static bool is_signal_pending(const struct timer *timer) {
  const struct thread *receiver = find_thread(receiver_of(timer));
  return timer->has_fired && receiver != NULL &&
         read_signal_sets(receiver).pending & SIGNAL_BIT(timer->event.sigev_signo);
}

void perform_timer_getoverrun(struct thread *thread) {
  const struct timer *timer = posix_timer(thread);
  if (timer != NULL) complete_call(thread, is_signal_pending(timer) ? timer->earlier_overrun : timer->overrun);
}

/* A timer may have expired again since its signal was queued. Returns whether the signal is a POSIX timer's. */
static bool take_signal(pid_t pid, siginfo_t *info) {
  struct timer *timer = info->si_code == SI_TIMER ? find(pid, POSIX_TIMER, info->si_timerid) : NULL;
  if (timer == NULL) return false;
  info->si_overrun = timer->overrun;
  timer->has_fired = false;
  return true;
}

/* Before a signal is delivered. */
void update_timer_signal(struct thread *thread) {
  siginfo_t info;
  if (timer_count > 0 && trace(PTRACE_GETSIGINFO, thread->tid, 0, &info) && take_signal(thread->pid, &info))
    trace(PTRACE_SETSIGINFO, thread->tid, 0, &info);
}

int64_t leave_sigtimedwait(struct thread *thread, int64_t result) {
  uint64_t output = arg(thread, 2);
  siginfo_t info;
  if (result > 0 && read_memory(thread->tid, output, &info, sizeof info) && take_signal(thread->pid, &info))
    write_memory(thread->tid, output, &info, sizeof info);
  return result;
}

/* -- timerfd ------------------------------------------------------------------------------------------------------ */

/* Returns a copy of a descriptor if it is this timer, or else -1. */
static int copy_if_timer(struct thread *thread, int descriptor, struct timer *timer) {
  struct itimerspec stored;
  int copy = thread != NULL ? copy_descriptor(thread, descriptor) : -1;
  if (copy < 0) return -1;
  if (timerfd_gettime(copy, &stored) != 0 || stored.it_interval.tv_sec != timer->id) {
    close(copy);
    return -1;
  }
  timer->pid = thread->pid;
  timer->descriptor = descriptor;
  return copy;
}

/* Returns a copy of a timerfd, or -1 if no process has it any more. */
static int copy_timerfd(struct timer *timer) {
  int copy = copy_if_timer(find_thread(timer->pid), timer->descriptor, timer);
  for (int i = 0; i < thread_count && copy < 0; i++) {
    int size = threads[i]->tid == threads[i]->pid ? descriptor_table_size(threads[i]) : 0;
    for (int descriptor = 0; descriptor < size && copy < 0; descriptor++)
      copy = copy_if_timer(threads[i], descriptor, timer);
  }
  return copy;
}

static void sweep_closed_timerfds(void) {
  static int due_count = SWEEP_MIN;
  if (timer_count < due_count) return;
  for (int i = timer_count - 1; i >= 0; i--)
    if (timers[i].kind == TIMER_FD && close(copy_timerfd(timers + i)) != 0) forget(timers + i);
  due_count = SWEEP_MIN + timer_count * 3 / 2;
}

/* This also discards the expirations that have not been read. */
static void store_id(int copy, const struct timer *timer) {
  if (timerfd_settime(copy, 0, &(struct itimerspec){.it_interval.tv_sec = timer->id}, NULL) != 0) fail("set a timerfd");
}

/* Returns the timer of the call's descriptor, or NULL. The caller closes the copy. */
static struct timer *timerfd_of(struct thread *thread, int *copy) {
  static int last_id;
  struct itimerspec stored;
  int descriptor = arg(thread, 1);
  if ((*copy = copy_descriptor(thread, descriptor)) < 0 && errno != EBADF)
    fail("reach a timerfd; run with --clock real");
  if (timerfd_gettime(*copy, &stored) != 0) return NULL;
  struct timer *timer = find(0, TIMER_FD, stored.it_interval.tv_sec);
  if (timer != NULL) return timer;
  sweep_closed_timerfds();
  timer = add(thread, TIMER_FD, ++last_id, descriptor_field(*copy, "clockid:", 10), 0);
  timer->descriptor = descriptor;
  store_id(*copy, timer);
  return timer;
}

void perform_timerfd_settime(struct thread *thread) {
  int copy, flags = arg(thread, 2);
  struct timer *timer = timerfd_of(thread, &copy);
  if (timer != NULL && !(flags & ~(TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET))) {
    int result = set(thread, timer, arg(thread, 3), arg(thread, 4), flags);
    if (result == 0) store_id(copy, timer);
    complete_call(thread, result);
  }
  close(copy);
}

void perform_timerfd_gettime(struct thread *thread) {
  int copy;
  return_setting(thread, timerfd_of(thread, &copy));
  close(copy);
}

/* -- expiry ------------------------------------------------------------------------------------------------------- */

static int64_t deadline_of(const struct timer *timer) {
  if (timer->fires_ns == NEVER || !is_cpu_clock(timer->clock)) return timer->fires_ns;
  return now_for(timer) >= timer->fires_ns ? clocks->now_ns : NEVER;
}

int64_t next_timer_ns(void) {
  int64_t next_ns = NEVER;
  for (int i = 0; i < timer_count; i++)
    if (deadline_of(timers + i) < next_ns) next_ns = deadline_of(timers + i);
  return next_ns;
}

static void send_signal(struct timer *timer, int64_t expirations) {
  if (timer->event.sigev_notify == SIGEV_NONE) return;
  bool is_pending = timer->kind == POSIX_TIMER && is_signal_pending(timer);
  int64_t overrun = expirations + (is_pending ? timer->overrun : -1);
  if (!is_pending) timer->earlier_overrun = timer->overrun;
  timer->overrun = overrun < INT_MAX ? overrun : INT_MAX;
  if (is_pending) return;
  timer->has_fired = true;
  siginfo_t info = {.si_signo = timer->event.sigev_signo, .si_code = SI_TIMER};
  info.si_timerid = timer->kind == POSIX_TIMER ? timer->id : -1;
  info.si_overrun = timer->overrun;
  info.si_value = timer->event.sigev_value;
  expect_signal(receiver_of(timer), info.si_signo);
  if (timer->event.sigev_notify == SIGEV_THREAD_ID)
    syscall(SYS_rt_tgsigqueueinfo, timer->pid, receiver_of(timer), info.si_signo, &info);
  else syscall(SYS_rt_sigqueueinfo, timer->pid, info.si_signo, &info);
}

static void add_ticks(struct timer *timer, uint64_t ticks) {
  int copy = copy_timerfd(timer);
  if (copy < 0) return forget(timer);
  uint64_t unread;
  if (poll(&(struct pollfd){copy, POLLIN, 0}, 1, 0) > 0 && read(copy, &unread, sizeof unread) > 0) ticks += unread;
  if (ioctl(copy, SET_TICKS, &ticks) != 0) fail("expire a timerfd, which needs CONFIG_CHECKPOINT_RESTORE");
  close(copy);
}

void fire_next_timer(void) {
  struct timer *timer = timers;
  for (int64_t next_ns = next_timer_ns(); deadline_of(timer) != next_ns;) timer++;
  int64_t expirations = timer->interval_ns == 0 ? 1 : (now_for(timer) - timer->due_ns) / timer->interval_ns + 1;
  set_due(timer, timer->interval_ns == 0 ? NEVER : timer->due_ns + expirations * timer->interval_ns);
  if (timer->kind == TIMER_FD) add_ticks(timer, expirations);
  else send_signal(timer, expirations);
}
