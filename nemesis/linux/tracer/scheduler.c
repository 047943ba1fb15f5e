/* Chooses the thread that runs, and ends a step when all threads are blocked. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#define THREADS_MAX 32768
#define LEAD_NS 200000      /* timeouts this close expire within the step, which saves steps for short sleeps */
#define LATENCY_MIN_NS 1000 /* a timer is never exact: Ruby spins if it wakes at the very deadline */
#define SWITCH_ODDS 16      /* one traced call in so many lets another thread run */
#define WATCH_US 2000       /* how often a running thread is checked for an untraced blocking call */
#define QUANTUM_TICKS 50    /* CPU time, in 10 ms, after which a thread that may spin on a flag is preempted */
#define YIELDS_BEFORE_SLEEP 3
#define VIRTUAL_PID_MIN (1 << 22) /* above every real one */

int64_t now_ns, wall_offset_ns;
struct reply reply;
uint64_t entropy;

static struct thread *threads[THREADS_MAX], *current;
static int thread_count, control;
static pid_t root, next_virtual_pid;
static uint64_t schedule_stream, latency_stream;
static int64_t timer_latency_ns;
static volatile sig_atomic_t is_watch_due;

uint64_t next_random(uint64_t *state) { /* SplitMix64 */
  uint64_t value = *state += 0x9e3779b97f4a7c15;
  value = (value ^ value >> 30) * 0xbf58476d1ce4e5b9;
  value = (value ^ value >> 27) * 0x94d049bb133111eb;
  return value ^ value >> 31;
}

/* A timer fires late by up to TIMER_LATENCY_NS, but by at most a tenth of its duration. */
int64_t with_latency(int64_t deadline_ns) {
  if (deadline_ns == NEVER) return NEVER;
  if (deadline_ns < now_ns) deadline_ns = now_ns;
  int64_t most_ns = (deadline_ns - now_ns) / 10;
  if (most_ns > timer_latency_ns) most_ns = timer_latency_ns;
  return deadline_ns + LATENCY_MIN_NS + next_random(&latency_stream) % (most_ns + 1);
}

/* -- the table of threads ----------------------------------------------------------------------------------------- */

static struct thread *find(pid_t tid) {
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->tid == tid) return threads[i];
  return NULL;
}

pid_t real_pid(pid_t pid) {
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->virtual_pid == pid) return threads[i]->pid;
  return pid;
}

static struct thread *find_or_add(pid_t tid) {
  struct thread *thread = find(tid);
  if (thread != NULL) return thread;
  errno = EAGAIN;
  if (thread_count == THREADS_MAX || (thread = malloc(sizeof *thread)) == NULL) fail("follow more threads");
  *thread = (struct thread){
      .tid = tid, .pid = tid, .state = IN_KERNEL, .deadline_ns = NEVER, .restart_deadline_ns = NEVER};
  for (int i = 0; i < thread_count && thread->virtual_pid == 0; i++) {
    if (threads[i]->tid != threads[i]->pid || syscall(SYS_tgkill, threads[i]->pid, tid, 0) != 0) continue;
    thread->pid = threads[i]->pid;
    thread->virtual_pid = threads[i]->virtual_pid;
  }
  if (thread->virtual_pid == 0) thread->virtual_pid = next_virtual_pid++;
  char path[64];
  snprintf(path, sizeof path, "/proc/%d/task/%d/stat", thread->pid, tid);
  if ((thread->stat_fd = open(path, O_RDONLY | O_CLOEXEC)) < 0 && errno != ENOENT) fail("open a thread's status");
  return threads[thread_count++] = thread;
}

/* A node may have hundreds of threads, and reading the state of each after every switch would dominate. So a thread
 * that sleeps on a futex is checked again only after a wake of that futex, or after anything that may wake any thread
 * (`address` is 0): a signal, the exit of a thread, and, to be safe, the end of a step. */
static void recheck_sleepers(uint64_t address) {
  for (int i = 0; i < thread_count; i++)
    if (address == 0 || threads[i]->at_entry.rdi == address) threads[i]->awaits_wake = false;
}

static void forget(struct thread *thread) {
  recheck_sleepers(0);
  int at = 0;
  while (threads[at] != thread) at++;
  memmove(threads + at, threads + at + 1, (--thread_count - at) * sizeof *threads);
  if (current == thread) current = NULL;
  if (thread->tid == thread->pid) forget_timers(thread->pid);
  close(thread->stat_fd);
  free(thread);
}

/* Returns a field of /proc/TID/stat by its number in proc(5), from 3 on. The text lasts until the next call. */
static const char *stat_field(const struct thread *thread, int number) {
  static char text[1024];
  ssize_t size = pread(thread->stat_fd, text, sizeof text - 1, 0);
  text[size > 0 ? size : 0] = '\0';
  const char *at = strrchr(text, ')');
  for (int field = 2; at != NULL && field < number; field++) at = strchr(at + 1, ' ');
  return at != NULL ? at + 1 : "X";
}

static char kernel_state(const struct thread *thread) { return *stat_field(thread, 3); }

static long cpu_ticks(const struct thread *thread) {
  long user = atol(stat_field(thread, 14));
  return user + atol(stat_field(thread, 15));
}

static bool has_handler(const struct thread *thread, int signal) {
  return signal > 31 || strtoull(stat_field(thread, 34), NULL, 10) >> (signal - 1) & 1;
}

/* -- events ------------------------------------------------------------------------------------------------------- */

/* Kills and reaps all processes, so that none stays a zombie in a container without an init, and then exits. */
static _Noreturn void shut_down(int status) {
  for (int i = 0; i < thread_count; i++) kill(threads[i]->pid, SIGKILL);
  int event;
  for (pid_t tid; (tid = waitpid(-1, &event, __WALL)) > 0 || errno == EINTR;)
    if (tid > 0 && WIFSTOPPED(event)) kill(tid, SIGKILL); /* it was created meanwhile */
  exit_like(status);
}

static void send_reply(void) {
  if (send(control, &reply, sizeof reply, MSG_NOSIGNAL) != sizeof reply) shut_down(0);
}

static pid_t event_tid(pid_t tid) {
  unsigned long message = 0;
  ptrace(PTRACE_GETEVENTMSG, tid, 0, &message);
  return message;
}

static void on_exec(struct thread *thread) {
  struct thread *caller = find(event_tid(thread->tid)); /* any thread that calls exec becomes the main thread */
  if (caller != NULL && caller != thread) forget(caller);
  thread->is_in_call = false;
  thread->deadline_ns = NEVER;
  uint64_t random_bytes = prepare_image(thread->tid);
  if (random_bytes != 0) write_random(thread->tid, random_bytes, 16);
}

static void on_stop(struct thread *thread, int event, int signal) {
  thread->state = READY;
  thread->awaits_wake = false;
  if (event == PTRACE_EVENT_SECCOMP) {
    enter_call(thread);
  } else if (event == PTRACE_EVENT_EXEC) {
    on_exec(thread);
  } else if (event == PTRACE_EVENT_CLONE || event == PTRACE_EVENT_FORK || event == PTRACE_EVENT_VFORK) {
    pid_t child = event_tid(thread->tid);
    if (child != 0) find_or_add(child);
    if (event == PTRACE_EVENT_VFORK) {
      thread->state = IN_VFORK;
      ptrace(PTRACE_CONT, thread->tid, 0, 0);
    }
  } else if (signal == (SIGTRAP | 0x80)) {
    if (thread->awaits_call_entry) thread->awaits_call_entry = false;
    else leave_call(thread);
    if (takes_pid(thread->at_entry.orig_rax)) recheck_sleepers(0);
  } else if (event == 0) {
    thread->pending_signal = signal;
    if (has_handler(thread, signal)) thread->restart_deadline_ns = NEVER; /* the program sees EINTR, and decides */
  }
}

/* Handles one event of any thread; returns whether there was one. */
static bool handle_event(int flags) {
  if (is_watch_due) {
    is_watch_due = false;
    if (poll(&(struct pollfd){control, POLLIN, 0}, 1, 0) > 0 && recv(control, &(char){0}, 1, MSG_PEEK) <= 0)
      shut_down(0); /* the simulator has closed the socket */
  }
  int status;
  pid_t tid = waitpid(-1, &status, __WALL | flags);
  if (tid < 0 && errno != EINTR) fail("wait for the program");
  if (tid <= 0) return false;
  if (WIFSTOPPED(status)) {
    on_stop(find_or_add(tid), status >> 16, WSTOPSIG(status));
  } else if (tid == root) {
    if ((reply.exec_errno = *exec_errno) != 0) send_reply();
    if (find(tid) != NULL) forget(find(tid));
    shut_down(status);
  } else if (find(tid) != NULL) {
    forget(find(tid));
  }
  return true;
}

/* -- running ------------------------------------------------------------------------------------------------------ */

static void let_others_run(int attempt) {
  if (attempt < YIELDS_BEFORE_SLEEP) sched_yield();
  else nanosleep(&(struct timespec){0, attempt < 100 ? 20000 : NS_PER_MS}, NULL);
}

/* Whether a thread that is in the kernel will do nothing until something wakes it. A thread that is woken changes its
 * state before the waking call returns, so it is never mistaken for asleep. */
static bool is_asleep(struct thread *thread) {
  if (thread->awaits_wake) return true;
  char state = kernel_state(thread);
  thread->awaits_wake = state == 'S' && thread->is_in_call && thread->at_entry.orig_rax == SYS_futex;
  if (state == 'Z' && thread->tid == thread->pid) thread->state = ZOMBIE;
  if (state == 'S') thread->polls = 0;
  return state == (thread->state == IN_VFORK ? 'D' : 'S');
}

/* Waits until every thread is stopped or asleep, so that the set of ready threads does not depend on timing. */
static void settle(void) {
  for (int attempt = 0;; attempt++) {
    bool is_settled = true;
    for (int i = 0; i < thread_count && is_settled; i++)
      if (threads[i]->state == IN_KERNEL || threads[i]->state == IN_VFORK) is_settled = is_asleep(threads[i]);
    bool had_event = false;
    while (handle_event(WNOHANG)) had_event = true;
    if (had_event) attempt = -1;
    else if (is_settled) return;
    else let_others_run(attempt);
  }
}

static int ready_count(void) {
  int count = 0;
  for (int i = 0; i < thread_count; i++) count += threads[i]->state == READY;
  return count;
}

static void stop_current(void) {
  ptrace(PTRACE_INTERRUPT, current->tid, 0, 0);
  while (current != NULL && current->state == RUNNING)
    if (!handle_event(0) && kernel_state(current) == 'Z') current->state = ZOMBIE;
}

/* The current thread sleeps in a call that the filter does not trace. Restart the call as a traced one. */
static void adopt_untraced_call(void) {
  stop_current();
  if (current == NULL || current->state != READY || current->is_in_call) return;
  ptrace(PTRACE_GETREGS, current->tid, 0, &current->at_entry);
  int64_t result = current->at_entry.rax;
  if ((int64_t)current->at_entry.orig_rax >= 0 && result != -EINTR && is_interruption(result))
    current->is_in_call = current->awaits_call_entry = true;
}

/* Waits for the next stop of the current thread; returns false if it had to be preempted. */
static bool await_stop(void) {
  long first_ticks = -1;
  while (current != NULL && current->state == RUNNING) {
    if (handle_event(0)) continue;
    char state = kernel_state(current);
    if (first_ticks < 0) first_ticks = cpu_ticks(current);
    if (state == 'Z') {
      current->state = ZOMBIE;
    } else if (state == 'S') {
      adopt_untraced_call();
    } else if (ready_count() > 0 && cpu_ticks(current) - first_ticks > QUANTUM_TICKS) {
      reply.preemptions++;
      stop_current();
      return false;
    }
  }
  return true;
}

/* Runs a thread until it enters a call that may block, or the seed switches threads. */
static void run(struct thread *thread) {
  current = thread;
  do {
    long signal = thread->pending_signal;
    thread->pending_signal = 0;
    if (is_futex_wake(&thread->at_entry)) recheck_sleepers(thread->at_entry.rdi);
    thread->state = thread->is_in_call ? IN_KERNEL : RUNNING;
    ptrace(thread->is_in_call ? PTRACE_SYSCALL : PTRACE_CONT, thread->tid, 0, signal);
    if (thread->is_in_call) {
      sched_yield();
      return;
    }
    if (!await_stop() || current == NULL || current->state != READY) return;
  } while (thread->is_in_call || thread_count == 1 || next_random(&schedule_stream) % SWITCH_ODDS != 0);
}

static struct thread *pick_ready(int count) {
  int skipped = count > 1 ? next_random(&schedule_stream) % count : 0;
  for (int i = 0;; i++)
    if (threads[i]->state == READY && skipped-- == 0) return threads[i];
}

/* Returns the earliest deadline, and its thread, or NULL for one of timers.c. */
static int64_t earliest_deadline(struct thread **owner) {
  int64_t earliest_ns = next_timer_ns();
  *owner = NULL;
  for (int i = 0; i < thread_count; i++) {
    if (threads[i]->deadline_ns >= earliest_ns || (threads[i]->state != IN_KERNEL && threads[i]->state != THROTTLED))
      continue;
    earliest_ns = threads[i]->deadline_ns;
    *owner = threads[i];
  }
  return earliest_ns;
}

static void expire(struct thread *thread) {
  if (thread == NULL) {
    fire_next_timer();
    recheck_sleepers(0);
    return;
  }
  thread->deadline_ns = NEVER;
  if (thread->state == THROTTLED) {
    thread->state = READY;
  } else {
    thread->has_expired = true;
    thread->awaits_wake = false;
    ptrace(PTRACE_INTERRUPT, thread->tid, 0, 0);
    sched_yield();
  }
}

/* Runs one thread, or expires one timeout that is due by `horizon_ns`; returns whether there was any. */
static bool advance(int64_t horizon_ns) {
  settle();
  struct thread *owner;
  int64_t deadline_ns = reply.deadline_ns = earliest_deadline(&owner);
  int ready = ready_count();
  /* After a pause, input and timeouts are due together, and either may come first. */
  if (ready > 0 && (deadline_ns > now_ns || next_random(&schedule_stream) % 2 == 0)) {
    run(pick_ready(ready));
  } else if (ready > 0 || deadline_ns <= horizon_ns) {
    if (now_ns < deadline_ns) now_ns = deadline_ns;
    expire(owner);
  } else {
    return false;
  }
  return true;
}

static void step(const struct request *request) {
  if (now_ns < request->monotonic_ns) now_ns = request->monotonic_ns;
  wall_offset_ns = request->wall_offset_ns;
  do {
    while (advance(request->monotonic_ns + LEAD_NS)) {}
    recheck_sleepers(0);
  } while (advance(request->monotonic_ns + LEAD_NS));
}

static void on_watch(int signal) {
  (void)signal;
  is_watch_due = true;
}

static void set_watch(long interval_us) {
  setitimer(ITIMER_REAL, &(struct itimerval){{0, interval_us}, {0, interval_us}}, NULL);
}

int main(int argc, char **argv) {
  if (argc < 5) return fputs("usage: virtual_time CONTROL_FD SEED TIMER_LATENCY_NS PROGRAM [ARG ...]\n", stderr), 2;
  control = atoi(argv[1]);
  uint64_t seed = strtoull(argv[2], NULL, 10);
  timer_latency_ns = atoll(argv[3]);
  entropy = next_random(&seed);
  schedule_stream = next_random(&seed);
  latency_stream = next_random(&seed);
  next_virtual_pid = VIRTUAL_PID_MIN + next_random(&seed) % VIRTUAL_PID_MIN;

  /* The first request sets the clock before the program can read it. */
  struct request request;
  if (fcntl(control, F_SETFD, FD_CLOEXEC) != 0 || read(control, &request, sizeof request) != sizeof request) return 0;
  personality(ADDR_NO_RANDOMIZE); /* where that is forbidden, addresses stay random */
  root = start_traced(argv + 4, filter_rules, filter_rule_count, PTRACE_O_TRACEVFORKDONE);
  close(STDIN_FILENO);
  close(STDOUT_FILENO);
  struct rlimit files;
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
  prctl(PR_SET_TIMERSLACK, 1);
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_watch}, NULL);
  find_or_add(root);
  do {
    set_watch(WATCH_US);
    step(&request);
    set_watch(0);
    send_reply();
  } while (read(control, &request, sizeof request) == sizeof request);
  shut_down(0);
}
