/* The command line of the tracer, and the start and end of its program. See virtual_time.h.
 *
 *   virtual_time CONTROL_FD SEED TIMER_LATENCY_NS [OPTION ...] -- PROGRAM [ARG ...]
 *
 *   --log FILE                                     append each traced call to this file
 *   --cpu LEVEL                                    answer CPUID with the features of x86-64-vLEVEL
 *   --host NAME ADDRESS SYNC_LATENCY_NS LAST_PID   make the program a host of a virtual cluster
 *   --file-times FILE                              on such a host, keep the times of files in this table
 *   --hide-kernel                                  on such a host, show one kernel and block size on every machine
 *   --lazy-go-monitor                              let the monitor thread of Go sleep while it has nothing to do
 *   --sites                                        on such a host, report the sites of failpoints
 *   --disk PATH                                    on such a host, report the changes of this directory; repeatable
 *   --commands DIRECTORY                           on such a host, start the commands that are described there
 *   --container                                    before --host: make it a container, which needs no PROGRAM
 *   --image DIRECTORY                              in a container, replace all files with those of an image
 *   --create PATH                                  in a container, create a directory and its parents
 *   --read-only PATH                               in a container, protect a mount
 *   --mount SOURCE TARGET                          on such a host, replace a file or a directory
 *   --overlay DIRECTORY TARGET                     on such a host, mount the layers in this directory
 *   --preload LIBRARY                              add to LD_PRELOAD, for the program alone
 *   --directory PATH                               change to this directory
 */
#include "sockets.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>

#define STACK_BYTES (8 << 20)
#define FILES_MAX 16384

pid_t root;
bool is_host, hides_kernel;
static const char *preloaded;

/* Kills and reaps all processes, so that none stays a zombie in a container without an init, and then exits. */
void shut_down(int status) {
  for (int i = 0; i < thread_count; i++) {
    kill(threads[i]->pid, SIGKILL);
    clear_call(threads[i]);
  }
  int event;
  for (pid_t tid; (tid = waitpid(-1, &event, __WALL)) > 0 || errno == EINTR;)
    if (tid > 0 && WIFSTOPPED(event)) kill(tid, SIGKILL); /* it was created meanwhile */
  reply.exec_errno = root != 0 ? *exec_errno : 0;
  reply.exit_status = status;
  send_reply();
  exit_like(status);
}

static void prepend_to_variable(const char *name, const char *item) {
  const char *old = getenv(name);
  char *value;
  if (asprintf(&value, "%s%s%s", item, old != NULL ? ":" : "", old != NULL ? old : "") < 0 ||
      setenv(name, value, true) != 0)
    fail("set a variable");
  free(value);
}

static void choose_preload(const char *library) {
  static char alias[64];
  preloaded = library;
  if (strpbrk(library, " :") == NULL) return; /* the loader splits the variable at these */
  snprintf(alias, sizeof alias, "/proc/%d/fd/%d", getpid(), open(library, O_RDONLY | O_CLOEXEC));
  preloaded = alias;
}

/* Returns the command line of the program. */
static char **apply_options(char **words, char **end) {
  for (;;) {
    if (end - words > 4 && strcmp(*words, "--host") == 0) {
      become_host(words[1], words[2], words[4]);
      is_host = true;
      sync_latency_ns = atoll(words[3]);
      words += 5;
    } else if (end - words > 1 && strcmp(*words, "--cpu") == 0) {
      cpu_level = atoi(words[1]);
      words += 2;
    } else if (end - words > 1 && strcmp(*words, "--log") == 0) {
      open_call_log(words[1]);
      words += 2;
    } else if (end - words > 1 && is_host && strcmp(*words, "--file-times") == 0) {
      open_file_times(words[1]);
      words += 2;
    } else if (end - words > 0 && is_host && strcmp(*words, "--sites") == 0) {
      has_sites = true;
      words++;
    } else if (end - words > 0 && is_host && strcmp(*words, "--hide-kernel") == 0) {
      hides_kernel = true;
      words++;
    } else if (end - words > 0 && strcmp(*words, "--lazy-go-monitor") == 0) {
      has_lazy_monitor = true;
      words++;
    } else if (end - words > 1 && is_host && strcmp(*words, "--disk") == 0) {
      add_disk_directory(words[1]);
      words += 2;
    } else if (end - words > 1 && is_host && strcmp(*words, "--commands") == 0) {
      command_directory = words[1];
      words += 2;
    } else if (end - words > 0 && strcmp(*words, "--container") == 0) {
      is_container = true;
      words++;
    } else if (end - words > 1 && is_host && is_container && strcmp(*words, "--image") == 0) {
      enter_image(words[1]);
      words += 2;
    } else if (end - words > 1 && is_host && is_container && strcmp(*words, "--create") == 0) {
      make_directories(words[1]);
      words += 2;
    } else if (end - words > 1 && is_host && is_container && strcmp(*words, "--read-only") == 0) {
      make_read_only(words[1]);
      words += 2;
    } else if (end - words > 2 && is_host && strcmp(*words, "--mount") == 0) {
      (is_container ? mount_into_image : mount_over)(words[1], words[2]);
      words += 3;
    } else if (end - words > 2 && is_host && strcmp(*words, "--overlay") == 0) {
      mount_overlay(words[1], words[2]);
      words += 3;
    } else if (end - words > 1 && strcmp(*words, "--directory") == 0) {
      if (chdir(words[1]) != 0) fail("enter the program's directory");
      words += 2;
    } else if (end - words > 1 && strcmp(*words, "--preload") == 0) {
      choose_preload(words[1]);
      words += 2;
    } else if (end - words > (is_container ? 0 : 1) && strcmp(*words, "--") == 0) {
      return words + 1;
    } else {
      errno = EINVAL;
      fail("read its command line");
    }
  }
}

/* What a process inherits from the user's shell would change its memory layout and its calls. */
static void reset_inherited_state(void) {
  if (is_host) {
    setrlimit(RLIMIT_STACK, &(struct rlimit){STACK_BYTES, RLIM_INFINITY});
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){FILES_MAX, FILES_MAX});
    umask(022);
  }
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, NULL);
  for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
}

void prepare_program(void) {
  if (preloaded != NULL) {
    prepend_to_variable("LD_PRELOAD", preloaded);
    /* These checks of a sanitized program would reject a preload and a tracer. */
    prepend_to_variable("ASAN_OPTIONS", "verify_asan_link_order=0:detect_leaks=0");
  }
  reset_inherited_state();
  personality(ADDR_NO_RANDOMIZE);    /* where that is forbidden, addresses stay random */
  prctl(PR_SET_TSC, PR_TSC_SIGSEGV); /* for `emulate_counter` */
  install_call_filter();
}

int main(int argc, char **argv) {
  char **program = apply_options(argv + (argc < 4 ? argc : 4), argv + argc);
  if (is_container) detach_machine();
  open_control(atoi(argv[1]));
  seed_streams(strtoull(argv[2], NULL, 10));
  timer_latency_ns = atoll(argv[3]);

  /* The first request sets the clock before the program can read it. */
  struct request request;
  if (!receive_request(&request)) _exit(0);
  if (is_host) {
    open_socket_table();
    find_generated_files();
    number_bind_mounts();
    start_file_times(request.monotonic_ns + request.wall_offset_ns);
  }
  index_calls();
  create_vdso();
  if (!is_container) root = start_traced(program, prepare_program, PTRACE_O_TRACEVFORKDONE);
  close(STDIN_FILENO);
  dup2(STDERR_FILENO, STDOUT_FILENO); /* scripts in containers log to /proc/1/fd/1 */
  struct rlimit files;
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
  prctl(PR_SET_TIMERSLACK, 1);
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  signal(SIGPIPE, SIG_IGN);
  if (!is_container) find_or_add_thread(root);
  do {
    if (request.action == DETACH) detach_all();
    else if (request.action == REPORT_STACKS) send_all_stacks();
    else step(&request);
  } while (send_reply() && receive_request(&request));
  shut_down(0);
}
