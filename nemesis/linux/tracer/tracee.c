#include "tracee.h"

#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/audit.h>
#include <paths.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#define NS_PER_S 1000000000LL
#define STACK_ALIGNMENT 0x10000ULL /* the kernel maps twice as much below the stack of a new program */
#define VECTOR_WORDS_MAX 4096

volatile int *exec_errno;

void fail(const char *action) {
  fprintf(stderr, "splitbrain's tracer cannot %s: %s\n", action, strerror(errno));
  _exit(EXIT_CANNOT_TRACE);
}

bool checked_ptrace(int request, const char *action, pid_t tid, uintptr_t address, uintptr_t data) {
  if (syscall(SYS_ptrace, (long)request, (long)tid, address, data) == 0) return true;
  if (errno != ESRCH) fail(action);
  return false;
}

void install_filter(const struct sock_filter *rules, size_t rule_count) {
  const struct sock_filter head[] = {LOAD(arch), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, AUDIT_ARCH_X86_64, 1, 0),
                                     RETURN(SECCOMP_RET_ALLOW), LOAD(nr)};
  struct sock_filter all[COUNT(head) + rule_count + 1];
  memcpy(all, head, sizeof head);
  memcpy(all + COUNT(head), rules, rule_count * sizeof *rules);
  all[COUNT(all) - 1] = (struct sock_filter)RETURN(SECCOMP_RET_ALLOW);
  struct sock_fprog program = {COUNT(all), all};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) != 0)
    fail("install a seccomp filter");
}

void attach(pid_t pid, int extra_options) {
  long options = PTRACE_O_TRACESECCOMP | PTRACE_O_TRACECLONE | PTRACE_O_TRACEFORK | PTRACE_O_TRACEVFORK |
                 PTRACE_O_TRACEEXEC | PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL | extra_options;
  if (ptrace(PTRACE_SEIZE, pid, 0, options) != 0) fail("use ptrace");
}

/* Like execvp, which however passes a file without a #! line to the shell. An untraced start does not do that. */
void execute(char **argv) {
  if (strchr(argv[0], '/') != NULL) return (void)execv(argv[0], argv);
  const char *entry = getenv("PATH") != NULL ? getenv("PATH") : _PATH_DEFPATH;
  int error = ENOENT;
  for (const char *end; argv[0][0] != '\0'; entry = end + 1) {
    char path[PATH_MAX];
    end = strchrnul(entry, ':');
    int size = snprintf(path, sizeof path, "%.*s%s%s", (int)(end - entry), entry, end > entry ? "/" : "", argv[0]);
    if (size < (int)sizeof path && execv(path, argv) != 0 && errno != ENOENT && errno != ENOTDIR) error = errno;
    if (*end == '\0' || (error != ENOENT && error != EACCES)) break;
  }
  errno = error;
}

pid_t start_traced(char **argv, void (*prepare)(void), int extra_options) {
  int attached[2];
  if (exec_errno == NULL)
    exec_errno = mmap(NULL, sizeof *exec_errno, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (exec_errno == MAP_FAILED || pipe2(attached, O_CLOEXEC) != 0) fail("prepare the program's start");
  pid_t child = fork();
  if (child < 0) fail("fork");
  if (child == 0) {
    char byte;
    close(attached[1]);
    if (read(attached[0], &byte, 1) != 1) _exit(EXIT_CANNOT_TRACE);
    prepare();
    execute(argv);
    *exec_errno = errno;
    _exit(EXIT_CANNOT_EXECUTE);
  }
  attach(child, extra_options);
  if (write(attached[1], "", 1) != 1) fail("release the program");
  close(attached[0]);
  close(attached[1]);
  return child;
}

void exit_like(int status) {
  if (WIFSIGNALED(status)) {
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    signal(WTERMSIG(status), SIG_DFL);
    raise(WTERMSIG(status));
  }
  _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status));
}

/* Copies word by word with ptrace alone, which is slower. Docker 20.10 allows that, but not process_vm_readv. */
static bool copy_words(pid_t tid, uint64_t address, char *local, size_t size, bool is_write) {
  for (size_t done = 0, part; done < size; done += part) {
    uint64_t offset = (address + done) % sizeof(long), aligned = address + done - offset;
    part = sizeof(long) - offset < size - done ? sizeof(long) - offset : size - done;
    errno = 0;
    long word = ptrace(PTRACE_PEEKDATA, tid, aligned, 0);
    if (errno != 0) return false;
    if (is_write) {
      memcpy((char *)&word + offset, local + done, part);
      if (ptrace(PTRACE_POKEDATA, tid, aligned, word) != 0) return false;
    } else {
      memcpy(local + done, (char *)&word + offset, part);
    }
  }
  return true;
}

static bool is_unavailable(ssize_t result) { return result < 0 && (errno == EPERM || errno == ENOSYS); }

bool read_memory(pid_t tid, uint64_t address, void *into, size_t size) {
  struct iovec local = {into, size}, remote = {(void *)address, size};
  ssize_t copied = process_vm_readv(tid, &local, 1, &remote, 1, 0);
  return is_unavailable(copied) ? copy_words(tid, address, into, size, false) : copied == (ssize_t)size;
}

bool write_memory(pid_t tid, uint64_t address, const void *from, size_t size) {
  struct iovec local = {(void *)from, size}, remote = {(void *)address, size};
  ssize_t copied = process_vm_writev(tid, &local, 1, &remote, 1, 0);
  return is_unavailable(copied) ? copy_words(tid, address, (char *)from, size, true) : copied == (ssize_t)size;
}

static uint64_t word_at(pid_t tid, uint64_t address) {
  uint64_t word = 0;
  read_memory(tid, address, &word, sizeof word);
  return word;
}

/* The stack of a new program holds argc, then argv, envp and the auxiliary vector, each terminated by zero. */
uint64_t prepare_image(pid_t tid, uint64_t vdso) {
  registers regs;
  if (!trace(PTRACE_GETREGS, tid, 0, &regs)) return 0;
  uint64_t at = regs.rsp + 8 * (word_at(tid, regs.rsp) + 2), random_bytes = 0;
  while (word_at(tid, at) != 0) at += 8;
  for (at += 8; word_at(tid, at) != AT_NULL; at += 16) {
    if (word_at(tid, at) == AT_SYSINFO_EHDR)
      write_memory(tid, at, (uint64_t[]){vdso ? AT_SYSINFO_EHDR : AT_IGNORE, vdso}, 16);
    if (word_at(tid, at) == AT_RANDOM) random_bytes = word_at(tid, at + 8);
  }
  /* Move the vectors down to a round address. Otherwise stack addresses depend on the size of the environment, and
   * Ruby mixes one into the seed of its random numbers. */
  uint64_t vectors[VECTOR_WORDS_MAX], size = at + 16 - regs.rsp, moved = (regs.rsp - size) & ~(STACK_ALIGNMENT - 1);
  if (size <= sizeof vectors && read_memory(tid, regs.rsp, vectors, size) && write_memory(tid, moved, vectors, size)) {
    regs.rsp = moved;
    trace(PTRACE_SETREGS, tid, 0, &regs);
  }
  return random_bytes;
}

unsigned long long *argument(registers *regs, int position) {
  unsigned long long *all[] = {&regs->rdi, &regs->rsi, &regs->rdx, &regs->r10, &regs->r8, &regs->r9};
  return all[position - 1];
}

void skip_call(pid_t tid, registers *regs, int64_t result) {
  regs->orig_rax = -1;
  regs->rax = result;
  trace(PTRACE_SETREGS, tid, 0, regs);
}

bool is_wall_clock(clockid_t clock) {
  return clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_REALTIME_ALARM ||
         clock == CLOCK_TAI;
}

int64_t write_time(pid_t tid, registers *regs, int64_t time_ns) {
  int64_t parts[2] = {time_ns / NS_PER_S, time_ns % NS_PER_S}, result = 0;
  uint64_t output = *argument(regs, regs->orig_rax == SYS_clock_gettime ? 2 : 1);
  bool is_written;
  if (regs->orig_rax == SYS_clock_gettime) {
    is_written = write_memory(tid, output, parts, sizeof parts);
  } else if (regs->orig_rax == SYS_gettimeofday) {
    parts[1] /= 1000;
    is_written = output == 0 || write_memory(tid, output, parts, sizeof parts);
  } else {
    result = parts[0];
    is_written = output == 0 || write_memory(tid, output, parts, sizeof *parts);
  }
  return is_written ? result : -EFAULT;
}
