/* Parks threads whose calls would block on descriptors, private futexes or time. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdlib.h>
#include <string.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <unistd.h>

#define DESCRIPTORS_MAX 4096 /* a call with more of them sleeps in the kernel */

/* The signals that any signalfd reads. Only its owner can poll one, so such a signal ends every wait for descriptors. */
uint64_t signalfd_signals;

/* Makes a parked thread ready to evaluate its call again. */
void unpark(struct thread *thread) {
  while (thread->watched_count > 0) close(thread->watched[--thread->watched_count].fd);
  if (thread->state == PARKED) thread->state = READY;
}

static bool is_any_ready(struct thread *thread) {
  return thread->watched_count > 0 && TEMP_FAILURE_RETRY(poll(thread->watched, thread->watched_count, 0)) != 0;
}

void unpark_ready(void) {
  static struct pollfd *all;
  static size_t capacity;
  size_t count = 0;
  for (int i = 0; i < thread_count; i++) {
    for (size_t j = 0; j < threads[i]->watched_count; j++) {
      if (count == capacity && (all = reallocarray(all, capacity += DESCRIPTORS_MAX, sizeof *all)) == NULL)
        fail("watch more descriptors");
      all[count++] = threads[i]->watched[j];
    }
  }
  if (count == 0 || TEMP_FAILURE_RETRY(poll(all, count, 0)) == 0) return;
  struct pollfd *result = all;
  for (int i = 0; i < thread_count; i++)
    for (size_t left = threads[i]->watched_count; left > 0; left--)
      if (result++->revents != 0) unpark(threads[i]);
}

static bool watch(struct thread *thread, int descriptor, short events) {
  int copy = copy_descriptor(thread, descriptor);
  if (copy < 0) return false;
  thread->watched = reallocarray(thread->watched, thread->watched_count + 1, sizeof *thread->watched);
  if (thread->watched == NULL) fail("watch more descriptors");
  thread->watched[thread->watched_count++] = (struct pollfd){copy, events, 0};
  return true;
}

/* Returns the address of the signal mask that a call sets while it waits, or 0. */
static uint64_t temporary_mask(const struct thread *thread) {
  const registers *regs = &thread->call.regs;
  uint64_t address = 0;
  if (regs->orig_rax == SYS_ppoll) address = regs->r10;
  if (regs->orig_rax == SYS_epoll_pwait || regs->orig_rax == SYS_epoll_pwait2) address = regs->r8;
  if (regs->orig_rax == SYS_pselect6 && regs->r9 != 0) read_memory(thread->tid, regs->r9, &address, sizeof address);
  return address;
}

static bool has_signal(struct thread *thread) {
  if (!thread->may_have_signal) return false;
  uint64_t pending, blocked, mask = temporary_mask(thread);
  read_signal_sets(thread, &pending, &blocked);
  if (mask != 0) read_memory(thread->tid, mask, &blocked, sizeof blocked);
  thread->may_have_signal = pending != 0;
  return pending & (~blocked | (thread->watched_count > 0 ? signalfd_signals : 0));
}

/* Parks the thread unless its wait is over. A signal is left to the kernel, which knows how each call is restarted. */
static enum wait await_watched(struct thread *thread, bool is_all_watched) {
  enum wait outcome = !is_all_watched || has_signal(thread) ? WAIT_IN_KERNEL
                      : is_any_ready(thread)                ? WAIT_OVER
                      : thread->call.has_expired            ? WAIT_EXPIRED
                                                            : WAIT_PARKED;
  if (outcome == WAIT_PARKED) {
    thread->state = PARKED;
    thread->polls = 0;
  } else {
    unpark(thread);
  }
  return outcome;
}

/* Waits for the descriptor that is the call's first argument, within the timeout that a socket may have. */
enum wait await_descriptor(struct thread *thread, int copy, short events) {
  struct timeval limit = {0};
  if (!thread->call.is_retry)
    getsockopt(copy, SOL_SOCKET, events == POLLIN ? SO_RCVTIMEO : SO_SNDTIMEO, &limit, &(socklen_t){sizeof limit});
  int64_t limit_ns = duration_ns(limit.tv_sec, limit.tv_usec * 1000);
  if (limit_ns != 0 && limit_ns != NEVER) thread->deadline_ns = with_latency(clocks->now_ns + limit_ns);
  return await_watched(thread, watch(thread, thread->call.regs.rdi, events));
}

static bool watch_polled(struct thread *thread) {
  static struct pollfd given[DESCRIPTORS_MAX];
  uint64_t address = thread->call.regs.rdi, count = (uint32_t)thread->call.regs.rsi;
  if (count > COUNT(given) || !read_memory(thread->tid, address, given, count * sizeof *given)) return false;
  bool has_old_results = false;
  for (size_t i = 0; i < count; i++) {
    if (given[i].fd >= 0 && !watch(thread, given[i].fd, given[i].events)) return false;
    has_old_results |= given[i].revents != 0;
    given[i].revents = 0; /* as an expired call must leave them */
  }
  return !has_old_results || write_memory(thread->tid, address, given, count * sizeof *given);
}

static bool watch_selected(struct thread *thread) {
  static const short events[] = {POLLIN, POLLOUT, POLLPRI};
  uint32_t count = thread->call.regs.rdi;
  for (int set = 0; set < 3; set++) {
    uint8_t bits[DESCRIPTORS_MAX / 8];
    uint64_t address = *argument(&thread->call.regs, set + 1);
    if (address == 0) continue;
    if (count > DESCRIPTORS_MAX || !read_memory(thread->tid, address, bits, (count + 7) / 8)) return false;
    for (uint32_t number = 0; number < count; number++)
      if (bits[number / 8] >> number % 8 & 1 && !watch(thread, number, events[set])) return false;
  }
  return true;
}

/* A futex that is not private may be woken by another process, or by the kernel at the exit of a thread. */
static enum wait await_futex(struct thread *thread) {
  const registers *regs = &thread->call.regs;
  uint32_t value;
  if (thread->call.is_woken) return WAIT_OVER;
  if (!(regs->rsi & FUTEX_PRIVATE_FLAG) || !read_memory(thread->tid, regs->rdi, &value, sizeof value))
    return WAIT_IN_KERNEL;
  if (value != (uint32_t)regs->rdx) return WAIT_OVER;
  thread->call.futex = regs->rdi;
  return await_watched(thread, true);
}

enum wait await_timed_call(struct thread *thread) {
  switch (thread->call.regs.orig_rax) {
  case SYS_futex:
    return await_futex(thread);
  case SYS_nanosleep:
  case SYS_clock_nanosleep:
    return await_watched(thread, true);
  case SYS_poll:
  case SYS_ppoll:
    return await_watched(thread, watch_polled(thread));
  case SYS_select:
  case SYS_pselect6:
    return await_watched(thread, watch_selected(thread));
  case SYS_epoll_wait:
  case SYS_epoll_pwait:
  case SYS_epoll_pwait2:
    return await_watched(thread, watch(thread, thread->call.regs.rdi, POLLIN));
  default:
    return WAIT_IN_KERNEL;
  }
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

/* Performs any futex operation other than a wait. Programs must expect spurious wake-ups, so the rare operations that
 * select or move waiters wake all of them. */
void wake_futex(struct thread *thread) {
  const registers *regs = &thread->call.regs;
  int operation = regs->rsi & FUTEX_CMD_MASK;
  if ((int)regs->rsi == FUTEX_WAKE_PRIVATE) {
    complete_call(thread, wake_waiters(thread->pid, regs->rdi, (int)regs->rdx > 0 ? (int)regs->rdx : 1));
    return;
  }
  recheck_sleepers(operation == FUTEX_WAKE ? regs->rdi : 0);
  wake_waiters(thread->pid, regs->rdi, INT_MAX);
  if (operation == FUTEX_WAKE_OP) wake_waiters(thread->pid, regs->r8, INT_MAX);
}
