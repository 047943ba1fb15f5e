/* Readings of clocks and of CPU time, and the throttling of threads that poll them. See virtual_time.h. */
#include "virtual_time.h"

#include <errno.h>
#include <sys/resource.h>
#include <sys/times.h>

/* A thread that polls without blocking waits for time to pass. It sleeps for THROTTLE_NS after every POLLS_PER_SLEEP
 * polls; once it is certainly in a loop, after every few. */
#define THROTTLE_NS NS_PER_MS
#define POLLS_PER_SLEEP 100
#define POLLS_OF_A_LOOP 5000
#define POLLS_PER_SLEEP_IN_A_LOOP 4
#define NS_PER_TICK (10 * NS_PER_MS)
#define CYCLES_PER_NS 2
#define RDTSC 0x310f
#define RDTSCP 0xf9010f

static int64_t cpu_time_ns;

void throttle(struct thread *thread, int64_t delay_ns) {
  thread->state = THROTTLED;
  thread->deadline_ns = clocks->now_ns + delay_ns;
}

static unsigned polls_before_sleep(const struct thread *thread) {
  unsigned period = thread->polls < POLLS_OF_A_LOOP ? POLLS_PER_SLEEP : POLLS_PER_SLEEP_IN_A_LOOP;
  return period - 1 - thread->polls % period;
}

void count_poll(struct thread *thread) {
  if (polls_before_sleep(thread) == 0) {
    throttle(thread, THROTTLE_NS);
    cpu_time_ns += THROTTLE_NS;
  }
  thread->polls++;
}

/* Before a thread runs: the vDSO answers all readings up to the one that is throttled. */
void grant_readings(const struct thread *thread) { clocks->readings_left = polls_before_sleep(thread); }

/* After it has run. */
void count_readings(struct thread *thread) { thread->polls += polls_before_sleep(thread) - clocks->readings_left; }

static void take_reading(struct thread *thread) {
  clocks->now_ns += READING_NS;
  cpu_time_ns += READING_NS;
  count_poll(thread);
}

static int64_t time_of(clockid_t clock) {
  bool is_cpu_time = clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
  return is_cpu_time ? cpu_time_ns : clocks->now_ns + is_wall_clock(clock) * clocks->wall_offset_ns;
}

/* Returns whether the call was emulated. */
bool emulate_clock_call(struct thread *thread) {
  registers regs = thread->call.regs;
  switch (regs.orig_rax) {
  case SYS_clock_gettime:
  case SYS_gettimeofday:
  case SYS_time:
    take_reading(thread);
    return_time(thread->tid, &regs, time_of(regs.orig_rax == SYS_clock_gettime ? (clockid_t)regs.rdi : CLOCK_REALTIME));
    return true;
  case SYS_getrusage: {
    take_reading(thread);
    struct rusage usage = {.ru_utime = {cpu_time_ns / NS_PER_S, cpu_time_ns % NS_PER_S / 1000}};
    return complete_call(thread, write_memory(thread->tid, regs.rsi, &usage, sizeof usage) ? 0 : -EFAULT);
  }
  case SYS_times:
    take_reading(thread);
    write_memory(thread->tid, regs.rdi, &(struct tms){.tms_utime = cpu_time_ns / NS_PER_TICK}, sizeof(struct tms));
    return complete_call(thread, clocks->now_ns / NS_PER_TICK);
  default:
    return false;
  }
}

/* At a SIGSEGV: if the thread tried to read the time-stamp counter, completes that instruction and returns true. */
bool emulate_counter(struct thread *thread) {
  registers regs;
  uint32_t code = 0;
  if (ptrace(PTRACE_GETREGS, thread->tid, 0, &regs) != 0 || !read_memory(thread->tid, regs.rip, &code, 3)) return false;
  if (code != RDTSCP && (uint16_t)code != RDTSC) return false;
  take_reading(thread);
  uint64_t cycles = CYCLES_PER_NS * clocks->now_ns + counter_offset;
  regs.rax = cycles & UINT32_MAX;
  regs.rdx = cycles >> 32;
  if (code == RDTSCP) regs.rcx = 0; /* the number of the CPU */
  regs.rip += code == RDTSCP ? 3 : 2;
  ptrace(PTRACE_SETREGS, thread->tid, 0, &regs);
  return true;
}
