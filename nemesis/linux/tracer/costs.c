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
#define READINGS_PER_TRANSFER 50000 /* likewise */
#define FREE_FILE_CALLS 50000       /* more than any program makes to load its code */
#define FILE_CALLS_PER_SLEEP 200
#define TRACED_READING_WEIGHT 10
#define SLEEP_NS NS_PER_MS
#define REST_NS NS_PER_MS /* a thread that blocks for less may only have lent a lock to another */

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

/* Notes that a thread has moved data. The credit is small, because a busy wait may send a message at each deadline. */
void count_progress(struct thread *thread) {
  struct activity *activity = &thread->activity;
  if ((activity->empty_polls -= EMPTY_POLLS_PER_TRANSFER) < 0) activity->empty_polls = 0;
  int64_t readings_max = bulk_rate->end - READINGS_PER_TRANSFER;
  if (activity->readings > readings_max) activity->readings = readings_max;
}

/* Notes that a thread blocks. A busy wait does so too, briefly, whenever another thread takes an interpreter's lock. */
void count_block(struct thread *thread) {
  struct activity *activity = &thread->activity;
  int64_t earlier_readings = activity->earlier_readings;
  if (activity->readings >= READINGS_PER_TRANSFER) earlier_readings += activity->readings;
  int64_t blocked_at_ns = activity->readings > 0 ? clocks->now_ns : activity->blocked_at_ns;
  *activity = (struct activity){.earlier_readings = earlier_readings, .blocked_at_ns = blocked_at_ns};
}

static const struct rate *rate_of(const struct thread *thread) {
  const struct rate *rate = rates;
  const struct activity *activity = &thread->activity;
  while (activity->readings >= rate->end) rate++;
  bool resumes_busy_wait = activity->earlier_readings >= bulk_rate->end && activity->readings >= READINGS_PER_TRANSFER;
  return rate == bulk_rate && resumes_busy_wait ? rate + 1 : rate;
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
void grant_readings(struct thread *thread) {
  struct activity *activity = &thread->activity;
  if (activity->readings == 0 && clocks->now_ns - activity->blocked_at_ns >= REST_NS) activity->earlier_readings = 0;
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
