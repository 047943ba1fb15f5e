/* The table of traced threads, and what the kernel reports about each. See virtual_time.h. */
#include "calls.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define THREADS_MAX 32768
#define IGNORED_BY_DEFAULT (SIGNAL_BIT(SIGCHLD) | SIGNAL_BIT(SIGCONT) | SIGNAL_BIT(SIGURG) | SIGNAL_BIT(SIGWINCH))

struct thread *threads[THREADS_MAX];
int thread_count;

struct thread *find_thread(pid_t tid) {
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->tid == tid) return threads[i];
  return NULL;
}

pid_t real_pid(pid_t pid) {
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->virtual_pid == pid) return threads[i]->pid;
  return pid;
}

/* Returns the path of one of a thread's files in /proc. It lasts until the next call. */
static const char *proc_path(const struct thread *thread, const char *name) {
  static char path[64];
  snprintf(path, sizeof path, "/proc/%d/task/%d/%s", thread->pid, thread->tid, name);
  return path;
}

struct thread *find_or_add_thread(pid_t tid) {
  struct thread *thread = find_thread(tid);
  if (thread != NULL) return thread;
  errno = EAGAIN;
  if (thread_count == THREADS_MAX || (thread = malloc(sizeof *thread)) == NULL) fail("follow more threads");
  *thread = (struct thread){.tid = tid,
                            .pid = tid,
                            .pid_fd = -1,
                            .state = IN_KERNEL,
                            .deadline_ns = NEVER,
                            .restart_deadline_ns = NEVER,
                            .affinity = ALL_CPUS};
  for (int i = 0; i < thread_count && thread->virtual_pid == 0; i++) {
    if (threads[i]->tid != threads[i]->pid || syscall(SYS_tgkill, threads[i]->pid, tid, 0) != 0) continue;
    thread->pid = threads[i]->pid;
    thread->virtual_pid = threads[i]->virtual_pid;
  }
  if (thread->virtual_pid == 0) thread->virtual_pid = is_host ? tid : next_virtual_pid();
  thread->stat_fd = open(proc_path(thread, "stat"), O_RDONLY | O_CLOEXEC);
  if (thread->stat_fd < 0 && errno != ENOENT) fail("open a thread's status");
  return threads[thread_count++] = thread;
}

void remove_thread(struct thread *thread) {
  int at = 0;
  while (threads[at] != thread) at++;
  memmove(threads + at, threads + at + 1, (--thread_count - at) * sizeof *threads);
  struct thread *main_thread = find_thread(thread->pid);
  if (main_thread != NULL) main_thread->ended_cpu_ns += thread->cpu_ns;
  clear_call(thread);
  close(thread->stat_fd);
  close(thread->pid_fd);
  free(thread->watched);
  free(thread);
}

/* Returns a field of /proc/TID/stat by its number in proc(5), from 3 on. The text lasts until the next call. */
static const char *stat_field(const struct thread *thread, int number) {
  static char text[1024];
  ssize_t size = pread(thread->stat_fd, text, sizeof text - 1, 0);
  text[size > 0 ? size : 0] = '\0';
  const char *at = strrchr(text, ')');
  for (int field = 2; at != NULL && field < number; field++) at = strchr(at + 1, ' ');
  return at != NULL ? at + 1 : "X";
}

/* A thread marks itself as sleeping before it checks whether it must, and may be preempted in between. Reading this
 * file waits until the thread has really left the run queue, or else gives "running". */
static bool is_runnable(const struct thread *thread) {
  char first = 0;
  int file = open(proc_path(thread, "syscall"), O_RDONLY);
  bool is_read = read(file, &first, 1) == 1;
  close(file);
  return is_read && first == 'r';
}

long cpu_ticks(const struct thread *thread) {
  long user = atol(stat_field(thread, 14));
  return user + atol(stat_field(thread, 15));
}

bool has_handler(const struct thread *thread, int signal) {
  return signal > 31 || strtoull(stat_field(thread, 34), NULL, 10) >> (signal - 1) & 1;
}

/* Returns the start of a file in /proc. The text lasts until the next call. */
static const char *read_text(const char *path) {
  static char text[16384];
  int file = open(path, O_RDONLY);
  ssize_t size = read(file, text, sizeof text - 1);
  close(file);
  text[size > 0 ? size : 0] = '\0';
  return text;
}

static uint64_t number_after(const char *text, const char *label, int base) {
  const char *line = strstr(text, label);
  return line != NULL ? strtoull(line + strlen(label), NULL, base) : 0;
}

static const char *read_status(const struct thread *thread) { return read_text(proc_path(thread, "status")); }

static uint64_t sleep_count(const struct thread *thread) {
  return number_after(read_status(thread), "\nvoluntary_ctxt_switches:", 10);
}

static bool awaits_fuse(const struct thread *thread) {
  const char *function = read_text(proc_path(thread, "wchan"));
  return strstr(function, "request_wait_answer") != NULL || strstr(function, "fuse_") != NULL;
}

/* The kernel reports a wait for a FUSE file system as 'S'. It ends by itself, like one for a disk, so it is 'D' here.
 */
char kernel_state(const struct thread *thread) {
  char state = *stat_field(thread, 3);
  if (state != 'S') return state;
  bool is_expected = thread->call.is_in_kernel && !thread->call.is_prompt;
  if (is_expected) return is_runnable(thread) ? 'R' : *stat_field(thread, 3);
  uint64_t sleeps = sleep_count(thread);
  if (awaits_fuse(thread)) return 'D';
  /* It may have been between two such waits. */
  return is_runnable(thread) || sleep_count(thread) != sleeps ? 'R' : *stat_field(thread, 3);
}

int descriptor_table_size(const struct thread *thread) { return number_after(read_status(thread), "\nFDSize:", 10); }

struct signal_sets read_signal_sets(const struct thread *thread) {
  const char *status = read_status(thread);
  uint64_t caught = number_after(status, "\nSigCgt:", 16);
  return (struct signal_sets){
      .pending = number_after(status, "\nSigPnd:", 16) | number_after(status, "\nShdPnd:", 16),
      .blocked = number_after(status, "\nSigBlk:", 16),
      .ignored = number_after(status, "\nSigIgn:", 16) | (IGNORED_BY_DEFAULT & ~caught) |
                 (ignores_segv(thread) ? SIGNAL_BIT(SIGSEGV) : 0),
  };
}

/* Returns a field of /proc/self/fdinfo, or 0. */
uint64_t descriptor_field(int copy, const char *label, int base) {
  char path[64];
  snprintf(path, sizeof path, "/proc/self/fdinfo/%d", copy);
  return number_after(read_text(path), label, base);
}
