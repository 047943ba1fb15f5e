/* The namespaces of a host in a virtual cluster. They give it the same process IDs, paths and name in every run, and a
 * network stack without any route, so that nothing that escapes sockets.c can reach the real network. */
#include "virtual_time.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <net/if.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define NAMESPACES (CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET | CLONE_NEWIPC | CLONE_NEWUTS)
#define STACK_BYTES (8 << 20)
#define FILES_MAX 16384

static void write_setting(const char *path, const char *text) {
  int file = open(path, O_WRONLY);
  if (file < 0 || write(file, text, strlen(text)) < 0) fail("set up a user namespace");
  close(file);
}

static void create_namespaces(void) {
  if (unshare(NAMESPACES) == 0) return;
  char users[32], groups[32];
  snprintf(users, sizeof users, "0 %u 1", geteuid());
  snprintf(groups, sizeof groups, "0 %u 1", getegid());
  if (unshare(CLONE_NEWUSER | NAMESPACES) != 0) fail("create a user namespace");
  write_setting("/proc/self/setgroups", "deny");
  write_setting("/proc/self/uid_map", users);
  write_setting("/proc/self/gid_map", groups);
}

/* No traffic uses this interface. It is for programs that list the addresses of their machine. */
static void assign_address(const char *address) {
  struct ifreq loopback = {.ifr_name = "lo", .ifr_flags = IFF_UP}, alias = {.ifr_name = "lo:0"};
  struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr = {inet_addr(address)}};
  memcpy(&alias.ifr_addr, &own, sizeof own);
  int handle = socket(AF_INET, SOCK_DGRAM, 0);
  if (ioctl(handle, SIOCSIFFLAGS, &loopback) != 0 || ioctl(handle, SIOCSIFADDR, &alias) != 0)
    fail("assign an address in its network namespace");
  close(handle);
}

/* What a process inherits from the user's shell would change its memory layout and its calls. */
static void reset_inherited_state(void) {
  setrlimit(RLIMIT_STACK, &(struct rlimit){STACK_BYTES, RLIM_INFINITY});
  setrlimit(RLIMIT_NOFILE, &(struct rlimit){FILES_MAX, FILES_MAX});
  umask(022);
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, NULL);
  for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
}

/* Returns in a child that is process 1 of the new namespaces; the caller ends with it. */
void become_host(const char *name, const char *address) {
  create_namespaces();
  reset_inherited_state();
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
  assign_address(address);
}

void mount_over(const char *source, const char *target) {
  if (mount(source, target, NULL, MS_BIND | MS_REC, NULL) != 0) fail("mount a file in its namespace");
}
