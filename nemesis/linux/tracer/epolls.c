/* epoll on simulated sockets. See sockets.h.
 *
 * In place of a socket, the program's epoll instance gets an eventfd that is readable while the socket has one of the
 * requested events. So the kernel still implements edge triggering, one-shot mode, fairness and nesting. The tracer
 * recognizes such an entry in the results by its data, and puts in the socket's events and the program's data.
 */
#include "sockets.h"

#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>

#define EVENTS_MAX 16384
#define INTERESTS_MAX (1 << 20)
#define TAG 0xc9e3779b97f00000ULL /* the low bits hold the eventfd */
#define MODES (EPOLLET | EPOLLONESHOT | EPOLLEXCLUSIVE)

/* Equal registrations share one interest, because a closed epoll instance drops its entries without notice. */
struct interest {
  struct socket *socket;
  int descriptor; /* the program's */
  struct epoll_event request;
  int eventfd;
  bool is_signalled;
  uint64_t users;
  struct interest *next;
};

static struct interest *by_eventfd[INTERESTS_MAX];

static uint32_t requested(const struct interest *interest, uint32_t events) {
  return events & (interest->request.events | EPOLLERR | EPOLLHUP) & ~SOCKET_FLAGS;
}

static void update(struct interest *interest, uint16_t edges) {
  bool is_ready = requested(interest, interest->socket->state);
  if (is_ready && (!interest->is_signalled || requested(interest, edges))) eventfd_write(interest->eventfd, 1);
  if (!is_ready && interest->is_signalled) eventfd_read(interest->eventfd, &(eventfd_t){0});
  interest->is_signalled = is_ready;
}

void update_interests(struct socket *socket, uint16_t edges) {
  for (struct interest *interest = socket->interests; interest != NULL; interest = interest->next)
    update(interest, edges);
}

static void destroy(struct interest *interest) {
  struct interest **link = &interest->socket->interests;
  while (*link != interest) link = &(*link)->next;
  *link = interest->next;
  by_eventfd[interest->eventfd] = NULL;
  close(interest->eventfd);
  free(interest);
}

void remove_interests(struct socket *socket) {
  while (socket->interests != NULL) destroy(socket->interests);
}

static struct interest *find_or_create(struct socket *socket, int descriptor, struct epoll_event request) {
  struct interest *interest;
  for (interest = socket->interests; interest != NULL; interest = interest->next)
    if (interest->descriptor == descriptor && interest->request.events == request.events &&
        interest->request.data.u64 == request.data.u64)
      return interest;
  int created = eventfd(0, EFD_NONBLOCK);
  if (created < 0 || created >= INTERESTS_MAX || (interest = malloc(sizeof *interest)) == NULL)
    fail("add a socket to epoll");
  *interest = (struct interest){socket, descriptor, request, created, .next = socket->interests};
  update(interest, 0);
  return socket->interests = by_eventfd[created] = interest;
}

static int add(int epoll, struct interest *interest) {
  struct epoll_event entry = {EPOLLIN | (interest->request.events & MODES), {.u64 = TAG | interest->eventfd}};
  if (epoll_ctl(epoll, EPOLL_CTL_ADD, interest->eventfd, &entry) != 0) return -errno;
  interest->users++;
  return 0;
}

static int delete_entry(int epoll, struct socket *socket, int descriptor) {
  for (struct interest *interest = socket->interests; interest != NULL; interest = interest->next) {
    if (interest->descriptor != descriptor || epoll_ctl(epoll, EPOLL_CTL_DEL, interest->eventfd, NULL) != 0) continue;
    if (--interest->users == 0) destroy(interest);
    return 0;
  }
  return -ENOENT;
}

static bool has_entry(int epoll, const struct socket *socket, int descriptor) {
  for (const struct interest *interest = socket->interests; interest != NULL; interest = interest->next) {
    if (interest->descriptor != descriptor) continue;
    if (epoll_ctl(epoll, EPOLL_CTL_ADD, interest->eventfd, &(struct epoll_event){0}) != 0) return errno == EEXIST;
    epoll_ctl(epoll, EPOLL_CTL_DEL, interest->eventfd, NULL);
  }
  return false;
}

static int control_entry(struct thread *thread, int epoll) {
  int operation = arg(thread, 2), descriptor = arg(thread, 3);
  struct socket *socket = thread->call.socket;
  struct epoll_event request;
  if (operation == EPOLL_CTL_DEL) return delete_entry(epoll, socket, descriptor);
  if (!read_memory(thread->tid, arg(thread, 4), &request, sizeof request)) return -EFAULT;
  if (operation != EPOLL_CTL_ADD && (operation != EPOLL_CTL_MOD || request.events & EPOLLEXCLUSIVE)) return -EINVAL;
  if (operation == EPOLL_CTL_ADD && has_entry(epoll, socket, descriptor)) return -EEXIST;
  if (operation == EPOLL_CTL_MOD && delete_entry(epoll, socket, descriptor) != 0) return -ENOENT;
  return add(epoll, find_or_create(socket, descriptor, request));
}

void perform_epoll_ctl(struct thread *thread) {
  thread->call.is_file_access = !find_socket(thread, arg(thread, 3)); /* Go tries to add every file that it opens */
  if (thread->call.is_file_access) return;
  struct duplicate *epoll = share_descriptor(thread, arg(thread, 1));
  complete_call(thread, epoll != NULL ? control_entry(thread, epoll->copy) : -EBADF);
  release_duplicate(epoll);
}

static struct epoll_event events[EVENTS_MAX];

/* Translates the first `count` of `events` into the program's buffer, and returns the result of its call. */
static int return_events(struct thread *thread, int count) {
  int kept = 0;
  for (int i = 0; i < count; i++) {
    uint64_t number = events[i].data.u64 ^ TAG;
    if (number >= INTERESTS_MAX) {
      events[kept++] = events[i];
    } else if (by_eventfd[number] != NULL) {
      const struct interest *interest = by_eventfd[number];
      events[kept++] = (struct epoll_event){requested(interest, interest->socket->state), interest->request.data};
    }
  }
  return write_memory(thread->tid, arg(thread, 2), events, kept * sizeof *events) ? kept : -EFAULT;
}

enum wait await_epoll(struct thread *thread) {
  int space = arg(thread, 3);
  collect_closed_sockets();
  const struct watch *epoll = signalfd_pending(thread) == 0 ? watch(thread, arg(thread, 1), POLLIN) : NULL;
  if (epoll == NULL) return WAIT_IN_KERNEL;
  prepare_to_poll();
  int count = epoll_wait(epoll->duplicate->copy, events, space < EVENTS_MAX ? space : EVENTS_MAX, 0);
  if (count == 0) return park(thread);
  complete_call(thread, count < 0 ? -errno : return_events(thread, count));
  return WAIT_OVER;
}

int64_t leave_epoll(struct thread *thread, int64_t result) {
  if (result <= 0 || result > EVENTS_MAX || !read_memory(thread->tid, arg(thread, 2), events, result * sizeof *events))
    return result;
  return return_events(thread, result);
}
