/* A native library whose worker blocks all signals, and then uses the instructions that the tracer traps. */
#include <pthread.h>
#include <signal.h>

static void *work(void *unused) {
  sigset_t all;
  sigfillset(&all);
  pthread_sigmask(SIG_BLOCK, &all, NULL);
  __asm__ volatile("cpuid; rdtsc; rdtscp" ::: "rax", "rbx", "rcx", "rdx");
  return unused;
}

void Java_Masked_work(void) {
  pthread_t worker;
  pthread_create(&worker, NULL, work, NULL);
  pthread_join(worker, NULL);
}
