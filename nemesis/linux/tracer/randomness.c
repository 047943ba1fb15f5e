/* Everything that the seed decides inside the tracer. See virtual_time.h. */
#include "virtual_time.h"

#define LATENCY_MIN_NS 1000 /* a timer is never exact: Ruby spins if it wakes at the very deadline */
#define SLOW_SYNC_ODDS 64
#define SLOW_SYNC_FACTOR 10
#define VIRTUAL_PID_MIN (1 << 22) /* above every real one */

int64_t timer_latency_ns, sync_latency_ns, go_monitor_ns;
uint32_t counter_offset; /* programs seed generators from the time-stamp counter, so each process has its own */

static uint64_t step_key, entropy, schedule_stream, latency_stream;
static pid_t last_virtual_pid;

static uint64_t next_random(uint64_t *state) { /* SplitMix64 */
  uint64_t value = *state += 0x9e3779b97f4a7c15;
  value = (value ^ value >> 30) * 0xbf58476d1ce4e5b9;
  value = (value ^ value >> 27) * 0x94d049bb133111eb;
  return value ^ value >> 31;
}

void seed_streams(uint64_t seed) {
  entropy = next_random(&seed);
  step_key = next_random(&seed);
  counter_offset = next_random(&seed);
  last_virtual_pid = VIRTUAL_PID_MIN + next_random(&seed) % VIRTUAL_PID_MIN;
  go_monitor_ns = NS_PER_MS + next_random(&seed) % (9 * NS_PER_MS);
}

void reseed_streams(uint64_t seed) {
  entropy = next_random(&seed);
  step_key = next_random(&seed);
}

/* The choices of a step depend on its time and not on earlier steps, so that editing a plan changes little else. */
void rekey_streams(int64_t step_ns) {
  uint64_t key = step_key ^ step_ns;
  schedule_stream = next_random(&key);
  latency_stream = next_random(&key);
}

unsigned draw_choice(unsigned count) { return count > 1 ? next_random(&schedule_stream) % count : 0; }

pid_t next_virtual_pid(void) { return ++last_virtual_pid; }

int64_t draw_sync_ns(void) {
  int64_t delay_ns = sync_latency_ns / 2 + next_random(&latency_stream) % (sync_latency_ns + 1);
  return next_random(&latency_stream) % SLOW_SYNC_ODDS == 0 ? SLOW_SYNC_FACTOR * delay_ns : delay_ns;
}

/* A timer fires late by up to TIMER_LATENCY_NS, but by at most a tenth of its duration. */
int64_t with_latency(int64_t deadline_ns) {
  if (deadline_ns == NEVER) return NEVER;
  if (deadline_ns < clocks->now_ns) deadline_ns = clocks->now_ns;
  int64_t most_ns = (deadline_ns - clocks->now_ns) / 10;
  if (most_ns > timer_latency_ns) most_ns = timer_latency_ns;
  return deadline_ns + LATENCY_MIN_NS + next_random(&latency_stream) % (most_ns + 1);
}

uint64_t draw_entropy(void) { return next_random(&entropy); }

bool write_random(pid_t tid, uint64_t address, size_t size) {
  uint64_t words[512];
  for (size_t done = 0; done < size; done += sizeof words) {
    size_t part = size - done < sizeof words ? size - done : sizeof words;
    for (size_t i = 0; i * 8 < part; i++) words[i] = draw_entropy();
    if (!write_memory(tid, address + done, words, part)) return false;
  }
  return true;
}
