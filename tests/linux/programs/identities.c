/* Starts as root in an empty directory, makes seeded random calls on users, owners and permissions, and prints each
 * result. Every sequence runs in a child of its own. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#define PICK(array) (array)[rand() % (sizeof(array) / sizeof *(array))]

static const unsigned ids[] = {-1, 0, 70, 70, 71, 72};
static const char *names[] = {"a", "b", "open/a", "open/b", "sticky/a", "sticky/b", "group/a"};
static const mode_t modes[] = {0600, 0640, 0666, 0604, 0400, 0460};
static const int flags[] = {O_RDONLY, O_WRONLY, O_RDWR | O_CREAT, O_WRONLY | O_CREAT | O_EXCL, O_WRONLY | O_TRUNC};

/* Lists the attributes into a buffer of exactly the size that was reported, or one byte less. */
static int list_attributes(const char *name, int missing_bytes) {
  char list[256] = "";
  ssize_t size = llistxattr(name, NULL, 0);
  if (size > 0) size = listxattr(name, list, size - missing_bytes);
  printf(" %zd %s", size, size > 0 ? list : "");
  return size;
}

static int call(int kind) {
  unsigned a = PICK(ids), b = PICK(ids), c = PICK(ids);
  const char *name = PICK(names), *other = PICK(names);
  mode_t mode = PICK(modes);
  int flag = PICK(flags), file;
  printf("%d(%d %d %d %s %s %o %o)", kind, a, b, c, name, other, mode, flag);
  switch (kind) {
  case 0: return setresuid(a, b, c);
  case 1: return setresgid(a, b, c);
  case 2: return setreuid(a, b);
  case 3: return setregid(a, b);
  case 4: return setuid(a);
  case 5: return setgid(a);
  case 6: return setgroups(1, &(gid_t){a + 1});
  case 7: return chown(name, a, b);
  case 8: return chmod(name, mode);
  case 9: return unlink(name);
  case 10: return rename(name, other);
  case 11: return truncate(name, 1);
  case 12: return access(name, W_OK);
  case 20:
  case 21: return setxattr(name, "user.a", "x", 1, 0);
  case 22: return lgetxattr(name, rand() % 2 ? "user.a" : "user.b", NULL, 0);
  case 23: return removexattr(name, "user.a");
  case 24: return list_attributes(name, rand() % 2);
  default: return (file = open(name, flag, mode)) < 0 ? -1 : close(file);
  }
}

static void print_state(void) {
  unsigned id[7] = {0};
  getresuid(id, id + 1, id + 2);
  getresgid(id + 3, id + 4, id + 5);
  getgroups(1, id + 6);
  for (int i = 0; i < 7; i++) printf(" %d", id[i]);
  struct stat file;
  for (size_t i = 0; i < sizeof names / sizeof *names; i++)
    if (stat(names[i], &file) == 0) printf(" %s=%d:%d", names[i], file.st_uid, file.st_gid);
  int pair[2];
  struct ucred peer;
  if (socketpair(AF_UNIX, SOCK_STREAM, 0, pair) != 0 ||
      getsockopt(*pair, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}) != 0)
    exit(1);
  printf(" peer=%d:%d\n", peer.uid, peer.gid);
  close(pair[0]);
  close(pair[1]);
}

static void run_sequence(int seed) {
  char directory[16];
  sprintf(directory, "%d", seed);
  srand(seed);
  if (setgroups(0, NULL) || mkdir(directory, 0755) || chdir(directory) || mkdir("open", 0777) ||
      mkdir("sticky", 01777) || mkdir("group", 0775) || chown("group", 0, 71) || chmod("group", 02775))
    exit(1);
  for (int step = 0; step < 60; step++) {
    int result = call(step < 10 ? 7 + rand() % 10 : rand() % 25);
    printf(" = %d", result < 0 ? errno : 0);
    print_state();
  }
  exit(0);
}

int main(int argc, char **argv) {
  umask(0);
  for (int seed = 1; seed <= atoi(argv[argc - 1]); seed++) {
    if (fork() == 0) run_sequence(seed);
    wait(NULL);
  }
  return 0;
}
