/* The table of traced calls, and the seccomp filter that is made from it. Any other call runs unchanged. */
#include "sockets.h"

#include <fcntl.h>
#include <linux/fs.h>
#include <linux/sockios.h>
#include <sched.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>

/* Later calls fail as on Linux 5.15, so a new kernel adds no way around this table. Programs fall back to older ones.
 */
#define LAST_KNOWN_CALL 449
#ifndef SYS_epoll_pwait2
#define SYS_epoll_pwait2 441
#endif
#ifndef SYS_futex_waitv
#define SYS_futex_waitv 449
#endif
#ifndef SYS_openat2
#define SYS_openat2 437
#endif
#ifndef SYS_faccessat2
#define SYS_faccessat2 439
#endif
#ifndef CLONE_NEWTIME
#define CLONE_NEWTIME 0x80
#endif

/* clang-format off */
#define CALL(call, where, ...) {.number = SYS_##call, .name = #call, .scope = where, .perform = __VA_ARGS__}
#define EQUALS(at, value) {at, UINT32_MAX, BPF_JEQ, value}
#define EXCEEDS(at, value) {at, UINT32_MAX, BPF_JGT, value}
#define HAS_ANY(at, bits) {at, bits, BPF_JGT, 0}
#define IS_VIRTUAL_PID EXCEEDS(1, (1 << 22) - 1)
#define IS_SOCKET_REQUEST {2, 0xffffff00, BPF_JEQ, SOCK_IOC_TYPE << 8}
#define CHANGES_FILE(at) HAS_ANY(at, O_CREAT | O_TRUNC | (O_TMPFILE & ~O_DIRECTORY))
#define PATH_AT .directory = 1, .path = 2
#define TWO_PATHS_AT .old_directory = 1, .old_path = 2, .directory = 3, .path = 4
#define EPOLL .await = await_epoll, .leave = leave_epoll, .timeout = 4
#define SELECT .await = await_select, .leave = leave_select, .timeout = 5, .time_left = 5

static const struct call_type table[] = {
    /* Clocks. */
    CALL(clock_gettime,     ALWAYS,   perform_clock_gettime),
    CALL(gettimeofday,      ALWAYS,   perform_time),
    CALL(time,              ALWAYS,   perform_time),
    CALL(getrusage,         ALWAYS,   perform_getrusage),
    CALL(times,             ALWAYS,   perform_times),
    CALL(adjtimex,          ON_HOST,  perform_adjtimex, .data = 1),
    CALL(clock_adjtime,     ON_HOST,  perform_adjtimex, .data = 2),
    CALL(clock_settime,     ON_HOST,  perform_settime),
    CALL(settimeofday,      ON_HOST,  perform_settime),

    /* Timers. */
    CALL(alarm,             ALWAYS,   perform_alarm),
    CALL(setitimer,         ALWAYS,   perform_setitimer, .unit = TIMEVAL),
    CALL(getitimer,         ALWAYS,   perform_getitimer, .unit = TIMEVAL),
    CALL(timer_create,      ALWAYS,   perform_timer_create),
    CALL(timer_settime,     ALWAYS,   perform_timer_settime),
    CALL(timer_gettime,     ALWAYS,   perform_timer_gettime),
    CALL(timer_getoverrun,  ALWAYS,   perform_timer_getoverrun),
    CALL(timer_delete,      ALWAYS,   perform_timer_delete),
    CALL(timerfd_settime,   ALWAYS,   perform_timerfd_settime),
    CALL(timerfd_gettime,   ALWAYS,   perform_timerfd_gettime),

    /* Waits with a timeout. */
    CALL(futex,             ALWAYS,   perform_futex, .await = await_futex, .timeout = 4, .unit = TIMESPEC,
                                      .timeout_error = ETIMEDOUT),
    CALL(nanosleep,         ALWAYS,   perform_timed, .await = await_sleep, .timeout = 1, .unit = TIMESPEC,
                                      .time_left = 2),
    CALL(clock_nanosleep,   ALWAYS,   perform_clock_nanosleep, .await = await_sleep, .timeout = 3, .unit = TIMESPEC,
                                      .time_left = 4, .flags = 2),
    CALL(poll,              ALWAYS,   perform_timed, .await = await_poll, .timeout = 3),
    CALL(ppoll,             ALWAYS,   perform_timed, .await = await_poll, .timeout = 3, .unit = TIMESPEC,
                                      .time_left = 3, .signal_mask = 4),
    CALL(select,            ALWAYS,   perform_timed, SELECT, .unit = TIMEVAL),
    CALL(pselect6,          ALWAYS,   perform_timed, SELECT, .unit = TIMESPEC, .signal_mask = 6),
    CALL(epoll_wait,        ALWAYS,   perform_timed, EPOLL),
    CALL(epoll_pwait,       ALWAYS,   perform_timed, EPOLL, .signal_mask = 5),
    CALL(epoll_pwait2,      ALWAYS,   perform_timed, EPOLL, .signal_mask = 5, .unit = TIMESPEC),
    CALL(rt_sigtimedwait,   ALWAYS,   perform_timed, .await = await_in_kernel, .timeout = 3, .unit = TIMESPEC,
                                      .timeout_error = EAGAIN, .leave = leave_sigtimedwait),
    CALL(semtimedop,        ALWAYS,   perform_timed, .await = await_in_kernel, .timeout = 4, .unit = TIMESPEC,
                                      .timeout_error = EAGAIN),
    CALL(mq_timedsend,      ON_HOST,  perform_untimed, .timeout = 5),
    CALL(mq_timedreceive,   ON_HOST,  perform_untimed, .timeout = 5),

    /* Transfers. The scheduler adopts a short write that blocks, but a long one must not be interrupted halfway. */
    CALL(read,              ALWAYS,   perform_transfer, .is_input = true),
    CALL(readv,             ALWAYS,   perform_transfer, .is_input = true, .layout = VECTOR),
    CALL(preadv2,           ON_HOST,  perform_transfer, .is_input = true, .layout = VECTOR, .offset = 4,
                                      .file_flags = 6),
    CALL(recvfrom,          ALWAYS,   perform_transfer, .is_input = true, .flags = 4, .address = 5),
    CALL(recvmsg,           ALWAYS,   perform_transfer, .is_input = true, .layout = MESSAGE, .flags = 3),
    CALL(recvmmsg,          ALWAYS,   perform_transfer, .is_input = true, .layout = MESSAGES, .flags = 4, .timeout = 5),
    CALL(write,             OFF_HOST, perform_transfer, .only_if = {EXCEEDS(3, PIPE_BUF)}),
    CALL(write,             ON_HOST,  perform_transfer),
    CALL(writev,            ALWAYS,   perform_transfer, .layout = VECTOR),
    CALL(pwrite64,          ON_HOST,  perform_transfer, .offset = 4),
    CALL(pwritev,           ON_HOST,  perform_transfer, .layout = VECTOR, .offset = 4),
    CALL(pwritev2,          ON_HOST,  perform_transfer, .layout = VECTOR, .offset = 4, .file_flags = 6),
    CALL(sendto,            ALWAYS,   perform_transfer, .flags = 4, .address = 5),
    CALL(sendmsg,           ALWAYS,   perform_transfer, .layout = MESSAGE, .flags = 3),
    CALL(sendmmsg,          ALWAYS,   perform_transfer, .layout = MESSAGES, .flags = 4),
    CALL(sendfile,          ON_HOST,  perform_sendfile),
    CALL(splice,            ON_HOST,  perform_splice),
    CALL(copy_file_range,   ON_HOST,  perform_copy_file_range),

    /* Sockets. */
    CALL(socket,            ON_HOST,  perform_socket),
    CALL(bind,              ON_HOST,  perform_bind),
    CALL(listen,            ON_HOST,  perform_listen),
    CALL(connect,           ALWAYS,   perform_connect),
    CALL(accept,            ALWAYS,   perform_accept),
    CALL(accept4,           ALWAYS,   perform_accept),
    CALL(shutdown,          ON_HOST,  perform_shutdown),
    CALL(close,             ON_HOST,  perform_close),
    CALL(close_range,       ON_HOST,  perform_closing),
    CALL(dup2,              ON_HOST,  perform_closing),
    CALL(dup3,              ON_HOST,  perform_closing),
    CALL(getsockname,       ON_HOST,  perform_getsockname),
    CALL(getpeername,       ON_HOST,  perform_getpeername),
    CALL(getsockopt,        ON_HOST,  perform_getsockopt),
    CALL(setsockopt,        ON_HOST,  perform_setsockopt),
    CALL(epoll_ctl,         ON_HOST,  perform_epoll_ctl),
    CALL(fcntl,             ON_HOST,  perform_fcntl, .only_if = {EQUALS(2, F_SETFL)}),
    CALL(ioctl,             ON_HOST,  perform_ioctl, .only_if = {EQUALS(2, SIOCINQ), EQUALS(2, SIOCOUTQ),
                                      EQUALS(2, FIOASYNC), IS_SOCKET_REQUEST, EQUALS(2, FICLONE),
                                      EQUALS(2, FICLONERANGE)}),

    /* Syncs. */
    CALL(fsync,             ON_HOST,  perform_fsync),
    CALL(fdatasync,         ON_HOST,  perform_fsync),
    CALL(syncfs,            ON_HOST,  perform_syncfs),
    CALL(sync,              ON_HOST,  perform_sync),
    CALL(sync_file_range,   ON_HOST,  perform_sync_file_range),
    CALL(mmap,              ON_HOST,  perform_mmap, .only_if = {HAS_ANY(4, MAP_SHARED)}),
    CALL(msync,             ON_HOST,  perform_msync, .only_if = {HAS_ANY(3, MS_SYNC)}),

    /* The times of files. */
    CALL(stat,              ON_HOST,  perform_on_file, .leave = leave_stat, .path = 1, .data = 2),
    CALL(lstat,             ON_HOST,  perform_on_file, .leave = leave_stat, .path = 1, .data = 2),
    CALL(fstat,             ON_HOST,  perform_on_file, .leave = leave_stat, .directory = 1, .data = 2),
    CALL(newfstatat,        ON_HOST,  perform_on_file, .leave = leave_stat, PATH_AT, .data = 3),
    CALL(statx,             ON_HOST,  perform_on_file, .leave = leave_statx, PATH_AT, .data = 5),
    CALL(open,              ON_HOST,  perform_on_name, .leave = leave_open, .path = 1, .file_flags = 2,
                                      .only_if = {CHANGES_FILE(2)}),
    CALL(openat,            ON_HOST,  perform_on_name, .leave = leave_open, PATH_AT, .file_flags = 3,
                                      .only_if = {CHANGES_FILE(3)}),
    CALL(openat2,           ON_HOST,  perform_on_name, .leave = leave_open, PATH_AT, .data = 3),
    CALL(creat,             ON_HOST,  perform_on_name, .leave = leave_open, .path = 1),
    CALL(mkdir,             ON_HOST,  perform_on_file, .leave = leave_create, .path = 1),
    CALL(mkdirat,           ON_HOST,  perform_on_file, .leave = leave_create, PATH_AT),
    CALL(mknod,             ON_HOST,  perform_on_file, .leave = leave_create, .path = 1),
    CALL(mknodat,           ON_HOST,  perform_on_file, .leave = leave_create, PATH_AT),
    CALL(symlink,           ON_HOST,  perform_on_file, .leave = leave_create, .path = 2),
    CALL(symlinkat,         ON_HOST,  perform_on_file, .leave = leave_create, .directory = 2, .path = 3),
    CALL(link,              ON_HOST,  perform_on_name, .leave = leave_link, .is_on_link = true, .path = 2),
    CALL(linkat,            ON_HOST,  perform_on_name, .leave = leave_link, .is_on_link = true, .directory = 3,
                                      .path = 4),
    CALL(rename,            ON_HOST,  perform_on_name, .leave = leave_link, .is_on_link = true, .old_path = 1,
                                      .path = 2),
    CALL(renameat,          ON_HOST,  perform_on_name, .leave = leave_link, .is_on_link = true, TWO_PATHS_AT),
    CALL(renameat2,         ON_HOST,  perform_on_name, .leave = leave_link, .is_on_link = true, TWO_PATHS_AT),
    CALL(unlink,            ON_HOST,  perform_on_name, .leave = leave_remove, .is_on_link = true, .path = 1),
    CALL(unlinkat,          ON_HOST,  perform_on_name, .leave = leave_remove, .is_on_link = true, PATH_AT),
    CALL(rmdir,             ON_HOST,  perform_on_name, .leave = leave_remove, .is_on_link = true, .path = 1),
    CALL(truncate,          ON_HOST,  perform_on_file, .leave = leave_resize, .path = 1),
    CALL(ftruncate,         ON_HOST,  perform_on_file, .leave = leave_resize, .directory = 1),
    CALL(fallocate,         ON_HOST,  perform_on_file, .leave = leave_resize, .directory = 1),
    CALL(chmod,             ON_HOST,  perform_on_file, .leave = leave_chmod, .path = 1),
    CALL(fchmod,            ON_HOST,  perform_on_file, .leave = leave_chmod, .directory = 1),
    CALL(fchmodat,          ON_HOST,  perform_on_file, .leave = leave_chmod, PATH_AT),
    CALL(chown,             ON_HOST,  perform_chown, .leave = leave_chmod, .path = 1, .data = 2),
    CALL(lchown,            ON_HOST,  perform_chown, .leave = leave_chmod, .is_on_link = true, .path = 1, .data = 2),
    CALL(fchown,            ON_HOST,  perform_chown, .leave = leave_chmod, .directory = 1, .data = 2),
    CALL(fchownat,          ON_HOST,  perform_chown, .leave = leave_chmod, PATH_AT, .data = 3, .flags = 5),
    CALL(utime,             ON_HOST,  perform_on_file, .leave = leave_utime, .path = 1, .data = 2),
    CALL(utimes,            ON_HOST,  perform_on_file, .leave = leave_utime, .path = 1, .data = 2),
    CALL(futimesat,         ON_HOST,  perform_on_file, .leave = leave_utime, PATH_AT, .data = 3),
    CALL(utimensat,         ON_HOST,  perform_on_file, .leave = leave_utime, PATH_AT, .data = 3, .flags = 4,
                                      .unit = TIMESPEC),

    /* Users and permissions. These rows replace earlier ones for the same calls. */
    CALL(open,              IN_IMAGE, perform_on_name, .leave = leave_open, .path = 1, .file_flags = 2),
    CALL(openat,            IN_IMAGE, perform_on_name, .leave = leave_open, PATH_AT, .file_flags = 3),
    CALL(access,            IN_IMAGE, perform_access, .path = 1, .data = 2),
    CALL(faccessat,         IN_IMAGE, perform_access, PATH_AT, .data = 3),
    CALL(faccessat2,        IN_IMAGE, perform_access, PATH_AT, .data = 3, .flags = 4),
    CALL(getxattr,          IN_IMAGE, perform_getxattr, .path = 1),
    CALL(lgetxattr,         IN_IMAGE, perform_getxattr, .is_on_link = true, .path = 1),
    CALL(fgetxattr,         IN_IMAGE, perform_getxattr, .directory = 1),
    CALL(setxattr,          IN_IMAGE, perform_setxattr, .path = 1),
    CALL(lsetxattr,         IN_IMAGE, perform_setxattr, .is_on_link = true, .path = 1),
    CALL(fsetxattr,         IN_IMAGE, perform_setxattr, .directory = 1),
    CALL(removexattr,       IN_IMAGE, perform_removexattr, .path = 1),
    CALL(lremovexattr,      IN_IMAGE, perform_removexattr, .is_on_link = true, .path = 1),
    CALL(fremovexattr,      IN_IMAGE, perform_removexattr, .directory = 1),
    CALL(listxattr,         IN_IMAGE, perform_listxattr, .path = 1),
    CALL(llistxattr,        IN_IMAGE, perform_listxattr, .is_on_link = true, .path = 1),
    CALL(flistxattr,        IN_IMAGE, perform_listxattr, .directory = 1),
    CALL(getuid,            IN_IMAGE, perform_getid),
    CALL(getgid,            IN_IMAGE, perform_getid, .is_on_group = true),
    CALL(geteuid,           IN_IMAGE, perform_geteid),
    CALL(getegid,           IN_IMAGE, perform_geteid, .is_on_group = true),
    CALL(getresuid,         IN_IMAGE, perform_getresid),
    CALL(getresgid,         IN_IMAGE, perform_getresid, .is_on_group = true),
    CALL(setuid,            IN_IMAGE, perform_setid),
    CALL(setgid,            IN_IMAGE, perform_setid, .is_on_group = true),
    CALL(setreuid,          IN_IMAGE, perform_setreid),
    CALL(setregid,          IN_IMAGE, perform_setreid, .is_on_group = true),
    CALL(setresuid,         IN_IMAGE, perform_setresid),
    CALL(setresgid,         IN_IMAGE, perform_setresid, .is_on_group = true),
    CALL(setfsuid,          IN_IMAGE, perform_setfsid),
    CALL(setfsgid,          IN_IMAGE, perform_setfsid, .is_on_group = true),
    CALL(getgroups,         IN_IMAGE, perform_getgroups),
    CALL(setgroups,         IN_IMAGE, perform_setgroups),
    CALL(prctl,             IN_IMAGE, perform_keepcaps, .only_if = {EQUALS(1, PR_SET_KEEPCAPS)}),

    /* Processes and signals. */
    CALL(wait4,             ALWAYS,   perform_wait, .flags = 3, .data = 4),
    CALL(waitid,            ALWAYS,   perform_wait, .flags = 4, .data = 5),
    CALL(pause,             ALWAYS,   perform_blocking),
    CALL(rt_sigsuspend,     ALWAYS,   perform_blocking),
    CALL(kill,              ALWAYS,   perform_kill, .receiver = 1, .signal = 2),
    CALL(tkill,             ALWAYS,   perform_kill, .receiver = 1, .signal = 2),
    CALL(rt_sigqueueinfo,   ALWAYS,   perform_kill, .receiver = 1, .signal = 2),
    CALL(tgkill,            ALWAYS,   perform_kill, .receiver = 2, .signal = 3),
    CALL(rt_tgsigqueueinfo, ALWAYS,   perform_kill, .receiver = 2, .signal = 3),
    CALL(pidfd_send_signal, ALWAYS,   perform_kill, .signal = 2),
    CALL(rt_sigaction,      ALWAYS,   perform_segv_action, .is_unscheduled = true, .only_if = {EQUALS(1, SIGSEGV)}),
    CALL(signalfd,          ALWAYS,   perform_signalfd),
    CALL(signalfd4,         ALWAYS,   perform_signalfd),
    CALL(sched_yield,       ALWAYS,   perform_yield),
    CALL(exit,              ALWAYS,   perform_plain), /* the scheduler then knows that no other thread ends */
    CALL(unshare,           ON_HOST,  perform_unsupported, .only_if = {HAS_ANY(1, CLONE_NEWNET | CLONE_NEWTIME)}),

    /* Without a PID namespace, getpid is emulated, and calls that may be given its result are translated. */
    CALL(getpid,            OFF_HOST, perform_getpid),
    CALL(prlimit64,         OFF_HOST, perform_on_pid, .only_if = {IS_VIRTUAL_PID}),
    CALL(getpgid,           OFF_HOST, perform_on_pid, .only_if = {IS_VIRTUAL_PID}),
    CALL(getsid,            OFF_HOST, perform_on_pid, .only_if = {IS_VIRTUAL_PID}),
    CALL(pidfd_open,        OFF_HOST, perform_on_pid, .only_if = {IS_VIRTUAL_PID}),

    /* Calls that would reveal the real machine. */
    CALL(getrandom,         ALWAYS,   perform_getrandom),
    CALL(sched_getaffinity, ALWAYS,   perform_getaffinity),
    CALL(sched_setaffinity, ALWAYS,   perform_setaffinity),
    CALL(getcpu,            ALWAYS,   perform_getcpu),
    CALL(sysinfo,           ALWAYS,   perform_sysinfo),
    CALL(uname,             HIDING,   perform_uname, .is_unscheduled = true),
    CALL(statfs,            ON_HOST,  perform_statfs),
    CALL(fstatfs,           ON_HOST,  perform_statfs),
    CALL(perf_event_open,   ON_HOST,  perform_unavailable),
    CALL(rseq,              ALWAYS,   NULL), /* the filter fails it without a report, since every thread tries it */

    /* Their timeouts are out of reach, and programs fall back to the calls above. */
    CALL(io_uring_setup,    ALWAYS,   perform_unavailable),
    CALL(io_setup,          ALWAYS,   perform_unavailable),
    CALL(futex_waitv,       ALWAYS,   perform_unavailable),
};
/* clang-format on */

static const struct call_type *by_number[LAST_KNOWN_CALL + 1];

void index_calls(void) {
  const bool applies[] = {
      [ALWAYS] = true, [ON_HOST] = is_host, [OFF_HOST] = !is_host, [IN_IMAGE] = is_container, [HIDING] = hides_kernel};
  for (const struct call_type *type = table; type < table + COUNT(table); type++)
    if (applies[type->scope]) by_number[type->number] = type;
}

const struct call_type *find_call_type(unsigned long long number) {
  static const struct call_type too_new = {.name = "unknown", .perform = perform_too_new, .is_unscheduled = true};
  return number < COUNT(by_number) ? by_number[number] : &too_new;
}

static struct sock_filter rules[BPF_MAXINSNS];
static size_t rule_count;

static void add_rule(struct sock_filter rule) { rules[rule_count++] = rule; }
#define ADD(rule) add_rule((struct sock_filter)rule)

static void add_rules(const struct call_type *type) {
  size_t first = rule_count;
  ADD(BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, type->number, 0, 0));
  for (size_t i = 0; i < COUNT(type->only_if) && type->only_if[i].argument != 0; i++) {
    const struct condition *condition = type->only_if + i;
    ADD(LOAD(args[condition->argument - 1]));
    ADD(BPF_STMT(BPF_ALU | BPF_AND | BPF_K, condition->mask));
    ADD(BPF_JUMP(BPF_JMP | condition->comparison | BPF_K, condition->value, 0, 1));
    ADD(RETURN(SECCOMP_RET_TRACE));
  }
  if (type->perform == NULL) ADD(RETURN(SECCOMP_RET_ERRNO | ENOSYS));
  else ADD(RETURN(type->only_if[0].argument != 0 ? SECCOMP_RET_ALLOW : SECCOMP_RET_TRACE));
  rules[first].jf = rule_count - first - 1;
}

void install_call_filter(void) {
  for (size_t number = 0; number < COUNT(by_number); number++)
    if (by_number[number] != NULL) add_rules(by_number[number]);
  ADD(BPF_JUMP(BPF_JMP | BPF_JGT | BPF_K, LAST_KNOWN_CALL, 0, 1));
  ADD(RETURN(SECCOMP_RET_TRACE));
  install_filter(rules, rule_count);
}
