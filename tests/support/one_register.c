/* A server of one register, with one request for each connection. With the argument "in-place" it rewrites its file
 * instead of replacing it, and cannot start after a crash in between. With "segfault" or "hang", its third write
 * does that. With "backtrace", it also handles the segmentation fault by printing its stack and aborting. */
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char value[64] = "null";

static const char *defect;

#ifdef __GLIBC__
#include <execinfo.h>
#endif

void print_stack_and_abort(int number) {
#ifdef __GLIBC__
  void *frames[16];
  backtrace_symbols_fd(frames, backtrace(frames, 16), STDERR_FILENO);
#endif
  abort();
}

void save_state(const char *path) {
  static int count;
  int prints_stack = strcmp(defect, "backtrace") == 0;
  if (prints_stack) signal(SIGSEGV, print_stack_and_abort);
  if (++count == 3 && (prints_stack || strcmp(defect, "segfault") == 0)) *(volatile int *)0 = 0;
  if (count == 3 && strcmp(defect, "hang") == 0) pause();
  int file = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
  if (write(file, value, sizeof value) < 0 || fsync(file) != 0 || rename(path, "state") != 0) _exit(2);
  close(file);
}

static void serve(int client, const char *path) {
  char request[sizeof value] = "";
  if (read(client, request, sizeof request - 1) > 0 && request[0] != '?') {
    memcpy(value, request, sizeof value);
    save_state(path);
  }
  send(client, value, strlen(value), MSG_NOSIGNAL);
  close(client);
}

int main(int argc, char **argv) {
  defect = argv[argc - 1];
  int file = open("state", O_RDONLY), listener = socket(AF_INET, SOCK_STREAM, 0);
  /* Like the JVM, it tries an option that a virtual node lacks. That must not excuse a failed restart. */
  if (strcmp(defect, "backtrace") != 0)
    getsockopt(listener, SOL_SOCKET, SO_INCOMING_NAPI_ID, &(int){0}, &(socklen_t){sizeof(int)});
  if (file >= 0 && read(file, value, sizeof value) != sizeof value) {
    puts("the state is incomplete");
    return 1;
  }
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
  if (bind(listener, (void *)&address, sizeof address) != 0 || listen(listener, 64) != 0) return 2;
  for (;;) serve(accept(listener, NULL, NULL), strcmp(argv[argc - 1], "in-place") == 0 ? "state" : "state.tmp");
}
