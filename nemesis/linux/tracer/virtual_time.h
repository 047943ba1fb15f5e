/* Runs a program on a clock that the simulator sets. main.c has the command line.
 *
 * Theory of operation
 *   The program runs in steps. For each `struct request` on the control socket, the tracer sets the clock, runs the
 *   program until all its threads are blocked and no timeout is due, and sends a `struct reply`. Between steps the
 *   program stands still.
 *
 *   Only one thread runs at a time, and the seed chooses which (scheduler.c). A thread stops before each traced call.
 *   When it is next chosen, `perform_call` emulates the call, lets it run, or finds that it would block. In that case
 *   the thread is parked: it stays stopped until something may have changed, and the call is evaluated again (waits.c).
 *   A thread that slept in the kernel instead would wake while its input is still being written, and what it saw would
 *   depend on the machine's load.
 *
 *   Calls that cannot be parked, and those that a signal interrupts, do enter the kernel, but without their timeout.
 *   To expire it, the tracer interrupts the call and rewrites its result (timeouts.c).
 *
 *   A program that is a host of a virtual cluster also gets namespaces (host.c) and simulated sockets (sockets.c).
 */
#pragma once
#include "tracee.h"

#include <poll.h>
#include <sys/stat.h>

#define NS_PER_S 1000000000LL
#define NS_PER_MS 1000000LL
#define NEVER INT64_MAX
#define READING_NS 1000 /* each reading advances the clock, so no two are equal */
#define SYSCALL_INSTRUCTION 0x050f
#ifndef SYS_epoll_pwait2
#define SYS_epoll_pwait2 441
#endif

/* -- the control socket; control.py is its other end -------------------------------------------------------------- */

enum message { REPLY, SOCKET_CALL };

struct request {
  int64_t monotonic_ns, wall_offset_ns;
  int64_t signal; /* to send to all processes first, or 0 */
};

struct reply {
  int64_t message;
  int64_t deadline_ns;  /* of the next timeout, on the monotonic clock; or NEVER */
  int64_t exec_errno;   /* why the program could not be started, or 0 */
  int64_t exit_status;  /* as from waitpid, or -1 while the program runs */
  int64_t connections;  /* how often it connected a real socket: whatever it talks to runs on real time */
  int64_t preemptions;  /* how often a thread was switched at a point that the seed did not determine */
  char unsupported[32]; /* a call that cannot be simulated */
  char unavailable[32]; /* a call that failed as on a kernel without it; most programs then use another */
};

/* -- threads ------------------------------------------------------------------------------------------------------ */

enum state {
  READY,     /* stopped, and may run */
  RUNNING,   /* in user space, or in a call that is not expected to block */
  IN_KERNEL, /* in a traced call, or just created: it will stop before it runs */
  IN_VFORK,  /* likewise, but its sleep is uninterruptible */
  PARKED,    /* stopped before a call that would block */
  THROTTLED, /* stopped until its deadline, because it polls in a loop or its call takes time */
  ZOMBIE,    /* a main thread that ended before the other threads */
};

/* The traced call at which a thread last stopped. */
struct call {
  registers regs;         /* before the tracer changed them */
  bool is_pending;        /* it has been neither emulated nor started */
  bool is_retry;          /* it has been parked, and has its deadline */
  bool is_in_kernel;      /* the thread must stop when it returns */
  bool is_prompt;         /* it is known not to block there */
  bool is_file_access;    /* their number depends on caches, so they must not influence the schedule */
  bool has_expired;       /* its deadline has passed */
  bool is_woken;          /* by a wake of its futex */
  uint64_t futex;         /* the address at which it waits, or 0 */
  uint64_t sent_bytes;    /* of a blocking send, so far */
  int socket_kind;        /* of the simulated socket that it concerns, or 0 */
  uint32_t address_space; /* the size of the buffer for the address that it returns */
};

/* The states in which a thread was sampled since its last traced call. */
struct spin {
  uint64_t digests[128];
  unsigned count;
};

struct thread {
  pid_t tid, pid, virtual_pid;
  int stat_fd, pid_fd;
  enum state state;
  struct call call;
  struct spin spin;
  int pending_signal;
  bool is_interrupted;         /* its last stop was caused by the tracer alone */
  bool may_have_signal;        /* one was sent since it was last seen to have none */
  bool awaits_call_entry;      /* an interrupted untraced call is about to restart */
  bool awaits_wake;            /* it sleeps in the kernel, and nothing has happened that could wake it */
  bool is_spinning;            /* it was preempted, and has made no traced call since */
  int64_t deadline_ns;         /* of the current call, or NEVER */
  int64_t restart_deadline_ns; /* of a call that the kernel is about to restart, or NEVER */
  unsigned polls;              /* clock readings and empty polls since it last blocked */
  struct pollfd *watched;      /* the tracer's copies of the descriptors for which it is parked */
  size_t watched_count;
};

/* main.c */
extern struct reply reply;
extern int control;
extern pid_t root;
extern bool is_host;
void check_control(void);
_Noreturn void shut_down(int status);

/* randomness.c */
extern int64_t timer_latency_ns, sync_latency_ns;
extern uint32_t counter_offset;
void seed_streams(uint64_t seed);
void rekey_streams(int64_t step_ns);
unsigned draw_choice(unsigned count);
int64_t with_latency(int64_t deadline_ns);
int64_t draw_sync_ns(void);
pid_t next_virtual_pid(void);
void write_random(pid_t tid, uint64_t address, size_t size);

/* threads.c */
extern struct thread *threads[];
extern int thread_count;
struct thread *find_thread(pid_t tid);
struct thread *find_or_add_thread(pid_t tid);
void remove_thread(struct thread *thread);
pid_t real_pid(pid_t pid);
char kernel_state(const struct thread *thread);
long cpu_ticks(const struct thread *thread);
bool has_handler(const struct thread *thread, int signal);
void read_signal_sets(const struct thread *thread, uint64_t *pending, uint64_t *blocked);
int copy_descriptor(struct thread *thread, int descriptor);
void stat_descriptor(const struct thread *thread, int descriptor, struct stat *status);

/* scheduler.c */
void step(const struct request *request);
bool run_to_trap(pid_t tid, int request, int signal);
void recheck_sleepers(uint64_t address);
void expect_signal(pid_t target, int signal);

/* spins.c */
bool is_sample_due(const struct thread *thread, int64_t *due_ns);
bool sample_spin(struct thread *thread);

/* vdso.c */
struct clock_page {
  int64_t now_ns, wall_offset_ns;
  int64_t readings_left; /* before the running thread must stop */
};
extern struct clock_page *clocks;
void create_vdso(void);
uint64_t map_vdso(pid_t tid);

/* clocks.c */
void throttle(struct thread *thread, int64_t delay_ns);
void count_poll(struct thread *thread);
void grant_readings(const struct thread *thread);
void count_readings(struct thread *thread);
bool emulate_clock_call(struct thread *thread);
bool emulate_counter(struct thread *thread);

/* syscalls.c */
void install_filters(void);
void perform_call(struct thread *thread);
void leave_call(struct thread *thread);
bool complete_call(struct thread *thread, int64_t result);
bool reject_call(struct thread *thread, const char *name);
bool stop_after_call(struct thread *thread);

/* timeouts.c */
bool is_interruption(int64_t result);
int64_t duration_ns(int64_t seconds, int64_t nanoseconds);
bool perform_timed_call(struct thread *thread);
int64_t leave_timed_call(struct thread *thread, int64_t result);

/* waits.c */
enum wait { WAIT_OVER, WAIT_PARKED, WAIT_EXPIRED, WAIT_IN_KERNEL };
extern uint64_t signalfd_signals;
enum wait await_timed_call(struct thread *thread);
enum wait await_descriptor(struct thread *thread, int copy, short events);
void unpark(struct thread *thread);
void unpark_ready(void);
void wake_futex(struct thread *thread);

/* transfers.c */
bool perform_transfer(struct thread *thread);
bool is_input(unsigned long long number);
bool is_blocking(const struct thread *thread, int copy);
int transfer_flags(const registers *regs);
ssize_t read_payload(const struct thread *thread, uint64_t skipped, char *into, size_t space);

/* sockets.c */
enum socket_kind { REAL_SOCKET, TCP4, TCP6, UDP4, UDP6 };
enum socket_kind kind_of_socket(int copy);
bool perform_socket_call(struct thread *thread);
bool send_datagram(struct thread *thread, int copy);
bool report_socket_error(struct thread *thread, int copy);
void expect_address(struct thread *thread);
void leave_socket_call(struct thread *thread, int64_t result);

/* host.c */
void become_host(const char *name, const char *address);
void mount_over(const char *source, const char *target);

/* timers.c */
bool emulate_timer_call(struct thread *thread);
void leave_timer_call(struct thread *thread, int64_t result);
int64_t next_timer_ns(void);
void fire_next_timer(void);
void forget_timers(pid_t pid);
