/* Chooses the calls that are traced, and passes each to the file that performs it. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <string.h>
#include <sys/statfs.h>
#include <sys/sysinfo.h>
#include <sys/wait.h>

/* Runtimes size their thread pools and caches by these, so they must be the same on every machine. */
#define CPU_MASK 0x3
#define MEMORY_BYTES (8ULL << 30)
#define DISK_BYTES (64ULL << 30)

#define ALL_BITS 0xffffffff
#define TRACE_IF_VIRTUAL_PID(name) TRACE_IF(name, 0, ALL_BITS, BPF_JGE, 1 << 22)
#define FAIL(name, error) ON_CALL(name, SECCOMP_RET_ERRNO | (error))
#define IGNORE(name) FAIL(name, 0)
#ifndef SYS_futex_waitv
#define SYS_futex_waitv 449
#endif

static const struct sock_filter common_rules[] = {
    /* clocks.c */
    TRACE(clock_gettime), TRACE(gettimeofday), TRACE(time), TRACE(getrusage), TRACE(times),
    /* timeouts.c */
    TRACE(futex), TRACE(nanosleep), TRACE(clock_nanosleep), TRACE(poll), TRACE(ppoll), TRACE(select), TRACE(pselect6),
    TRACE(epoll_wait), TRACE(epoll_pwait), TRACE(epoll_pwait2), TRACE(rt_sigtimedwait), TRACE(semtimedop),
    /* transfers.c. The scheduler adopts a short write that blocks, but a long one must not be interrupted halfway. */
    TRACE(read), TRACE(readv), TRACE(recvfrom), TRACE(recvmsg), TRACE(recvmmsg), TRACE(accept), TRACE(accept4),
    TRACE(writev), TRACE(sendmsg), TRACE(sendmmsg), TRACE(sendto), TRACE_IF(write, 2, ALL_BITS, BPF_JGT, PIPE_BUF),
    /* timers.c */
    TRACE(alarm), TRACE(setitimer), TRACE(timer_create), TRACE(timer_settime), TRACE(timer_delete),
    TRACE(timerfd_settime),
    /* Other calls that often block. */
    TRACE(wait4), TRACE(waitid), TRACE(pause), TRACE(rt_sigsuspend), TRACE(connect),
    /* Calls that affect other threads. */
    TRACE(kill), TRACE(tkill), TRACE(tgkill), TRACE(rt_sigqueueinfo), TRACE(rt_tgsigqueueinfo),
    TRACE(pidfd_send_signal), TRACE(signalfd), TRACE(signalfd4), TRACE(exit), TRACE(sched_yield),
    /* Calls that reveal the machine. */
    TRACE(getrandom), TRACE(sched_getaffinity), TRACE(getcpu), TRACE(sysinfo), IGNORE(sched_setaffinity),
    FAIL(rseq, ENOSYS),
    /* Their timeouts are out of reach, and programs fall back to the calls above. */
    TRACE(io_uring_setup), TRACE(io_setup), TRACE(futex_waitv),
};

/* Without a PID namespace, getpid is emulated, and calls that may be given its result are translated. */
static const struct sock_filter process_rules[] = {
    TRACE(getpid), TRACE_IF_VIRTUAL_PID(prlimit64), TRACE_IF_VIRTUAL_PID(getpgid), TRACE_IF_VIRTUAL_PID(getsid),
    TRACE_IF_VIRTUAL_PID(pidfd_open),
};

static const struct sock_filter host_rules[] = {
    /* sockets.c */
    TRACE(socket), TRACE(bind), TRACE(listen), TRACE(getsockname), TRACE(getpeername), TRACE(getsockopt),
    TRACE(setsockopt),
    /* A sync takes virtual time instead of real time. */
    TRACE(fsync), TRACE(fdatasync), TRACE(syncfs), TRACE(sync), IGNORE(sync_file_range),
    /* Calls that would reveal or change the machine. */
    TRACE(statfs), TRACE(fstatfs), TRACE(mq_timedsend), TRACE(mq_timedreceive), TRACE(clock_settime),
    TRACE(settimeofday),
};

void install_filters(void) {
  install_filter(common_rules, COUNT(common_rules));
  if (is_host) install_filter(host_rules, COUNT(host_rules));
  else install_filter(process_rules, COUNT(process_rules));
}

/* The next functions return true, for callers that report whether they have handled a call. */

bool complete_call(struct thread *thread, int64_t result) {
  registers regs = thread->call.regs;
  skip_call(thread->tid, &regs, result);
  return true;
}

/* Runs a call that does not block, and then `leave_call`. */
bool stop_after_call(struct thread *thread) {
  thread->call.is_in_kernel = thread->call.is_prompt = true;
  return true;
}

/* The thread never continues, so it cannot fail for our reason; the simulator ends the run. */
bool reject_call(struct thread *thread, const char *name) {
  memcpy(reply.unsupported, name, strnlen(name, sizeof reply.unsupported));
  thread->state = PARKED;
  return true;
}

static bool fail_as_unavailable(struct thread *thread, const char *name) {
  strncpy(reply.unavailable, name, sizeof reply.unavailable - 1);
  return complete_call(thread, -ENOSYS);
}

static bool return_data(struct thread *thread, uint64_t address, const void *data, size_t size, int64_t result) {
  return complete_call(thread, write_memory(thread->tid, address, data, size) ? result : -EFAULT);
}

static bool emulate_machine_call(struct thread *thread) {
  const registers *regs = &thread->call.regs;
  switch (regs->orig_rax) {
  case SYS_getrandom:
    write_random(thread->tid, regs->rdi, regs->rsi);
    return complete_call(thread, regs->rsi);
  case SYS_getpid:
    return complete_call(thread, thread->virtual_pid);
  case SYS_sched_getaffinity:
    return regs->rsi < 8 ? complete_call(thread, -EINVAL) : return_data(thread, regs->rdx, &(uint64_t){CPU_MASK}, 8, 8);
  case SYS_getcpu:
    write_memory(thread->tid, regs->rdi, &(unsigned){0}, sizeof(unsigned));
    write_memory(thread->tid, regs->rsi, &(unsigned){0}, sizeof(unsigned));
    return complete_call(thread, 0);
  case SYS_sysinfo: {
    static struct sysinfo machine = {.totalram = MEMORY_BYTES, .freeram = MEMORY_BYTES / 2, .procs = 1, .mem_unit = 1};
    machine.uptime = clocks->now_ns / NS_PER_S;
    return return_data(thread, regs->rdi, &machine, sizeof machine, 0);
  }
  case SYS_fsync:
  case SYS_fdatasync:
  case SYS_syncfs:
  case SYS_sync:
    thread->polls = 0;
    throttle(thread, draw_sync_ns());
    return complete_call(thread, 0);
  case SYS_statfs:
  case SYS_fstatfs:
    return stop_after_call(thread);
  case SYS_io_uring_setup:
    return fail_as_unavailable(thread, "io_uring_setup");
  case SYS_io_setup:
    return fail_as_unavailable(thread, "io_setup");
  case SYS_futex_waitv:
    return fail_as_unavailable(thread, "futex_waitv");
  case SYS_mq_timedsend:
    return regs->r8 != 0 && reject_call(thread, "mq_timedsend");
  case SYS_mq_timedreceive:
    return regs->r8 != 0 && reject_call(thread, "mq_timedreceive");
  case SYS_clock_settime:
    return reject_call(thread, "clock_settime");
  case SYS_settimeofday:
    return reject_call(thread, "settimeofday");
  default:
    return false;
  }
}

static bool translate_pid(struct thread *thread) {
  ptrace(PTRACE_POKEUSER, thread->tid, offsetof(registers, rdi), (long)real_pid(thread->call.regs.rdi));
  return stop_after_call(thread);
}

static bool perform_process_call(struct thread *thread) {
  const registers *regs = &thread->call.regs;
  uint64_t signals = 0;
  switch (regs->orig_rax) {
  case SYS_futex: {
    int operation = regs->rsi & FUTEX_CMD_MASK;
    if (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) return false;
    if (is_host && operation == FUTEX_LOCK_PI && regs->r10 != 0) return reject_call(thread, "futex(FUTEX_LOCK_PI)");
    wake_futex(thread);
    return true;
  }
  case SYS_sched_yield: /* the shortest sleep, so that the thread for which it waits runs first */
    throttle(thread, READING_NS);
    count_poll(thread);
    return complete_call(thread, 0);
  case SYS_kill:
  case SYS_tkill:
  case SYS_rt_sigqueueinfo:
    expect_signal(real_pid(regs->rdi), regs->rsi);
    return translate_pid(thread);
  case SYS_tgkill:
  case SYS_rt_tgsigqueueinfo:
    expect_signal(regs->rsi, regs->rdx);
    return translate_pid(thread);
  case SYS_wait4:
  case SYS_waitid:
    if (!((regs->orig_rax == SYS_wait4 ? regs->rdx : regs->r10) & WNOHANG)) return false;
    count_poll(thread);
    return true;
  case SYS_pidfd_send_signal:
    expect_signal(0, regs->rsi);
    return true;
  case SYS_signalfd:
  case SYS_signalfd4:
    read_memory(thread->tid, regs->rsi, &signals, sizeof signals);
    signalfd_signals |= signals;
    return true;
  case SYS_prlimit64:
  case SYS_getpgid:
  case SYS_getsid:
  case SYS_pidfd_open:
    return translate_pid(thread);
  default:
    return regs->orig_rax == SYS_exit;
  }
}

/* Evaluates the pending call of the thread that is about to run. Unless the thread is then ready, it must wait. */
void perform_call(struct thread *thread) {
  struct call *call = &thread->call;
  bool is_handled = perform_process_call(thread) || perform_timed_call(thread) || perform_transfer(thread) ||
                    perform_socket_call(thread) || emulate_clock_call(thread) || emulate_timer_call(thread) ||
                    emulate_machine_call(thread);
  if (!is_handled) call->is_in_kernel = true;
  call->is_pending = call->is_retry = thread->state == PARKED;
  if (thread->state == READY && !call->is_in_kernel) thread->deadline_ns = NEVER;
  thread->restart_deadline_ns = NEVER;
}

static void replace_disk_usage(pid_t tid, uint64_t address) {
  struct statfs disk;
  if (!read_memory(tid, address, &disk, sizeof disk) || disk.f_bsize <= 0) return;
  disk.f_blocks = disk.f_files = DISK_BYTES / disk.f_bsize;
  disk.f_bfree = disk.f_bavail = disk.f_ffree = disk.f_blocks / 2;
  write_memory(tid, address, &disk, sizeof disk);
}

void leave_call(struct thread *thread) {
  registers regs = thread->call.regs, now;
  thread->call.is_in_kernel = false;
  if (ptrace(PTRACE_GETREGS, thread->tid, 0, &now) != 0) return;
  int64_t result = leave_timed_call(thread, now.rax);
  if (thread->call.has_expired && is_interruption(result)) result = -EAGAIN; /* the timeout of a socket */
  regs.rax = result;
  ptrace(PTRACE_SETREGS, thread->tid, 0, &regs); /* compilers rely on a call leaving its arguments in their registers */
  thread->deadline_ns = NEVER;
  if (regs.orig_rax == SYS_connect && !is_host && (result == 0 || result == -EINPROGRESS)) reply.connections++;
  if ((regs.orig_rax == SYS_statfs || regs.orig_rax == SYS_fstatfs) && result == 0)
    replace_disk_usage(thread->tid, regs.rsi);
  leave_timer_call(thread, result);
  leave_socket_call(thread, result);
  if (result == -EAGAIN) count_poll(thread);
}
