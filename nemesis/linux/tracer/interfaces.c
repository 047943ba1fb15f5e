/* The network interfaces of a host. No traffic uses them: they are for programs that look for their own address.
 *
 * eth0 is one end of a veth pair. The other end, eth1, has no address and only gives it a carrier.
 */
#include "virtual_time.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define GATEWAY "10.0.255.254"
#define PREFIX_BITS 16
#define PREFIX6_BITS 64
#define CARRIER_POLL_US 200
#define CARRIER_POLLS_MAX 50000

enum { LOOPBACK = 1, ETH0, ETH1 };

static struct {
  struct nlmsghdr header;
  char body[1024];
} message;

static void *append(const void *data, size_t size) {
  void *end = (char *)&message + message.header.nlmsg_len;
  message.header.nlmsg_len += NLMSG_ALIGN(size);
  return memcpy(end, data, size);
}

static void begin(int type, const void *head, size_t size) {
  memset(&message, 0, sizeof message);
  message.header = (struct nlmsghdr){NLMSG_HDRLEN, type, .nlmsg_flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE};
  append(head, size);
}

static struct rtattr *add(int type, const void *data, size_t size) {
  struct rtattr *attribute = append(&(struct rtattr){RTA_LENGTH(size), type}, sizeof *attribute);
  append(data, size);
  return attribute;
}

/* Makes an attribute contain all that follow it. */
static void extend(struct rtattr *attribute) {
  attribute->rta_len = (char *)&message + message.header.nlmsg_len - (char *)attribute;
}

static bool submit(void) {
  int route = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
  if (send(route, &message, message.header.nlmsg_len, 0) < 0 || recv(route, &message, sizeof message, 0) < 0)
    fail("use netlink");
  close(route);
  struct nlmsgerr response;
  memcpy(&response, message.body, sizeof response);
  return (errno = -response.error) == 0;
}

/* Programs derive identifiers from the hardware address, so it is fixed, and differs between hosts. */
static void add_identity(const char *name, int index, in_addr_t address) {
  unsigned char hardware[6] = {0x02, index};
  memcpy(hardware + 2, &address, sizeof address);
  add(IFLA_IFNAME, name, strlen(name) + 1);
  add(IFLA_ADDRESS, hardware, sizeof hardware);
}

static bool create_pair(in_addr_t address) {
  begin(RTM_NEWLINK, &(struct ifinfomsg){.ifi_index = ETH0}, sizeof(struct ifinfomsg));
  add_identity("eth0", ETH0, address);
  struct rtattr *info = add(IFLA_LINKINFO, "", 0);
  add(IFLA_INFO_KIND, "veth", sizeof "veth");
  struct rtattr *data = add(IFLA_INFO_DATA, "", 0);
  struct rtattr *peer = add(VETH_INFO_PEER, &(struct ifinfomsg){.ifi_index = ETH1}, sizeof(struct ifinfomsg));
  add_identity("eth1", ETH1, address);
  extend(peer);
  extend(data);
  extend(info);
  return submit();
}

static void bring_up(int index) {
  begin(RTM_SETLINK, &(struct ifinfomsg){.ifi_index = index, .ifi_flags = IFF_UP, .ifi_change = IFF_UP},
        sizeof(struct ifinfomsg));
  if (!submit()) fail("bring up a network interface");
}

static int control_interface(unsigned request, struct ifreq *interface) {
  int handle = socket(AF_INET, SOCK_DGRAM, 0), result = ioctl(handle, request, interface) == 0 ? 0 : -errno;
  close(handle);
  return result;
}

/* The kernel notices a carrier in the background. A program must not see the change. */
static void await_carrier(struct ifreq interface) {
  for (int polls = 0; control_interface(SIOCGIFFLAGS, &interface) != 0 || !(interface.ifr_flags & IFF_RUNNING);
       polls++) {
    errno = ETIMEDOUT;
    if (polls == CARRIER_POLLS_MAX) fail("bring up a network interface");
    usleep(CARRIER_POLL_US);
  }
}

static void assign_addresses(int index, in_addr_t address) {
  begin(RTM_NEWADDR, &(struct ifaddrmsg){AF_INET, PREFIX_BITS, .ifa_index = index}, sizeof(struct ifaddrmsg));
  add(IFA_LOCAL, &address, sizeof address);
  add(IFA_BROADCAST, &(in_addr_t){address | htonl(UINT32_MAX >> PREFIX_BITS)}, sizeof address);
  if (!submit()) fail("assign an address in its network namespace");
  unsigned char address6[16] = {0xfd};
  memcpy(address6 + sizeof address6 - sizeof address, &address, sizeof address);
  begin(RTM_NEWADDR, &(struct ifaddrmsg){AF_INET6, PREFIX6_BITS, IFA_F_NODAD, .ifa_index = index},
        sizeof(struct ifaddrmsg));
  add(IFA_LOCAL, address6, sizeof address6);
  submit(); /* the kernel may have no IPv6 */
}

static void add_default_route(void) {
  struct rtmsg route = {AF_INET, .rtm_table = RT_TABLE_MAIN, .rtm_protocol = RTPROT_BOOT, .rtm_type = RTN_UNICAST};
  begin(RTM_NEWROUTE, &route, sizeof route);
  add(RTA_GATEWAY, &(in_addr_t){inet_addr(GATEWAY)}, sizeof(in_addr_t));
  if (!submit()) fail("add a route in its network namespace");
}

/* On a kernel without veth, the loopback interface gets the address. */
void create_interfaces(const char *address) {
  write_setting("/proc/sys/net/ipv6/conf/default/addr_gen_mode", "1"); /* a link-local address would appear later */
  bring_up(LOOPBACK);
  if (!create_pair(inet_addr(address))) return assign_addresses(LOOPBACK, inet_addr(address));
  bring_up(ETH0);
  bring_up(ETH1);
  await_carrier((struct ifreq){.ifr_name = "eth0"});
  await_carrier((struct ifreq){.ifr_name = "eth1"});
  assign_addresses(ETH0, inet_addr(address));
  add_default_route();
}

/* Performs a program's ioctl that needs a real IP socket, and returns its result. */
int query_interface(pid_t tid, unsigned request, uint64_t address) {
  struct ifreq interface;
  if (!read_memory(tid, address, &interface, sizeof interface)) return -EFAULT;
  int result = control_interface(request, &interface);
  return result != 0 || write_memory(tid, address, &interface, sizeof interface) ? result : -EFAULT;
}
