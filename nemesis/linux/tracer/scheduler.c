/* Chooses the thread that runs, and ends a step when all threads are blocked. See virtual_time.h. */
#include "sockets.h"

#include <asm/prctl.h>
#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <sys/wait.h>

#define LEAD_NS 200000 /* timeouts this close expire within the step, which saves steps for short sleeps */
#define STEP_NS 500000 /* a busy program's clock may get this far ahead of the simulator's */
#define SWITCH_ODDS 16 /* one traced call in so many lets another thread run */
#define POLL_ODDS 4    /* while threads are ready, one switch in so many polls the descriptors of parked ones */
/* The CPU time without a traced call, in 10 ms, after which a thread counts as spinning. Servers compute for longer. */
#define QUANTUM_TICKS (is_host ? 300 : 100)
#define SPIN_PAUSE_NS (20 * NS_PER_MS) /* the time that passes whenever such a thread is preempted */
#define CODE_SEGMENT_64 0x33
#define ANY_THREAD (-1)
#define YIELDS_BEFORE_SLEEP 3

static struct thread *current;
static bool may_have_deaths; /* a stopped thread may have been killed */
static bool is_busy;         /* the last step ended before all threads were blocked */
static int64_t step_end_ns;

/* A node may have hundreds of threads, and reading the state of each after every switch would dominate. So a thread
 * that waits for a futex, a child or a signal is checked again only after a wake of that futex,
 * or after anything that may wake any thread (`address` is 0): a signal, or the exit of a thread. Processes may map a
 * shared futex at different addresses, so only its offset in the page is compared. */
void recheck_sleepers(uint64_t address) {
  for (int i = 0; i < thread_count; i++)
    if (address == 0 || (arg(threads[i], 1) - address) % PAGE_SIZE == 0) threads[i]->awaits_wake = false;
}

/* Notes that a signal is being sent to this thread or process, or to any if `target` is not positive. */
void expect_signal(pid_t target, int signal) {
  if (signal == 0) return;
  may_have_deaths |= signal == SIGKILL;
  for (int i = 0; i < thread_count; i++) {
    if (target > 0 && threads[i]->tid != target && threads[i]->pid != target) continue;
    threads[i]->may_have_signal = true;
    threads[i]->awaits_wake = false;
    unpark(threads[i]);
  }
}

static void forget(struct thread *thread) {
  recheck_sleepers(0);
  may_have_deaths |= thread->call.regs.orig_rax != SYS_exit;
  if (current == thread) current = NULL;
  if (thread->tid == thread->pid) {
    forget_timers(thread->pid, false);
    evict_descriptors_of(thread->pid);
    expect_signal(0, SIGCHLD);
  }
  remove_thread(thread);
}

/* -- events ------------------------------------------------------------------------------------------------------- */

static pid_t event_tid(pid_t tid) {
  unsigned long message = 0;
  trace(PTRACE_GETEVENTMSG, tid, 0, &message);
  return message;
}

/* Resumes a thread, and returns the status of its next event, which stays to be collected. */
static int peek_next_event(pid_t tid, int request) {
  siginfo_t event = {0};
  trace(request, tid, 0, 0);
  while (waitid(P_PID, tid, &event, WEXITED | WSTOPPED | WNOWAIT | __WALL) != 0) check_control();
  return event.si_status;
}

/* Runs to the entry or exit of a call, past the filter and any late interruption by the tracer. */
bool reach_call_boundary(pid_t tid) {
  for (;;) {
    int status = peek_next_event(tid, PTRACE_SYSCALL);
    bool is_passed = status == (SIGTRAP | PTRACE_EVENT_SECCOMP << 8) || status == (SIGTRAP | PTRACE_EVENT_STOP << 8);
    if ((!is_passed && status != (SIGTRAP | 0x80)) || waitpid(tid, NULL, __WALL) != tid) return false;
    if (!is_passed) return true;
  }
}

/* Makes a thread perform a call before its next instruction, unseen by the scheduler. Returns the result. */
int64_t inject_call(pid_t tid, int number, uint64_t first, uint64_t second, uint64_t third, uint64_t fourth) {
  registers start;
  uint64_t blocked, all = -1;
  if (!trace(PTRACE_GETREGS, tid, 0, &start)) return -ESRCH;
  registers regs = start;
  long code = 0;
  regs.rip = find_vdso_call(tid);
  bool is_patched = regs.rip == 0;
  if (is_patched) {
    regs.rip = start.rip;
    errno = 0; /* the code of a program without read permission is out of reach */
    code = ptrace(PTRACE_PEEKTEXT, tid, start.rip, 0);
    if (errno != 0 || ptrace(PTRACE_POKETEXT, tid, start.rip, SYSCALL_INSTRUCTION) != 0) return -EPERM;
  }
  regs.rax = number;
  *argument(&regs, 1) = first;
  *argument(&regs, 2) = second;
  *argument(&regs, 3) = third;
  *argument(&regs, 4) = fourth;
  trace(PTRACE_GETSIGMASK, tid, sizeof blocked, &blocked);
  trace(PTRACE_SETSIGMASK, tid, sizeof all, &all);
  trace(PTRACE_SETREGS, tid, 0, &regs);
  bool is_done = reach_call_boundary(tid) && reach_call_boundary(tid) && trace(PTRACE_GETREGS, tid, 0, &regs);
  if (is_patched) trace(PTRACE_POKETEXT, tid, start.rip, code);
  trace(PTRACE_SETREGS, tid, 0, &start);
  trace(PTRACE_SETSIGMASK, tid, sizeof blocked, &blocked);
  return is_done ? (int64_t)regs.rax : -ESRCH;
}

static void on_exec(struct thread *thread) {
  struct thread *caller = find_thread(event_tid(thread->tid)); /* any thread that calls exec becomes the main thread */
  if (caller != NULL && caller != thread) forget(caller);
  clear_call(thread);
  evict_descriptors_of(thread->pid);
  forget_timers(thread->pid, true);
  reset_identity_at_exec(&thread->identity);
  thread->deadline_ns = NEVER;
  registers regs;
  if (is_host && trace(PTRACE_GETREGS, thread->tid, 0, &regs) && regs.cs != CODE_SEGMENT_64) {
    reject_call(thread, "execve of a 32-bit program");
    return;
  }
  bool has_left_exec = reach_call_boundary(thread->tid);
  if (has_left_exec && cpu_level != 0) inject_call(thread->tid, SYS_arch_prctl, ARCH_SET_CPUID, false, 0, 0);
  uint64_t random_bytes = prepare_image(thread->tid, has_left_exec ? map_vdso(thread->tid) : 0);
  if (random_bytes != 0) write_random(thread->tid, random_bytes, 16);
  if (has_left_exec) reset_segv_action_at_exec(thread);
}

static void inherit(struct thread *child, const struct thread *parent) {
  child->affinity = parent->affinity;
  child->identity = parent->identity;
  child->is_visitor = parent->is_visitor;
  child->may_have_signal = parent->may_have_signal;
  inherit_segv_action(child, parent);
}

static void on_stop(struct thread *thread, int event, int signal) {
  if (thread->state == RUNNING) count_readings(thread);
  thread->state = READY;
  thread->awaits_wake = false;
  if (thread->is_continued) expect_signal(0, SIGCHLD);
  thread->is_continued = false;
  thread->is_interrupted = event == PTRACE_EVENT_STOP;
  if (event == PTRACE_EVENT_SECCOMP) {
    thread->call = (struct call){0};
    thread->call.is_pending = trace(PTRACE_GETREGS, thread->tid, 0, &thread->call.regs);
    thread->is_spinning = false;
    thread->spin.count = 0;
    if (thread->call.is_pending) perform_if_unscheduled(thread);
  } else if (event == PTRACE_EVENT_EXEC) {
    on_exec(thread);
  } else if (event == PTRACE_EVENT_CLONE || event == PTRACE_EVENT_FORK || event == PTRACE_EVENT_VFORK) {
    pid_t child = event_tid(thread->tid);
    if (child != 0) inherit(find_or_add_thread(child), thread);
    if (event == PTRACE_EVENT_VFORK) {
      thread->state = IN_VFORK;
      trace(PTRACE_CONT, thread->tid, 0, 0);
    }
  } else if (event == PTRACE_EVENT_STOP && signal != SIGTRAP) {
    suspend(thread);
  } else if (event == PTRACE_EVENT_STOP && thread->resets_segv_action) {
    adopt_segv_action(thread);
  } else if (signal == (SIGTRAP | 0x80)) {
    if (thread->awaits_call_entry) thread->awaits_call_entry = false;
    else leave_call(thread);
  } else if (event == 0 && !(signal == SIGSEGV && absorb_segv(thread))) {
    send_stack_if_fatal(thread, signal);
    thread->pending_signal = signal;
    update_timer_signal(thread);
    if (has_handler(thread, signal)) thread->restart_deadline_ns = NEVER; /* the program sees EINTR, and decides */
  }
}

/* Handles one event of this thread, or of any for ANY_THREAD; returns whether there was one. */
static bool handle_event(pid_t wanted, int flags) {
  check_control();
  int status;
  pid_t tid = waitpid(wanted, &status, __WALL | flags);
  if (tid < 0 && errno == ECHILD && wanted != ANY_THREAD) return handle_event(ANY_THREAD, flags); /* exec renamed it */
  if (tid < 0 && errno != EINTR && (errno != ECHILD || thread_count > 0)) fail("wait for the program");
  if (tid <= 0) return false;
  if (WIFSTOPPED(status)) {
    on_stop(find_or_add_thread(tid), status >> 16, WSTOPSIG(status));
  } else {
    if (find_thread(tid) != NULL) forget(find_thread(tid));
    if (tid == root) shut_down(status);
    note_exit(tid, status);
  }
  return true;
}

/* -- running ------------------------------------------------------------------------------------------------------ */

/* Resumes a thread, and returns whether it next stopped with this signal. Any other event is left for `handle_event`.
 */
bool run_to_trap(pid_t tid, int request, int signal) {
  return peek_next_event(tid, request) == signal && waitpid(tid, NULL, __WALL) == tid;
}

static void let_others_run(int attempt) {
  if (attempt < YIELDS_BEFORE_SLEEP) sched_yield();
  else nanosleep(&(struct timespec){0, attempt < 100 ? 20000 : NS_PER_MS}, NULL);
}

static bool has_known_wakers(unsigned long long number) {
  return number == SYS_futex || number == SYS_wait4 || number == SYS_waitid || number == SYS_pause ||
         number == SYS_rt_sigsuspend || number == SYS_rt_sigtimedwait;
}

/* Whether a thread that is in the kernel will do nothing until something wakes it. A thread that is woken changes its
 * state before the waking call returns, so it is never mistaken for asleep. */
static bool is_asleep(struct thread *thread) {
  if (thread->awaits_wake) return true;
  char state = kernel_state(thread);
  thread->awaits_wake = state == 'S' && thread->call.is_in_kernel && has_known_wakers(thread->call.regs.orig_rax);
  if (state == 'Z' && thread->tid == thread->pid) thread->state = ZOMBIE;
  if (state == 'S') count_block(thread);
  return state == (thread->state == IN_VFORK ? 'D' : 'S');
}

/* A thread that is killed leaves its stop at once, but takes a while to exit. */
static void find_dying(void) {
  may_have_deaths = false;
  for (int i = 0; i < thread_count; i++) {
    struct thread *thread = threads[i];
    thread->awaits_wake = false;
    enum state state = thread->state;
    if ((state == READY || state == PARKED || state == THROTTLED || state == SUSPENDED) && kernel_state(thread) != 't')
      thread->state = IN_KERNEL;
  }
}

/* Waits until every thread is stopped or asleep, so that the set of ready threads does not depend on timing. */
static void settle(void) {
  for (int attempt = 0;; attempt++) {
    if (may_have_deaths) find_dying();
    bool is_settled = true, has_zombie = false, had_event = false;
    for (int i = 0; i < thread_count && is_settled; i++) {
      if (threads[i]->state == IN_KERNEL || threads[i]->state == IN_VFORK) is_settled = is_asleep(threads[i]);
      has_zombie |= threads[i]->state == ZOMBIE;
    }
    while ((!is_settled || has_zombie) && handle_event(ANY_THREAD, WNOHANG)) had_event = true;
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
  trace(PTRACE_INTERRUPT, current->tid, 0, 0);
  while (current != NULL && current->state == RUNNING)
    if (!handle_event(current->tid, 0) && kernel_state(current) == 'Z') current->state = ZOMBIE;
}

/* The current thread sleeps in a call that the filter does not trace. Restart the call as a traced one. */
static void adopt_untraced_call(void) {
  stop_current();
  if (current == NULL || current->state != READY || current->call.is_pending) return;
  current->call = (struct call){0};
  trace(PTRACE_GETREGS, current->tid, 0, &current->call.regs);
  int64_t result = current->call.regs.rax;
  if ((int64_t)current->call.regs.orig_rax >= 0 && result != -EINTR && is_interruption(result))
    current->call.is_in_kernel = current->awaits_call_entry = true;
}

static void preempt_current(void) {
  reply.preemptions++;
  watch_closely();
  stop_current();
  if (current == NULL || current->state != READY || current->call.is_pending) return;
  current->is_spinning = true;
  throttle(current, SPIN_PAUSE_NS);
}

/* A thread that computes continues its turn, so that the sample has no effect on the schedule. */
static void preempt_if_waiting(void) {
  stop_current();
  if (current == NULL || current->state != READY || !current->is_interrupted) return;
  if (sample_spin(current)) {
    watch_closely();
    throttle(current, SPIN_PAUSE_NS);
    extend_spin_pause(current);
  } else {
    current->state = RUNNING;
    trace(PTRACE_CONT, current->tid, 0, 0);
  }
}

/* An exec and a core dump wait until the tracer has reaped the other threads. Returns whether there was one. */
static bool reap_dead(void) {
  for (int i = 0; i < thread_count; i++)
    if (kernel_state(threads[i]) == 'Z' && handle_event(threads[i]->tid, WNOHANG)) return true;
  return false;
}

/* Waits until the current thread stops, sleeps, or must be preempted. */
static void await_stop(void) {
  long first_ticks = -1;
  int64_t sample_due_ns = 0;
  while (current != NULL && current->state == RUNNING) {
    if (handle_event(current->tid, 0)) continue;
    char state = kernel_state(current);
    if (state == 'D' && reap_dead()) continue;
    if (state == 'S' || state == 'Z') watch_closely();
    bool is_first = first_ticks < 0;
    if (is_first) first_ticks = cpu_ticks(current);
    if (state == 'Z' && current->tid == current->pid) {
      current->state = ZOMBIE;
      may_have_deaths = true;
    } else if (state == 'S' && current->call.is_in_kernel) {
      current->state = IN_KERNEL;
    } else if (state == 'S') {
      adopt_untraced_call();
    } else if (state == 'R' && !is_first &&
               (current->is_spinning || cpu_ticks(current) - first_ticks > QUANTUM_TICKS)) {
      preempt_current();
    } else if (state == 'R' && !current->call.is_in_kernel && is_sample_due(current, &sample_due_ns) &&
               kernel_state(current) == 'R') { /* reading the CPU time may have let it run */
      preempt_if_waiting();
    }
  }
}

/* Runs a thread until it blocks, or the seed switches threads. */
static void run(struct thread *thread) {
  current = thread;
  for (bool is_last_turn = false; !may_have_deaths && current != NULL && thread->state == READY;) {
    struct call *call = &thread->call;
    if (call->is_pending) {
      if (is_last_turn) return;
      if (hold_at_site(thread)) return;
      perform_call(thread);
      if (!call->is_file_access) is_last_turn = clocks->now_ns > step_end_ns || draw_choice(SWITCH_ODDS) == 0;
      if (thread->state != READY) return;
    }
    if (call->closes_descriptors) evict_closing_descriptors(thread);
    long signal = thread->pending_signal;
    thread->pending_signal = 0;
    thread->state = call->is_in_kernel && !call->is_prompt ? IN_KERNEL : RUNNING;
    grant_readings(thread);
    trace(call->is_in_kernel ? PTRACE_SYSCALL : PTRACE_CONT, thread->tid, 0, signal);
    await_stop();
  }
}

static struct thread *pick_ready(int count) {
  int skipped = draw_choice(count);
  for (int i = 0;; i++)
    if (threads[i]->state == READY && skipped-- == 0) return threads[i];
}

/* Returns the earliest deadline, and its thread, or NULL for one of timers.c. */
static int64_t earliest_deadline(struct thread **owner) {
  int64_t earliest_ns = next_timer_ns();
  *owner = NULL;
  for (int i = 0; i < thread_count; i++) {
    if (threads[i]->deadline_ns >= earliest_ns || threads[i]->state == READY || threads[i]->state == ZOMBIE) continue;
    int64_t deadline_ns = is_busy ? threads[i]->deadline_ns : deadline_at_leisure_ns(threads[i]);
    if (deadline_ns >= earliest_ns) continue;
    earliest_ns = deadline_ns;
    *owner = threads[i];
  }
  return earliest_ns;
}

static void expire(struct thread *thread) {
  if (thread == NULL) {
    fire_next_timer();
    return;
  }
  thread->deadline_ns = NEVER;
  if (thread->state == THROTTLED) {
    thread->state = READY;
  } else if (thread->state == PARKED) {
    thread->call.has_expired = true;
    unpark(thread);
  } else {
    thread->call.has_expired = true;
    thread->awaits_wake = false;
    trace(PTRACE_INTERRUPT, thread->tid, 0, 0);
  }
}

/* Runs one thread, or expires one timeout that is due by `horizon_ns`; returns whether there was any. */
static bool advance(int64_t horizon_ns) {
  settle();
  collect_closed_sockets();
  continue_suspended();
  if (clocks->now_ns > step_end_ns || reply.unsupported[0] != '\0') {
    reply.deadline_ns = clocks->now_ns;
    is_busy = true;
    return false;
  }
  if (ready_count() == 0 || draw_choice(POLL_ODDS) == 0) unpark_ready();
  struct thread *owner;
  int64_t deadline_ns = reply.deadline_ns = earliest_deadline(&owner);
  int ready = ready_count();
  /* After a pause, input and timeouts are due together, and either may come first. */
  if (ready > 0 && (deadline_ns > clocks->now_ns || draw_choice(2) == 0)) {
    run(pick_ready(ready));
  } else if (ready > 0 || deadline_ns <= horizon_ns) {
    if (clocks->now_ns < deadline_ns) clocks->now_ns = deadline_ns;
    expire(owner);
  } else {
    is_busy = false;
    return false;
  }
  return true;
}

/* A wait until a time of the wall clock ends when that clock shows the time. */
static void set_wall_clock(int64_t offset_ns) {
  int64_t jump_ns = offset_ns - clocks->wall_offset_ns;
  clocks->wall_offset_ns = offset_ns;
  for (int i = 0; i < thread_count; i++) {
    struct thread *thread = threads[i];
    if (thread->call.has_wall_deadline && thread->deadline_ns != NEVER && thread->state != THROTTLED)
      thread->deadline_ns -= jump_ns;
  }
  move_wall_timers(jump_ns);
}

/* Lets no other thread run before the simulator has acted. */
void end_step(void) { step_end_ns = 0; }

static void send_signal(int64_t command, int signal) {
  if (command != 0) signal_command(command, signal);
  for (int i = 0; i < thread_count && command == 0; i++)
    if (threads[i]->tid == threads[i]->pid) kill(threads[i]->pid, signal);
  expect_signal(0, signal);
}

void step(const struct request *request) {
  reply.unavailable[0] = '\0';
  if (clocks->now_ns < request->monotonic_ns) clocks->now_ns = request->monotonic_ns;
  if (clocks->wall_offset_ns != request->wall_offset_ns) set_wall_clock(request->wall_offset_ns);
  if (request->seed != 0) reseed_streams(request->seed);
  rekey_streams(request->monotonic_ns);
  step_end_ns = request->monotonic_ns + STEP_NS;
  if (request->signal != 0) send_signal(request->command, request->signal);
  else if (request->command != 0) start_command(request->command);
  release(request->released_tid);
  while (handle_event(ANY_THREAD, WNOHANG)) {} /* something outside may have woken or killed a thread */
  while (next_timer_ns() < request->monotonic_ns) fire_next_timer(); /* the kernel's timers ran during a pause */
  while (advance(request->monotonic_ns + LEAD_NS)) {}
  report_ended_command();
}

/* No thread gets further than the end of its call, and a pending call is not made. */
void detach_all(void) {
  for (int i = 0; i < thread_count; i++) {
    struct thread *thread = threads[i];
    if (thread->state == ZOMBIE || thread->state == IN_VFORK) continue;
    if (thread->state == IN_KERNEL && trace(PTRACE_INTERRUPT, thread->tid, 0, 0))
      TEMP_FAILURE_RETRY(waitpid(thread->tid, NULL, __WALL));
    if (thread->call.is_pending) skip_call(thread->tid, &thread->call.regs, -EINTR);
    syscall(SYS_tgkill, thread->pid, thread->tid, SIGSTOP);
    trace(PTRACE_DETACH, thread->tid, 0, 0);
  }
}
