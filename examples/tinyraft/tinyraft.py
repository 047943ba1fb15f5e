"""A small Raft key-value server over UDP, with the mistakes of first attempts as switches.

    python tinyraft.py ADDRESS ADDRESS,ADDRESS,... BUG+BUG+...

The arguments are the node's own address, those of all nodes, and names from `BUGS` or "none". Without a bug it is
linearizable: reads go through the log, and state is synced before any response.

A message is a JSON object. One of the type T goes to the method `on_T`, with its fields as arguments:

    ask, vote         Raft's RequestVote, and its response
    entries, stored   Raft's AppendEntries, and its response
    client            a command: ["read", key], ["write", key, value] or ["delete", key]
    status            a request for the node's leadership and state
"""

import contextlib
import json
import os
import random
import select
import socket
import sys
import threading
import time
from collections import namedtuple

BUGS = {
    "local-read": "any node answers reads from its own state",
    "leader-read": "the leader answers reads without asking a majority",
    "early-ack": "the leader acknowledges a write when it has appended it",
    "self-twice": "the leader counts its own copy twice, so it commits alone",
    "no-disk": "nothing is stored",
    "forget-vote": "a heartbeat, or winning, clears the vote of the current term",
    "ack-by-index": "a waiting write is acknowledged when any entry commits at its index",
    "no-snapshot": "the leader cannot send entries over 8 behind its commit index",
    "no-replication": "heartbeats carry no entries, so no write ever commits",
    "no-election": "the election thread dies of an AttributeError",
    "dead-thread": "a background thread of the leader dies of an IndexError",
    "panic-a": "the leader prints a panic as Rust does, with the message on the next line",
    "panic-b": "the same, with another line and message",
}
PANICS = {
    "panic-a": "41:9:\nthe log has a gap",
    "panic-b": "230:17:\ncalled `Option::unwrap()` on a `None` value",
}
PORT = 7000
HEARTBEAT_S = 0.1
ELECTION_TIMEOUT_S = (0.3, 0.6)
NEVER_S = 1e6
BATCH_ENTRIES = 100
KEPT_ENTRIES = 8  # with the bug no-snapshot

Entry = namedtuple("Entry", "term command")


class Node:
    def __init__(self, address, addresses, bugs):
        self.address = address
        self.bugs = bugs
        self.peers = [other for other in addresses if other != address]
        self.majority = len(addresses) // 2 + 1

        # Persistent state.
        self.term = 0
        self.voted_for = None
        self.log = [Entry(0, None)]  # a placeholder, so that every real entry has a predecessor

        # Volatile state.
        self.role = "follower"
        self.commit_index = 0
        self.applied_index = 0
        self.data = {}
        self.pending = {}  # by log index: a client that waits, and the entry that was appended for it
        self.votes = set()
        self.next_index = {}  # by peer: the next entry to send
        self.match_index = {}  # by peer: the last entry that it is known to have

        self.recover()
        self.wal = os.open("wal", os.O_WRONLY | os.O_APPEND)
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, PORT))
        self.reset_election_timer()

    # -- storage

    def recover(self):
        """Replay the write-ahead log, and remove a last line that a crash has torn."""
        with open("wal", "a+b") as file:
            file.seek(0)
            lines, newline, _torn = file.read().rpartition(b"\n")
            file.truncate(len(lines + newline))
        for line in lines.splitlines():
            self.term, self.voted_for, index, entries = json.loads(line)
            self.log[index:] = map(Entry._make, entries)

    def persist(self, from_index=None):
        """Sync the term, the vote, and the entries from this index on."""
        if "no-disk" in self.bugs:
            return
        index = from_index or len(self.log)
        record = [self.term, self.voted_for, index, self.log[index:]]
        line = json.dumps(record).encode() + b"\n"
        while line:  # a full disk may take only a part
            line = line[os.write(self.wal, line) :]
        os.fsync(self.wal)

    # -- elections

    def reset_election_timer(self):
        self.deadline_s = time.monotonic() + random.uniform(*ELECTION_TIMEOUT_S)

    def log_rank(self):
        """Return a value that is greater for a log that is more up to date."""
        return [self.log[-1].term, len(self.log)]

    def start_election(self):
        if "no-election" in self.bugs:
            self.deadline_s = time.monotonic() + NEVER_S
            threading.Thread(target=lambda: self.timer.restart()).start()  # noqa: PLW0108 - it must fail in the thread
            return
        self.role = "candidate"
        self.term += 1
        self.voted_for = self.address
        self.votes = {self.address}
        self.persist()
        self.reset_election_timer()
        for peer in self.peers:
            self.send((peer, PORT), type="ask", term=self.term, last=self.log_rank())

    def on_ask(self, sender, term, last):
        candidate, _port = sender
        granted = term == self.term and self.voted_for in (None, candidate) and last >= self.log_rank()
        if granted:
            self.voted_for = candidate
            self.persist()
            self.reset_election_timer()
        self.send(sender, type="vote", term=self.term, granted=granted)

    def on_vote(self, sender, term, granted):
        voter, _port = sender
        if self.role == "candidate" and term == self.term and granted:
            self.votes.add(voter)
            if len(self.votes) >= self.majority:
                self.become_leader()

    def become_leader(self):
        print("leader of term", self.term, flush=True)
        if "dead-thread" in self.bugs:
            threading.Thread(target=lambda: self.log[1000]).start()
        for bug in sorted(self.bugs & set(PANICS)):
            print("thread 'main' (7) panicked at src/log.rs:" + PANICS[bug], flush=True)
        if "forget-vote" in self.bugs:
            self.voted_for = None
        self.role = "leader"
        self.next_index = dict.fromkeys(self.peers, len(self.log))
        self.match_index = dict.fromkeys(self.peers, 0)
        self.append(None)  # entries of earlier terms commit only with one of this term

    def become_follower(self, term):
        if self.role == "leader":
            self.reset_election_timer()
        self.role = "follower"
        self.term = term
        self.voted_for = None
        self.persist()

    # -- replication

    def append(self, command):
        self.log.append(Entry(self.term, command))
        self.persist(len(self.log) - 1)
        self.replicate()

    def replicate(self):
        self.deadline_s = time.monotonic() + HEARTBEAT_S
        for peer in self.peers:
            index = self.next_index[peer]
            if "no-snapshot" in self.bugs:
                index = max(index, self.commit_index - KEPT_ENTRIES)
            entries = [] if "no-replication" in self.bugs else self.log[index : index + BATCH_ENTRIES]
            self.send(
                (peer, PORT),
                type="entries",
                term=self.term,
                index=index,
                before=self.log[index - 1].term,
                entries=entries,
                commit=self.commit_index,
            )

    def on_entries(self, sender, *, term, index, before, entries, commit):
        """Store the entries from `index` on, if the entry that precedes them has the term `before`."""
        if term == self.term:
            self.role = "follower"
            self.reset_election_timer()
            if "forget-vote" in self.bugs:
                self.voted_for = None
        if term < self.term or not self.has_entry(index - 1, before):
            self.send(sender, type="stored", term=self.term, ok=False, index=self.commit_index)
            return
        entries = [Entry(*entry) for entry in entries]
        for offset, entry in enumerate(entries):
            # Truncate only at a conflict: a delayed message must not remove later entries.
            if not self.has_entry(index + offset, entry.term):
                self.log[index + offset :] = entries[offset:]
                self.persist(index + offset)
                break
        last_index = index + len(entries) - 1
        self.commit(min(commit, last_index))
        self.send(sender, type="stored", term=self.term, ok=True, index=last_index)

    def has_entry(self, index, term):
        return index < len(self.log) and self.log[index].term == term

    def on_stored(self, sender, term, ok, index):
        if self.role != "leader" or term != self.term:
            return
        peer, _port = sender
        self.next_index[peer] = min(index + 1, len(self.log))
        if ok:
            self.match_index[peer] = max(self.match_index[peer], index)
        self.commit_replicated_entries()

    def commit_replicated_entries(self):
        last_indexes = [len(self.log) - 1, *self.match_index.values()]
        if "self-twice" in self.bugs:
            last_indexes.append(len(self.log) - 1)
        index = sorted(last_indexes, reverse=True)[self.majority - 1]
        if self.log[index].term == self.term:
            self.commit(index)

    def commit(self, index):
        self.commit_index = max(self.commit_index, index)
        while self.applied_index < min(self.commit_index, len(self.log) - 1):
            self.applied_index += 1
            entry = self.log[self.applied_index]
            match entry.command:
                case ["write", key, value]:
                    self.data[key] = value
                case ["delete", key]:
                    self.data.pop(key, None)
            if self.applied_index in self.pending:
                client, proposed = self.pending.pop(self.applied_index)
                self.respond(client, proposed, entry)

    # -- clients

    def on_client(self, sender, command):
        kind, key, *_ = command
        is_leader = self.role == "leader"
        if kind == "read" and ("local-read" in self.bugs or (is_leader and "leader-read" in self.bugs)):
            self.send(sender, value=self.data.get(key))
            return
        if not is_leader:
            self.send(sender, error="not leader")
            return
        if kind == "write" and "early-ack" in self.bugs:
            self.send(sender, value=None)
        else:
            self.pending[len(self.log)] = (sender, Entry(self.term, command))
        self.append(command)
        self.commit_replicated_entries()

    def respond(self, client, proposed, committed):
        """Respond to a client, unless another leader has replaced its entry."""
        kind, key, *_ = proposed.command
        if proposed.term == committed.term or (kind == "write" and "ack-by-index" in self.bugs):
            self.send(client, value=self.data.get(key))

    def on_status(self, sender):
        leads = self.term if self.role == "leader" else False
        self.send(sender, leads=leads, applied=self.applied_index, data=self.data)

    # -- network

    def send(self, destination, **message):
        with contextlib.suppress(OSError):  # Raft tolerates lost messages
            self.socket.sendto(json.dumps(message).encode(), destination)

    def receive(self):
        datagram, sender = self.socket.recvfrom(65535)
        message = json.loads(datagram)
        if message.get("term", 0) > self.term:
            self.become_follower(message["term"])
        handler = getattr(self, "on_" + message.pop("type"))
        handler(sender, **message)

    def serve(self):
        while True:
            readable, _, _ = select.select([self.socket], [], [], max(0, self.deadline_s - time.monotonic()))
            if readable:
                self.receive()
            if time.monotonic() < self.deadline_s:
                continue
            if self.role == "leader":
                self.replicate()
            else:
                self.start_election()


def main(address, addresses, bug_names):
    bugs = set(bug_names.split("+")) - {"none"}
    if unknown := bugs - set(BUGS):
        sys.exit(f"unknown bug {min(unknown)}; give none, or some of {', '.join(BUGS)}")
    Node(address, addresses.split(","), bugs).serve()


if __name__ == "__main__":
    main(*sys.argv[1:])
