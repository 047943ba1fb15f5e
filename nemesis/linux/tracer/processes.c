/* The calls by which threads and processes affect each other, and job control. See virtual_time.h. */
#include "calls.h"

#include <sys/resource.h>
#include <sys/wait.h>

/* The signals that any signalfd reads. Only its owner can poll one. */
uint64_t signalfd_signals;

void perform_getpid(struct thread *thread) { complete_call(thread, thread->virtual_pid); }

/* For a call whose first argument may be a virtual process ID. */
void perform_on_pid(struct thread *thread) {
  replace_arg(thread, 1, real_pid(arg(thread, 1)));
  stop_after_call(thread, NULL);
}

void perform_kill(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  expect_signal(real_pid(arg(thread, type->receiver)), arg(thread, type->signal));
  perform_on_pid(thread);
}

static int64_t hide_real_usage(struct thread *thread, int64_t result) {
  uint64_t usage = arg(thread, thread->call.type->data);
  if (result >= 0 && usage != 0) write_memory(thread->tid, usage, &(struct rusage){0}, sizeof(struct rusage));
  return result;
}

void perform_wait(struct thread *thread) {
  if (!(arg(thread, thread->call.type->flags) & WNOHANG)) return block_in_kernel(thread, hide_real_usage);
  if (arg(thread, thread->call.type->data) != 0) stop_after_call(thread, hide_real_usage);
  count_empty_poll(thread);
}

void perform_signalfd(struct thread *thread) {
  uint64_t mask = arg(thread, 2), signals;
  if (read_memory(thread->tid, mask, &signals, sizeof signals)) signalfd_signals |= signals;
}

/* A yield is the shortest sleep, so that the thread for which it waits runs first. */
void perform_yield(struct thread *thread) {
  complete_call(thread, 0);
  count_empty_poll(thread);
  if (thread->state != THROTTLED) throttle(thread, 2 * CALL_NS);
}

/* At a group stop. The parent learns of it once the other threads have entered the kernel and stopped too. */
void suspend(struct thread *thread) {
  thread->state = SUSPENDED;
  for (int i = 0; i < thread_count; i++) threads[i]->must_suspend |= threads[i]->pid == thread->pid;
  expect_signal(0, SIGCHLD);
}

/* Makes the processes that have received SIGCONT ready. */
void continue_suspended(void) {
  for (int i = 0; i < thread_count; i++) {
    struct thread *thread = threads[i];
    if (thread->state != SUSPENDED || !thread->may_have_signal) continue;
    thread->may_have_signal = false;
    if (!(read_signal_sets(thread).pending & SIGNAL_BIT(SIGCONT))) continue;
    for (int j = 0; j < thread_count; j++) {
      if (threads[j]->pid != thread->pid) continue;
      threads[j]->must_suspend = false;
      threads[j]->is_continued = true;
      if (threads[j]->state == SUSPENDED) threads[j]->state = READY;
    }
  }
}
