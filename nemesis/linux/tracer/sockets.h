/* The TCP and UDP sockets of a host. See virtual_time.h.
 *
 * The simulator implements the protocols and holds all data; the tracer moves arguments and results, and does the
 * waiting. The program's descriptor is a placeholder, a Unix socket that carries nothing. So the kernel still handles
 * dup, fork, exec and descriptor passing, and the tracer's end hangs up when the last descriptor is closed.
 *
 * Every message from the simulator lists the sockets whose state has changed. That lets the tracer answer poll, select
 * and epoll by itself.
 *
 * A switch to the simulator costs more than all the rest of a call. So the tracer itself completes a call whose
 * result follows from that state, such as a short send on a steady socket, or a receive of input that it has a copy of.
 * It reports those with an effect in order, with its next message.
 */
#pragma once
#include "calls.h"

#define CHUNK_BYTES 65536 /* of one message on the control socket; more than any datagram */
#define CONTROL_BYTES_MAX 2048
#define ADDRESS_BYTES_MAX 128

/* The state of a socket is its poll events, and these. */
#define SOCKET_IS_EMPTY 0x10000   /* a receive would wait, without a timeout */
#define SOCKET_LINGERS 0x20000    /* a close may wait */
#define SOCKET_IS_REMOTE 0x40000  /* its peer is on another host, so a close changes no other socket here */
#define SOCKET_IS_STEADY 0x80000  /* it is also connected, has no error, and has room for DEFERRED_BYTES_MAX */
#define SOCKET_IS_AT_END 0x100000 /* a receive would return 0 */
#define SOCKET_LISTENS 0x200000   /* with no timeout for an accept */
#define SOCKET_FLAGS 0xffff0000
#define NEW_STREAM_STATE (POLLOUT | POLLWRNORM | POLLHUP)
#define DEFERRED_BYTES_MAX 16384

enum operation {
  OPEN,
  CLOSE,
  BIND,
  LISTEN,
  CONNECT,
  ACCEPT,
  SHUTDOWN,
  LOCAL_NAME,
  PEER_NAME,
  GET_OPTION,
  SET_OPTION,
  SEND,
  RECEIVE,
  QUEUE_SIZE,
};

struct socket {
  uint32_t inode;  /* of the placeholder; the simulator knows the socket by it */
  uint64_t serial; /* unlike the inode, it is the same in every run */
  int our_end;
  uint32_t state;
  struct interest *interests;
  struct socket *next; /* in its bucket */
  char *unread;        /* may point to a copy of all its input */
  size_t unread_size;
  char *preview; /* the memory of that copy */
};

struct socket_change {
  uint32_t inode;
  uint32_t state;
  uint16_t edges;        /* the events that have occurred anew */
  uint16_t preview_size; /* of the data that follows */
};

/* control.py explains the fields of these two. */
struct socket_call {
  enum operation operation;
  int64_t first, second, done_bytes, control_space;
  struct iovec address, control, payload;
};

/* The data lasts until the next message from the simulator. */
struct socket_result {
  int64_t value, timeout_ns, flags;
  bool is_partial;
  struct iovec address, control, payload;
};

/* control.c */
struct socket_result call_simulator(uint32_t inode, struct socket_call call);
bool defer_call(uint32_t inode, struct socket_call call);

/* socket_table.c */
void open_socket_table(void);
struct socket *add_socket(struct thread *thread, int descriptor);
struct socket *socket_of(const struct stat *file);
void hold_socket(struct thread *thread, struct duplicate *duplicate);
bool find_socket(struct thread *thread, int descriptor);
void release_socket(struct thread *thread);
void apply_change(const struct socket_change *change, const char *preview);
void collect_closed_sockets(void);
void expect_close(void);
call_handler perform_close, perform_closing;

/* sockets.c */
struct socket_result forward(struct thread *thread, struct socket_call call);
int read_input(pid_t tid, uint64_t address, size_t size, struct iovec *into);
int write_address(pid_t tid, uint64_t address, uint64_t size_address, struct iovec value);
bool await_socket(struct thread *thread, int64_t timeout_ns);
bool wait_or_interrupt(struct thread *thread);
call_handler perform_socket, perform_bind, perform_listen, perform_connect, perform_accept, perform_shutdown,
    perform_getsockname, perform_getpeername, perform_getsockopt, perform_setsockopt, perform_ioctl, perform_fcntl;

/* socket_transfers.c */
int write_metadata(const struct buffers *buffers, const struct socket_result *result);
void finish_transfer(struct thread *thread, struct socket_result last, int flags);
call_handler transfer_on_socket;

/* splices.c */
call_handler perform_sendfile, perform_splice, perform_copy_file_range;

/* epolls.c */
void update_interests(struct socket *socket, uint16_t edges);
void remove_interests(struct socket *socket);
call_handler perform_epoll_ctl;
wait_handler await_epoll;
leave_handler leave_epoll;
