/* Tells a thread that waits in a loop for another thread from one that computes. See virtual_time.h.
 *
 * A spin wait keeps returning to the same state, so the number of its iterations has no effect. The place at which it
 * is preempted has one: it may hold a lock there. So once samples of a thread's state repeat, the tracer single-steps
 * it through identical iterations, and then on to an instruction that the seed chooses. The run stays exact.
 */
#include "virtual_time.h"

#include <signal.h>

#define FIRST_SAMPLE_NS (10 * NS_PER_MS) /* of CPU time */
#define NEXT_SAMPLE_NS NS_PER_MS         /* on a busy machine, a thread may not have run at all since the last one */
#define INSTRUCTIONS_MAX 4096            /* of one iteration */
#define CHECKED_INSTRUCTIONS_MIN 256
#define RED_ZONE_BYTES 128

/* Only the current thread runs, so the CPU time of its process will do. */
static int64_t cpu_time_ns(const struct thread *thread) {
  clockid_t clock;
  struct timespec time = {0};
  if (clock_getcpuclockid(thread->pid, &clock) == 0) clock_gettime(clock, &time);
  return duration_ns(time.tv_sec, time.tv_nsec);
}

/* For the running thread. `due_ns` is 0 at the start of its turn. */
bool is_sample_due(const struct thread *thread, int64_t *due_ns) {
  int64_t used_ns = cpu_time_ns(thread);
  if (*due_ns == 0) *due_ns = used_ns + (thread->spin.count > 0 ? NEXT_SAMPLE_NS : FIRST_SAMPLE_NS);
  if (used_ns < *due_ns) return false;
  *due_ns = used_ns + NEXT_SAMPLE_NS;
  return true;
}

uint64_t hash(const void *data, size_t size) { /* FNV-1a */
  uint64_t digest = 0xcbf29ce484222325;
  for (size_t i = 0; i < size; i++) digest = (digest ^ ((const uint8_t *)data)[i]) * 0x100000001b3;
  return digest;
}

/* Returns a digest of the registers and the top of the stack, and fills in `regs`. */
static uint64_t read_state(pid_t tid, registers *regs) {
  struct {
    registers general;
    struct user_fpregs_struct floating;
    char stack[3 * RED_ZONE_BYTES];
  } state = {0};
  trace(PTRACE_GETREGS, tid, 0, &state.general);
  trace(PTRACE_GETFPREGS, tid, 0, &state.floating);
  read_memory(tid, state.general.rsp - RED_ZONE_BYTES, state.stack, sizeof state.stack);
  *regs = state.general;
  return hash(&state, sizeof state);
}

/* Returns whether the state has been seen before. */
static bool add_sample(struct spin *spin, uint64_t digest) {
  for (size_t i = 0; i < spin->count && i < COUNT(spin->digests); i++)
    if (spin->digests[i] == digest) return true;
  spin->digests[spin->count++ % COUNT(spin->digests)] = digest;
  return false;
}

/* Executes one instruction and returns the new state, or 0 for a call or a fault, which recurs when the thread runs. */
static uint64_t single_step(pid_t tid, registers *regs) {
  uint16_t code;
  if (!read_memory(tid, regs->rip, &code, sizeof code) || code == SYSCALL_INSTRUCTION) return 0;
  return run_to_trap(tid, PTRACE_SINGLESTEP, SIGTRAP) ? read_state(tid, regs) : 0;
}

/* Returns whether the thread is in a loop. The choice must not depend on where in the loop it was interrupted. */
static bool step_to_chosen_instruction(pid_t tid, registers *regs) {
  static struct { uint64_t address, state; } loop[INSTRUCTIONS_MAX];
  size_t length = 0;
  for (uint64_t state; (state = single_step(tid, regs)) != loop[0].state || length == 0; length++) {
    if (state == 0 || length == COUNT(loop)) return false;
    loop[length].address = regs->rip;
    loop[length].state = state;
  }
  /* One state also recurs in a loop that counts on the heap. Its count shows in some register or flag on the way. */
  for (size_t done = 0; done < CHECKED_INSTRUCTIONS_MIN || done % length != 0; done++)
    if (single_step(tid, regs) != loop[(done + 1) % length].state) return false;
  uint64_t key = draw_choice(UINT32_MAX), lowest = UINT64_MAX;
  size_t chosen = 0;
  for (size_t i = 0; i < length; i++) {
    uint64_t rank = hash((uint64_t[]){loop[i].address, key}, 2 * sizeof key);
    if (rank > lowest || (rank == lowest && loop[i].state > loop[chosen].state)) continue;
    lowest = rank;
    chosen = i;
  }
  while (chosen-- > 0) single_step(tid, regs);
  return true;
}

/* Samples an interrupted thread, and returns whether it is in a spin wait. */
bool sample_spin(struct thread *thread) {
  registers regs;
  uint64_t state = read_state(thread->tid, &regs), blocked = 0;
  if ((int64_t)regs.orig_rax >= 0 || !add_sample(&thread->spin, state)) return false; /* a call may make progress */
  /* The kernel would reset the handler of a blocked SIGTRAP. */
  trace(PTRACE_GETSIGMASK, thread->tid, sizeof blocked, &blocked);
  trace(PTRACE_SETSIGMASK, thread->tid, sizeof blocked, &(uint64_t){~(1ULL << (SIGTRAP - 1))});
  bool is_loop = step_to_chosen_instruction(thread->tid, &regs);
  trace(PTRACE_SETSIGMASK, thread->tid, sizeof blocked, &blocked);
  if (!is_loop) thread->spin.count = 0;
  return is_loop;
}
