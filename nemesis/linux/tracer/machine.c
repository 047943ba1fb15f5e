/* What a program learns about its machine: CPUs, memory, disks and randomness. See virtual_time.h. */
#include "calls.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <sys/statfs.h>
#include <sys/sysinfo.h>
#include <sys/utsname.h>

/* Runtimes size their caches by these, so they must be the same on every machine. */
#define MEMORY_BYTES (8ULL << 30)
#define DISK_BYTES (64ULL << 30)
#define GETRANDOM_FLAGS 0x7

void perform_getrandom(struct thread *thread) {
  uint64_t output = arg(thread, 1), size = arg(thread, 2);
  unsigned flags = arg(thread, 3);
  if (flags & ~GETRANDOM_FLAGS) return complete_call(thread, -EINVAL);
  complete_call(thread, write_random(thread->tid, output, size) ? (int64_t)size : -EFAULT);
}

static struct thread *named_thread(struct thread *caller) {
  pid_t tid = arg(caller, 1);
  return tid == 0 ? caller : find_thread(real_pid(tid));
}

void perform_getaffinity(struct thread *thread) {
  const struct thread *target = named_thread(thread);
  unsigned size = arg(thread, 2);
  uint64_t output = arg(thread, 3);
  if (size == 0 || size % sizeof target->affinity != 0) return complete_call(thread, -EINVAL);
  if (target == NULL) return complete_call(thread, -ESRCH);
  return_data(thread, output, &target->affinity, sizeof target->affinity, sizeof target->affinity);
}

void perform_setaffinity(struct thread *thread) {
  struct thread *target = named_thread(thread);
  unsigned size = arg(thread, 2);
  uint64_t input = arg(thread, 3);
  uint8_t first_cpus = 0;
  if (size > 0 && !read_memory(thread->tid, input, &first_cpus, 1)) return complete_call(thread, -EFAULT);
  if (target == NULL) return complete_call(thread, -ESRCH);
  if (!(first_cpus & ALL_CPUS)) return complete_call(thread, -EINVAL);
  target->affinity = first_cpus & ALL_CPUS;
  complete_call(thread, 0);
}

void perform_getcpu(struct thread *thread) {
  uint64_t cpu = arg(thread, 1), node = arg(thread, 2);
  if (cpu != 0) write_memory(thread->tid, cpu, &(unsigned){__builtin_ctzll(thread->affinity)}, sizeof(unsigned));
  if (node != 0) write_memory(thread->tid, node, &(unsigned){0}, sizeof(unsigned));
  complete_call(thread, 0);
}

void perform_sysinfo(struct thread *thread) {
  static struct sysinfo machine = {.totalram = MEMORY_BYTES, .freeram = MEMORY_BYTES / 2, .procs = 1, .mem_unit = 1};
  machine.uptime = clocks->now_ns / NS_PER_S;
  return_data(thread, arg(thread, 1), &machine, sizeof machine, 0);
}

/* The release is that of `LAST_KNOWN_CALL`, as in harness/addons/virtual/file_view.py. */
void perform_uname(struct thread *thread) {
  struct utsname kernel = {"Linux", "", "5.15.0", "#1 SMP", "x86_64", "(none)"};
  gethostname(kernel.nodename, sizeof kernel.nodename);
  return_data(thread, arg(thread, 1), &kernel, sizeof kernel, 0);
}

static int64_t replace_disk_usage(struct thread *thread, int64_t result) {
  uint64_t output = arg(thread, 2);
  struct statfs disk;
  if (result != 0 || !read_memory(thread->tid, output, &disk, sizeof disk) || disk.f_bsize <= 0) return result;
  if (hides_kernel) disk.f_bsize = disk.f_frsize = PAGE_SIZE;
  disk.f_blocks = disk.f_files = DISK_BYTES / disk.f_bsize;
  disk.f_bfree = disk.f_bavail = disk.f_ffree = disk.f_blocks / 2;
  write_memory(thread->tid, output, &disk, sizeof disk);
  return result;
}

void perform_statfs(struct thread *thread) { stop_after_call(thread, replace_disk_usage); }

static bool lists_control_groups(int copy, const struct stat *file) {
  if (file->st_size != 0) return false;
  char link[64], path[64] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", copy);
  return readlink(link, path, sizeof path - 1) > 0 && fnmatch("/proc/*/cgroup", path, 0) == 0;
}

/* Completes a read of /proc/PID/cgroup, which no mount can replace; returns false for any other transfer. */
bool read_control_groups(struct thread *thread, int copy, const struct stat *file) {
  static char text[] = "0::/\n";
  const struct call_type *type = thread->call.type;
  struct buffers buffers;
  if (!hides_kernel || !type->is_input || type->offset != 0 || !lists_control_groups(copy, file)) return false;
  if (find_buffers(thread, &buffers) != 0) return false;
  size_t start = lseek(copy, 0, SEEK_CUR);
  size_t size = start < sizeof text ? sizeof text - 1 - start : 0;
  if (size > buffers.size) size = buffers.size;
  bool is_copied = size == 0 || copy_buffers(&buffers, 0, text + start, size, true);
  if (is_copied) lseek(copy, size, SEEK_CUR);
  complete_call(thread, is_copied ? (int64_t)size : -EFAULT);
  return true;
}

/* -- files in /proc that differ at each reading; the simulator mounts ordinary files over them ----------------------
 */

static void write_uptime(int file) { dprintf(file, "%1$.2f %1$.2f\n", (double)clocks->now_ns / NS_PER_S); }

static void write_uuid(int file) {
  uint64_t high = draw_entropy(), low = draw_entropy();
  dprintf(file, "%08lx-%04lx-4%03lx-8%03lx-%012lx\n", high >> 32, high >> 16 & 0xffff, high & 0xfff, low & 0xfff,
          low >> 16);
}

static struct generated_file {
  const char *path;
  void (*write)(int file);
  struct stat status;
} generated[] = {
    {.path = "/proc/uptime", .write = write_uptime},
    {.path = "/proc/sys/kernel/random/uuid", .write = write_uuid},
};

void find_generated_files(void) {
  for (size_t i = 0; i < COUNT(generated); i++) stat(generated[i].path, &generated[i].status);
}

/* Before a read from a regular file. */
void refresh_generated_file(const struct stat *file, int copy) {
  for (const struct generated_file *one = generated; one < generated + COUNT(generated); one++) {
    if (file->st_ino != one->status.st_ino || file->st_dev != one->status.st_dev || lseek(copy, 0, SEEK_CUR) != 0)
      continue;
    int output = open(one->path, O_WRONLY);
    if (output < 0) fail("update a file in /proc");
    one->write(output);
    close(output);
  }
}
