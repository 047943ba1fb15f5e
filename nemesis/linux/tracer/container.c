/* The overlays of a host. If it runs in an image, one on the unpacked image becomes its root. */
#include "virtual_time.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/capability.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <unistd.h>

#define OLD_ROOT "/dev/.host"
/* With xino, all files of the overlay have one device, and keep their inodes across restarts. */
#define OVERLAY "lowerdir=image,upperdir=changes,workdir=work,userxattr,xino=on,index=off,volatile"
#define BIT(name) (1ULL << CAP_##name)
#define DOCKER_CAPABILITIES                                                                                            \
  (BIT(CHOWN) | BIT(DAC_OVERRIDE) | BIT(FOWNER) | BIT(FSETID) | BIT(KILL) | BIT(SETGID) | BIT(SETUID) | BIT(SETPCAP) | \
   BIT(NET_BIND_SERVICE) | BIT(NET_RAW) | BIT(SYS_CHROOT) | BIT(MKNOD) | BIT(AUDIT_WRITE) | BIT(SETFCAP))
#define SYS_MOUNT_SETATTR 442
#define READ_ONLY_ATTRIBUTE 1
#define WITH_SUBMOUNTS 0x8000

bool is_container;
static struct overlay { dev_t device, stable_device; } * overlays;
static size_t overlay_count;

/* Enters the directory, which has the layers that `OVERLAY` names. */
void mount_overlay(const char *directory, const char *target) {
  struct stat changes, mounted;
  if (chdir(directory) != 0 || stat("changes", &changes) != 0 || mount("overlay", target, "overlay", 0, OVERLAY) != 0 ||
      stat(target, &mounted) != 0 || (overlays = reallocarray(overlays, overlay_count + 1, sizeof *overlays)) == NULL)
    fail(is_container ? "mount an image with overlayfs"
                      : "mount a folder of /tmp, /var/tmp or /dev/shm with overlayfs, which needs Linux 5.11");
  overlays[overlay_count++] = (struct overlay){mounted.st_dev, ~changes.st_ino};
}

/* The directory has a link `image`, the directories of `OVERLAY`, an empty `root`, and the container's `dev`. */
void enter_image(const char *directory) {
  mount_overlay(directory, "root");
  if (mount("proc", "root/proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) != 0 ||
      mount("dev", "root/dev", NULL, MS_BIND, NULL) != 0 || syscall(SYS_pivot_root, "root", "root" OLD_ROOT) != 0 ||
      chdir("/") != 0)
    fail("enter an image");
}

/* Each mount of an overlay gets whichever device number is free. */
dev_t lasting_device(dev_t device) {
  for (size_t i = 0; i < overlay_count; i++)
    if (overlays[i].device == device) return overlays[i].stable_device;
  return device;
}

void make_directories(const char *path) {
  char part[PATH_MAX];
  for (const char *end = path; end != NULL; mkdir(part, 0755)) {
    end = strchr(end + 1, '/');
    snprintf(part, sizeof part, "%.*s", end != NULL ? (int)(end - path) : PATH_MAX - 1, path);
  }
}

/* The kernel resolves the target inside the image, so no link there can lead to this machine's files. */
void mount_into_image(const char *source, const char *target) {
  char outside[PATH_MAX], parent[PATH_MAX];
  struct stat status;
  snprintf(outside, sizeof outside, OLD_ROOT "%s", source);
  snprintf(parent, sizeof parent, "%.*s/.", (int)(strrchr(target, '/') - target), target);
  bool is_directory = stat(outside, &status) == 0 && S_ISDIR(status.st_mode);
  make_directories(is_directory ? target : parent);
  if (access(target, F_OK) != 0) close(open(target, O_WRONLY | O_CREAT, 0644));
  mount_over(outside, target);
}

/* The mounts below the root stay writable. */
void make_read_only(const char *path) {
  uint64_t attributes[4] = {READ_ONLY_ATTRIBUTE};
  int flags = strcmp(path, "/") != 0 ? WITH_SUBMOUNTS : 0;
  if (syscall(SYS_MOUNT_SETATTR, AT_FDCWD, path, flags, attributes, sizeof attributes) != 0)
    fail("make a mount read-only, which needs Linux 5.12");
}

/* After this, not even the tracer can undo a mount. */
void detach_machine(void) {
  if (umount2(OLD_ROOT, MNT_DETACH) != 0) fail("hide this machine's files");
  const uint64_t kept = DOCKER_CAPABILITIES | BIT(SYS_PTRACE);
  for (int number = 0; number < 64; number++)
    if (!(kept >> number & 1) && prctl(PR_CAPBSET_DROP, number) != 0 && errno != EINVAL) fail("drop a capability");
  struct __user_cap_header_struct header = {_LINUX_CAPABILITY_VERSION_3, 0};
  struct __user_cap_data_struct sets[2] = {{.effective = (uint32_t)kept, .permitted = (uint32_t)kept}};
  if (syscall(SYS_capset, &header, sets) != 0) fail("drop its capabilities");
}
