/* Passes a traced call to its handler, and offers handlers the ways to end it. See virtual_time.h. */
#include "sockets.h"

#include <stdio.h>
#include <string.h>

/* Returns an argument as the program gave it; 0 for position 0. */
uint64_t arg(struct thread *thread, position at) { return at != 0 ? *argument(&thread->call.regs, at) : 0; }

/* A call that is changed must stop when it returns, so that `leave_call` restores its registers. */
void replace_arg(struct thread *thread, position at, uint64_t value) {
  registers *regs = &thread->call.regs;
  trace(PTRACE_POKEUSER, thread->tid, (char *)argument(regs, at) - (char *)regs, value);
}

void replace_call(struct thread *thread, unsigned number) {
  trace(PTRACE_POKEUSER, thread->tid, offsetof(registers, orig_rax), number);
}

void complete_call(struct thread *thread, int64_t result) {
  registers regs = thread->call.regs;
  skip_call(thread->tid, &regs, result);
  thread->call.is_emulated = true;
  log_call(thread, result);
}

void return_data(struct thread *thread, uint64_t address, const void *data, size_t size, int64_t result) {
  complete_call(thread, write_memory(thread->tid, address, data, size) ? result : -EFAULT);
}

/* Runs a call that may sleep. `on_leave` may be NULL. */
void block_in_kernel(struct thread *thread, leave_handler *on_leave) {
  thread->call.is_in_kernel = true;
  thread->call.on_leave = on_leave;
}

/* Runs a call that does not sleep, without a switch to another thread. */
void stop_after_call(struct thread *thread, leave_handler *on_leave) {
  block_in_kernel(thread, on_leave);
  thread->call.is_prompt = true;
}

/* The thread never continues, so it cannot fail for our reason; the simulator ends the run. */
void reject_call(struct thread *thread, const char *name) {
  report_unsupported(name);
  thread->state = PARKED;
}

void fail_as_unavailable(struct thread *thread, const char *name, int error) {
  char line[sizeof reply.unavailable];
  size_t size = snprintf(line, sizeof line, "%s\n", name);
  if (strstr(reply.unavailable, line) == NULL && strlen(reply.unavailable) + size < sizeof reply.unavailable)
    strcat(reply.unavailable, line);
  complete_call(thread, -error);
}

void perform_plain(struct thread *thread) { (void)thread; }
void perform_blocking(struct thread *thread) { block_in_kernel(thread, NULL); }
void perform_unavailable(struct thread *thread) { fail_as_unavailable(thread, thread->call.type->name, ENOSYS); }
void perform_unsupported(struct thread *thread) { reject_call(thread, thread->call.type->name); }

void perform_too_new(struct thread *thread) {
  static const char *const names[] = {[451] = "cachestat", "fchmodat2",  "map_shadow_stack",
                                      "futex_wake",        "futex_wait", "futex_requeue",
                                      "statmount",         "listmount",  [462] = "mseal"};
  unsigned number = thread->call.regs.orig_rax;
  char name[32];
  snprintf(name, sizeof name, "system call %u", number);
  fail_as_unavailable(thread, number < COUNT(names) && names[number] != NULL ? names[number] : name, ENOSYS);
}

/* At the stop before a call. */
void perform_if_unscheduled(struct thread *thread) {
  const struct call_type *type = find_call_type(thread->call.regs.orig_rax);
  if (type == NULL || !type->is_unscheduled) return;
  thread->call.type = type;
  thread->call.is_pending = false;
  type->perform(thread);
}

/* Evaluates the pending call of the thread that is about to run. Unless the thread is then ready, it must wait. */
void perform_call(struct thread *thread) {
  struct call *call = &thread->call;
  call->type = find_call_type(call->regs.orig_rax);
  if (call->type == NULL) complete_call(thread, -ENOSYS); /* a filter of the program asks for a tracer */
  else if (!deny_call(thread) && !begin_disk_change(thread)) call->type->perform(thread);
  if (!call->is_retry && !call->is_file_access) charge(thread, CALL_NS);
  call->is_pending = call->is_retry = thread->state == PARKED;
  thread->restart_deadline_ns = NEVER;
  if (call->is_pending) return;
  if (!call->is_in_kernel) {
    release_socket(thread);
    if (thread->state == READY) thread->deadline_ns = NEVER;
    if (call->changes_disk && call->is_emulated) end_disk_change(thread, -EINVAL);
    if ((is_logging_calls() || call->changes_disk) && !call->is_emulated) stop_after_call(thread, NULL);
  }
  if (call->is_file_access && !call->changes_disk) count_file_call(thread);
}

void leave_call(struct thread *thread) {
  struct call *call = &thread->call;
  registers now, regs = call->regs;
  call->is_in_kernel = false;
  if (!trace(PTRACE_GETREGS, thread->tid, 0, &now)) return;
  if (call->changes_disk) end_disk_change(thread, now.rax);
  regs.rax = call->on_leave != NULL ? call->on_leave(thread, now.rax) : (int64_t)now.rax;
  trace(PTRACE_SETREGS, thread->tid, 0, &regs); /* compilers rely on a call leaving its arguments in their registers */
  release_socket(thread);
  if (thread->state != THROTTLED) thread->deadline_ns = NEVER;
  log_call(thread, regs.rax);
}

/* Abandons the call of a thread that has ended, or whose program was replaced. */
void clear_call(struct thread *thread) {
  expect_close();
  unpark(thread);
  release_socket(thread);
  thread->call = (struct call){0};
}
