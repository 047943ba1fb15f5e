/* Gives each bind mount and overlay of a host a device number of its own.
 *
 * A host's directories are bind mounts of one file system, and a rename or link between two mounts fails with EXDEV.
 * Programs predict that by comparing st_dev. The mounts stay separate, so that data can enter the data directory only
 * through the writes that disk.c reports. A number depends only on the mount point, so it outlasts a restart.
 */
#include "calls.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysmacros.h>

#define MINOR_MIN 0x20000      /* far above the numbers that the kernel gives to file systems without a disk */
#define WANTS_MOUNT_ID 0x1000U /* STATX_MNT_ID of Linux 5.8, and the offset of its field; old headers lack both */
#define MOUNT_ID_OFFSET 0x90

static struct bind_mount {
  uint64_t id;
  dev_t device;
} * mounts;
static size_t mount_count;

void number_bind_mounts(void) {
  FILE *table = fopen("/proc/self/mountinfo", "re");
  if (table == NULL) fail("list its mounts");
  char *source, *target;
  unsigned id, high, low;
  while (fscanf(table, "%u %*s %u:%u %ms %ms%*[^\n]", &id, &high, &low, &source, &target) == 5) {
    bool is_overlay = lasting_device(makedev(high, low)) != makedev(high, low);
    if ((is_overlay || strcmp(source, "/") != 0) && strcmp(target, "/") != 0) {
      uint32_t digest = 0;
      for (const char *letter = target; *letter != '\0'; letter++) digest = digest * 257 + *letter;
      if ((mounts = reallocarray(mounts, mount_count + 1, sizeof *mounts)) == NULL) fail("list its mounts");
      mounts[mount_count++] = (struct bind_mount){id, makedev(0, MINOR_MIN + digest % (MINOR_MIN - 1))};
    }
    free(source);
    free(target);
  }
  fclose(table);
}

/* Returns the device that the program sees for the file that its stat call has found. */
dev_t visible_device(struct thread *thread, const struct stat *file) {
  struct location at = locate(thread);
  struct statx found;
  int flags = S_ISLNK(file->st_mode) && !at.is_descriptor ? AT_SYMLINK_NOFOLLOW : 0;
  if (statx(AT_FDCWD, at.path, flags, STATX_INO | WANTS_MOUNT_ID, &found) != 0 || found.stx_ino != file->st_ino ||
      !(found.stx_mask & WANTS_MOUNT_ID))
    return file->st_dev;
  for (size_t i = 0; i < mount_count; i++)
    if (memcmp(&mounts[i].id, (char *)&found + MOUNT_ID_OFFSET, sizeof mounts[i].id) == 0) return mounts[i].device;
  return file->st_dev;
}
