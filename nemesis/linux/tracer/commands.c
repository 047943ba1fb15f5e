/* The programs that the simulator starts on a running host, as `docker exec` does. In a container, all programs are
 * such commands. See virtual_time.h; control.py writes the file that describes one. */
#include "calls.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#define COMMANDS_MAX 256

const char *command_directory;

static struct command {
  int64_t number; /* 0 for a free entry */
  pid_t pid;      /* 0 once it has ended */
  int status;
  bool is_process_one; /* Linux spares the first process of a container the signals that it does not handle */
} commands[COMMANDS_MAX];
static int ended_count; /* of those that are not reported yet */

/* The command that is being started. In its file, each of these texts ends with a zero byte. */
static struct {
  char *kind, *directory, *output, *errors, *identity;
  char **words, **variables;
} order;

static char *next_text(char **cursor) {
  char *text = *cursor;
  *cursor += strlen(text) + 1;
  return text;
}

/* A list begins with its length. */
static char **next_list(char **cursor) {
  int count = atoi(next_text(cursor));
  char **list = calloc(count + 1, sizeof *list);
  if (list == NULL) fail("read a command");
  for (int i = 0; i < count; i++) list[i] = next_text(cursor);
  return list;
}

/* An empty path stands for the host's log. */
static void redirect(int descriptor, const char *path, int flags) {
  int file = *path != '\0' ? open(path, flags, 0600) : STDERR_FILENO;
  if (file < 0 || dup2(file, descriptor) < 0) fail("open the files of a command");
}

static void execute_order(void) {
  setsid();
  redirect(STDIN_FILENO, "/dev/null", O_RDONLY);
  redirect(STDOUT_FILENO, order.output, O_WRONLY | O_CREAT | O_APPEND);
  redirect(STDERR_FILENO, order.errors, O_WRONLY | O_CREAT | O_APPEND);
  if (syscall(SYS_close_range, STDERR_FILENO + 1, ~0U, 0) != 0)
    for (int file = STDERR_FILENO + 1; file < getdtablesize(); file++) close(file);
  const char *failed = order.directory;
  if (chdir(order.directory) == 0) {
    environ = order.variables;
    prepare_program();
    failed = order.words[0];
    execute(order.words);
  }
  dprintf(STDERR_FILENO, "%s: %s\n", failed, strerror(errno));
  _exit(EXIT_CANNOT_EXECUTE);
}

static struct command *find_command(int64_t number) {
  for (struct command *one = commands; one < commands + COMMANDS_MAX; one++)
    if (one->number == number) return one;
  return NULL;
}

void start_command(int64_t number) {
  char path[PATH_MAX], *text = NULL;
  snprintf(path, sizeof path, "%s/%ld", command_directory, number);
  struct command *command = find_command(0);
  struct stat status;
  errno = EAGAIN;
  int file = command != NULL ? open(path, O_RDONLY) : -1;
  if (file < 0 || fstat(file, &status) != 0 ||
      (text = mmap(NULL, status.st_size, PROT_READ | PROT_WRITE, MAP_PRIVATE, file, 0)) == MAP_FAILED)
    fail("start a command");
  close(file);
  char *cursor = text;
  char **texts[] = {&order.kind, &order.directory, &order.output, &order.errors, &order.identity};
  for (size_t i = 0; i < COUNT(texts); i++) *texts[i] = next_text(&cursor);
  order.words = next_list(&cursor);
  order.variables = next_list(&cursor);
  *command = (struct command){number, start_traced(order.words, execute_order, PTRACE_O_TRACEVFORKDONE),
                              .is_process_one = strcmp(order.kind, "first") == 0};
  struct thread *thread = find_or_add_thread(command->pid);
  thread->is_visitor = strcmp(order.kind, "visitor") == 0;
  parse_identity(order.identity, &thread->identity);
  free(order.words);
  free(order.variables);
  munmap(text, status.st_size);
}

static bool accepts_signal(const struct thread *thread, int signal) {
  bool is_waiting = thread->call.is_in_kernel && thread->call.regs.orig_rax == SYS_rt_sigtimedwait;
  return is_waiting || has_handler(thread, signal) || read_signal_sets(thread).blocked & SIGNAL_BIT(signal);
}

/* SIGKILL also reaches the children of the command. */
void signal_command(int64_t number, int signal) {
  const struct command *command = find_command(number);
  const struct thread *thread = command != NULL ? find_thread(command->pid) : NULL;
  if (thread == NULL || (signal != SIGKILL && command->is_process_one && !accepts_signal(thread, signal))) return;
  kill(signal == SIGKILL ? -command->pid : command->pid, signal);
}

void note_exit(pid_t pid, int status) {
  for (struct command *one = commands; one < commands + COMMANDS_MAX; one++) {
    if (one->pid != pid) continue;
    *one = (struct command){one->number, .status = status};
    ended_count++;
  }
}

/* A reply has room for one command that has ended, so it asks for another step. */
void report_ended_command(void) {
  reply.ended_command = 0;
  for (struct command *one = commands; ended_count > 0 && one < commands + COMMANDS_MAX; one++) {
    if (one->number == 0 || one->pid != 0) continue;
    reply.ended_command = one->number;
    reply.command_status = one->status;
    reply.deadline_ns = clocks->now_ns;
    one->number = 0;
    ended_count--;
    return;
  }
}
