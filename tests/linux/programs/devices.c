/* Prints each pair of the given directories for which st_dev does not predict the result of link and rename. */
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

static dev_t device(int directory, const char *name, int flags) {
  struct stat plain;
  struct statx extended;
  assert(fstatat(directory, name, &plain, flags) == 0 && statx(directory, name, flags, STATX_TYPE, &extended) == 0);
  assert(plain.st_dev == makedev(extended.stx_dev_major, extended.stx_dev_minor));
  return plain.st_dev;
}

int main(int count, char **paths) {
  for (int i = 1; i < count; i++) {
    for (int j = 1; j < count; j++) {
      int from = open(paths[i], O_RDONLY), to = open(paths[j], O_RDONLY), file = openat(from, "a", O_CREAT, 0600);
      dev_t source = device(AT_FDCWD, paths[i], 0);
      assert(symlinkat("/", from, "s") == 0 && device(from, "s", AT_SYMLINK_NOFOLLOW) == source);
      assert(device(from, "a", 0) == source);
      int is_same = source == device(to, "", AT_EMPTY_PATH);
      if ((linkat(from, "a", to, "b", 0) == 0) != is_same || (renameat(from, "a", to, "c") == 0) != is_same)
        printf("%s %s\n", paths[i], paths[j]);
      unlinkat(from, "a", 0), unlinkat(from, "s", 0), unlinkat(to, "b", 0), unlinkat(to, "c", 0);
      char alias[32];
      snprintf(alias, sizeof alias, "/dev/fd/%d", file);
      assert(device(file, "", AT_EMPTY_PATH) == source && device(AT_FDCWD, alias, 0) == source);
    }
  }
  puts("end");
}
