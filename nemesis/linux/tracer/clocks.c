/* Readings of clocks and of CPU time. See virtual_time.h. */
#include "calls.h"

#include <sys/resource.h>
#include <sys/times.h>
#include <sys/timex.h>

#define YEAR_2200_S 7258118400LL
#define NS_PER_TICK (10 * NS_PER_MS)
#define CYCLES_PER_NS 2
#define RDTSC 0x310f
#define RDTSCP 0xf9010f
#define REMOVED_CLOCK 10
#define CLOCK_ERROR_US 1000
/* A negative clock is the CPU time of a process or a thread. */
#define CLOCK_OWNER(clock) (~((clock) >> 3))
#define CLOCK_OF_THREAD 4

/* Converts a duration, or a time since 1970. */
int64_t duration_ns(int64_t seconds, int64_t nanoseconds) {
  return seconds > YEAR_2200_S ? NEVER : seconds * NS_PER_S + nanoseconds;
}

bool is_cpu_clock(clockid_t clock) {
  return clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
}

/* Returns the time that a clock shows to a thread, or -1 if there is no such clock. */
int64_t read_clock(const struct thread *thread, clockid_t clock) {
  if (clock > CLOCK_TAI || clock == REMOVED_CLOCK) return -1;
  if (!is_cpu_clock(clock)) return clocks->now_ns + is_wall_clock(clock) * clocks->wall_offset_ns;
  if (clock < 0 && CLOCK_OWNER(clock) != 0) thread = find_thread(real_pid(CLOCK_OWNER(clock)));
  if (thread == NULL) return -1;
  if (clock < 0 ? clock & CLOCK_OF_THREAD : clock == CLOCK_THREAD_CPUTIME_ID) return thread->cpu_ns;
  int64_t total_ns = 0;
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->pid == thread->pid) total_ns += threads[i]->cpu_ns + threads[i]->ended_cpu_ns;
  return total_ns;
}

static int64_t take_reading(struct thread *thread, clockid_t clock) {
  count_traced_reading(thread);
  return read_clock(thread, clock);
}

static struct timeval to_timeval(int64_t time_ns) {
  return (struct timeval){time_ns / NS_PER_S, time_ns % NS_PER_S / 1000};
}

void perform_clock_gettime(struct thread *thread) {
  clockid_t clock = arg(thread, 1);
  int64_t time_ns = take_reading(thread, clock);
  complete_call(thread, time_ns < 0 ? -EINVAL : write_time(thread->tid, &thread->call.regs, time_ns));
}

void perform_time(struct thread *thread) {
  complete_call(thread, write_time(thread->tid, &thread->call.regs, take_reading(thread, CLOCK_REALTIME)));
}

void perform_getrusage(struct thread *thread) {
  int scope = arg(thread, 1);
  uint64_t output = arg(thread, 2);
  if (scope != RUSAGE_SELF && scope != RUSAGE_THREAD && scope != RUSAGE_CHILDREN) return;
  int64_t used_ns = take_reading(thread, scope == RUSAGE_THREAD ? CLOCK_THREAD_CPUTIME_ID : CLOCK_PROCESS_CPUTIME_ID);
  struct rusage usage = {.ru_utime = to_timeval(scope == RUSAGE_CHILDREN ? 0 : used_ns)};
  return_data(thread, output, &usage, sizeof usage, 0);
}

void perform_times(struct thread *thread) {
  uint64_t output = arg(thread, 1);
  struct tms used = {.tms_utime = take_reading(thread, CLOCK_PROCESS_CPUTIME_ID) / NS_PER_TICK};
  return_data(thread, output, &used, output != 0 ? sizeof used : 0, clocks->now_ns / NS_PER_TICK);
}

/* As in a container, a program may not set the clock. */
void perform_settime(struct thread *thread) { fail_as_unavailable(thread, thread->call.type->name, EPERM); }

/* Reports a synchronized clock. */
void perform_adjtimex(struct thread *thread) {
  uint64_t address = arg(thread, thread->call.type->data);
  struct timex state;
  if (!read_memory(thread->tid, address, &state, sizeof state)) return complete_call(thread, -EFAULT);
  if (state.modes != 0 && state.modes != ADJ_OFFSET_SS_READ) return perform_settime(thread);
  state = (struct timex){
      .maxerror = CLOCK_ERROR_US, .esterror = CLOCK_ERROR_US, .precision = 1, .tick = NS_PER_TICK / 1000};
  state.time = to_timeval(take_reading(thread, CLOCK_REALTIME));
  return_data(thread, address, &state, sizeof state, TIME_OK);
}

/* At a SIGSEGV: if the thread tried to read the time-stamp counter, completes that instruction and returns true. */
bool emulate_counter(struct thread *thread) {
  registers regs;
  uint32_t code = 0;
  if (!trace(PTRACE_GETREGS, thread->tid, 0, &regs) || !read_memory(thread->tid, regs.rip, &code, 3)) return false;
  if (code != RDTSCP && (uint16_t)code != RDTSC) return false;
  count_traced_reading(thread);
  uint64_t cycles = CYCLES_PER_NS * clocks->now_ns + counter_offset;
  regs.rax = cycles & UINT32_MAX;
  regs.rdx = cycles >> 32;
  if (code == RDTSCP) regs.rcx = 0; /* the number of the CPU */
  regs.rip += code == RDTSCP ? 3 : 2;
  trace(PTRACE_SETREGS, thread->tid, 0, &regs);
  return true;
}
