/* Parks threads whose calls would block, and finds those whose descriptors are ready. See virtual_time.h. */
#include "sockets.h"

#include <stdlib.h>

#define GROWTH 1024

/* Adds a descriptor to those for which a thread waits. Returns NULL and sets errno if it cannot be copied. */
struct watch *watch(struct thread *thread, int descriptor, short events) {
  struct duplicate *duplicate = share_descriptor(thread, descriptor);
  if (duplicate == NULL && errno == EMFILE) fail("watch more descriptors");
  if (duplicate == NULL) return NULL;
  if (thread->watched_count == thread->watched_capacity) {
    thread->watched_capacity = 2 * thread->watched_capacity + 1;
    thread->watched = reallocarray(thread->watched, thread->watched_capacity, sizeof *thread->watched);
    if (thread->watched == NULL) fail("watch more descriptors");
  }
  thread->watched[thread->watched_count] = (struct watch){duplicate, events, socket_of(&duplicate->file)};
  return thread->watched + thread->watched_count++;
}

/* Returns the present events of the tracer's copy of a descriptor, with errors and hang-ups. */
short poll_copy(int copy, short events) {
  struct pollfd state = {copy, events, 0};
  prepare_to_poll();
  TEMP_FAILURE_RETRY(poll(&state, 1, 0));
  return state.revents;
}

/* Returns those of the watched events that are present. Errors and hang-ups count only if they are watched. */
short ready_events(const struct watch *watched) {
  if (watched->socket != NULL) return watched->socket->state & watched->events & ~SOCKET_FLAGS;
  return poll_copy(watched->duplicate->copy, watched->events) & watched->events;
}

/* Makes a parked thread ready to evaluate its call again. */
void unpark(struct thread *thread) {
  while (thread->watched_count > 0) release_duplicate(thread->watched[--thread->watched_count].duplicate);
  if (thread->state == PARKED) thread->state = READY;
}

void unpark_ready(void) {
  static struct pollfd *all;
  static size_t capacity;
  size_t count = 0;
  for (int i = 0; i < thread_count; i++) {
    for (size_t j = 0; j < threads[i]->watched_count; j++) {
      const struct watch *watched = threads[i]->watched + j;
      if (count == capacity && (all = reallocarray(all, capacity += GROWTH, sizeof *all)) == NULL)
        fail("watch more descriptors");
      if (watched->socket == NULL) all[count++] = (struct pollfd){watched->duplicate->copy, watched->events, 0};
    }
  }
  prepare_to_poll();
  if (count > 0 && TEMP_FAILURE_RETRY(poll(all, count, 0)) < 0) fail("poll descriptors");
  const struct pollfd *result = all;
  for (int i = 0; i < thread_count; i++) {
    short events = 0;
    for (size_t j = 0; j < threads[i]->watched_count; j++) {
      const struct watch *watched = threads[i]->watched + j;
      events |= watched->socket != NULL ? ready_events(watched) : result++->revents & watched->events;
    }
    if (events != 0) unpark(threads[i]);
  }
}

/* Returns the pending signals that a signalfd might read. */
uint64_t signalfd_pending(struct thread *thread) {
  return thread->may_have_signal && signalfd_signals != 0 ? read_signal_sets(thread).pending & signalfd_signals : 0;
}

/* The kernel queues even ignored signals for a traced thread. They do not interrupt its call. */
static bool has_signal(struct thread *thread) {
  if (!thread->may_have_signal) return false;
  struct signal_sets signals = read_signal_sets(thread);
  uint64_t mask = arg(thread, thread->call.type->signal_mask);
  if (mask != 0 && thread->call.type->number == SYS_pselect6) read_memory(thread->tid, mask, &mask, sizeof mask);
  if (mask != 0) read_memory(thread->tid, mask, &signals.blocked, sizeof signals.blocked);
  thread->may_have_signal = signals.pending != 0;
  return signals.pending & ~signals.blocked & ~signals.ignored;
}

/* Parks a thread whose call cannot complete, unless it has expired or the kernel must deliver a signal. */
enum wait park(struct thread *thread) {
  bool is_interrupted = thread->must_suspend || has_signal(thread);
  if (is_interrupted || thread->call.has_expired) {
    unpark(thread);
    return is_interrupted ? WAIT_IN_KERNEL : WAIT_EXPIRED;
  }
  thread->state = PARKED;
  count_block(thread);
  return WAIT_PARKED;
}
