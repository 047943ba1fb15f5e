/* The memory that a transfer reads or fills, in one form for all its calls. */
#include "calls.h"

#define TRANSFER_BYTES_MAX 0x7ffff000 /* Linux's */

/* Finds the buffers of a call; for sendmmsg and recvmmsg, those of its next message. Returns 0 or an error. */
int find_buffers(struct thread *thread, struct buffers *buffers) {
  const struct call_type *type = thread->call.type;
  uint64_t data = arg(thread, 2), count = arg(thread, 3);
  struct msghdr *header = &buffers->header;
  buffers->tid = thread->tid;
  buffers->header_address = buffers->name_size_address = buffers->size = 0;
  *header = (struct msghdr){.msg_iov = (void *)data, .msg_iovlen = type->layout == BUFFER ? 1 : count};
  if (type->address != 0) {
    header->msg_name = (void *)arg(thread, type->address);
    header->msg_namelen = buffers->name_size_address = arg(thread, type->address + 1);
  }
  if (type->layout == MESSAGE || type->layout == MESSAGES) {
    buffers->header_address = data + thread->call.done_messages * sizeof(struct mmsghdr);
    buffers->name_size_address = buffers->header_address + offsetof(struct msghdr, msg_namelen);
    if (!read_memory(thread->tid, buffers->header_address, header, sizeof *header)) return -EFAULT;
  }
  if (header->msg_iovlen > IOV_MAX) return type->layout == VECTOR ? -EINVAL : -EMSGSIZE;
  if (type->layout == BUFFER) buffers->parts[0] = (struct iovec){(void *)data, count};
  else if (!read_memory(thread->tid, (uint64_t)header->msg_iov, buffers->parts,
                        header->msg_iovlen * sizeof(struct iovec)))
    return -EFAULT;
  for (size_t i = 0; i < (size_t)header->msg_iovlen; i++) {
    if ((ssize_t)buffers->parts[i].iov_len < 0) return -EINVAL;
    if ((buffers->size += buffers->parts[i].iov_len) > TRANSFER_BYTES_MAX) buffers->size = TRANSFER_BYTES_MAX;
  }
  return 0;
}

/* Copies to or from the buffers, after their first `skipped` bytes. They must be large enough. */
bool copy_buffers(const struct buffers *buffers, size_t skipped, char *local, size_t size, bool is_to_program) {
  for (const struct iovec *part = buffers->parts; size > 0; part++) {
    if (skipped >= part->iov_len) {
      skipped -= part->iov_len;
      continue;
    }
    size_t count = part->iov_len - skipped < size ? part->iov_len - skipped : size;
    uint64_t address = (uint64_t)part->iov_base + skipped;
    if (is_to_program ? !write_memory(buffers->tid, address, local, count)
                      : !read_memory(buffers->tid, address, local, count))
      return false;
    local += count;
    size -= count;
    skipped = 0;
  }
  return true;
}
