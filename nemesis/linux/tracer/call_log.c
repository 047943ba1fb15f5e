/* An optional log of traced calls, for comparing two runs. It holds no arguments, which could be secrets. */
#include "calls.h"

#include <stdio.h>

#define LOG_BYTES_MAX (256L << 20)

static FILE *file;

void open_call_log(const char *path) {
  if ((file = fopen(path, "ae")) == NULL) fail("open its log of calls");
  setlinebuf(file);
}

bool is_logging_calls(void) { return file != NULL; }

/* Writes the monotonic clock, the process, the thread's place in the table, the call and its result. */
void log_call(const struct thread *thread, int64_t result) {
  if (file == NULL || thread->call.type == NULL) return;
  int place = 0;
  while (threads[place] != thread) place++;
  fprintf(file, "%lld.%09lld %d/%d %s = %ld\n", clocks->now_ns / NS_PER_S, clocks->now_ns % NS_PER_S,
          thread->virtual_pid, place, thread->call.type->name, result);
  if (ftell(file) < LOG_BYTES_MAX) return;
  fputs("the log has reached its size limit\n", file);
  fclose(file);
  file = NULL;
}
