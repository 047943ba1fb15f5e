/* The owners of files in a container, and the permissions that follow from them. See identities.c.
 *
 * For the kernel, root owns every file and may do anything. So the owner is kept in an extended attribute, which
 * survives renames and the overlay's copies. A file without one, such as a link, a socket or a file of a bind mount,
 * belongs to whichever thread asks. Programs never see the attribute, or they would copy it with the file.
 */
#include "calls.h"

#include <fcntl.h>
#include <libgen.h>
#include <string.h>
#include <sys/xattr.h>

#define ATTRIBUTE "user.splitbrain.owner" /* as in harness/addons/virtual/images/tree.py */
#define UNCHANGED ((uint32_t)-1)

static bool has_attribute(mode_t mode) { return S_ISREG(mode) || S_ISDIR(mode); }

struct owner owner_of(const struct thread *thread, const char *path, mode_t mode) {
  struct owner owner;
  if (has_attribute(mode) && getxattr(path, ATTRIBUTE, &owner, sizeof owner) == sizeof owner) return owner;
  return (struct owner){thread->identity.user.files, thread->identity.group.files};
}

static struct stat parent_of(struct location *at) {
  struct location file = *at;
  strcpy(at->path, dirname(file.path));
  struct stat directory;
  return stat(at->path, &directory) == 0 ? directory : (struct stat){0};
}

/* For a file that a thread has just created. */
void assign_owner(const struct thread *thread, struct location at) {
  if (!is_container) return;
  struct owner owner = {thread->identity.user.files, thread->identity.group.files};
  struct location parent = at;
  if (parent_of(&parent).st_mode & S_ISGID) owner.group = owner_of(thread, parent.path, S_IFDIR).group;
  lsetxattr(at.path, ATTRIBUTE, &owner, sizeof owner, 0);
}

static struct owner requested_owner(struct thread *thread, struct owner owner) {
  uint32_t user = arg(thread, thread->call.type->data), group = arg(thread, thread->call.type->data + 1);
  return (struct owner){user != UNCHANGED ? user : owner.user, group != UNCHANGED ? group : owner.group};
}

static int64_t leave_chown(struct thread *thread, int64_t result) {
  if (result != 0) return result;
  struct location at = locate(thread);
  mode_t mode = named_file(thread).st_mode;
  struct owner owner = requested_owner(thread, owner_of(thread, at.path, mode));
  if (has_attribute(mode) && setxattr(at.path, ATTRIBUTE, &owner, sizeof owner, 0) != 0 && errno == ENOTSUP)
    report_unsupported("chown on a file system without extended attributes");
  return leave_chmod(thread, result);
}

/* The kernel changes nothing, but reports the errors. */
void perform_chown(struct thread *thread) {
  if (!is_container) return perform_on_file(thread);
  replace_arg(thread, thread->call.type->data, UNCHANGED);
  replace_arg(thread, thread->call.type->data + 1, UNCHANGED);
  thread->call.is_file_access = true;
  stop_after_call(thread, leave_chown);
}

/* -- permissions; each function returns 0 or an error, and leaves a missing file to the kernel -------------------- */

static int check_mode(const struct thread *thread, const char *path, mode_t mode, int wanted) {
  struct owner owner = owner_of(thread, path, mode);
  int shift = owner.user == thread->identity.user.files ? 6 : is_in_group(&thread->identity, owner.group) ? 3 : 0;
  return has_attribute(mode) && wanted & ~(mode >> shift) & S_IRWXO ? EACCES : 0;
}

/* For a call that adds, replaces or removes a name. */
static int check_name(const struct thread *thread, struct location at) {
  struct location parent = at;
  struct stat file, directory = parent_of(&parent);
  uint32_t user = thread->identity.user.files;
  int error = check_mode(thread, parent.path, directory.st_mode, W_OK | X_OK);
  if (error != 0 || !(directory.st_mode & S_ISVTX) || lstat(at.path, &file) != 0) return error;
  bool is_own = owner_of(thread, at.path, file.st_mode).user == user;
  return is_own || owner_of(thread, parent.path, directory.st_mode).user == user ? 0 : EPERM;
}

static int check_open(struct thread *thread, struct location at, mode_t mode) {
  static const int wanted[] = {R_OK, W_OK, R_OK | W_OK, R_OK | W_OK};
  int flags = open_flags(thread);
  if (flags & O_PATH || (mode != 0 && flags & O_CREAT && flags & O_EXCL)) return 0;
  if (mode == 0) return flags & O_CREAT ? check_name(thread, at) : 0;
  return check_mode(thread, at.path, mode, wanted[flags & O_ACCMODE] | (flags & O_TRUNC ? W_OK : 0));
}

static int check_status_change(struct thread *thread, struct location at, mode_t mode) {
  struct owner owner = owner_of(thread, at.path, mode);
  struct owner wanted = owner;
  if (thread->call.type->perform == perform_chown) {
    struct owner given = requested_owner(thread, (struct owner){UNCHANGED, UNCHANGED});
    if (given.user == UNCHANGED && given.group == UNCHANGED) return 0;
    wanted = requested_owner(thread, owner);
  }
  bool is_allowed = owner.user == thread->identity.user.files && wanted.user == owner.user &&
                    (wanted.group == owner.group || is_in_group(&thread->identity, wanted.group));
  return mode == 0 || is_allowed ? 0 : EPERM;
}

static int check_rename(struct thread *thread, struct location at) {
  struct location old = locate_argument(thread, thread->call.type->old_directory, thread->call.type->old_path);
  struct stat source, target;
  if (lstat(old.path, &source) != 0 || (lstat(at.path, &target) == 0 && source.st_ino == target.st_ino)) return 0;
  int error = check_name(thread, old);
  return error != 0 ? error : check_name(thread, at);
}

static int check_call(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  struct location at = locate(thread);
  mode_t mode = named_file(thread).st_mode;
  if (type->leave == leave_open) return check_open(thread, at, mode);
  if (type->leave == leave_chmod) return check_status_change(thread, at, mode);
  if (type->leave == leave_resize) return type->path != 0 ? check_mode(thread, at.path, mode, W_OK) : 0;
  if (type->leave == leave_create) return mode == 0 ? check_name(thread, at) : 0;
  if (type->leave == leave_remove) return mode != 0 ? check_name(thread, at) : 0;
  if (type->leave != leave_link) return 0;
  return type->old_path != 0 ? check_rename(thread, at) : mode == 0 ? check_name(thread, at) : 0;
}

/* Before a call is performed. Returns whether it has failed. */
bool deny_call(struct thread *thread) {
  const struct call_type *type = thread->call.type;
  bool is_on_file = type->perform != perform_access && (type->path != 0 || type->directory != 0) &&
                    type->leave != leave_stat && type->leave != leave_statx;
  int error = thread->identity.user.files != 0 && is_on_file ? check_call(thread) : 0;
  if (error == 0) return false;
  thread->call.is_file_access = true;
  complete_call(thread, -error);
  return true;
}

/* It checks with the real IDs, unless it is told otherwise. */
void perform_access(struct thread *thread) {
  struct thread caller = *thread;
  if (!(arg(thread, thread->call.type->flags) & AT_EACCESS)) {
    caller.identity.user.files = caller.identity.user.real;
    caller.identity.group.files = caller.identity.group.real;
  }
  int wanted = arg(thread, thread->call.type->data);
  thread->call.is_file_access = true;
  if (caller.identity.user.files != 0 &&
      check_mode(&caller, locate(thread).path, named_file(thread).st_mode, wanted) != 0)
    complete_call(thread, -EACCES);
}

/* -- extended attributes ------------------------------------------------------------------------------------------ */

static bool has_prefix(const char *text, const char *prefix) { return strncmp(text, prefix, strlen(prefix)) == 0; }

/* The rules of xattr(7). `wanted` is R_OK or W_OK; `hidden_error` is the result for the owner's attribute. */
static int check_attribute(struct thread *thread, int wanted, int hidden_error) {
  char name[XATTR_NAME_MAX + 1] = "";
  read_string(thread->tid, arg(thread, 2), name, sizeof name);
  mode_t mode = named_file(thread).st_mode;
  if (!has_attribute(mode)) return 0;
  if (strcmp(name, ATTRIBUTE) == 0) return hidden_error;
  if (thread->identity.user.files == 0) return 0;
  struct location at = locate(thread);
  bool is_own = owner_of(thread, at.path, mode).user == thread->identity.user.files;
  bool is_user_attribute = has_prefix(name, "user.");
  bool needs_owner = is_user_attribute ? S_ISDIR(mode) && mode & S_ISVTX : has_prefix(name, "system.posix_acl_");
  if (wanted == W_OK && (has_prefix(name, "security.") || (needs_owner && !is_own))) return EPERM;
  return is_user_attribute ? check_mode(thread, at.path, mode, wanted) : 0;
}

static int64_t leave_attribute_change(struct thread *thread, int64_t result) {
  return result < 0 ? result : leave_chmod(thread, result);
}

static void perform_on_attribute(struct thread *thread, int wanted, int hidden_error) {
  int error = check_attribute(thread, wanted, hidden_error);
  thread->call.is_file_access = true;
  if (error != 0) complete_call(thread, -error);
  else if (wanted == W_OK) stop_after_call(thread, leave_attribute_change);
}

void perform_getxattr(struct thread *thread) { perform_on_attribute(thread, R_OK, ENODATA); }
void perform_setxattr(struct thread *thread) { perform_on_attribute(thread, W_OK, EPERM); }
void perform_removexattr(struct thread *thread) { perform_on_attribute(thread, W_OK, ENODATA); }

static int64_t leave_listxattr(struct thread *thread, int64_t result) {
  static char names[XATTR_LIST_MAX];
  if (result <= 0) return result;
  ssize_t size = (thread->call.type->is_on_link ? llistxattr : listxattr)(locate(thread).path, names, sizeof names);
  if (size < 0) return -errno;
  char *name = names;
  while (name < names + size && strcmp(name, ATTRIBUTE) != 0) name += strlen(name) + 1;
  if (name < names + size) {
    size -= sizeof ATTRIBUTE;
    memmove(name, name + sizeof ATTRIBUTE, names + size - name);
  }
  uint64_t space = arg(thread, 3);
  if (space == 0 || size == 0) return size;
  if (space < (uint64_t)size) return -ERANGE;
  return write_memory(thread->tid, arg(thread, 2), names, size) ? size : -EFAULT;
}

/* The kernel only measures the list and reports the errors, since the program has no space for the hidden name. */
void perform_listxattr(struct thread *thread) {
  replace_arg(thread, 3, 0);
  thread->call.is_file_access = true;
  stop_after_call(thread, leave_listxattr);
}
