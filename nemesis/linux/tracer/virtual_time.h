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
 *   calls.c has the table of traced calls. A call behaves as on Linux, fails as on a kernel without it
 *   (`fail_as_unavailable`), or ends the run (`reject_call`). None is accepted and ignored.
 *
 *   A program that is a host of a virtual cluster also gets namespaces (host.c), simulated sockets (sockets.h), and
 *   file times on its own clock (file_times.c). The simulator can start further programs there (commands.c). A
 *   container is a host with the files of an image (container.c) and emulated users (identities.c, owners.c).
 */
#pragma once
#include "tracee.h"

#include <poll.h>
#include <sys/stat.h>

#define NS_PER_S 1000000000LL
#define NS_PER_MS 1000000LL
#define NEVER INT64_MAX
#define CALL_NS 1000 /* the duration of a traced call */
#define ALL_CPUS 0x3 /* runtimes size their thread pools by this, so it must be the same on every machine */
#define SYSCALL_INSTRUCTION 0x050f
#define SIGNAL_BIT(signal) (1ULL << ((signal)-1))
#ifndef SYS_close_range
#define SYS_close_range 436
#endif

/* -- the control socket; control.py is its other end -------------------------------------------------------------- */

enum action { STEP, DETACH /* leave all processes stopped for a debugger */, REPORT_STACKS };

struct request {
  int64_t monotonic_ns, wall_offset_ns;
  int64_t signal;       /* to send first, or 0 */
  int64_t released_tid; /* a thread that is held and may continue, or 0 */
  int64_t command;      /* the command that gets the signal, or without one is started; 0 stands for all processes */
  int64_t action;
  int64_t seed; /* a new seed for all later random choices, or 0 */
};

/* A call with an effect outside its process, which a thread is about to make. */
struct site {
  int64_t tid;
  int64_t callers; /* a digest of the return addresses, if the program keeps frame pointers; or 0 */
  int64_t socket;  /* its inode, for a send */
  char text[1024]; /* the effect and the names of its files, with slashes between them */
};

/* A change of the data directory, its end, or a sync; control.py explains the fields. */
struct disk_call {
  int64_t tid, offset, size, flags;
  char name[16], path[4096], source[4096];
};

struct reply {
  int64_t message;
  int64_t deadline_ns; /* of the next timeout, on the monotonic clock; or NEVER */
  int64_t exec_errno;  /* why the program could not be started, or 0 */
  int64_t exit_status; /* as from waitpid, or -1 while the program runs */
  int64_t connections; /* how often it connected a real socket: whatever it talks to runs on real time */
  int64_t preemptions; /* how often a thread was switched at a point that the seed did not determine */
  int64_t ended_command, command_status; /* a command that has ended, or 0 */
  int64_t log_bytes;                     /* on a host, the size of its output so far */
  char unsupported[64];                  /* a call that cannot be simulated */
  char unavailable[256];                 /* a line for each call that failed as on a kernel without it */
};

/* -- threads ------------------------------------------------------------------------------------------------------ */

enum state {
  READY,     /* stopped, and may run */
  RUNNING,   /* in user space, or in a call that is not expected to block */
  IN_KERNEL, /* in a traced call, or just created: it will stop before it runs */
  IN_VFORK,  /* likewise, but its sleep is uninterruptible */
  PARKED,    /* stopped before a call that would block */
  THROTTLED, /* stopped until its deadline, because it polls in a loop or its call takes time; or held */
  SUSPENDED, /* by SIGSTOP or the like, until SIGCONT */
  ZOMBIE,    /* a main thread that ended before the other threads */
};

/* The tracer's duplicate of a descriptor. `file` identifies it; the size and times there may be outdated. */
struct duplicate {
  int copy, users;
  struct stat file;
};

struct thread;
/* Runs when a call returns from the kernel, and returns the result that the program gets. */
typedef int64_t leave_handler(struct thread *thread, int64_t result);

/* The traced call at which a thread last stopped. */
struct call {
  registers regs;               /* before the tracer changed them */
  const struct call_type *type; /* its row in calls.c */
  leave_handler *on_leave;
  bool is_pending; /* it has been neither emulated nor started */
  bool is_retry;   /* it has been parked, and has its deadline */
  bool has_reported_site;
  bool closes_descriptors;
  bool changes_disk;           /* the simulator awaits its result */
  bool is_in_kernel;           /* the thread must stop when it returns */
  bool is_prompt;              /* it is known not to block there */
  bool is_emulated;            /* the kernel skips it */
  bool is_file_access;         /* their number depends on caches, so they must not influence the schedule */
  bool is_poll;                /* its timeout is zero */
  bool has_wall_deadline;      /* its deadline moves when the wall clock is set */
  bool has_expired;            /* its deadline has passed */
  bool is_lazy_monitor;        /* it is the sleep of Go's monitor thread, which may last longer */
  bool is_woken;               /* by a wake of its futex */
  uint64_t futex;              /* the address at which it waits, or 0 */
  uint64_t done_bytes;         /* that a transfer has moved so far */
  unsigned done_messages;      /* likewise, for sendmmsg and recvmmsg */
  struct socket *socket;       /* the simulated socket that it uses, or NULL */
  struct duplicate *duplicate; /* keeps that socket open, even if another thread closes it */
  uint32_t lingering;          /* the inode of the socket for whose data `close` waits, or 0 */
  struct stat file;            /* the file that its path named before the call; st_mode is 0 if there was none */
};

/* The states in which a thread was sampled since its last traced call. */
struct spin {
  uint64_t digests[128];
  unsigned count;
  int64_t pause_end_ns; /* of a pause that a release cuts short */
};

/* What a thread has done since it last blocked. */
struct activity {
  int64_t readings, empty_polls, file_calls;
  int64_t earlier_readings; /* those before the block, in long series with only brief blocks between them */
  int64_t blocked_at_ns;    /* the first block after its last reading */
};

/* A descriptor for which a thread is parked. */
struct watch {
  struct duplicate *duplicate;
  short events;
  struct socket *socket; /* if it is a simulated one */
};

#define GROUPS_MAX 64

/* The users and groups of a thread in a container. Elsewhere they are all 0, and are not used. */
struct identity {
  struct ids {
    uint32_t real, effective, saved, files;
  } user, group;
  uint32_t groups[GROUPS_MAX];
  int group_count;
  bool keeps_capabilities;
};

/* The action that a process has chosen for SIGSEGV, in the kernel's layout. See traps.c. */
struct segv_state {
  struct signal_action {
    uint64_t handler, flags, restorer, mask;
  } action;
  bool is_tracked; /* false if the tracer cannot reach the program's memory */
};

struct thread {
  pid_t tid, pid, virtual_pid;
  int stat_fd, pid_fd;
  enum state state;
  struct call call;
  struct spin spin;
  struct activity activity;
  struct identity identity;
  struct segv_state segv; /* in a main thread */
  int pending_signal;
  bool resets_segv_action;     /* it is about to enter a handler with SA_RESETHAND */
  bool is_visitor;             /* it belongs to a command that is no part of the server, so it has no sites */
  bool is_interrupted;         /* its last stop was caused by the tracer alone */
  bool may_have_signal;        /* one was sent since it was last seen to have none */
  bool must_suspend;           /* another thread of its process is suspended */
  bool is_continued;           /* after SIGCONT; the kernel notifies the parent when it next runs */
  bool awaits_call_entry;      /* an interrupted untraced call is about to restart */
  bool awaits_wake;            /* it sleeps in the kernel, and nothing has happened that could wake it */
  bool is_spinning;            /* it was preempted, and has made no traced call since */
  int64_t deadline_ns;         /* of the current call, or NEVER */
  int64_t restart_deadline_ns; /* of a call that the kernel is about to restart, or NEVER */
  int64_t cpu_ns;              /* the virtual time that its calls and clock readings took */
  int64_t ended_cpu_ns;        /* in a main thread: that of the threads that have ended */
  uint64_t affinity;
  struct watch *watched;
  size_t watched_count, watched_capacity;
};

/* main.c */
extern pid_t root;
extern bool is_host, hides_kernel;
_Noreturn void shut_down(int status);
void prepare_program(void);

/* commands.c */
extern const char *command_directory;
void start_command(int64_t number);
void signal_command(int64_t number, int signal);
void note_exit(pid_t pid, int status);
void report_ended_command(void);

/* container.c */
extern bool is_container;
void mount_overlay(const char *directory, const char *target);
void enter_image(const char *directory);
dev_t lasting_device(dev_t device);
void make_directories(const char *path);
void mount_into_image(const char *source, const char *target);
void make_read_only(const char *path);
void detach_machine(void);

/* control.c */
extern struct reply reply;
void open_control(int descriptor);
void check_control(void);
void watch_closely(void);
void prepare_to_poll(void);
bool receive_request(struct request *request);
bool send_reply(void);
void report_unsupported(const char *name);
bool report_site(const struct site *site);
int64_t report_disk_call(const struct disk_call *call, bool *is_held);
void report_stack(const void *snapshot, size_t size);

/* randomness.c */
extern int64_t timer_latency_ns, sync_latency_ns, go_monitor_ns;
extern uint32_t counter_offset;
void seed_streams(uint64_t seed);
void reseed_streams(uint64_t seed);
void rekey_streams(int64_t step_ns);
unsigned draw_choice(unsigned count);
int64_t with_latency(int64_t deadline_ns);
int64_t draw_sync_ns(void);
pid_t next_virtual_pid(void);
uint64_t draw_entropy(void);
bool write_random(pid_t tid, uint64_t address, size_t size);

/* timeouts.c */
extern bool has_lazy_monitor;
int64_t deadline_at_leisure_ns(const struct thread *thread);

/* threads.c */
struct signal_sets {
  uint64_t pending, blocked, ignored;
};
extern struct thread *threads[];
extern int thread_count;
struct thread *find_thread(pid_t tid);
struct thread *find_or_add_thread(pid_t tid);
void remove_thread(struct thread *thread);
pid_t real_pid(pid_t pid);
char kernel_state(const struct thread *thread);
long cpu_ticks(const struct thread *thread);
bool has_handler(const struct thread *thread, int signal);
struct signal_sets read_signal_sets(const struct thread *thread);
int descriptor_table_size(const struct thread *thread);
uint64_t descriptor_field(int copy, const char *label, int base);

/* descriptors.c */
int copy_descriptor(struct thread *thread, int descriptor);
struct duplicate *share_descriptor(struct thread *thread, unsigned descriptor);
void release_duplicate(struct duplicate *duplicate);
bool stat_descriptor(struct thread *thread, int descriptor, struct stat *status);
void evict_descriptors_of(pid_t pid);
void evict_closing_descriptors(struct thread *thread);

/* scheduler.c */
void step(const struct request *request);
void end_step(void);
void extend_spin_pause(struct thread *spinning);
void detach_all(void);

/* cpu.c */
extern int cpu_level; /* of the x86-64 psABI; 0 shows the real CPU */
bool emulate_cpuid(struct thread *thread);

/* traps.c */
bool absorb_segv(struct thread *thread);
bool ignores_segv(const struct thread *thread);
void adopt_segv_action(struct thread *thread);
void inherit_segv_action(struct thread *child, const struct thread *parent);
void reset_segv_action_at_exec(struct thread *thread);
void perform_segv_action(struct thread *thread);

/* devices.c */
void number_bind_mounts(void);
dev_t visible_device(struct thread *thread, const struct stat *file);

/* stacks.c */
#define HELD_THREAD 0
#define ANY_STATE (-1)
void send_stack(const struct thread *thread, int64_t reason);
void send_stack_if_fatal(const struct thread *thread, int signal);
void send_all_stacks(void);
bool reach_call_boundary(pid_t tid);
bool run_to_trap(pid_t tid, int request, int signal);
int64_t inject_call(pid_t tid, int number, uint64_t first, uint64_t second, uint64_t third, uint64_t fourth);
void recheck_sleepers(uint64_t address);
void expect_signal(pid_t target, int signal);

/* spins.c */
uint64_t hash(const void *data, size_t size);
bool is_sample_due(const struct thread *thread, int64_t *due_ns);
bool sample_spin(struct thread *thread);

/* vdso.c */
struct clock_page {
  int64_t now_ns, wall_offset_ns;
  int64_t reading_ns;    /* each reading advances the clock by this */
  int64_t readings_left; /* before the running thread must stop */
};
extern struct clock_page *clocks;
void create_vdso(void);
uint64_t map_vdso(pid_t tid);
uint64_t find_vdso_call(pid_t tid);

/* costs.c */
void charge(struct thread *thread, int64_t cost_ns);
void throttle(struct thread *thread, int64_t delay_ns);
void count_empty_poll(struct thread *thread);
void count_file_call(struct thread *thread);
void count_progress(struct thread *thread);
void count_traced_reading(struct thread *thread);
void count_block(struct thread *thread);
void grant_readings(struct thread *thread);
void count_readings(struct thread *thread);

/* clocks.c */
int64_t duration_ns(int64_t seconds, int64_t nanoseconds);
bool is_cpu_clock(clockid_t clock);
int64_t read_clock(const struct thread *thread, clockid_t clock);
bool emulate_counter(struct thread *thread);

/* host.c */
void become_host(const char *name, const char *address, const char *last_pid);
void mount_over(const char *source, const char *target);
bool write_setting(const char *path, const char *text);

/* interfaces.c */
void create_interfaces(const char *address);
int query_interface(pid_t tid, unsigned request, uint64_t address);

/* file_times.c */
struct file_times {
  struct timespec accessed, modified, changed, created;
};
enum file_change { FILE_STATUS, FILE_CONTENT, FILE_CREATION };
void open_file_times(const char *path);
void start_file_times(int64_t wall_ns);
struct file_times *stamp_file(const struct stat *file, enum file_change change);
struct file_times times_of(const struct stat *file);
