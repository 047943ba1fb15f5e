/* Starting a program under seccomp and ptrace, and access to its memory. Linux on x86-64 only.
 *
 * The vDSO is hidden from the program and from all that it executes, so reading a clock becomes a system call, which a
 * seccomp filter can pass to the tracer. This reaches Go and static programs, which LD_PRELOAD does not.
 */
#pragma once
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/user.h>
#include <time.h>

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define EXIT_CANNOT_TRACE 125
#define EXIT_CANNOT_EXECUTE 127

/* Rules of a seccomp filter. Each one expects the number of the call in the accumulator, and leaves it there unless it
 * decides. A call that no rule decides runs untraced. */
#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)
#define ON_CALL(name, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_##name, 0, 1), RETURN(action)
#define TRACE(name) ON_CALL(name, SECCOMP_RET_TRACE)
#define TRACE_IF(name, argument, mask, comparison, value)                                                              \
  BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_##name, 0, 5), LOAD(args[argument]),                                         \
      BPF_STMT(BPF_ALU | BPF_AND | BPF_K, mask), BPF_JUMP(BPF_JMP | comparison | BPF_K, value, 0, 1),                  \
      RETURN(SECCOMP_RET_TRACE), LOAD(nr)

typedef struct user_regs_struct registers;

/* The clock shim contains these functions, and must not replace those of a program that have the same names. */
#pragma GCC visibility push(hidden)

/* Makes a ptrace request. Returns false if the thread has been killed; any other error ends the tracer. */
#define trace(request, tid, address, data) checked_ptrace(request, "use " #request, tid, address, (uintptr_t)(data))
bool checked_ptrace(int request, const char *action, pid_t tid, uintptr_t address, uintptr_t data);

void install_filter(const struct sock_filter *rules, size_t rule_count);
/* Traces a process with all its future threads and children; they are killed if the tracer ends. */
void attach(pid_t pid, int extra_options);

/* Returns only if the program cannot be executed, and then sets errno. */
void execute(char **argv);
/* Starts the program and returns its process ID. If it cannot be executed, `exec_errno` is not zero when it has ended.
 */
pid_t start_traced(char **argv, void (*prepare)(void), int extra_options);
extern volatile int *exec_errno;

/* Ends this process in the way that `status`, from waitpid, describes. */
_Noreturn void exit_like(int status);
_Noreturn void fail(const char *action);

/* At the exec event: replaces the vDSO with the one at this address, or hides it for 0. Returns the address of the 16
 * random bytes that the kernel gave the program. */
uint64_t prepare_image(pid_t tid, uint64_t vdso);

bool read_memory(pid_t tid, uint64_t address, void *into, size_t size);
bool write_memory(pid_t tid, uint64_t address, const void *from, size_t size);
/* Returns the register of a call's argument. Positions count from 1. */
unsigned long long *argument(registers *regs, int position);

/* At a seccomp stop: skips the call, and lets it return `result`. */
void skip_call(pid_t tid, registers *regs, int64_t result);

/* Writes the output of clock_gettime, gettimeofday or time, and returns the result of that call. */
int64_t write_time(pid_t tid, registers *regs, int64_t time_ns);
bool is_wall_clock(clockid_t clock);

/* clock_skew.c */
void trace_wall_clock(void (*begin)(void));

#pragma GCC visibility pop
