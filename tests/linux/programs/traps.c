/* Prints the state of SIGSEGV after CPUID, RDTSC and RDTSCP, for each action, mask and context. */
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum context { THREAD, FORK, EXEC, SPAWN, OTHER_HANDLER, SHARED_CODE, RAISE, FAULT, CONTEXTS };
static char *guard;
static void on_signal(int number);

static void *show(void *label) {
  struct sigaction action;
  sigset_t blocked, pending;
  __asm__ volatile("cpuid; rdtsc; rdtscp" ::: "rax", "rbx", "rcx", "rdx");
  sigaction(SIGSEGV, NULL, &action);
  sigprocmask(SIG_BLOCK, NULL, &blocked);
  sigpending(&pending);
  printf("%s: handler %ld, flags %x, mask %lx, blocked %lx, pending %lx\n", (char *)label,
         action.sa_handler == on_signal ? -1 : (long)action.sa_handler, action.sa_flags, *(long *)&action.sa_mask,
         *(long *)&blocked, *(long *)&pending);
  return NULL;
}

static void on_signal(int number) {
  show(number == SIGSEGV ? "handler" : "other handler");
  mprotect(guard, 1, PROT_WRITE);
}

static void enter(enum context context, char *program) {
  char *again[] = {program, "exec", NULL};
  pthread_t thread;
  if (context == THREAD && pthread_create(&thread, NULL, show, "thread") == 0) pthread_join(thread, NULL);
  if (context == FORK && fork() == 0) _exit(show("child") != NULL);
  if (context == EXEC) execv(program, again);
  if (context == SPAWN) posix_spawn(NULL, program, NULL, NULL, again, environ);
  if (context == OTHER_HANDLER) {
    struct sigaction action = {.sa_handler = on_signal};
    sigfillset(&action.sa_mask);
    sigaction(SIGUSR1, &action, NULL);
    raise(SIGUSR1);
  }
  if (context == SHARED_CODE) { /* as from a JIT compiler; ptrace cannot write there */
    void *code = mmap(NULL, 1, PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    mprotect(memcpy(code, "\x0f\x31\xc3" /* rdtsc; ret */, 3), 1, PROT_READ | PROT_EXEC);
    ((void (*)(void))code)();
  }
  if (context == RAISE) raise(SIGSEGV);
  if (context == FAULT) *guard = 1;
  wait(NULL);
}

int main(int count, char **words) {
  setbuf(stdout, NULL);
  show(count > 1 ? words[1] : "start");
  if (count > 1) return 0;
  setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
  guard = mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  void (*handlers[])(int) = {SIG_DFL, SIG_IGN, on_signal};
  int flags[] = {SA_RESTART | SA_ONSTACK, SA_NODEFER, SA_RESETHAND, SA_RESETHAND | SA_NODEFER};
  for (int number = 0, status; number < 3 * 4 * 2 * CONTEXTS; number++) {
    if (fork() == 0) {
      struct sigaction action = {.sa_handler = handlers[number % 3], .sa_flags = flags[number / 3 % 4]};
      sigset_t segv = {0};
      sigaddset(&segv, SIGSEGV);
      sigaddset(&action.sa_mask, SIGUSR2);
      sigaction(SIGSEGV, &action, NULL);
      if (number / 12 % 2) sigprocmask(SIG_BLOCK, &segv, NULL);
      show("before");
      enter(number / 24, words[0]);
      show("after");
      sigprocmask(SIG_UNBLOCK, &segv, NULL);
      show("unblocked");
      return 0;
    }
    wait(&status);
    printf("case %d: signal %d\n", number, WTERMSIG(status));
  }
  puts("end");
}
