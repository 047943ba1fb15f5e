/* The virtual time that a thread uses without blocking. See virtual_time.h.
 *
 * Computing takes no virtual time, so calls and clock readings must: a thread may wait for a deadline in a loop. They
 * cost about what they do on Linux. A thread that continues for long without moving any data is probably in such a
 * loop, and its costs rise so that the simulation need not run all the iterations.
 */
#include "virtual_time.h"

#define EMPTY_POLL_NS 3000
#define EMPTY_POLLS_OF_A_LOOP 50000
#define EMPTY_POLLS_PER_SLEEP 4
#define EMPTY_POLLS_PER_TRANSFER 16 /* so many belong to ordinary work */
#define FREE_FILE_CALLS 50000       /* more than any program makes to load its code */
#define FILE_CALLS_PER_SLEEP 200
#define TRACED_READING_WEIGHT 10
#define SLEEP_NS NS_PER_MS

/* The cost of a reading, by the number of readings since the thread blocked. Other threads run after each batch. */
static const struct rate {
  int64_t end, cost_ns, batch;
} rates[] = {
    {5000, 1000, 250}, /* includes the work in between, so that timestamps in microseconds differ */
    {10000000, 50, 5000},
    {15000000, 1000, 500},
    {INT64_MAX, 100000, 10},
};
static const struct rate *const bulk_rate = rates + 1;

static int64_t granted_readings;

void charge(struct thread *thread, int64_t cost_ns) {
  clocks->now_ns += cost_ns;
  thread->cpu_ns += cost_ns;
}

void throttle(struct thread *thread, int64_t delay_ns) {
  thread->state = THROTTLED;
  thread->deadline_ns = clocks->now_ns + delay_ns;
}

static void sleep_as_if_busy(struct thread *thread) {
  throttle(thread, SLEEP_NS);
  thread->cpu_ns += SLEEP_NS;
}

void count_empty_poll(struct thread *thread) {
  charge(thread, EMPTY_POLL_NS);
  if (++thread->activity.empty_polls < EMPTY_POLLS_OF_A_LOOP) return;
  thread->activity.empty_polls -= EMPTY_POLLS_PER_SLEEP;
  sleep_as_if_busy(thread);
}

void count_file_call(struct thread *thread) {
  if (++thread->activity.file_calls < FREE_FILE_CALLS) return;
  thread->activity.file_calls -= FILE_CALLS_PER_SLEEP;
  sleep_as_if_busy(thread);
}

/* Notes that a thread has moved data. */
void count_progress(struct thread *thread) {
  struct activity *activity = &thread->activity;
  if ((activity->empty_polls -= EMPTY_POLLS_PER_TRANSFER) < 0) activity->empty_polls = 0;
  if (activity->readings > bulk_rate->end / 2) activity->readings = bulk_rate->end / 2;
}

static const struct rate *rate_of(const struct thread *thread) {
  const struct rate *rate = rates;
  while (thread->activity.readings >= rate->end) rate++;
  return rate;
}

static int64_t left_in_batch(const struct thread *thread) {
  return rate_of(thread)->batch - thread->activity.readings % rate_of(thread)->batch;
}

/* For a reading that the vDSO did not answer. It costs far more real time, so it counts as several. */
void count_traced_reading(struct thread *thread) {
  const struct rate *rate = rate_of(thread);
  int64_t left = left_in_batch(thread), count = rate < bulk_rate ? 1 : TRACED_READING_WEIGHT;
  if (count > left) count = left;
  charge(thread, count * rate->cost_ns);
  thread->activity.readings += count;
  if (count == left) throttle(thread, CALL_NS);
}

/* Before a thread runs: the vDSO answers all readings of its batch but the last. */
void grant_readings(const struct thread *thread) {
  clocks->reading_ns = rate_of(thread)->cost_ns;
  clocks->readings_left = granted_readings = left_in_batch(thread) - 1;
}

/* After it has run. */
void count_readings(struct thread *thread) {
  int64_t count = granted_readings - clocks->readings_left;
  granted_readings = clocks->readings_left;
  thread->activity.readings += count;
  thread->cpu_ns += count * clocks->reading_ns;
}
