/* The user and the groups of each thread in a container.
 *
 * Without root, a user namespace has only one user. So for the kernel every thread is root, and the tracer emulates
 * the calls that read and change IDs. It does so for root too, so that a run is the same for every user.
 */
#include "calls.h"

#include <stdlib.h>
#include <string.h>

#define UNCHANGED ((uint32_t)-1)

/* The text has the user, the group and any further groups, separated by spaces. */
void parse_identity(char *text, struct identity *identity) {
  uint32_t user = strtoul(text, &text, 10), group = strtoul(text, &text, 10);
  *identity = (struct identity){.user = {user, user, user, user}, .group = {group, group, group, group}};
  while (*text != '\0' && identity->group_count < GROUPS_MAX)
    identity->groups[identity->group_count++] = strtoul(text, &text, 10);
}

void reset_identity_at_exec(struct identity *identity) {
  identity->user.saved = identity->user.files = identity->user.effective;
  identity->group.saved = identity->group.files = identity->group.effective;
  identity->keeps_capabilities = false;
}

bool is_in_group(const struct identity *identity, uint32_t group) {
  for (int i = 0; i < identity->group_count; i++)
    if (identity->groups[i] == group) return true;
  return identity->group.files == group;
}

static struct ids *ids_of(struct thread *thread) {
  return thread->call.type->is_on_group ? &thread->identity.group : &thread->identity.user;
}

static bool is_privileged(const struct thread *thread) {
  return thread->identity.user.effective == 0 || thread->identity.keeps_capabilities;
}

static bool may_take(struct thread *thread, uint32_t id) {
  const struct ids *ids = ids_of(thread);
  return id == UNCHANGED || is_privileged(thread) || id == ids->real || id == ids->effective || id == ids->saved;
}

static void change_ids(struct thread *thread, uint32_t real, uint32_t effective, uint32_t saved) {
  if (!may_take(thread, real) || !may_take(thread, effective) || !may_take(thread, saved))
    return complete_call(thread, -EPERM);
  struct ids *ids = ids_of(thread);
  if (real != UNCHANGED) ids->real = real;
  if (effective != UNCHANGED) ids->effective = effective;
  if (saved != UNCHANGED) ids->saved = saved;
  ids->files = ids->effective;
  complete_call(thread, 0);
}

void perform_getid(struct thread *thread) { complete_call(thread, ids_of(thread)->real); }
void perform_geteid(struct thread *thread) { complete_call(thread, ids_of(thread)->effective); }

void perform_getresid(struct thread *thread) {
  const struct ids *ids = ids_of(thread);
  const uint32_t values[] = {ids->real, ids->effective, ids->saved};
  for (position at = 1; at <= COUNT(values); at++)
    if (!write_memory(thread->tid, arg(thread, at), values + at - 1, sizeof *values))
      return complete_call(thread, -EFAULT);
  complete_call(thread, 0);
}

void perform_setid(struct thread *thread) {
  uint32_t id = arg(thread, 1);
  if (id == UNCHANGED) complete_call(thread, -EINVAL);
  else if (is_privileged(thread)) change_ids(thread, id, id, id);
  else if (id != ids_of(thread)->real && id != ids_of(thread)->saved) complete_call(thread, -EPERM);
  else change_ids(thread, UNCHANGED, id, UNCHANGED);
}

void perform_setreid(struct thread *thread) {
  const struct ids *ids = ids_of(thread);
  uint32_t real = arg(thread, 1), effective = arg(thread, 2);
  if (!is_privileged(thread) && real != UNCHANGED && real != ids->real && real != ids->effective)
    return complete_call(thread, -EPERM);
  bool changes_saved = real != UNCHANGED || (effective != UNCHANGED && effective != ids->real);
  change_ids(thread, real, effective, !changes_saved ? UNCHANGED : effective != UNCHANGED ? effective : ids->effective);
}

void perform_setresid(struct thread *thread) { change_ids(thread, arg(thread, 1), arg(thread, 2), arg(thread, 3)); }

void perform_setfsid(struct thread *thread) {
  uint32_t id = arg(thread, 1), previous = ids_of(thread)->files;
  if (id != UNCHANGED && may_take(thread, id)) ids_of(thread)->files = id;
  complete_call(thread, previous);
}

void perform_getgroups(struct thread *thread) {
  const struct identity *identity = &thread->identity;
  int space = arg(thread, 1), count = identity->group_count;
  if (space == 0) complete_call(thread, count);
  else if (space < count) complete_call(thread, -EINVAL);
  else return_data(thread, arg(thread, 2), identity->groups, count * sizeof *identity->groups, count);
}

void perform_setgroups(struct thread *thread) {
  uint32_t count = arg(thread, 1), groups[GROUPS_MAX];
  if (!is_privileged(thread)) return complete_call(thread, -EPERM);
  if (count > GROUPS_MAX) return reject_call(thread, "setgroups with more than 64 groups");
  if (!read_memory(thread->tid, arg(thread, 2), groups, count * sizeof *groups)) return complete_call(thread, -EFAULT);
  memcpy(thread->identity.groups, groups, count * sizeof *groups);
  thread->identity.group_count = count;
  complete_call(thread, 0);
}

/* Tools such as setpriv change their user first, and then their groups. */
void perform_keepcaps(struct thread *thread) {
  thread->identity.keeps_capabilities = arg(thread, 2) != 0 && is_privileged(thread);
}

/* After getsockopt with SO_PEERCRED, by which PostgreSQL authenticates local users. */
int64_t leave_peer_credentials(struct thread *thread, int64_t result) {
  struct ucred peer;
  if (result != 0 || !read_memory(thread->tid, arg(thread, 4), &peer, sizeof peer)) return result;
  const struct thread *other = find_thread(peer.pid);
  const struct identity *identity = &(other != NULL ? other : thread)->identity;
  peer.uid = identity->user.effective;
  peer.gid = identity->group.effective;
  write_memory(thread->tid, arg(thread, 4), &peer, sizeof peer);
  return result;
}
