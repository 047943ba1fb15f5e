/* Applies the clock shim to programs that do not call the C library: Go programs and static ones. Part of the shim.
 *
 * The caller gets a child that traces it and everything that it executes. Only readings of the wall clock stop in the
 * tracer, which answers them from the shim's clock_gettime. The program keeps its process ID, exit code and signals.
 * The tracer ends with the last traced process; nemesis.linux.tree knows its name, and never pauses it.
 */
#include "tracee.h"

#include <errno.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define TRACER_NAME "splitbrain-skew"

static const struct sock_filter rules[] = {
    TRACE_IF(clock_gettime, 0, 0xffffffff, BPF_JEQ, CLOCK_REALTIME),
    TRACE_IF(clock_gettime, 0, 0xffffffff, BPF_JEQ, CLOCK_REALTIME_COARSE),
    TRACE(gettimeofday),
    TRACE(time),
};

static void answer(pid_t tid) {
  registers regs;
  struct timespec now;
  if (trace(PTRACE_GETREGS, tid, 0, &regs) && clock_gettime(CLOCK_REALTIME, &now) == 0)
    skip_call(tid, &regs, write_time(tid, &regs, now.tv_sec * 1000000000LL + now.tv_nsec));
}

static _Noreturn void serve(void) {
  for (;;) {
    int status;
    pid_t tid = waitpid(-1, &status, __WALL);
    if (tid < 0 && errno != EINTR) _exit(0);
    if (tid < 0 || !WIFSTOPPED(status)) continue;
    int event = status >> 16, signal = WSTOPSIG(status);
    if (event == PTRACE_EVENT_SECCOMP) answer(tid);
    if (event == PTRACE_EVENT_EXEC) prepare_image(tid, 0);
    bool is_paused = event == PTRACE_EVENT_STOP && signal != SIGTRAP;
    trace(is_paused ? PTRACE_LISTEN : PTRACE_CONT, tid, 0, event == 0 ? (long)signal : 0);
  }
}

/* `begin` runs in the tracer first. Ends the process with a message if tracing is not allowed. */
void trace_wall_clock(void (*begin)(void)) {
  int allowed[2], attached[2];
  char byte = 0;
  pid_t tracee = getpid();
  if (pipe(allowed) != 0 || pipe(attached) != 0) fail("create a pipe");
  pid_t tracer = fork();
  if (tracer < 0) fail("fork");
  if (tracer == 0) {
    prctl(PR_SET_NAME, TRACER_NAME);
    sigset_t all; /* a signal to the process group is meant for the program */
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, NULL);
    begin();
    close(allowed[1]);
    if (read(allowed[0], &byte, 1) != 1) _exit(0);
    attach(tracee, 0);
    if (write(attached[1], &byte, 1) != 1) _exit(0);
    serve();
  }
  prctl(PR_SET_PTRACER, tracer); /* where Yama lets only ancestors trace */
  close(attached[1]);
  if (write(allowed[1], &byte, 1) != 1 || read(attached[0], &byte, 1) != 1) _exit(EXIT_CANNOT_TRACE);
  close(allowed[0]);
  close(allowed[1]);
  close(attached[0]);
  install_filter(rules, COUNT(rules));
}
