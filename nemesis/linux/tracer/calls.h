/* The description of a traced call, and the functions that perform calls. See virtual_time.h. */
#pragma once
#include "virtual_time.h"

#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

/* The kernel's codes for an interrupted call. It restarts the call unless a signal handler prevents that. */
#define RESTART_IF_REQUESTED (-512)   /* ERESTARTSYS */
#define RESTART_UNLESS_HANDLED (-514) /* ERESTARTNOHAND */

/* Evaluates a thread's pending call. It completes the call, parks the thread, or lets the call enter the kernel. If it
 * does none of these, the call runs as if it were not traced. */
typedef void call_handler(struct thread *thread);

enum wait { WAIT_OVER, WAIT_PARKED, WAIT_EXPIRED, WAIT_IN_KERNEL };
/* Evaluates a call that has a timeout. It has completed the call if it returns WAIT_OVER. */
typedef enum wait wait_handler(struct thread *thread);

enum scope { ALWAYS, ON_HOST, OFF_HOST, IN_IMAGE, HIDING /* with `hides_kernel` */ };
enum unit { MILLISECONDS, TIMESPEC, TIMEVAL };
enum layout { BUFFER, VECTOR, MESSAGE, MESSAGES };

/* The position of an argument, from 1 on; 0 if the call has no such argument. */
typedef unsigned char position;

/* Holds if `argument & mask` compares with `value`, by BPF_JEQ or the like. */
struct condition {
  position argument;
  uint32_t mask, comparison, value;
};

/* A row of the table of calls. */
struct call_type {
  unsigned number;
  const char *name;
  enum scope scope;
  call_handler *perform;
  struct condition only_if[6]; /* if there are any, one must hold for the call to be traced */
  bool is_unscheduled;         /* it is performed at once, takes no time, and never switches threads */
  position flags;
  position data; /* the structure that the call reads or fills in */

  /* Calls with a timeout. */
  wait_handler *await;
  position timeout, time_left, signal_mask;
  enum unit unit;
  int timeout_error;

  /* Transfers. */
  enum layout layout;
  bool is_input;
  position address, offset, file_flags;

  /* Calls on files. Without a path, `directory` is the descriptor of the file itself. */
  position directory, path, old_directory, old_path;
  bool is_on_link; /* it does not follow a symbolic link */
  leave_handler *leave;

  /* Calls that send a signal. */
  position receiver, signal;

  /* Calls on IDs. */
  bool is_on_group;
};

/* calls.c */
void index_calls(void);
const struct call_type *find_call_type(unsigned long long number);
void install_call_filter(void);

/* dispatch.c */
uint64_t arg(struct thread *thread, position at);
void replace_arg(struct thread *thread, position at, uint64_t value);
void replace_call(struct thread *thread, unsigned number);
void perform_call(struct thread *thread);
void perform_if_unscheduled(struct thread *thread);
void leave_call(struct thread *thread);
void clear_call(struct thread *thread);
void complete_call(struct thread *thread, int64_t result);
void return_data(struct thread *thread, uint64_t address, const void *data, size_t size, int64_t result);
void stop_after_call(struct thread *thread, leave_handler *on_leave);
void block_in_kernel(struct thread *thread, leave_handler *on_leave);
void reject_call(struct thread *thread, const char *name);
void fail_as_unavailable(struct thread *thread, const char *name, int error);
call_handler perform_plain, perform_blocking, perform_unavailable, perform_too_new, perform_unsupported;

/* call_log.c */
void open_call_log(const char *path);
bool is_logging_calls(void);
void log_call(const struct thread *thread, int64_t result);

/* clocks.c */
call_handler perform_clock_gettime, perform_time, perform_getrusage, perform_times, perform_settime, perform_adjtimex;

/* machine.c */
void find_generated_files(void);
bool read_control_groups(struct thread *thread, int copy, const struct stat *file);
void refresh_generated_file(const struct stat *file, int copy);
call_handler perform_getrandom, perform_getaffinity, perform_setaffinity, perform_getcpu, perform_sysinfo,
    perform_statfs, perform_uname;

/* routes.c */
bool receive_routes(struct thread *thread, int copy, const struct stat *file);

/* processes.c */
extern uint64_t signalfd_signals;
void suspend(struct thread *thread);
void continue_suspended(void);
call_handler perform_getpid, perform_on_pid, perform_kill, perform_wait, perform_signalfd, perform_yield;

/* timers.c */
int64_t next_timer_ns(void);
void fire_next_timer(void);
void forget_timers(pid_t pid, bool is_exec);
void move_wall_timers(int64_t jump_ns);
void update_timer_signal(struct thread *thread);
leave_handler leave_sigtimedwait;
call_handler perform_alarm, perform_setitimer, perform_getitimer, perform_timer_create, perform_timer_settime,
    perform_timer_gettime, perform_timer_getoverrun, perform_timer_delete, perform_timerfd_settime,
    perform_timerfd_gettime;

/* timeouts.c */
bool is_interruption(int64_t result);
void set_deadline(struct thread *thread, int64_t deadline_ns);
call_handler perform_timed, perform_clock_nanosleep, perform_untimed;
wait_handler await_sleep, await_in_kernel;

/* waits.c */
struct watch *watch(struct thread *thread, int descriptor, short events);
short poll_copy(int copy, short events);
short ready_events(const struct watch *watched);
uint64_t signalfd_pending(struct thread *thread);
enum wait park(struct thread *thread);
void unpark(struct thread *thread);
void unpark_ready(void);

/* futexes.c */
call_handler perform_futex;
wait_handler await_futex;

/* polls.c */
wait_handler await_poll, await_select;
leave_handler leave_select;

/* buffers.c: the memory of a transfer. The pointers are addresses in the program. */
struct buffers {
  pid_t tid;
  struct msghdr header;
  uint64_t header_address;    /* 0 if the call has no msghdr */
  uint64_t name_size_address; /* where a receive returns the size of the sender's address */
  size_t size;
  struct iovec parts[IOV_MAX];
};
int find_buffers(struct thread *thread, struct buffers *buffers);
bool copy_buffers(const struct buffers *buffers, size_t skipped, char *local, size_t size, bool is_to_program);

/* transfers.c */
bool is_nonblocking(int copy);
void await_input(struct thread *thread, int copy);
call_handler perform_transfer;

/* syncs.c */
void perform_file_write(struct thread *thread, int copy, const struct stat *file);
call_handler perform_fsync, perform_syncfs, perform_sync, perform_msync, perform_sync_file_range;

/* sites.c */
extern bool has_sites;
bool hold_at_site(struct thread *thread);
const char *effect_of(struct thread *thread);
void hold(struct thread *thread);
void release(pid_t tid);

/* A path by which the tracer reaches a program's file. */
struct location {
  char path[PATH_MAX + 64];
  bool is_descriptor;
};

/* disk.c */
void add_disk_directory(const char *path);
bool has_disk(void);
bool begin_disk_change(struct thread *thread);
void end_disk_change(struct thread *thread, int64_t result);
void report_creation(struct thread *thread, struct location at);
bool sync_disk(struct thread *thread, int64_t *result);
bool first_synced_file(struct thread *thread, char path[PATH_MAX]);
void sync_mappings(struct thread *thread, int64_t *result);
call_handler perform_mmap;

/* files.c */
struct location locate_argument(struct thread *thread, position directory, position path);
struct location locate(struct thread *thread);
void read_string(pid_t tid, uint64_t address, char *into, size_t space);
struct stat named_file(struct thread *thread);
bool is_log(const struct stat *file);
int open_flags(struct thread *thread);
call_handler perform_on_file, perform_on_name;
leave_handler leave_stat, leave_statx, leave_open, leave_create, leave_remove, leave_link, leave_resize, leave_chmod,
    leave_utime, leave_unix_bind;

/* identities.c */
void parse_identity(char *text, struct identity *identity);
void reset_identity_at_exec(struct identity *identity);
bool is_in_group(const struct identity *identity, uint32_t group);
call_handler perform_getid, perform_geteid, perform_getresid, perform_setid, perform_setreid, perform_setresid,
    perform_setfsid, perform_getgroups, perform_setgroups, perform_keepcaps;
leave_handler leave_peer_credentials;

/* owners.c */
struct owner {
  uint32_t user, group;
};
struct owner owner_of(const struct thread *thread, const char *path, mode_t mode);
void assign_owner(const struct thread *thread, struct location at);
bool deny_call(struct thread *thread);
call_handler perform_chown, perform_access, perform_getxattr, perform_setxattr, perform_removexattr, perform_listxattr;
