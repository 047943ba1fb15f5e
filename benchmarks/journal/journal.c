/* A key-value server with a journal and a snapshot, for false_fixes.py. It has one bug: it empties the journal before
 * the snapshot is in place, so a crash in between loses writes. */
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <unistd.h>

#define KEYS 512
#define RECORDS_MAX 12

static int values[KEYS], journal, records, snapshots; /* a value is stored plus one */

static void empty_journal(void) {
  if (ftruncate(journal, 0)) _exit(1);
}

static void save_snapshot(void) {
  int file = open("snapshot.new", O_WRONLY | O_CREAT | O_TRUNC, 0600);
  if (write(file, values, sizeof values) < 0) _exit(1);
  fsync(file);
  close(file);
  rename("snapshot.new", "snapshot");
  fsync(file = open(".", O_RDONLY));
  close(file);
}

static void store(int key, int value) {
  int record[2] = {key, values[key] = value + 1};
  if (write(journal, record, sizeof record) < 0) _exit(1);
  fsync(journal);
  if (++records < RECORDS_MAX) return;
  empty_journal(), save_snapshot();
  records = 0, snapshots++;
}

static void recover(void) {
  int record[2], file = open("snapshot", O_RDONLY);
  if (file >= 0 && read(file, values, sizeof values) < 0) _exit(1);
  journal = open("journal", O_RDWR | O_CREAT | O_APPEND, 0600);
  for (; read(journal, record, sizeof record) == sizeof record; records++) values[record[0]] = record[1];
  /* recovered */
}

int main(void) {
  recover();
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
  if (bind(listener, (void *)&address, sizeof address) || listen(listener, 64)) return 1;
  for (;;) {
    char line[64] = "";
    int client = accept(listener, NULL, NULL), key = 0, value;
    if (read(client, line, sizeof line - 1) > 0 && sscanf(line, "%d %d", &key, &value) == 2) store(key % KEYS, value);
    send(client, line, snprintf(line, sizeof line, "%d", values[key % KEYS] - 1), MSG_NOSIGNAL);
    close(client);
  }
}
