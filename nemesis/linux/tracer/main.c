/* The command line and the control socket of the tracer. See virtual_time.h.
 *
 *   virtual_time CONTROL_FD SEED TIMER_LATENCY_NS [OPTION ...] -- PROGRAM [ARG ...]
 *
 *   --host NAME ADDRESS SYNC_LATENCY_NS    make the program a host of a virtual cluster
 *   --mount SOURCE TARGET                  on such a host, replace a file or a directory
 *   --preload LIBRARY                      set LD_PRELOAD for the program alone
 *   --directory PATH                       change to this directory
 */
#include "virtual_time.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#define WATCH_US 4000 /* how often a running thread is checked for an untraced blocking call, and for spinning */

struct reply reply = {.message = REPLY, .exit_status = -1};
int control;
pid_t root;
bool is_host;

static volatile sig_atomic_t is_watch_due;

/* Kills and reaps all processes, so that none stays a zombie in a container without an init, and then exits. */
void shut_down(int status) {
  for (int i = 0; i < thread_count; i++) {
    kill(threads[i]->pid, SIGKILL);
    unpark(threads[i]);
  }
  int event;
  for (pid_t tid; (tid = waitpid(-1, &event, __WALL)) > 0 || errno == EINTR;)
    if (tid > 0 && WIFSTOPPED(event)) kill(tid, SIGKILL); /* it was created meanwhile */
  reply.exec_errno = *exec_errno;
  reply.exit_status = status;
  send(control, &reply, sizeof reply, MSG_NOSIGNAL);
  exit_like(status);
}

/* Shuts down if the simulator has closed the socket during a step. */
void check_control(void) {
  if (!is_watch_due) return;
  is_watch_due = false;
  if (poll(&(struct pollfd){control, POLLRDHUP, 0}, 1, 0) > 0) shut_down(0);
}

static void on_watch(int signal) {
  (void)signal;
  is_watch_due = true;
}

/* Setting a timer is slow in a virtual machine, so it keeps running between steps that follow each other closely. */
static void set_watch(bool is_wanted) {
  static bool is_set;
  long interval_us = is_wanted ? WATCH_US : 0;
  if (is_set != is_wanted) setitimer(ITIMER_REAL, &(struct itimerval){{0, interval_us}, {0, interval_us}}, NULL);
  is_set = is_wanted;
}

static bool receive(struct request *request) {
  ssize_t size;
  while ((size = read(control, request, sizeof *request)) < 0 && errno == EINTR) set_watch(false);
  return size == sizeof *request;
}

/* Returns the command line of the program. */
static char **apply_options(char **words, char **end) {
  for (;;) {
    if (end - words > 3 && strcmp(*words, "--host") == 0) {
      become_host(words[1], words[2]);
      is_host = true;
      sync_latency_ns = atoll(words[3]);
      words += 4;
    } else if (end - words > 2 && is_host && strcmp(*words, "--mount") == 0) {
      mount_over(words[1], words[2]);
      words += 3;
    } else if (end - words > 1 && strcmp(*words, "--directory") == 0) {
      if (chdir(words[1]) != 0) fail("enter the program's directory");
      words += 2;
    } else if (end - words > 1 && strcmp(*words, "--preload") == 0) {
      setenv("LD_PRELOAD", words[1], true);
      words += 2;
    } else if (end - words > 1 && strcmp(*words, "--") == 0) {
      return words + 1;
    } else {
      errno = EINVAL;
      fail("read its command line");
    }
  }
}

static void prepare_program(void) {
  personality(ADDR_NO_RANDOMIZE);    /* where that is forbidden, addresses stay random */
  prctl(PR_SET_TSC, PR_TSC_SIGSEGV); /* for `emulate_counter` */
  install_filters();
}

int main(int argc, char **argv) {
  char **program = apply_options(argv + (argc < 4 ? argc : 4), argv + argc);
  control = atoi(argv[1]);
  seed_streams(strtoull(argv[2], NULL, 10));
  timer_latency_ns = atoll(argv[3]);

  /* The first request sets the clock before the program can read it. */
  struct request request;
  if (fcntl(control, F_SETFD, FD_CLOEXEC) != 0 || !receive(&request)) return 0;
  create_vdso();
  root = start_traced(program, prepare_program, PTRACE_O_TRACEVFORKDONE);
  close(STDIN_FILENO);
  close(STDOUT_FILENO);
  struct rlimit files;
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
  prctl(PR_SET_TIMERSLACK, 1);
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_watch}, NULL);
  find_or_add_thread(root);
  do {
    set_watch(true);
    step(&request);
  } while (send(control, &reply, sizeof reply, MSG_NOSIGNAL) == sizeof reply && receive(&request));
  shut_down(0);
}
