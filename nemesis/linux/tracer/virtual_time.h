/* Runs a program on a clock that the simulator sets:  virtual_time CONTROL_FD SEED TIMER_LATENCY_NS PROGRAM [ARG ...]
 *
 * Theory of operation
 *   The program runs in steps. For each `struct request` on the control socket, the tracer sets the clock, runs the
 *   program until all its threads are blocked and no timeout is due, and sends a `struct reply`. Between steps the
 *   program stands still.
 *
 *   Only one thread runs at a time, and the seed chooses which (scheduler.c). A thread blocks in the kernel as usual,
 *   but without its timeout, and stops when the call returns. To expire a timeout, the tracer interrupts the call and
 *   rewrites its result (syscalls.c). Timers that send a signal or wake a file descriptor are kept in timers.c.
 */
#pragma once
#include "tracee.h"

#define NS_PER_S 1000000000LL
#define NS_PER_MS 1000000LL
#define NEVER INT64_MAX

struct request {
  int64_t monotonic_ns, wall_offset_ns;
};

struct reply {
  int64_t deadline_ns; /* of the next timeout, on the monotonic clock; or NEVER */
  int64_t exec_errno;  /* why the program could not be started, or 0 */
  int64_t connections; /* how often it connected a socket: whatever it talks to runs on real time */
  int64_t preemptions; /* how often a thread was switched at a point that the seed did not determine */
};

enum state {
  READY,     /* stopped, and may run */
  RUNNING,   /* in user space, or in an untraced call */
  IN_KERNEL, /* in a traced call, or just created: it will stop before it runs */
  IN_VFORK,  /* likewise, but its sleep is uninterruptible */
  THROTTLED, /* stopped until its deadline, because it polls in a loop */
  ZOMBIE,    /* a main thread that ended before the other threads */
};

struct thread {
  pid_t tid, pid, virtual_pid;
  int stat_fd;
  enum state state;
  int pending_signal;
  bool is_in_call;           /* it must stop when the current call returns */
  bool awaits_call_entry;    /* an interrupted untraced call is about to restart */
  bool has_expired;          /* the tracer interrupted the call for its timeout */
  bool awaits_wake;          /* it sleeps on a futex, and nothing has happened that could wake it */
  registers at_entry;        /* of the current call, before the tracer changed them */
  int64_t deadline_ns;       /* of the current call, or NEVER */
  int64_t restart_deadline_ns; /* of a call that the kernel is about to restart, or NEVER */
  unsigned polls;            /* clock readings and empty polls since it last blocked */
};

/* scheduler.c */
extern int64_t now_ns, wall_offset_ns;
extern struct reply reply;
uint64_t next_random(uint64_t *state);
extern uint64_t entropy;
int64_t with_latency(int64_t deadline_ns);
pid_t real_pid(pid_t pid);

/* syscalls.c */
extern const struct sock_filter filter_rules[];
extern const size_t filter_rule_count;
void enter_call(struct thread *thread);
void leave_call(struct thread *thread);
void write_random(pid_t tid, uint64_t address, size_t size);
bool is_interruption(int64_t result);
bool is_futex_wake(const registers *regs);
bool takes_pid(unsigned long long number);
int64_t duration_ns(int64_t seconds, int64_t nanoseconds);

/* timers.c */
bool enter_timer_call(struct thread *thread, registers *regs);
void leave_timer_call(struct thread *thread, int64_t result);
int64_t next_timer_ns(void);
void fire_next_timer(void);
void forget_timers(pid_t pid);
