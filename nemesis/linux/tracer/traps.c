/* Hides from a program that CPUID, RDTSC and RDTSCP raise SIGSEGV. See virtual_time.h.
 *
 * If that signal is blocked or ignored, the kernel unblocks it and resets its handler before the tracer sees it.
 * Tracing each change of a signal mask would be slow. Instead the kernel always has a handler: the program's, or else a
 * stand-in. So the handler is missing at a trap exactly if the thread had blocked the signal, and both are restored.
 *
 * The stand-in has no restorer. The kernel cannot call such a handler, and ends the process with SIGSEGV instead.
 */
#include "calls.h"

#include <signal.h>
#include <unistd.h>

#define IGNORED ((uint64_t)SIG_IGN)
#define STAND_IN ((struct signal_action){.handler = IGNORED + 1})

static struct segv_state *state_of(const struct thread *thread) {
  struct thread *main_thread = find_thread(thread->pid);
  return &(main_thread != NULL ? main_thread : find_thread(thread->tid))->segv;
}

/* Exchanges the kernel's action with this one. It borrows memory of the stack, which may have no room to grow. */
static bool swap_action(pid_t tid, struct signal_action *action) {
  registers regs;
  struct signal_action borrowed;
  if (!trace(PTRACE_GETREGS, tid, 0, &regs)) return false;
  uint64_t at = regs.rsp - regs.rsp % sizeof borrowed;
  for (int attempt = 0; attempt < 2; attempt++, at -= sizeof borrowed) { /* an empty stack points past its end */
    if (!read_memory(tid, at, &borrowed, sizeof borrowed) || !write_memory(tid, at, action, sizeof *action)) continue;
    bool is_done = inject_call(tid, SYS_rt_sigaction, SIGSEGV, at, at, sizeof action->mask) == 0 &&
                   read_memory(tid, at, action, sizeof *action);
    return write_memory(tid, at, &borrowed, sizeof borrowed) && is_done;
  }
  return false;
}

static void restore_handler(const struct thread *thread) {
  struct signal_action action = state_of(thread)->action;
  swap_action(thread->tid, action.handler > IGNORED ? &action : &STAND_IN);
}

/* Notes the action that the program or the kernel has just set, and installs the stand-in if it has no handler. */
void adopt_segv_action(struct thread *thread) {
  struct segv_state *state = state_of(thread);
  struct signal_action action = STAND_IN;
  thread->resets_segv_action = false;
  state->is_tracked = swap_action(thread->tid, &action);
  if (action.handler == STAND_IN.handler) return;
  state->action = action;
  if (action.handler > IGNORED) restore_handler(thread);
}

bool ignores_segv(const struct thread *thread) { return state_of(thread)->action.handler == IGNORED; }

void inherit_segv_action(struct thread *child, const struct thread *parent) { child->segv = *state_of(parent); }

void reset_segv_action_at_exec(struct thread *thread) {
  bool stays_ignored = ignores_segv(thread);
  adopt_segv_action(thread);
  if (stays_ignored) state_of(thread)->action.handler = IGNORED;
}

void perform_segv_action(struct thread *thread) {
  registers regs;
  struct signal_action old;
  if (!reach_call_boundary(thread->tid) || !trace(PTRACE_GETREGS, thread->tid, 0, &regs)) return;
  if (regs.rax == 0 && read_memory(thread->tid, arg(thread, 3), &old, sizeof old) && old.handler == STAND_IN.handler)
    write_memory(thread->tid, arg(thread, 3), &state_of(thread)->action, sizeof old);
  if (arg(thread, 2) != 0) adopt_segv_action(thread);
}

/* At a SIGSEGV; returns whether the program must not get it. */
bool absorb_segv(struct thread *thread) {
  siginfo_t cause;
  if (!trace(PTRACE_GETSIGINFO, thread->tid, 0, &cause)) return false;
  const struct segv_state *state = state_of(thread);
  bool is_sent = cause.si_code <= SI_USER, was_blocked = state->is_tracked && !has_handler(thread, SIGSEGV);
  /* A trap merges with a signal that was sent earlier and is still pending. */
  bool may_be_trap = cause.si_code == SI_KERNEL || (is_sent && was_blocked);
  if (may_be_trap && (emulate_counter(thread) || emulate_cpuid(thread))) {
    uint64_t blocked;
    if (!was_blocked || !trace(PTRACE_GETSIGMASK, thread->tid, sizeof blocked, &blocked)) return true;
    blocked |= SIGNAL_BIT(SIGSEGV);
    trace(PTRACE_SETSIGMASK, thread->tid, sizeof blocked, &blocked);
    restore_handler(thread);
    if (is_sent) syscall(SYS_tgkill, thread->pid, thread->tid, SIGSEGV);
    return true;
  }
  if (!was_blocked && state->action.handler > IGNORED && state->action.flags & SA_RESETHAND)
    thread->resets_segv_action = trace(PTRACE_INTERRUPT, thread->tid, 0, 0); /* it stops on entering the handler */
  return is_sent && ignores_segv(thread);
}
