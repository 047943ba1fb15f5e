/* The tracer's duplicates of the program's descriptors. See virtual_time.h.
 *
 * Duplicating and identifying a descriptor takes three calls, and a server polls dozens of them for each message. So
 * on a host, where every close is traced, the duplicate is cached until the program closes its own.
 */
#include "sockets.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>

#define SLOTS 256
#define PROCESS_STRIDE 37

static struct slot {
  pid_t pid;
  unsigned descriptor;
  struct duplicate *duplicate; /* NULL in a free slot */
} cache[SLOTS];

/* Returns a duplicate that the caller must close, or -1. That needs Linux 5.6, and containers may forbid it. */
int copy_descriptor(struct thread *thread, int descriptor) {
  if (thread->pid_fd < 0 && (thread->pid_fd = syscall(SYS_pidfd_open, thread->pid, 0)) < 0) return -1;
  int copy = syscall(SYS_pidfd_getfd, thread->pid_fd, descriptor, 0);
  if (copy >= 0 || errno != ESRCH) return copy;
  close(thread->pid_fd); /* the main thread has ended; Linux 6.9 can open any other */
  thread->pid_fd = syscall(SYS_pidfd_open, thread->tid, O_EXCL /* PIDFD_THREAD */);
  return syscall(SYS_pidfd_getfd, thread->pid_fd, descriptor, 0);
}

void release_duplicate(struct duplicate *duplicate) {
  if (duplicate == NULL || --duplicate->users > 0) return;
  close(duplicate->copy);
  if (S_ISSOCK(duplicate->file.st_mode)) expect_close();
  free(duplicate);
}

static void evict(struct slot *slot) {
  release_duplicate(slot->duplicate);
  *slot = (struct slot){0};
}

/* Returns a shared duplicate that the caller must release; or returns NULL and sets errno. */
struct duplicate *share_descriptor(struct thread *thread, unsigned descriptor) {
  struct slot *slot = cache + (descriptor + PROCESS_STRIDE * thread->pid) % SLOTS;
  if (slot->pid != thread->pid || slot->descriptor != descriptor) {
    int copy = copy_descriptor(thread, descriptor);
    if (copy < 0) return NULL;
    struct duplicate *duplicate = malloc(sizeof *duplicate);
    if (duplicate == NULL) fail("watch more descriptors");
    *duplicate = (struct duplicate){.copy = copy, .users = 1};
    fstat(copy, &duplicate->file);
    if (!is_host) return duplicate;
    evict(slot);
    *slot = (struct slot){thread->pid, descriptor, duplicate};
  }
  slot->duplicate->users++;
  return slot->duplicate;
}

/* Gives the status that the file had when the tracer first saw this descriptor. */
bool stat_descriptor(struct thread *thread, int descriptor, struct stat *status) {
  struct duplicate *duplicate = share_descriptor(thread, descriptor);
  if (duplicate != NULL) {
    *status = duplicate->file;
    release_duplicate(duplicate);
    return true;
  }
  char path[64];
  snprintf(path, sizeof path, "/proc/%d/fd/%d", thread->tid, descriptor);
  return stat(path, status) == 0;
}

/* At the exit or exec of a process. */
void evict_descriptors_of(pid_t pid) {
  for (struct slot *slot = cache; slot < cache + SLOTS; slot++)
    if (slot->pid == pid) evict(slot);
}

/* Just before the kernel performs a call that closes descriptors. Processes may share a table, so all are affected. */
void evict_closing_descriptors(struct thread *thread) {
  unsigned number = thread->call.type->number;
  unsigned first = arg(thread, number == SYS_dup2 || number == SYS_dup3 ? 2 : 1);
  unsigned last = number == SYS_close_range ? arg(thread, 2) : first;
  for (struct slot *slot = cache; slot < cache + SLOTS; slot++)
    if (slot->descriptor >= first && slot->descriptor <= last) evict(slot);
  thread->call.closes_descriptors = false;
  expect_close();
}
