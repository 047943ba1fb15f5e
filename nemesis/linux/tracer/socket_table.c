/* The simulated sockets of a host, from their creation to their last close. See sockets.h. */
#include "sockets.h"

#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/un.h>

#define BUCKETS 4096
#define SOCKETS_MAX 65536

static const struct sockaddr_un listener_name = {AF_UNIX, "\0splitbrain"}; /* in the host's network namespace */
static struct socket *buckets[BUCKETS];
static int listener, hangups, socket_count, lingering_count;
static bool may_have_closed;

void open_socket_table(void) {
  listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  hangups = epoll_create1(EPOLL_CLOEXEC);
  if (hangups < 0 || bind(listener, (const void *)&listener_name, sizeof listener_name) != 0 ||
      listen(listener, 1) != 0)
    fail("prepare simulated sockets");
}

static struct socket **link_of(uint32_t inode) {
  struct socket **link = buckets + inode % BUCKETS;
  while (*link != NULL && (*link)->inode != inode) link = &(*link)->next;
  return link;
}

/* Makes a new Unix socket of the program a placeholder. */
struct socket *add_socket(struct thread *thread, int descriptor) {
  static uint64_t serial;
  struct duplicate *placeholder = share_descriptor(thread, descriptor);
  if (placeholder == NULL) fail("reach a socket with pidfd_getfd, which needs Linux 5.6");
  struct socket *socket = malloc(sizeof *socket);
  errno = EMFILE;
  if (socket == NULL || ++socket_count > SOCKETS_MAX ||
      connect(placeholder->copy, (const void *)&listener_name, sizeof listener_name) != 0)
    fail("follow more sockets");
  *socket =
      (struct socket){.inode = placeholder->file.st_ino, .serial = serial++, .our_end = accept(listener, NULL, NULL)};
  release_duplicate(placeholder);
  if (socket->our_end < 0 ||
      epoll_ctl(hangups, EPOLL_CTL_ADD, socket->our_end, &(struct epoll_event){.data.ptr = socket}) != 0)
    fail("follow more sockets");
  return *link_of(socket->inode) = socket;
}

struct socket *socket_of(const struct stat *file) {
  return S_ISSOCK(file->st_mode) ? *link_of(file->st_ino) : NULL;
}

/* Makes a socket that of the thread's call, which takes over the duplicate. Earlier closes take effect first. */
void hold_socket(struct thread *thread, struct duplicate *duplicate) {
  thread->call.socket = socket_of(&duplicate->file);
  thread->call.duplicate = duplicate;
  collect_closed_sockets();
}

/* Returns whether a descriptor is a simulated socket, and if so holds it. */
bool find_socket(struct thread *thread, int descriptor) {
  if (thread->call.socket != NULL) return true;
  struct duplicate *duplicate = socket_count > 0 ? share_descriptor(thread, descriptor) : NULL;
  if (duplicate != NULL && socket_of(&duplicate->file) != NULL) hold_socket(thread, duplicate);
  else release_duplicate(duplicate);
  return thread->call.socket != NULL;
}

void release_socket(struct thread *thread) {
  if (thread->call.socket != NULL) release_duplicate(thread->call.duplicate);
  thread->call.socket = NULL;
}

static void set_state(struct socket *socket, uint32_t state) {
  lingering_count += !!(state & SOCKET_LINGERS) - !!(socket->state & SOCKET_LINGERS);
  socket->state = state;
}

static void set_preview(struct socket *socket, const char *preview, size_t size) {
  if ((socket->unread_size = size) == 0) return;
  if ((socket->preview = realloc(socket->preview, size)) == NULL) fail("follow more sockets");
  socket->unread = memcpy(socket->preview, preview, size);
}

/* The only change of a closed socket is the end of its lingering. */
void apply_change(const struct socket_change *change, const char *preview) {
  struct socket *socket = *link_of(change->inode);
  if (socket != NULL) {
    set_state(socket, change->state);
    set_preview(socket, preview, change->preview_size);
    update_interests(socket, change->edges);
  }
  for (int i = 0; i < thread_count && change->edges != 0; i++) {
    struct thread *thread = threads[i];
    if (socket != NULL && thread->call.socket == socket && thread->state == PARKED) unpark(thread);
    if (thread->call.lingering == change->inode && thread->state == THROTTLED) throttle(thread, 0);
  }
}

static void remove_socket(struct socket *socket) {
  uint32_t inode = socket->inode;
  bool can_defer = socket->state & SOCKET_IS_REMOTE && !(socket->state & SOCKET_LINGERS);
  *link_of(inode) = socket->next;
  socket_count--;
  set_state(socket, 0);
  remove_interests(socket);
  close(socket->our_end);
  free(socket->preview);
  free(socket);
  if (can_defer && defer_call(inode, (struct socket_call){.operation = CLOSE})) return;
  int64_t linger_ns = call_simulator(inode, (struct socket_call){.operation = CLOSE}).timeout_ns;
  for (int i = 0; i < thread_count && linger_ns > 0; i++)
    if (threads[i]->call.lingering == inode) throttle(threads[i], linger_ns);
}

static int by_serial(const void *left, const void *right) {
  const struct socket *first = ((const struct epoll_event *)left)->data.ptr;
  const struct socket *second = ((const struct epoll_event *)right)->data.ptr;
  return (first->serial > second->serial) - (first->serial < second->serial);
}

/* Notes that a socket may be losing its last descriptor. */
void expect_close(void) { may_have_closed = true; }

void perform_closing(struct thread *thread) { thread->call.is_file_access = thread->call.closes_descriptors = true; }

/* Reports the sockets without any descriptor to the simulator. Dying processes close theirs in no fixed order. */
void collect_closed_sockets(void) {
  static struct epoll_event closed[SOCKETS_MAX];
  int count = socket_count > 0 && may_have_closed ? epoll_wait(hangups, closed, SOCKETS_MAX, 0) : 0;
  may_have_closed = false;
  if (count > 1) qsort(closed, count, sizeof *closed, by_serial);
  for (int i = 0; i < count; i++) remove_socket(closed[i].data.ptr);
}

static int64_t linger(struct thread *thread, int64_t result) {
  collect_closed_sockets();
  if (thread->state != THROTTLED) thread->call.lingering = 0;
  return result;
}

void perform_close(struct thread *thread) {
  struct call *call = &thread->call;
  collect_closed_sockets();
  call->is_file_access = lingering_count == 0 || !find_socket(thread, arg(thread, 1));
  call->closes_descriptors = true;
  if (call->is_file_access) return;
  call->lingering = call->socket->inode;
  release_socket(thread);
  stop_after_call(thread, linger);
}
