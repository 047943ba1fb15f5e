/* Gives the responses of a routing socket the same form on every kernel. Programs read them to find their address.
 *
 * Kernels differ in the attributes that they report, and in how they divide a response into datagrams, each of which
 * costs the program a call. So the tracer reads a whole response, and hands out its oldest attributes in datagrams of
 * its own. The kernel's last datagram stays in the socket until then, so that polls find it readable.
 */
#include "sockets.h"

#include <linux/rtnetlink.h>
#include <string.h>

#define DATAGRAM_BYTES 3072 /* programs offer at least a page */
#define RESPONSE_BYTES 32768
#define LINK_ATTRIBUTES                                                                                                \
  (1 << IFLA_ADDRESS | 1 << IFLA_BROADCAST | 1 << IFLA_IFNAME | 1 << IFLA_MTU | 1 << IFLA_LINK | 1 << IFLA_MASTER |    \
   1 << IFLA_TXQLEN | 1 << IFLA_OPERSTATE | 1 << IFLA_LINKINFO)
#define ADDRESS_ATTRIBUTES (1 << IFA_ADDRESS | 1 << IFA_LOCAL | 1 << IFA_LABEL | 1 << IFA_BROADCAST | 1 << IFA_FLAGS)
#define ROUTE_ATTRIBUTES (((1 << RTA_PROTOINFO) - 1) | 1 << RTA_TABLE)

/* The responses that are being read. A program may abandon one, so the oldest makes room for a new one. */
static struct response {
  ino_t socket; /* 0 in a free slot */
  size_t size, delivered;
  _Alignas(struct nlmsghdr) char bytes[RESPONSE_BYTES];
} responses[16];

static void append(struct response *response, const void *data, size_t size) {
  errno = ENOBUFS;
  if (response->size + NLMSG_ALIGN(size) > RESPONSE_BYTES) fail("list the routes and interfaces");
  memcpy(response->bytes + response->size, data, size);
  response->size += NLMSG_ALIGN(size);
}

static void append_filtered(struct response *response, struct nlmsghdr *message, size_t head_size, uint32_t kept) {
  struct nlmsghdr *copy = (void *)(response->bytes + response->size);
  append(response, message, NLMSG_SPACE(head_size));
  int left = NLMSG_PAYLOAD(message, head_size);
  for (struct rtattr *one = (void *)message + NLMSG_SPACE(head_size); RTA_OK(one, left); one = RTA_NEXT(one, left))
    if (one->rta_type < 32 && kept >> one->rta_type & 1) append(response, one, one->rta_len);
  copy->nlmsg_len = response->bytes + response->size - (char *)copy;
}

/* Returns whether more messages of this response follow. */
static bool append_message(struct response *response, struct nlmsghdr *message) {
  int type = message->nlmsg_type;
  if (type == RTM_NEWLINK) append_filtered(response, message, sizeof(struct ifinfomsg), LINK_ATTRIBUTES);
  else if (type == RTM_NEWADDR) append_filtered(response, message, sizeof(struct ifaddrmsg), ADDRESS_ATTRIBUTES);
  else if (type == RTM_NEWROUTE) append_filtered(response, message, sizeof(struct rtmsg), ROUTE_ATTRIBUTES);
  else append(response, message, message->nlmsg_len);
  return message->nlmsg_flags & NLM_F_MULTI && type != NLMSG_DONE;
}

static void discard_datagram(int copy) { recv(copy, NULL, 0, MSG_DONTWAIT); }

/* Returns NULL if the socket has no input. */
static struct response *find_response(int copy, ino_t socket) {
  static size_t oldest;
  static _Alignas(struct nlmsghdr) char datagram[RESPONSE_BYTES];
  for (struct response *response = responses; response < responses + COUNT(responses); response++)
    if (response->socket == socket) return response;
  struct response *response = NULL;
  for (ssize_t left; (left = recv(copy, datagram, sizeof datagram, MSG_PEEK | MSG_DONTWAIT)) > 0;
       discard_datagram(copy)) {
    if (response == NULL) response = memset(responses + oldest++ % COUNT(responses), 0, sizeof *response);
    response->socket = socket;
    bool continues = false;
    for (struct nlmsghdr *one = (void *)datagram; NLMSG_OK(one, left); one = NLMSG_NEXT(one, left))
      continues = append_message(response, one);
    if (!continues) break;
  }
  return response;
}

/* The end of a list gets a datagram of its own, on which old programs rely. */
static size_t next_datagram_size(const struct response *response) {
  size_t size = 0;
  while (response->delivered + size < response->size) {
    const struct nlmsghdr *next = (const void *)(response->bytes + response->delivered + size);
    if (size > 0 && (next->nlmsg_type == NLMSG_DONE || size + next->nlmsg_len > DATAGRAM_BYTES)) break;
    size += NLMSG_ALIGN(next->nlmsg_len);
  }
  return size;
}

static int64_t deliver(struct thread *thread, int copy, struct response *response) {
  struct buffers buffers;
  int error = find_buffers(thread, &buffers), flags = arg(thread, thread->call.type->flags);
  if (error != 0) return error;
  size_t size = next_datagram_size(response), copied = size < buffers.size ? size : buffers.size;
  if (!copy_buffers(&buffers, 0, response->bytes + response->delivered, copied, true)) return -EFAULT;
  if (!(flags & MSG_PEEK) && (response->delivered += size) == response->size) {
    discard_datagram(copy);
    response->socket = 0;
  }
  struct sockaddr_nl kernel = {.nl_family = AF_NETLINK};
  struct socket_result result = {.flags = copied < size ? MSG_TRUNC : 0, .address = {&kernel, sizeof kernel}};
  error = write_metadata(&buffers, &result);
  return error != 0 ? error : (int64_t)(flags & MSG_TRUNC ? size : copied);
}

static bool has_option(int copy, int option, int expected) {
  int value;
  return getsockopt(copy, SOL_SOCKET, option, &value, &(socklen_t){sizeof value}) == 0 && value == expected;
}

/* Completes a call that reads a routing socket with input; returns false for any other transfer. */
bool receive_routes(struct thread *thread, int copy, const struct stat *file) {
  const struct call_type *type = thread->call.type;
  if (!hides_kernel || !type->is_input || type->layout == MESSAGES || !S_ISSOCK(file->st_mode)) return false;
  if (!has_option(copy, SO_DOMAIN, AF_NETLINK) || !has_option(copy, SO_PROTOCOL, NETLINK_ROUTE)) return false;
  struct response *response = find_response(copy, file->st_ino);
  if (response == NULL) return false;
  count_progress(thread);
  complete_call(thread, deliver(thread, copy, response));
  return true;
}
