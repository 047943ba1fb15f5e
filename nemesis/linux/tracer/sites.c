/* The sites of failpoints: before each call with an effect outside its process, the simulator may hold the thread. */
#include "sockets.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#define FRAMES_MAX 10
#define FIXED_CODE_START 0x400000
#define FIXED_CODE_END 0x10000000 /* Go programs lie between these, and keep frame pointers */
#define HELD_SPIN_PAUSE_NS (500 * NS_PER_MS)
#define RELEASED_SPIN_PAUSE_NS (5 * NS_PER_MS)

bool has_sites;

/* Returns what a call does to its file or socket, or NULL if it changes nothing. */
const char *effect_of(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  if ((type->perform == perform_transfer && !type->is_input) || type->perform == perform_sendfile) return "write";
  if (type->perform == perform_fsync || type->perform == perform_syncfs || type->perform == perform_sync) return "sync";
  if (type->perform == perform_msync) return arg(thread, 3) & MS_SYNC ? "sync" : NULL;
  if (type->leave == leave_resize) return type->number == SYS_fallocate ? "allocate" : "truncate";
  if (type->leave == leave_link) return type->old_path != 0 ? "rename" : "link";
  if (type->leave != leave_remove && type->leave != leave_create && type->leave != leave_open) return NULL;
  mode_t mode = named_file(thread).st_mode;
  int flags = type->leave == leave_open ? open_flags(thread) : O_CREAT;
  if (type->leave == leave_remove) return mode != 0 ? "remove" : NULL;
  if (mode == 0) return flags & O_CREAT ? "create" : NULL;
  return S_ISREG(mode) && flags & O_TRUNC ? "truncate" : NULL;
}

/* Python writes its cache of bytecode in some runs only, and a setting in /proc ends with its process. */
static bool add_name(struct site *site, const char *path) {
  size_t size = strlen(site->text);
  snprintf(site->text + size, sizeof site->text - size, "/%.255s", basename(path));
  return strstr(path, "__pycache__") == NULL && strstr(path, "/proc/") != path;
}

static bool add_path(struct site *site, struct thread *thread, position at) {
  char path[PATH_MAX] = "";
  read_string(thread->tid, arg(thread, at), path, sizeof path);
  return add_name(site, path);
}

static bool add_descriptor(struct site *site, struct thread *thread) {
  struct stat file;
  char link[64], path[PATH_MAX] = "";
  int descriptor = arg(thread, 1);
  if (!stat_descriptor(thread, descriptor, &file)) return false;
  if (socket_of(&file) != NULL) {
    site->socket = socket_of(&file)->inode;
    strcpy(site->text, "send");
    return true;
  }
  if (is_log(&file)) {
    strcpy(site->text, "log");
    return true;
  }
  snprintf(link, sizeof link, "/proc/%d/fd/%d", thread->tid, descriptor);
  return (S_ISREG(file.st_mode) || S_ISDIR(file.st_mode)) && readlink(link, path, sizeof path - 1) > 0 &&
         add_name(site, path);
}

/* Adds the files or the socket of a call, and returns whether that makes it a site. */
static bool add_targets(struct site *site, struct thread *thread) {
  const struct call_type *type = thread->call.type;
  char path[PATH_MAX];
  if (type->perform == perform_sync) return true;
  if (type->perform == perform_msync) return first_synced_file(thread, path) && add_name(site, path);
  if (type->old_path != 0) add_path(site, thread, type->old_path);
  return type->path != 0 ? add_path(site, thread, type->path) : add_descriptor(site, thread);
}

static bool is_fixed_code(uint64_t address) { return address >= FIXED_CODE_START && address < FIXED_CODE_END; }

struct frame {
  uint64_t next, caller;
};

/* The rest of one page of a stack, which usually holds several frames. */
struct stack_part {
  uint64_t start, size;
  char bytes[PAGE_SIZE + sizeof(struct frame)];
};

static bool read_next_frame(pid_t tid, struct stack_part *part, struct frame *frame) {
  uint64_t address = frame->next;
  if (part->size == 0 || address - part->start > part->size - sizeof *frame) {
    part->start = address;
    part->size = sizeof *frame + -(address + sizeof *frame) % PAGE_SIZE;
    if (!read_memory(tid, address, part->bytes, part->size)) return false;
  }
  memcpy(frame, part->bytes + (address - part->start), sizeof *frame);
  return true;
}

static uint64_t digest_of_callers(const struct thread *thread) {
  static struct stack_part part;
  struct frame frame = {thread->call.regs.rbp, thread->call.regs.rip};
  uint64_t callers[FRAMES_MAX], count = part.size = 0;
  while (count < FRAMES_MAX && is_fixed_code(frame.caller)) {
    callers[count++] = frame.caller;
    if (!read_next_frame(thread->tid, &part, &frame)) break;
  }
  return count > 2 ? hash(callers, count * sizeof *callers) : 0;
}

/* Before a pending call is performed. Returns whether the thread is held. */
bool hold_at_site(struct thread *thread) {
  struct call *call = &thread->call;
  if (!has_sites || thread->is_visitor || call->has_reported_site ||
      (call->type = find_call_type(call->regs.orig_rax)) == NULL)
    return false;
  call->has_reported_site = true;
  const char *effect = effect_of(thread);
  if (effect == NULL) return false;
  struct site site = {.tid = thread->tid};
  strcpy(site.text, effect);
  if (!add_targets(&site, thread)) return false;
  site.callers = digest_of_callers(thread);
  if (!report_site(&site)) return false;
  send_stack(thread, HELD_THREAD);
  hold(thread);
  end_step();
  return true;
}

/* Stops a thread until the simulator releases it. */
void hold(struct thread *thread) {
  thread->state = THROTTLED;
  thread->deadline_ns = NEVER;
  thread->activity = (struct activity){0};
}

static bool is_held(const struct thread *thread) { return thread->state == THROTTLED && thread->deadline_ns == NEVER; }

/* A thread in a spin wait probably waits for a held one, if there is any. Recognizing its loop again and again would
 * take most of a run's CPU time, so it sleeps until a release. */
void extend_spin_pause(struct thread *spinning) {
  for (int i = 0; i < thread_count; i++) {
    if (!is_held(threads[i]) || threads[i]->pid != spinning->pid) continue;
    throttle(spinning, HELD_SPIN_PAUSE_NS);
    spinning->spin.pause_end_ns = spinning->deadline_ns;
  }
}

void release(pid_t tid) {
  struct thread *thread = tid != 0 ? find_thread(tid) : NULL;
  if (thread == NULL || !is_held(thread)) return;
  thread->state = READY;
  for (int i = 0; i < thread_count; i++)
    if (threads[i]->state == THROTTLED && threads[i]->deadline_ns == threads[i]->spin.pause_end_ns)
      throttle(threads[i], RELEASED_SPIN_PAUSE_NS);
}
