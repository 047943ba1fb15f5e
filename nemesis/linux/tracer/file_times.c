/* The times of files on the virtual clock. See virtual_time.h.
 *
 * The kernel stamps files with the real time. So the tracer notes each change in a table, and replaces the times that
 * stat returns. The table is a file that all hosts of a cluster map, so it outlasts their processes.
 *
 * A file from before the run keeps its real times, by which caches of compiled code are validated. Whatever the harness
 * or the kernel created for the run dates from its start. Reading changes no time, as with the mount option noatime.
 */
#include "virtual_time.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#define SLOTS (1 << 21)
#define FILES_MAX 1000000
#define NEIGHBOURS 32 /* consecutive inodes share a page of the table */

static struct {
  struct timespec real_start, virtual_start;
  uint64_t count;
  struct slot {
    uint64_t device, inode;
    struct file_times times;
  } slots[SLOTS];
} * table;

/* The harness creates the empty file before all other files of the hosts. */
void open_file_times(const char *path) {
  struct stat status;
  int file = open(path, O_RDWR);
  if (file < 0 || fstat(file, &status) != 0 || ftruncate(file, sizeof *table) != 0 ||
      (table = mmap(NULL, sizeof *table, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0)) == MAP_FAILED)
    fail("map the table of file times");
  madvise(table, sizeof *table, MADV_RANDOM); /* the kernel would read ahead in the holes */
  if (status.st_size == 0) table->real_start = status.st_mtim;
  close(file);
}

static struct timespec to_timespec(int64_t time_ns) {
  return (struct timespec){time_ns / NS_PER_S, time_ns % NS_PER_S};
}

void start_file_times(int64_t wall_ns) {
  if (table != NULL && table->virtual_start.tv_sec == 0) table->virtual_start.tv_sec = wall_ns / NS_PER_S;
}

/* Returns the slot of a file, or the free one where it belongs. */
static struct slot *slot_of(const struct stat *file) {
  dev_t device = lasting_device(file->st_dev);
  uint64_t group = (file->st_ino / NEIGHBOURS + device) * 0x9e3779b97f4a7c15 >> 40;
  for (uint64_t at = group * NEIGHBOURS + file->st_ino % NEIGHBOURS;; at += NEIGHBOURS + 1) {
    struct slot *slot = table->slots + at % SLOTS;
    if (slot->device == 0 || (slot->device == device && slot->inode == file->st_ino)) return slot;
  }
}

static bool is_before_run(struct timespec time) {
  if (table == NULL) return true;
  return time.tv_sec != table->real_start.tv_sec ? time.tv_sec < table->real_start.tv_sec
                                                 : time.tv_nsec < table->real_start.tv_nsec;
}

static struct file_times initial_times(const struct stat *file) {
  struct timespec time =
      is_before_run(file->st_mtim) || is_before_run(file->st_ctim) ? file->st_mtim : table->virtual_start;
  return (struct file_times){time, time, time, time};
}

struct file_times times_of(const struct stat *file) {
  const struct slot *slot = is_before_run(file->st_ctim) ? NULL : slot_of(file);
  return slot != NULL && slot->device != 0 ? slot->times : initial_times(file);
}

/* Notes a change at the present time. Returns the file's times, or NULL if it has none. */
struct file_times *stamp_file(const struct stat *file, enum file_change change) {
  if (table == NULL || file->st_mode == 0) return NULL;
  struct slot *slot = slot_of(file);
  if (slot->device == 0) {
    if (++table->count > FILES_MAX) {
      report_unsupported("open to change more than a million files");
      return NULL;
    }
    *slot = (struct slot){lasting_device(file->st_dev), file->st_ino, initial_times(file)};
  }
  struct file_times *times = &slot->times;
  times->changed = to_timespec(clocks->now_ns + clocks->wall_offset_ns);
  if (change >= FILE_CONTENT) times->modified = times->changed;
  if (change == FILE_CREATION) times->accessed = times->created = times->changed;
  return times;
}
