/* A small Raft key-value server with seeded protocol bugs. It is correct if BUG is "none".
 *
 *   raftkv ID BUG SNAPSHOT_ENTRIES BATCH PROBES ADDRESS...
 *
 *   reply-by-index      a deposed leader acknowledges a write, though another entry was committed at its index
 *   commit-past-match   a follower commits its own stale tail
 *   old-term-commit     a leader commits an entry of an earlier term by counting its copies (Figure 8 of the paper)
 *   stale-vote          a candidate counts a vote of an earlier term
 *   no-sessions         snapshots lack the sessions, so a retried request runs again
 *   stale-append        a repeated append removes the entries after it
 *
 * With PROBES=1, a node logs "probe NAME" wherever a bug other than no-sessions would change what it does.
 *
 * It has one thread, and no pre-vote, check-quorum or assertions. Output is buffered, and leaves only after the log is
 * synced. Each node sends to a peer on a connection of its own, and dials again after a second of silence; so messages
 * can overtake those of an earlier connection. It is made for short test runs, and trusts its clients and peers.
 *
 * A client sends lines with fields that are separated by tabs:
 *
 *   S                            the term if the node leads, or 0
 *   D                            the applied index and the state's hash; then the same for a recent checkpoint
 *   R key                        the value, or NOTLEADER
 *   W client seq key value       OK, UNKNOWN or NOTLEADER
 *   C client seq key value old   the same, or NO if the key's value is not `old`
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

enum { HEARTBEAT_MS = 75, ELECTION_MS = 250, SILENCE_MS = 1000, PROBE_REPEAT_MS = 200 };
enum { CLIENT_PORT = 7000, PEER_PORT = 7001, LISTENERS = 2 };
enum { NODES_MAX = 9, CONNECTIONS_MAX = 512, ENTRIES_MAX = 1 << 16, CHUNK_BYTES = 1 << 16, LINE_BYTES = 200 };
enum { CHECKPOINT_ENTRIES = 10, HASH_SEED = 7, NO_VOTE = -1 };

/* The types of frames: messages, then records on disk. */
enum { VOTE, VOTED, APPEND, APPENDED, SNAPSHOT, NEWER_TERM, RECORD_TERM, RECORD_ENTRY, RECORD_CUT, RECORD_SNAPSHOT };

/* The start of a frame. A body of `size` bytes follows. */
typedef struct {
  int64_t type, from, term;
  int64_t index, log_term; /* a position in the log; in RECORD_TERM, `index` is the vote */
  int64_t commit;
  int64_t read_round; /* a follower echoes it, which confirms the leader for the reads up to that round */
  int64_t ok, size;
  uint64_t checksum;
} Header;
enum { HEADER_BYTES = sizeof(Header) };

typedef struct {
  char *data;
  int64_t size;
} Buffer;

/* An accepted connection. The slot is free if `fd` is 0. */
typedef struct {
  int fd;
  bool is_peer;
  Buffer in, out;
  int64_t term;        /* in which the pending request arrived */
  int64_t write_index; /* of a pending write, or 0 */
  int64_t read_round;  /* of a pending read of `key`, or 0 */
  char *key;
} Connection;

typedef struct {
  int fd; /* the outgoing connection, or 0 */
  struct in_addr address;
  Buffer out;
  int64_t next_index, match_index, confirmed_round;
  int64_t sent_ms;
  int64_t silent_since_ms; /* the first send since its last message, or 0 */
  bool is_due;             /* it gets an append before the next heartbeat */
} Peer;

typedef struct {
  int64_t term;
  const char *command; /* a client's line; empty for a leader's first entry */
} Entry;

typedef struct {
  char *key, *value;
} Pair;

/* A client's latest update. */
typedef struct {
  int64_t client, seq, result;
} Session;

/* Settings. */
static int me, node_count;
static const char *enabled_bug;
static bool logs_probes;
static int64_t snapshot_entries, batch_entries;

/* Raft's state. The log holds the entries after `snapshot_index`, up to `last_index`. */
static enum { FOLLOWER, CANDIDATE, LEADER } role;
static int64_t term, voted_for = NO_VOTE;
static unsigned votes; /* a bit for each node */
static Entry entries[ENTRIES_MAX];
static int64_t snapshot_index, snapshot_term, last_index, commit_index, applied_index;
static int64_t read_round;
static int64_t now_ms, election_deadline_ms;
static Peer peers[NODES_MAX];

/* The state machine. */
static Pair pairs[ENTRIES_MAX];
static Session sessions[ENTRIES_MAX];
static int pair_count, session_count;
static uint64_t state_hash, checkpoint_hash;
static int64_t checkpoint_index;
static Buffer snapshot;

/* Input and output. */
static Connection connections[CONNECTIONS_MAX];
static int log_fd = -1;
static Buffer unsynced;

#define foreach_peer(peer)                                                                                             \
  for (Peer *peer = peers; peer < peers + node_count; peer++)                                                          \
    if (peer != &peers[me])
#define foreach_connection(one)                                                                                        \
  for (Connection *one = connections; one < connections + CONNECTIONS_MAX; one++)                                      \
    if (one->fd)

/* ---- helpers */

static void log_line(const char *format, ...) {
  char line[LINE_BYTES];
  va_list arguments;
  va_start(arguments, format);
  int size = sprintf(line, "%ld ", now_ms);
  size += vsprintf(line + size, format, arguments);
  va_end(arguments);
  line[size++] = '\n';
  if (write(STDERR_FILENO, line, size) < 0) return; /* the node works without its output */
}

static bool is_enabled(const char *name) { return !strcmp(name, enabled_bug); }

/* Return whether a bug is enabled. Call it only where the bug makes a difference, because it logs the probe. */
static bool bug(const char *name) {
  static const char *previous;
  static int64_t previous_ms;
  if (logs_probes && (name != previous || now_ms > previous_ms + PROBE_REPEAT_MS)) {
    log_line("probe %s", name);
    previous = name;
    previous_ms = now_ms;
  }
  return is_enabled(name);
}

static void require_storage(bool is_ok) {
  if (is_ok) return;
  log_line("storage error, exiting");
  exit(1);
}

static void put(Buffer *buffer, const void *data, int64_t size) {
  buffer->data = realloc(buffer->data, buffer->size + size + 1);
  if (size) memcpy(buffer->data + buffer->size, data, size);
  buffer->size += size;
}

static void put_string(Buffer *buffer, const char *text) { put(buffer, text, strlen(text) + 1); }

static const char *after_string(const char *text) { return text + strlen(text) + 1; }

static void consume(Buffer *buffer, int64_t size) {
  buffer->size -= size;
  memmove(buffer->data, buffer->data + size, buffer->size);
}

static uint64_t hash(uint64_t sum, const void *data, int64_t size) {
  const unsigned char *bytes = data;
  for (int64_t i = 0; i < size; i++) sum = (sum ^ bytes[i]) * 1099511628211u; /* the step of FNV-1a */
  return sum;
}

static uint64_t checksum_of(Header header, const char *body) {
  header.checksum = 0;
  return hash(hash(HASH_SEED, &header, HEADER_BYTES), body, header.size);
}

static void put_frame(Buffer *buffer, Header header, const char *body) {
  header.checksum = checksum_of(header, body);
  put(buffer, &header, HEADER_BYTES);
  put(buffer, body, header.size);
}

/* Read the header at an offset, and return whether the buffer holds the whole frame. */
static bool peek_frame(const Buffer *buffer, int64_t offset, Header *header) {
  int64_t body_bytes = buffer->size - offset - HEADER_BYTES;
  if (body_bytes < 0) return false;
  memcpy(header, buffer->data + offset, HEADER_BYTES);
  return header->size >= 0 && header->size <= body_bytes;
}

/* ---- the state machine */

static Pair *find_pair(const char *key) {
  for (int i = 0; i < pair_count; i++)
    if (!strcmp(pairs[i].key, key)) return &pairs[i];
  return NULL;
}

static Session *find_session(int64_t client) {
  for (int i = 0; i < session_count; i++)
    if (sessions[i].client == client) return &sessions[i];
  return NULL;
}

static uint64_t hash_pair(const Pair *pair) {
  return hash(hash(HASH_SEED, pair->key, strlen(pair->key) + 1), pair->value, strlen(pair->value));
}

static const char *get(const char *key) {
  Pair *pair = find_pair(key);
  return pair ? pair->value : "null";
}

static void set(const char *key, const char *value) {
  Pair *pair = find_pair(key);
  if (pair) {
    state_hash ^= hash_pair(pair);
  } else {
    pair = &pairs[pair_count++];
    pair->key = strdup(key);
  }
  pair->value = strdup(value);
  state_hash ^= hash_pair(pair);
}

/* Apply a command unless its session has seen it, and return whether it succeeded. */
static bool execute(const char *command) {
  if (!*command) return true;
  char *copy = strdup(command), *rest = copy;
  char kind = *strsep(&rest, "\t");
  int64_t client = atol(strsep(&rest, "\t"));
  int64_t seq = atol(strsep(&rest, "\t"));
  const char *key = strsep(&rest, "\t");
  const char *value = strsep(&rest, "\t");
  const char *old = strsep(&rest, "\t");
  Session *session = find_session(client);
  if (!session) {
    session = &sessions[session_count++];
    *session = (Session){.client = client};
  }
  if (seq > session->seq) {
    session->seq = seq;
    session->result = kind == 'W' || !strcmp(get(key), old);
    if (session->result) set(key, value);
  }
  free(copy);
  return session->result;
}

/* A snapshot holds the number of sessions, the sessions, and then each key with its value. */
static void take_snapshot(void) {
  int count = is_enabled("no-sessions") ? 0 : session_count;
  snapshot.size = 0;
  put(&snapshot, &count, sizeof count);
  put(&snapshot, sessions, count * sizeof(Session));
  for (int i = 0; i < pair_count; i++) {
    put_string(&snapshot, pairs[i].key);
    put_string(&snapshot, pairs[i].value);
  }
  snapshot_index = applied_index;
  snapshot_term = entries[applied_index].term;
}

static void restore_snapshot(Header header, const char *body) {
  snapshot.size = 0;
  put(&snapshot, body, header.size);
  memcpy(&session_count, body, sizeof session_count);
  memcpy(sessions, body + sizeof session_count, session_count * sizeof(Session));
  pair_count = 0;
  state_hash = 0;
  checkpoint_index = 0;
  const char *key = body + sizeof session_count + session_count * sizeof(Session);
  while (key < body + header.size) {
    const char *value = after_string(key);
    set(key, value);
    key = after_string(value);
  }
  snapshot_index = last_index = commit_index = applied_index = header.index;
  snapshot_term = header.log_term;
}

/* ---- storage: one file of checksummed records, which a snapshot replaces */

static void store_term(void) {
  put_frame(&unsynced, (Header){.type = RECORD_TERM, .term = term, .index = voted_for}, "");
}

static void store_entry(int64_t index) {
  Entry entry = entries[index];
  Header header = {.type = RECORD_ENTRY, .term = entry.term, .index = index, .size = strlen(entry.command) + 1};
  put_frame(&unsynced, header, entry.command);
}

static void sync_log(void) {
  if (!unsynced.size) return;
  require_storage(write(log_fd, unsynced.data, unsynced.size) == unsynced.size && !fdatasync(log_fd));
  unsynced.size = 0;
}

static Header snapshot_header(int type) {
  return (Header){.type = type, .index = snapshot_index, .log_term = snapshot_term, .size = snapshot.size};
}

static void rewrite_log(void) {
  if (log_fd >= 0) close(log_fd);
  log_fd = open("log.tmp", O_WRONLY | O_CREAT | O_TRUNC, 0644);
  require_storage(log_fd >= 0);
  unsynced.size = 0;
  if (snapshot_index) put_frame(&unsynced, snapshot_header(RECORD_SNAPSHOT), snapshot.data);
  store_term();
  for (int64_t index = snapshot_index + 1; index <= last_index; index++) store_entry(index);
  sync_log();
  int directory = open(".", O_RDONLY);
  require_storage(!rename("log.tmp", "log") && !fsync(directory));
  close(directory);
}

static Buffer read_log(void) {
  static char chunk[CHUNK_BYTES];
  Buffer content = {0};
  int fd = open("log", O_RDONLY);
  require_storage(fd >= 0 || errno == ENOENT);
  if (fd < 0) return content;
  for (int64_t size; (size = read(fd, chunk, sizeof chunk));) {
    require_storage(size > 0);
    put(&content, chunk, size);
  }
  return content;
}

/* Replay the records up to the first torn one. */
static void recover(void) {
  Buffer content = read_log(); /* never freed: the entries point into it */
  Header record;
  for (int64_t offset = 0; peek_frame(&content, offset, &record); offset += HEADER_BYTES + record.size) {
    const char *body = content.data + offset + HEADER_BYTES;
    if (record.checksum != checksum_of(record, body)) break;
    switch (record.type) {
    case RECORD_TERM:
      term = record.term;
      voted_for = record.index;
      break;
    case RECORD_ENTRY:
      last_index = record.index;
      entries[last_index] = (Entry){record.term, body};
      break;
    case RECORD_CUT:
      last_index = record.index;
      break;
    case RECORD_SNAPSHOT:
      restore_snapshot(record, body);
      break;
    }
  }
  rewrite_log();
}

static int64_t term_at(int64_t index) { return index <= snapshot_index ? snapshot_term : entries[index].term; }

/* Return whether the log has this entry. Compacted entries are committed, so they match those of any leader. */
static bool has_entry(int64_t index, int64_t entry_term) {
  return index <= last_index && (index <= snapshot_index || term_at(index) == entry_term);
}

static void append(int64_t entry_term, const char *command) {
  if (last_index + 1 == ENTRIES_MAX) {
    log_line("the log has reached ENTRIES_MAX, exiting");
    exit(1);
  }
  entries[++last_index] = (Entry){entry_term, strdup(command)};
  store_entry(last_index);
}

static void truncate_after(int64_t index) {
  log_line("truncates %ld entries", last_index - index);
  last_index = index;
  commit_index = MIN(commit_index, index); /* only a bug removes committed entries */
  applied_index = MIN(applied_index, index);
  put_frame(&unsynced, (Header){.type = RECORD_CUT, .index = index}, "");
}

/* ---- buffered output */

static void respond(Connection *client, const char *text) {
  put(&client->out, text, strlen(text));
  put(&client->out, "\n", 1);
  client->write_index = client->read_round = 0;
}

static void post(Peer *peer, Header message, const char *body) {
  message.from = me;
  message.term = term;
  put_frame(&peer->out, message, body);
}

/* ---- elections */

static bool is_majority(int count) { return 2 * count > node_count; }

static void reset_election_timer(void) { election_deadline_ms = now_ms + ELECTION_MS + rand() % ELECTION_MS; }

static void become_follower(int64_t new_term) {
  if (role == LEADER) {
    log_line("steps down");
    reset_election_timer();
  }
  role = FOLLOWER;
  term = new_term;
  voted_for = NO_VOTE;
  store_term();
}

static void become_candidate(void) {
  role = CANDIDATE;
  term++;
  voted_for = me;
  votes = 1 << me;
  store_term();
  reset_election_timer();
  log_line("is candidate in term %ld", term);
  foreach_peer(peer) post(peer, (Header){.type = VOTE, .index = last_index, .log_term = term_at(last_index)}, "");
}

static void become_leader(void) {
  role = LEADER;
  log_line("is leader in term %ld", term);
  foreach_peer(peer) {
    peer->next_index = last_index + 1;
    peer->match_index = peer->confirmed_round = 0;
    peer->is_due = true;
  }
  append(term, "");
}

static void on_vote(Header request) {
  int64_t last_term = term_at(last_index);
  bool is_up_to_date = request.log_term > last_term || (request.log_term == last_term && request.index >= last_index);
  bool is_granted = is_up_to_date && (voted_for == NO_VOTE || voted_for == request.from);
  if (is_granted) {
    voted_for = request.from;
    store_term();
    reset_election_timer();
  }
  post(&peers[request.from], (Header){.type = VOTED, .ok = is_granted}, "");
}

static void on_voted(Header response) {
  if (role != CANDIDATE || !response.ok) return;
  if (response.term < term && !bug("stale-vote")) return;
  votes |= 1 << response.from;
  if (is_majority(__builtin_popcount(votes))) become_leader();
}

/* ---- replication */

/* Send the next batch or the snapshot, without waiting for the responses to earlier ones. */
static void replicate(Peer *peer) {
  int64_t previous = peer->next_index - 1;
  peer->sent_ms = now_ms;
  peer->is_due = false;
  if (previous < snapshot_index) {
    Header request = snapshot_header(SNAPSHOT);
    request.read_round = read_round;
    post(peer, request, snapshot.data);
    peer->next_index = snapshot_index + 1;
    return;
  }
  Buffer body = {0};
  while (peer->next_index <= MIN(last_index, previous + batch_entries)) {
    Entry entry = entries[peer->next_index++];
    put(&body, &entry.term, sizeof entry.term);
    put_string(&body, entry.command);
  }
  Header request = {.type = APPEND,
                    .index = previous,
                    .log_term = term_at(previous),
                    .commit = commit_index,
                    .read_round = read_round,
                    .size = body.size};
  post(peer, request, body.data);
  free(body.data);
}

/* `index` is the last entry that matches if `ok`, and otherwise the entry to send next. */
static void post_appended(Header request, bool ok, int64_t index) {
  Header response = {.type = APPENDED, .index = index, .read_round = request.read_round, .ok = ok};
  post(&peers[request.from], response, "");
}

static void on_append(Header request, const char *body) {
  int64_t index = request.index;
  if (!has_entry(index, request.log_term)) {
    post_appended(request, false, index > last_index ? last_index + 1 : MIN(commit_index + 1, index));
    return;
  }
  for (const char *cursor = body; cursor < body + request.size;) {
    int64_t entry_term;
    memcpy(&entry_term, cursor, sizeof entry_term);
    const char *command = cursor + sizeof entry_term;
    cursor = after_string(command);
    index++;
    if (has_entry(index, entry_term)) continue;
    if (index <= last_index) truncate_after(index - 1);
    append(entry_term, command);
  }
  if (MAX(index, commit_index) < last_index && bug("stale-append")) truncate_after(MAX(index, commit_index));
  commit_index = MAX(commit_index, MIN(request.commit, index));
  int64_t unmatched_commit = MIN(request.commit, last_index);
  if (unmatched_commit > commit_index && bug("commit-past-match")) commit_index = unmatched_commit;
  post_appended(request, true, index);
}

static void on_snapshot(Header request, const char *body) {
  if (request.index > commit_index && !has_entry(request.index, request.log_term)) {
    log_line("installs a snapshot at %ld", request.index);
    restore_snapshot(request, body);
    rewrite_log();
    foreach_connection(client) {
      if (client->write_index) respond(client, "UNKNOWN");
    }
  }
  post_appended(request, true, request.index);
}

static void on_appended(Header response) {
  if (role != LEADER || response.term < term) return;
  Peer *peer = &peers[response.from];
  peer->confirmed_round = MAX(peer->confirmed_round, response.read_round);
  if (response.ok) peer->match_index = MAX(peer->match_index, response.index);
  else peer->next_index = MIN(peer->next_index, response.index);
  if (peer->next_index <= last_index) peer->is_due = true;
}

static void on_message(Header message, const char *body) {
  Peer *sender = &peers[message.from];
  sender->silent_since_ms = 0;
  if (message.term > term) become_follower(message.term);
  bool is_from_leader = message.type == APPEND || message.type == SNAPSHOT;
  if (message.term < term && (is_from_leader || message.type == VOTE)) {
    post(sender, (Header){.type = NEWER_TERM}, "");
    return;
  }
  if (is_from_leader) {
    role = FOLLOWER;
    reset_election_timer();
  }
  switch (message.type) {
  case VOTE:
    on_vote(message);
    break;
  case VOTED:
    on_voted(message);
    break;
  case APPEND:
    on_append(message, body);
    break;
  case SNAPSHOT:
    on_snapshot(message, body);
    break;
  case APPENDED:
    on_appended(message);
    break;
  }
}

/* The leader counts its own copy, so its log must be synced. */
static void commit_replicated_entries(void) {
  for (int64_t index = last_index; index > commit_index; index--) {
    int copies = 1;
    foreach_peer(peer) copies += peer->match_index >= index;
    if (is_majority(copies) && (term_at(index) == term || bug("old-term-commit"))) commit_index = index;
  }
}

/* ---- clients */

static void on_read(Connection *client, const char *key) {
  client->key = strdup(key);
  client->read_round = ++read_round;
  client->term = term;
  foreach_peer(peer) peer->is_due = true;
}

static void on_update(Connection *client, const char *command) {
  int64_t client_id, seq;
  sscanf(command, "%*c %ld %ld", &client_id, &seq);
  Session *session = find_session(client_id);
  if (session && session->seq == seq) {
    log_line("repeats an answer");
    respond(client, session->result ? "OK" : "NO");
    return;
  }
  append(term, command);
  client->write_index = last_index;
  client->term = term;
  foreach_peer(peer) peer->is_due = true;
}

static void on_request(Connection *client, const char *line) {
  char text[LINE_BYTES];
  if (*line == 'S') {
    sprintf(text, "%ld", role == LEADER ? term : 0);
    respond(client, text);
  } else if (*line == 'D') {
    uint64_t past_hash = checkpoint_index ? checkpoint_hash : 0;
    sprintf(text, "%ld %lx %ld %lx", applied_index, state_hash, checkpoint_index, past_hash);
    respond(client, text);
  } else if (role != LEADER) {
    respond(client, "NOTLEADER");
  } else if (*line == 'R') {
    on_read(client, line + strlen("R\t"));
  } else {
    on_update(client, line);
  }
}

static void apply_committed_entries(void) {
  while (applied_index < commit_index) {
    Entry entry = entries[++applied_index];
    const char *result = execute(entry.command) ? "OK" : "NO";
    if (applied_index % CHECKPOINT_ENTRIES == 0) {
      checkpoint_index = applied_index;
      checkpoint_hash = state_hash;
    }
    foreach_connection(client) {
      if (client->write_index != applied_index) continue;
      respond(client, client->term == entry.term || bug("reply-by-index") ? result : "UNKNOWN");
    }
  }
}

/* A read waits until a majority has confirmed the leader since it arrived, and an entry of this term is committed. */
static void serve_reads(void) {
  foreach_connection(client) {
    if (!client->read_round) continue;
    int confirmations = 1;
    foreach_peer(peer) confirmations += peer->confirmed_round >= client->read_round;
    if (role != LEADER || client->term != term) respond(client, "NOTLEADER");
    else if (is_majority(confirmations) && term_at(commit_index) == term) respond(client, get(client->key));
  }
}

/* ---- sockets */

static int open_socket(void) {
  int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), on = 1;
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  return fd;
}

static int listen_on(int port) {
  int fd = open_socket(), on = 1;
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = peers[me].address};
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  if (bind(fd, (void *)&address, sizeof address) || listen(fd, 128)) {
    perror("listen");
    exit(1);
  }
  return fd;
}

static void accept_connection(int listener, bool is_peer) {
  int fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
  if (fd < 0) return;
  for (int i = 0; i < CONNECTIONS_MAX; i++) {
    if (connections[i].fd) continue;
    connections[i] = (Connection){.fd = fd, .is_peer = is_peer};
    return;
  }
  close(fd);
}

/* Send as much as the socket takes, and return whether the connection is intact. */
static bool flush(int fd, Buffer *out) {
  int64_t size = out->size ? send(fd, out->data, out->size, MSG_NOSIGNAL) : 0;
  if (size > 0) consume(out, size);
  return size >= 0 || errno == EAGAIN;
}

static void disconnect(Peer *peer) {
  close(peer->fd);
  peer->fd = 0;
  peer->out.size = 0;
  peer->silent_since_ms = 0;
}

static void flush_peer(Peer *peer) {
  if (!peer->out.size) return;
  if (!peer->silent_since_ms) peer->silent_since_ms = now_ms;
  if (now_ms - peer->silent_since_ms > SILENCE_MS) {
    disconnect(peer);
  } else if (!peer->fd) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PEER_PORT), .sin_addr = peer->address};
    peer->fd = open_socket();
    connect(peer->fd, (void *)&address, sizeof address);
  } else if (!flush(peer->fd, &peer->out)) {
    disconnect(peer);
  }
}

static void receive(Connection *connection) {
  static char chunk[CHUNK_BYTES];
  Buffer *in = &connection->in;
  int64_t size = read(connection->fd, chunk, sizeof chunk);
  if (size < 0 && errno == EAGAIN) return;
  if (size <= 0) {
    close(connection->fd);
    free(in->data);
    free(connection->out.data);
    *connection = (Connection){0};
    return;
  }
  put(in, chunk, size);
  if (connection->is_peer) {
    for (Header message; peek_frame(in, 0, &message);) {
      on_message(message, in->data + HEADER_BYTES);
      consume(in, HEADER_BYTES + message.size);
    }
  } else {
    for (char *end; (end = memchr(in->data, '\n', in->size));) {
      *end = '\0';
      on_request(connection, in->data);
      consume(in, end + 1 - in->data);
    }
  }
}

/* ---- the event loop */

static void read_clock(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  now_ms = time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static int64_t next_timer_ms(void) {
  if (role != LEADER) return election_deadline_ms;
  int64_t oldest_ms = now_ms;
  foreach_peer(peer) oldest_ms = MIN(oldest_ms, peer->sent_ms);
  return oldest_ms + HEARTBEAT_MS;
}

static struct pollfd interest(int fd, bool has_output) {
  return (struct pollfd){.fd = fd, .events = POLLIN | (has_output ? POLLOUT : 0)};
}

static bool has_input(struct pollfd polled) { return polled.revents & ~POLLOUT; }

/* Wait for a socket or a timer, and handle all input. */
static void poll_sockets(int client_listener, int peer_listener) {
  struct pollfd fds[LISTENERS + NODES_MAX + CONNECTIONS_MAX] = {interest(client_listener, false),
                                                                interest(peer_listener, false)};
  int count = LISTENERS;
  foreach_peer(peer) {
    if (peer->fd) fds[count++] = interest(peer->fd, peer->out.size);
  }
  foreach_connection(connection) fds[count++] = interest(connection->fd, connection->out.size);
  int64_t until_ms = next_timer_ms();
  read_clock();
  poll(fds, count, MAX(0, until_ms - now_ms));
  read_clock();

  /* The sockets are still in the same order, because a handler closes only its own. */
  int next = LISTENERS;
  foreach_peer(peer) {
    if (peer->fd && has_input(fds[next++])) disconnect(peer); /* a peer never writes here, so it has closed */
  }
  foreach_connection(connection) {
    if (has_input(fds[next++])) receive(connection);
  }
  if (has_input(fds[0])) accept_connection(client_listener, false);
  if (has_input(fds[1])) accept_connection(peer_listener, true);
}

static void advance(void) {
  if (role != LEADER && now_ms >= election_deadline_ms) become_candidate();
  sync_log();
  if (role == LEADER) commit_replicated_entries();
  apply_committed_entries();
  serve_reads();
  if (applied_index - snapshot_index >= snapshot_entries) {
    take_snapshot();
    rewrite_log();
  }
}

static void send_output(void) {
  foreach_peer(peer) {
    if (role == LEADER && (peer->is_due || now_ms >= peer->sent_ms + HEARTBEAT_MS)) replicate(peer);
  }
  foreach_peer(peer) flush_peer(peer);
  foreach_connection(connection) {
    if (!flush(connection->fd, &connection->out)) connection->out.size = 0;
  }
}

int main(int argc, char **argv) {
  enum { FIRST_ADDRESS = 6 };
  node_count = argc - FIRST_ADDRESS;
  if (node_count < 2 || node_count > NODES_MAX) {
    fprintf(stderr, "usage: raftkv ID BUG SNAPSHOT_ENTRIES BATCH PROBES ADDRESS... (2 to %d addresses)\n", NODES_MAX);
    return 2;
  }
  me = atoi(argv[1]);
  enabled_bug = argv[2];
  snapshot_entries = MAX(1, atol(argv[3]));
  batch_entries = atol(argv[4]);
  logs_probes = atoi(argv[5]);
  for (int i = 0; i < node_count; i++) inet_aton(argv[FIRST_ADDRESS + i], &peers[i].address);
  unsigned seed;
  if (getrandom(&seed, sizeof seed, 0) > 0) srand(seed);

  recover();
  read_clock();
  reset_election_timer();
  log_line("starts in term %ld with %ld entries", term, last_index);
  int client_listener = listen_on(CLIENT_PORT);
  int peer_listener = listen_on(PEER_PORT);
  for (;;) {
    poll_sockets(client_listener, peer_listener);
    advance();
    send_output();
  }
}
