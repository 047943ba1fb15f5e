/* The namespaces of a host in a virtual cluster. They give it the same process IDs, paths and name in every run, and a
 * network stack that leads nowhere, so that nothing that escapes sockets.c can reach the real network. */
#include "virtual_time.h"

#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define NAMESPACES (CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET | CLONE_NEWIPC | CLONE_NEWUTS)

bool write_setting(const char *path, const char *text) {
  int file = open(path, O_WRONLY);
  if (file < 0) return false;
  bool is_written = write(file, text, strlen(text)) >= 0;
  close(file);
  return is_written;
}

static void create_namespaces(void) {
  if (!is_container && unshare(NAMESPACES) == 0) return;
  char users[32], groups[32];
  snprintf(users, sizeof users, "0 %u 1", geteuid());
  snprintf(groups, sizeof groups, "0 %u 1", getegid());
  if (unshare(CLONE_NEWUSER | NAMESPACES) != 0) fail("create a user namespace");
  if (!write_setting("/proc/self/setgroups", "deny") || !write_setting("/proc/self/uid_map", users) ||
      !write_setting("/proc/self/gid_map", groups))
    fail("set up a user namespace");
}

/* Returns in a child that is process 1 of the new namespaces; the caller ends with it. */
void become_host(const char *name, const char *address, const char *last_pid) {
  create_namespaces();
  pid_t child = fork();
  if (child < 0) fail("fork");
  if (child > 0) {
    int status = 0;
    waitpid(child, &status, 0);
    exit_like(status);
  }
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  if (mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0 ||
      mount("proc", "/proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) != 0)
    fail("mount /proc in its namespace");
  if (sethostname(name, strlen(name)) != 0) fail("set the host name in its namespace");
  if (!write_setting("/proc/sys/kernel/ns_last_pid", last_pid)) fail("choose the process IDs in its namespace");
  create_interfaces(address);
}

void mount_over(const char *source, const char *target) {
  if (mount(source, target, NULL, MS_BIND | MS_REC, NULL) == 0) return;
  int error = errno;
  char action[256];
  snprintf(action, sizeof action, "mount %s in its namespace", target);
  errno = error;
  fail(action);
}
