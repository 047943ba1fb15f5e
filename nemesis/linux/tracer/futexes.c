/* Futexes. The tracer keeps the waiters of private ones. See virtual_time.h. */
#include "calls.h"

#include <linux/futex.h>

#ifndef FUTEX_LOCK_PI2
#define FUTEX_LOCK_PI2 13
#endif

/* A futex that is not private may be woken by another process, or by the kernel at the exit of a thread. */
enum wait await_futex(struct thread *thread) {
  uint64_t address = arg(thread, 1);
  uint32_t operation = arg(thread, 2), expected = arg(thread, 3), value;
  struct call *call = &thread->call;
  if (!call->is_woken && !read_memory(thread->tid, address, &value, sizeof value)) return WAIT_IN_KERNEL;
  if (call->is_woken || value != expected) {
    complete_call(thread, call->is_woken ? 0 : -EAGAIN);
    return WAIT_OVER;
  }
  if (!(operation & FUTEX_PRIVATE_FLAG) && !call->is_poll) return WAIT_IN_KERNEL;
  call->futex = address;
  return await_sleep(thread);
}

static int wake_waiters(pid_t pid, uint64_t address, int most) {
  int woken = 0, first = draw_choice(thread_count);
  for (int i = 0; i < thread_count && woken < most; i++) {
    struct thread *waiter = threads[(first + i) % thread_count];
    struct call *call = &waiter->call;
    if (waiter->pid != pid || !call->is_pending || call->futex != address || call->is_woken || address == 0) continue;
    call->is_woken = true;
    unpark(waiter);
    woken++;
  }
  return woken;
}

/* Programs must expect spurious wake-ups, so the rare operations that select or move waiters wake all of them. */
void perform_futex(struct thread *thread) {
  uint64_t address = arg(thread, 1), timeout = arg(thread, 4), second_address = arg(thread, 5);
  int operation = arg(thread, 2), count = arg(thread, 3), command = operation & FUTEX_CMD_MASK;
  if (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET) return perform_timed(thread);
  if (operation == FUTEX_WAKE_PRIVATE)
    return complete_call(thread, wake_waiters(thread->pid, address, count > 0 ? count : 1));
  bool inherits_priority = command == FUTEX_LOCK_PI || command == FUTEX_LOCK_PI2 || command == FUTEX_WAIT_REQUEUE_PI;
  if (is_host && inherits_priority && timeout != 0) return reject_call(thread, "futex(FUTEX_LOCK_PI) with a timeout");
  recheck_sleepers(command == FUTEX_WAKE ? address : 0);
  wake_waiters(thread->pid, address, INT_MAX);
  if (command == FUTEX_WAKE_OP) wake_waiters(thread->pid, second_address, INT_MAX);
}
