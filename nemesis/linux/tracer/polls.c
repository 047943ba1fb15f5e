/* poll and select. The tracer answers them, since the kernel does not know the state of simulated sockets. */
#include "sockets.h"

#include <string.h>

#define DESCRIPTORS_MAX 65536
#define WORD_BITS 64
#define OUT_OF_REACH (-1)
#define SETS 3
#define FIRST_SET 2 /* its position among the arguments */

/* Watches a descriptor, and returns its events, POLLNVAL, or OUT_OF_REACH where pidfd_getfd is forbidden. */
static int poll_descriptor(struct thread *thread, int descriptor, short events, uint64_t pending_signals) {
  const struct watch *watched = watch(thread, descriptor, events | POLLNVAL);
  if (watched == NULL) return errno == EBADF ? POLLNVAL : OUT_OF_REACH;
  if (pending_signals != 0 && pending_signals & descriptor_field(watched->duplicate->copy, "sigmask:", 16))
    return events & POLLIN;
  return ready_events(watched);
}

/* The kernel delivers a signal under the call's signal mask, but must not look at the descriptors. */
static enum wait complete_or_park(struct thread *thread, int result, position count) {
  if (result != 0) {
    complete_call(thread, result);
    return WAIT_OVER;
  }
  enum wait outcome = park(thread);
  if (outcome == WAIT_IN_KERNEL) replace_arg(thread, count, 0);
  return outcome;
}

enum wait await_poll(struct thread *thread) {
  static struct pollfd given[DESCRIPTORS_MAX];
  uint64_t address = arg(thread, 1), count = (uint32_t)arg(thread, 2), signals = signalfd_pending(thread);
  if (count > COUNT(given) || !read_memory(thread->tid, address, given, count * sizeof *given)) return WAIT_IN_KERNEL;
  collect_closed_sockets();
  int result = 0;
  bool has_changed = false;
  for (struct pollfd *one = given; one < given + count; one++) {
    int events = one->fd < 0 ? 0 : poll_descriptor(thread, one->fd, one->events | POLLERR | POLLHUP, signals);
    if (events == OUT_OF_REACH) return WAIT_IN_KERNEL;
    has_changed |= one->revents != events;
    one->revents = events;
    result += events != 0;
  }
  if (has_changed && !write_memory(thread->tid, address, given, count * sizeof *given)) result = -EFAULT;
  return complete_or_park(thread, result, 2);
}

static uint64_t sets[SETS][DESCRIPTORS_MAX / WORD_BITS];

/* The kernel ignores the part of a set beyond its table of descriptors, so programs may pass too large a count. */
static int selected_count(struct thread *thread) {
  int count = arg(thread, 1);
  if (count > FD_SETSIZE && count > descriptor_table_size(thread)) count = descriptor_table_size(thread);
  return count < DESCRIPTORS_MAX ? count : DESCRIPTORS_MAX;
}

static size_t set_bytes(int count) { return (count + WORD_BITS - 1) / WORD_BITS * sizeof **sets; }

static void write_sets(struct thread *thread, int count) {
  for (int set = 0; set < SETS; set++)
    if (arg(thread, FIRST_SET + set) != 0)
      write_memory(thread->tid, arg(thread, FIRST_SET + set), sets[set], set_bytes(count));
}

enum wait await_select(struct thread *thread) {
  static const short wanted[SETS] = {POLLIN | POLLHUP | POLLERR, POLLOUT | POLLERR, POLLPRI};
  int count = selected_count(thread), result = 0;
  if (count < 0) return WAIT_IN_KERNEL;
  uint64_t signals = signalfd_pending(thread);
  collect_closed_sockets();
  for (int set = 0; set < SETS; set++) {
    uint64_t address = arg(thread, FIRST_SET + set);
    if (address == 0) continue;
    if (!read_memory(thread->tid, address, sets[set], set_bytes(count))) return WAIT_IN_KERNEL;
    for (int number = 0; number < (int)set_bytes(count) * CHAR_BIT; number++) {
      uint64_t *word = &sets[set][number / WORD_BITS], bit = 1ULL << number % WORD_BITS;
      int events = number < count && *word & bit ? poll_descriptor(thread, number, wanted[set], signals) : 0;
      if (events == OUT_OF_REACH) return WAIT_IN_KERNEL;
      if (events == POLLNVAL && !thread->call.is_retry) return complete_or_park(thread, -EBADF, 1);
      if (events != 0) result++;
      else *word &= ~bit;
    }
  }
  enum wait outcome = complete_or_park(thread, result, 1);
  if (outcome == WAIT_OVER || outcome == WAIT_EXPIRED) write_sets(thread, count);
  return outcome;
}

/* A call that the tracer has expired in the kernel still has its input in the sets. */
int64_t leave_select(struct thread *thread, int64_t result) {
  if (result != 0) return result;
  memset(sets, 0, sizeof sets);
  write_sets(thread, selected_count(thread));
  return 0;
}
