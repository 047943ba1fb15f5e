/* An LD_PRELOAD shim that makes a process's disk slow, failing, full or stalled, or crashes the process at a chosen point.
 *   SPLITBRAIN_DISK_FILE  a file with a `struct rule`. It is mapped, so a change takes effect at the next call.
 *   SPLITBRAIN_DISK_DIR   only files below this directory are affected: its real path, without a final slash.
 *
 * Faults affect fsync, fdatasync, msync, fallocate, write, writev, pwrite, pwritev and pwritev2. A write with O_SYNC, O_DSYNC,
 * RWF_SYNC or RWF_DSYNC counts as a write and a sync. sync and syncfs are logged, and never fail. A failed sync has synced
 * nothing. A full disk stores what fits of a write, and fails it if nothing does. While the disk is stalled, calls block.
 * The same file counts how often each fault took effect.
 *
 * If SPLITBRAIN_DISK_SYNCED names a file, the shim logs there ("notes") all that is needed to undo unsynced changes, with
 * one line for each event:
 *   c INODE                     the file was created
 *   w INODE PLACE LENGTH OLD NS LENGTH bytes were written at the offset PLACE, over OLD: in hex, or zN for N zeros.
 *                               LENGTH is 0 if OLD was truncated away. NS is the monotonic time.
 *   s INODE SIZE MTIME          it was synced at this size, so its earlier lines are durable; MTIME is in nanoseconds
 *   m INODE                     it was mapped for writing, so its writes and syncs cannot be followed
 *   o INODE                     it was opened with O_SYNC or O_DSYNC
 *   d INODE                     this directory was synced
 *   u CALL                      the process uses this call, which can sync any file without a line
 * A lying sync reports success, does nothing and adds no line.
 *
 * A crash point kills the process (SIGKILL) once: before a sync, after one, or when it renames a file below the directory,
 * which is how programs finish a snapshot that they have written under a temporary name.
 *
 * A shim needs no privileges, can change during a run and counts its effects. strace fixes its errors at startup and stops
 * the process at each call; a small tmpfs has no fsync; the FUSE disk, which has none of the limits below, needs /dev/fuse.
 *
 * Limits: programs that do not call the C library for these (static binaries, Go, io_uring) and memory-mapped files see a
 * healthy disk. Unsynced data survives the death of the process in the kernel's cache, so power.py discards it afterwards,
 * using the notes. Renames and removals are not undone.
 */
#define _GNU_SOURCE
#include <aio.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define MILLION 1000000u
#define BLOCK_BYTES 4096

struct rule {
  uint32_t sync_delay_us;         /* each sync takes this much longer */
  uint32_t sync_error_per_million;  /* this share of syncs fails with EIO */
  uint32_t write_error_per_million; /* this share of writes fails */
  uint16_t stalled;                 /* calls block while this is not 0 */
  uint16_t short_writes;            /* whether a failing write stores what fits */
  uint32_t crash;                   /* the armed crash point; see below */
  uint32_t lying_per_million;       /* this share of syncs reports success without syncing */
  uint64_t struck[6];               /* counts of effects: delay, sync error, write error, stalled, crash, lie */
};

enum { BEFORE_SYNC = 1, AFTER_SYNC = 2, SNAPSHOT = 3 };
enum { DELAY, SYNC_ERROR, WRITE_ERROR, STALLED, CRASH, LIE };
#define LIES -1

static struct rule healthy;
static volatile struct rule *rule = &healthy;
static int is_writable;
static int synced_log = -1;
static const char *directory;
static size_t directory_length;

__attribute__((constructor)) static void begin(void) {
  const char *path = getenv("SPLITBRAIN_DISK_FILE");
  directory = getenv("SPLITBRAIN_DISK_DIR");
  if (path == NULL || directory == NULL) return;
  /* Programs that show their status in `ps`, such as PostgreSQL and Redis, overwrite their environment. */
  directory = strdup(directory);
  if (directory == NULL) return;
  directory_length = strlen(directory);
  const char *synced_path = getenv("SPLITBRAIN_DISK_SYNCED");
  if (synced_path != NULL) synced_log = open(synced_path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
  int file = open(path, O_RDWR | O_CLOEXEC);
  /* If the file is read-only, effects are not counted. */
  int rights = PROT_READ | (file >= 0 ? PROT_WRITE : 0);
  if (file < 0) file = open(path, O_RDONLY | O_CLOEXEC);
  if (file < 0) return;
  void *map = mmap(NULL, sizeof(struct rule), rights, MAP_SHARED, file, 0);
  close(file);
  if (map == MAP_FAILED) return;
  rule = map;
  is_writable = (rights & PROT_WRITE) != 0;
}

static void count(int what) {
  if (is_writable) __sync_fetch_and_add(&rule->struck[what], 1);
}

static void crash_at(uint32_t point) {
  if (rule->crash != point) return;
  count(CRASH);
  if (is_writable) rule->crash = 0;
  kill(getpid(), SIGKILL);
  for (;;) pause();
}

static void wait_while_stalled(void) {
  if (rule->stalled == 0) return;
  count(STALLED);
  struct timespec rest = {0, 5000000};
  while (rule->stalled != 0) nanosleep(&rest, NULL);
}

/* Whether the descriptor is a file below the directory. Costs one readlink, and only while a fault is active. */
static int is_concerned(int descriptor) {
  char link[32], path[PATH_MAX];
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
  ssize_t length = readlink(link, path, sizeof path);
  return directory != NULL && length > (ssize_t)directory_length &&
         memcmp(path, directory, directory_length) == 0 && path[directory_length] == '/';
}

static int happens(uint32_t per_million) {
  static _Thread_local uint64_t state;
  if (state == 0) { /* splitmix64, each thread and process its own sequence */
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    state = (uint64_t)now.tv_nsec ^ ((uint64_t)getpid() << 32) ^ (uint64_t)(uintptr_t)&state;
  }
  uint64_t mixed = (state += 0x9E3779B97F4A7C15u);
  mixed = (mixed ^ (mixed >> 30)) * 0xBF58476D1CE4E5B9u;
  mixed = (mixed ^ (mixed >> 27)) * 0x94D049BB133111EBu;
  return (mixed ^ (mixed >> 31)) % MILLION < per_million;
}

/* Applies the faults to a sync. Returns 0, the error with which it must fail, or LIES. */
static int sync_trouble(int descriptor) {
  uint32_t delay_us = rule->sync_delay_us, errors = rule->sync_error_per_million;
  uint32_t lies = rule->lying_per_million;
  if (delay_us == 0 && errors == 0 && rule->stalled == 0 && rule->crash == 0 && lies == 0) return 0;
  if (!is_concerned(descriptor)) return 0;
  crash_at(BEFORE_SYNC);
  wait_while_stalled();
  if (delay_us != 0) {
    count(DELAY);
    struct timespec rest = {delay_us / MILLION, (long)(delay_us % MILLION) * 1000};
    while (nanosleep(&rest, &rest) != 0 && errno == EINTR) {}
  }
  if (lies != 0 && happens(lies)) {
    count(LIE);
    return LIES;
  }
  if (!happens(errors)) return 0;
  count(SYNC_ERROR);
  return EIO;
}

/* Appends a line to the notes, bypassing our own wrapper of write. If that fails, a power loss discards less. */
static void note(const char *line, size_t size) {
  if (syscall(SYS_write, synced_log, line, size) < 0) return;
}

static long long nanoseconds(struct timespec time) { return (long long)time.tv_sec * 1000000000 + time.tv_nsec; }

static int is_noted(int descriptor) { return synced_log >= 0 && is_concerned(descriptor); }

/* Notes that `length` bytes are about to be written at an offset, with the old bytes, up to `end`, that they replace. */
static void note_change(int descriptor, const struct stat *file, off_t place, size_t length, off_t end) {
  size_t size = end > place ? (size_t)(end - place) : 0, got = 0;
  char *line = malloc(2 * size + 128), *old = malloc(size + 1), link[32];
  if (line != NULL && old != NULL) {
    if (size > 0) {
      /* The descriptor itself may be for writing only. */
      snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
      int reader = (int)syscall(SYS_openat, AT_FDCWD, link, O_RDONLY | O_CLOEXEC);
      ssize_t part = 1;
      while (reader >= 0 && got < size && (part = pread(reader, old + got, size - got, place + (off_t)got)) > 0)
        got += (size_t)part;
      if (reader >= 0) close(reader);
    }
    size_t zeros = 0;
    while (zeros < got && old[zeros] == 0) zeros++;
    int head = snprintf(line, 90, "w %llu %lld %zu ", (unsigned long long)file->st_ino, (long long)place, length);
    if (zeros == got) {
      head += snprintf(line + head, 24, "z%zu", got);
    } else {
      for (size_t i = 0; i < got; i++, head += 2) {
        line[head] = "0123456789abcdef"[(unsigned char)old[i] >> 4];
        line[head + 1] = "0123456789abcdef"[old[i] & 15];
      }
    }
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now); /* bypasses the clock shim */
    head += snprintf(line + head, 24, " %lld\n", nanoseconds(now));
    note(line, (size_t)head);
  }
  free(line);
  free(old);
}

/* Notes a write before it happens; a negative offset means the descriptor's current position. */
static void note_write(int descriptor, off_t place, size_t length) {
  struct stat file;
  if (length == 0 || !is_noted(descriptor) || fstat(descriptor, &file) != 0 || !S_ISREG(file.st_mode)) return;
  if (place < 0) {
    int flags = fcntl(descriptor, F_GETFL);
    place = flags >= 0 && (flags & O_APPEND) ? file.st_size : lseek(descriptor, 0, SEEK_CUR);
    if (place < 0) return;
  }
  off_t end = place + (off_t)length;
  note_change(descriptor, &file, place, length, end < file.st_size ? end : file.st_size);
}

/* Notes a truncation before it happens. */
static void note_cut(int descriptor, off_t size) {
  struct stat file;
  if (!is_noted(descriptor) || fstat(descriptor, &file) != 0 || size >= file.st_size) return;
  note_change(descriptor, &file, size, 0, file.st_size);
}

static size_t total(const struct iovec *parts, int count) {
  size_t length = 0;
  for (int i = 0; i < count; i++) length += parts[i].iov_len;
  return length;
}

static void note_synced(const struct stat *file) {
  char line[96];
  int size = S_ISDIR(file->st_mode) ? snprintf(line, sizeof line, "d %llu\n", (unsigned long long)file->st_ino)
                                    : snprintf(line, sizeof line, "s %llu %lld %lld\n", (unsigned long long)file->st_ino,
                                               (long long)file->st_size, nanoseconds(file->st_mtim));
  note(line, (size_t)size);
}

static int note_entry(const char *path, const struct stat *file, int kind, struct FTW *position) {
  (void)path, (void)position;
  if (kind == FTW_F) note_synced(file);
  return 0;
}

static void note_all_synced(void) {
  if (synced_log >= 0) nftw(directory, note_entry, 16, FTW_PHYS);
}

static void note_unseen(const char *call) {
  static int is_done;
  char line[48];
  if (synced_log < 0 || is_done) return;
  note(line, (size_t)snprintf(line, sizeof line, "u %s\n", call));
  is_done = 1;
}

/* Notes a sync that succeeded, and returns its result. */
static int synced(int descriptor, int result) {
  struct stat file;
  if (result == 0 && synced_log >= 0 && fstat(descriptor, &file) == 0 &&
      (S_ISDIR(file.st_mode) || is_concerned(descriptor))) {
    off_t size = file.st_size;
    note_synced(&file);
    /* That line may have overtaken the line of another thread's later sync. */
    if (fstat(descriptor, &file) == 0 && file.st_size != size) note_synced(&file);
  }
  if (rule->crash == AFTER_SYNC && result == 0 && is_concerned(descriptor)) crash_at(AFTER_SYNC);
  return result;
}

/* Adds a line that names only a file. */
static void note_file(char what, int descriptor) {
  struct stat file;
  char line[48];
  if (!is_noted(descriptor) || fstat(descriptor, &file) != 0) return;
  note(line, (size_t)snprintf(line, sizeof line, "%c %llu\n", what, (unsigned long long)file.st_ino));
}

/* Opens a file, and notes whether that creates or truncates it. */
static int open_noted(int directory_fd, const char *path, int flags, mode_t mode) {
  int was_there = synced_log < 0 || syscall(SYS_faccessat, directory_fd, path, F_OK) == 0;
  int cuts = synced_log >= 0 && was_there && (flags & O_TRUNC) && (flags & O_ACCMODE) != O_RDONLY;
  int descriptor = (int)syscall(SYS_openat, directory_fd, path, cuts ? flags & ~O_TRUNC : flags, mode);
  if (descriptor < 0) return descriptor;
  if (cuts) {
    note_cut(descriptor, 0);
    if (syscall(SYS_ftruncate, descriptor, 0) != 0 && errno != EINVAL) {
      int error = errno;
      close(descriptor);
      errno = error;
      return -1;
    }
  }
  if (!was_there) note_file('c', descriptor);
  if (flags & O_DSYNC) note_file('o', descriptor);
  return descriptor;
}

/* Applies the faults to a change of a file, and returns whether a write error affects it. */
static int has_write_error(int descriptor, int needs_space) {
  uint32_t errors = needs_space ? rule->write_error_per_million : 0;
  if ((errors == 0 && rule->stalled == 0) || !is_concerned(descriptor)) return 0;
  wait_while_stalled();
  if (errors == 0 || !happens(errors)) return 0;
  count(WRITE_ERROR);
  return 1;
}

/* Returns 0 for a healthy write, or else a short count or a negative errno: see `faulty_write` in crash_model.py. */
static ssize_t write_trouble(int descriptor, off_t place, size_t length) {
  struct stat file;
  if (!has_write_error(descriptor, 1)) return 0;
  if (fstat(descriptor, &file) != 0) return -ENOSPC;
  if (fcntl(descriptor, F_GETFL) & O_APPEND) place = file.st_size;
  if (place < 0) place = lseek(descriptor, 0, SEEK_CUR);
  if (place + (off_t)length <= file.st_size) return -EIO; /* an overwrite needs no space */
  for (off_t block = rule->short_writes ? BLOCK_BYTES : 0; block > 0; block /= 2) {
    off_t boundary = (place + (off_t)length - 1) / block * block;
    if (boundary >= place && boundary >= file.st_size) return boundary > place ? boundary - place : -ENOSPC;
  }
  return -ENOSPC;
}

/* Copies the parts that hold the first `size` bytes of a vector, and returns their number. */
static int cut_parts(const struct iovec *parts, size_t size, struct iovec *cut) {
  int count = 0;
  for (; size > 0; size -= cut[count++].iov_len) {
    cut[count] = parts[count];
    if (cut[count].iov_len > size) cut[count].iov_len = size;
  }
  return count;
}

/* Returns the result of a write, after the sync that its flags or those of its descriptor imply. O_SYNC includes O_DSYNC. */
static ssize_t written(int descriptor, int flags, ssize_t result) {
  int is_watched = synced_log >= 0 || rule->sync_delay_us || rule->sync_error_per_million || rule->crash;
  if (result <= 0 || !is_watched) return result;
  if (!(flags & (RWF_SYNC | RWF_DSYNC)) && !(fcntl(descriptor, F_GETFL) & O_DSYNC)) return result;
  int error = sync_trouble(descriptor);
  if (error == 0) synced(descriptor, 0);
  if (error <= 0) return result;
  errno = error;
  return -1;
}

/* Whether a path is a file below the directory, as the program names it. */
static int is_below(const char *path) {
  char real[PATH_MAX];
  return directory != NULL && realpath(path, real) != NULL && strncmp(real, directory, directory_length) == 0 &&
         real[directory_length] == '/';
}

static void renaming(const char *path) {
  if (rule->crash == SNAPSHOT && is_below(path)) crash_at(SNAPSHOT);
}

/* The body of a wrapper: inject the fault if there is one, or else call the C library. */
#define FIND(name)                                                            \
  static __typeof__(&name) real_##name;                                       \
  if (!real_##name) real_##name = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

#define BEGIN_WRITE(name, place)                                              \
  FIND(name);                                                                 \
  ssize_t fitting = write_trouble(fd, place, size);                           \
  if (fitting < 0) { errno = (int)-fitting; return -1; }                      \
  if (fitting > 0) size = (size_t)fitting;                                    \
  if (synced_log >= 0) note_write(fd, place, size)

/* For a wrapper with the parameters `fd` and `size`. */
#define WRITE_STAND_IN(name, place, ...)                                      \
  BEGIN_WRITE(name, place);                                                   \
  return written(fd, 0, real_##name(__VA_ARGS__))

/* For a wrapper with the parameters `fd`, `parts` and `count`. */
#define VECTOR_STAND_IN(name, flags, place, ...)                              \
  size_t size = total(parts, count);                                          \
  BEGIN_WRITE(name, place);                                                   \
  struct iovec cut[fitting > 0 ? count : 1];                                  \
  if (fitting > 0) { count = cut_parts(parts, size, cut); parts = cut; }      \
  return written(fd, flags, real_##name(__VA_ARGS__))

#define SYNC_STAND_IN(name, fd)                                               \
  FIND(name);                                                                 \
  int error = sync_trouble(fd);                                               \
  if (error == LIES) return 0;                                                \
  if (error != 0) { errno = error; return -1; }                               \
  return synced(fd, real_##name(fd))

int fsync(int fd) { SYNC_STAND_IN(fsync, fd); }

int fdatasync(int fd) { SYNC_STAND_IN(fdatasync, fd); }

/* Applies the faults to the sync of a mapped file, and notes it. Returns 0 or an error. */
static int sync_mapped(const char *path) {
  /* Closing any other kind of descriptor would release the process's locks on the file. */
  int fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_PATH | O_CLOEXEC);
  if (fd < 0) return 0;
  int error = sync_trouble(fd);
  if (error == 0) synced(fd, 0);
  close(fd);
  return error == LIES ? 0 : error;
}

/* With the headers of glibc 2.38, sscanf becomes a symbol that the older glibc of a user's image lacks. */
int sscanf_c99(const char *text, const char *format, ...) __asm__("__isoc99_sscanf");

/* Linux syncs the mappings with the flag "sh": the shared ones whose descriptor was open for writing. */
int msync(void *address, size_t size, int flags) {
  FIND(msync);
  int result = real_msync(address, size, flags), error = 0, is_in_range = 0;
  FILE *mappings = result == 0 && size > 0 && (flags & MS_SYNC) ? fopen("/proc/self/smaps", "re") : NULL;
  if (mappings == NULL) return result;
  char line[PATH_MAX + 128], path[PATH_MAX];
  while (error == 0 && fgets(line, sizeof line, mappings) != NULL) {
    unsigned long start, end;
    int fields = sscanf_c99(line, "%lx-%lx %*s %*s %*s %*s %4095[^\n]", &start, &end, path);
    if (fields >= 2 && start >= (uintptr_t)address + size) break;
    if (fields >= 2) is_in_range = fields == 3 && end > (uintptr_t)address;
    else if (is_in_range && strncmp(line, "VmFlags:", 8) == 0 && strstr(line, " sh ") != NULL) error = sync_mapped(path);
  }
  fclose(mappings);
  if (error == 0) return 0;
  errno = error;
  return -1;
}

void sync(void) {
  FIND(sync);
  real_sync();
  note_all_synced();
}

int syncfs(int fd) {
  FIND(syncfs);
  struct stat file, data;
  int result = real_syncfs(fd);
  if (result == 0 && synced_log >= 0 && fstat(fd, &file) == 0 && stat(directory, &data) == 0 && file.st_dev == data.st_dev)
    note_all_synced();
  return result;
}

int aio_fsync(int operation, struct aiocb *request) {
  FIND(aio_fsync);
  note_unseen("aio_fsync");
  return real_aio_fsync(operation, request);
}

int aio_fsync64(int operation, struct aiocb64 *request) {
  FIND(aio_fsync64);
  note_unseen("aio_fsync");
  return real_aio_fsync64(operation, request);
}

#ifdef __x86_64__
/* Without dlsym, which may allocate: allocators call this while they start. */
long syscall(long number, ...) {
  long arguments[6], result;
  va_list rest;
  va_start(rest, number);
  for (int i = 0; i < 6; i++) arguments[i] = va_arg(rest, long);
  va_end(rest);
  switch (number) {
    case SYS_fsync: return fsync((int)arguments[0]);
    case SYS_fdatasync: return fdatasync((int)arguments[0]);
    case SYS_syncfs: return syncfs((int)arguments[0]);
    case SYS_msync: return msync((void *)arguments[0], (size_t)arguments[1], (int)arguments[2]);
    case SYS_fallocate: return fallocate((int)arguments[0], (int)arguments[1], arguments[2], arguments[3]);
    case SYS_sync: sync(); return 0;
    case SYS_pwritev2: note_unseen("syscall(SYS_pwritev2)"); break;
    case SYS_io_submit: note_unseen("io_submit"); break;
#ifdef SYS_io_uring_enter
    case SYS_io_uring_enter: note_unseen("io_uring_enter"); break;
#endif
  }
  register long r10 __asm__("r10") = arguments[3], r8 __asm__("r8") = arguments[4], r9 __asm__("r9") = arguments[5];
  __asm__ volatile("syscall"
                   : "=a"(result)
                   : "a"(number), "D"(arguments[0]), "S"(arguments[1]), "d"(arguments[2]), "r"(r10), "r"(r8), "r"(r9)
                   : "rcx", "r11", "memory");
  if (result >= 0 || result < -4095) return result;
  errno = (int)-result;
  return -1;
}
#endif

int rename(const char *from, const char *to) {
  FIND(rename);
  renaming(from);
  return real_rename(from, to);
}

int renameat(int from_directory, const char *from, int to_directory, const char *to) {
  FIND(renameat);
  renaming(from);
  return real_renameat(from_directory, from, to_directory, to);
}

ssize_t write(int fd, const void *data, size_t size) { WRITE_STAND_IN(write, -1, fd, data, size); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
  VECTOR_STAND_IN(writev, 0, -1, fd, parts, count);
}

ssize_t pwrite(int fd, const void *data, size_t size, off_t place) {
  WRITE_STAND_IN(pwrite, place, fd, data, size, place);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t place) {
  WRITE_STAND_IN(pwrite64, place, fd, data, size, place);
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t place) {
  VECTOR_STAND_IN(pwritev, 0, place, fd, parts, count, place);
}

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t place) {
  VECTOR_STAND_IN(pwritev64, 0, place, fd, parts, count, place);
}

ssize_t pwritev64v2(int fd, const struct iovec *parts, int count, off64_t place, int flags) {
  struct stat file;
  off64_t start = (flags & RWF_APPEND) && fstat(fd, &file) == 0 ? file.st_size : place;
  VECTOR_STAND_IN(pwritev64v2, flags, start, fd, parts, count, place, flags);
}

ssize_t pwritev2(int fd, const struct iovec *parts, int count, off_t place, int flags) {
  return pwritev64v2(fd, parts, count, place, flags);
}

int ftruncate(int fd, off_t size) {
  FIND(ftruncate);
  note_cut(fd, size);
  return real_ftruncate(fd, size);
}

int ftruncate64(int fd, off64_t size) {
  FIND(ftruncate64);
  note_cut(fd, size);
  return real_ftruncate64(fd, size);
}

/* A hole or a zeroed range is a write of zeros. Moving blocks makes the file durable, as in fuse/journal.py. */
int fallocate64(int fd, int mode, off64_t place, off64_t length) {
  FIND(fallocate64);
  struct stat file;
  if (has_write_error(fd, !(mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_COLLAPSE_RANGE)))) {
    errno = ENOSPC;
    return -1;
  }
  int zeroes = (mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE)) && place >= 0 && length > 0;
  if (zeroes && fstat(fd, &file) == 0 && place < file.st_size)
    note_write(fd, place, (size_t)(length < file.st_size - place ? length : file.st_size - place));
  int result = real_fallocate64(fd, mode, place, length);
  int has_moved = result == 0 && (mode & (FALLOC_FL_COLLAPSE_RANGE | FALLOC_FL_INSERT_RANGE));
  if (has_moved && is_noted(fd) && fstat(fd, &file) == 0) note_synced(&file);
  return result;
}

int fallocate(int fd, int mode, off_t place, off_t length) { return fallocate64(fd, mode, place, length); }

int posix_fallocate64(int fd, off64_t place, off64_t length) {
  FIND(posix_fallocate64);
  return has_write_error(fd, 1) ? ENOSPC : real_posix_fallocate64(fd, place, length);
}

int posix_fallocate(int fd, off_t place, off_t length) { return posix_fallocate64(fd, place, length); }

/* A stream opens and writes inside the C library: only its creation and its syncs are seen. */
#define FOPEN_STAND_IN(name)                                                  \
  FIND(name);                                                                 \
  int was_there = synced_log < 0 || access(path, F_OK) == 0;                  \
  FILE *stream = real_##name(path, mode);                                     \
  if (stream != NULL && !was_there) note_file('c', fileno(stream));           \
  return stream

FILE *fopen(const char *path, const char *mode) { FOPEN_STAND_IN(fopen); }

FILE *fopen64(const char *path, const char *mode) { FOPEN_STAND_IN(fopen64); }

/* Without dlsym, which may allocate: allocators call this while they start. */
void *mmap64(void *address, size_t size, int rights, int flags, int fd, off64_t place) {
  if (fd >= 0 && (flags & MAP_SHARED) && (rights & PROT_WRITE)) note_file('m', fd);
#ifdef SYS_mmap2
  return (void *)syscall(SYS_mmap2, address, size, rights, flags, fd, (long)(place / 4096));
#else
  return (void *)syscall(SYS_mmap, address, size, rights, flags, fd, place);
#endif
}

void *mmap(void *address, size_t size, int rights, int flags, int fd, off_t place) {
  return mmap64(address, size, rights, flags, fd, place);
}

/* The mode argument is present only if the call may create a file. */
#define OPEN_STAND_IN(directory_fd, path, flags, large)                       \
  mode_t mode = 0;                                                            \
  if (((flags) & O_CREAT) || ((flags) & O_TMPFILE) == O_TMPFILE) {            \
    va_list rest;                                                             \
    va_start(rest, flags);                                                    \
    mode = (mode_t)va_arg(rest, int);                                         \
    va_end(rest);                                                             \
  }                                                                           \
  return open_noted(directory_fd, path, (flags) | (large), mode)

int open(const char *path, int flags, ...) { OPEN_STAND_IN(AT_FDCWD, path, flags, 0); }

int open64(const char *path, int flags, ...) { OPEN_STAND_IN(AT_FDCWD, path, flags, O_LARGEFILE); }

int openat(int directory_fd, const char *path, int flags, ...) { OPEN_STAND_IN(directory_fd, path, flags, 0); }

int openat64(int directory_fd, const char *path, int flags, ...) {
  OPEN_STAND_IN(directory_fd, path, flags, O_LARGEFILE);
}
