"""A small Raft server with registers, and its adapter. With the defect `early-vote`, it sends a vote before saving it.

It shares no code with the reference store. Peers exchange datagrams, and reads go through the log.
"""

import json
import os
import random
import select
import socket
import sys
import time
from pathlib import Path

PEER_PORT, CLIENT_PORT = 7001, 7000
HEARTBEAT_S, ELECTION_S, BATCH = 0.1, (0.5, 1.0), 20


class Server:
    def __init__(self, defect, address, *peers):
        self.defect, self.address, self.peers = defect, address, peers
        self.term, self.vote, self.log = 0, None, [(0, None)]
        self.journal = Path("journal").open("a+")  # noqa: SIM115
        self.journal.seek(0)
        for self.term, self.vote, index, entries in map(json.loads, self.journal):  # noqa: B020
            self.log[index:] = entries
        self.role, self.applied, self.values, self.waiting = "follower", 0, {}, {}
        self.link = socket.socket(type=socket.SOCK_DGRAM)
        self.link.bind((address, PEER_PORT))
        self.reset_timer()

    def save(self, index=None, entries=()):
        index = len(self.log) if index is None else index
        self.log[index:] = entries
        print(json.dumps([self.term, self.vote, index, entries]), file=self.journal, flush=True)
        os.fsync(self.journal)

    def send(self, peer, kind, *fields):
        self.link.sendto(json.dumps([kind, self.term, *fields]).encode(), (peer, PEER_PORT))

    def reset_timer(self):
        self.due = time.monotonic() + (HEARTBEAT_S if self.role == "leader" else random.uniform(*ELECTION_S))

    def is_majority(self, peer_count):
        return 2 * (peer_count + 1) > len(self.peers) + 1

    def on_timeout(self):
        if self.role == "leader":
            self.replicate(self.peers)
        else:
            self.role, self.term, self.vote, self.voters = "candidate", self.term + 1, self.address, set()
            self.save()
            for peer in self.peers:
                self.send(peer, "campaign", [self.log[-1][0], len(self.log)])
        self.reset_timer()

    def on_message(self, peer, kind, term, *fields):
        if term > self.term:
            self.role, self.term, self.vote, self.waiting = "follower", term, None, {}
            self.save()
        if term == self.term:
            getattr(self, f"on_{kind}")(peer, *fields)
        else:
            self.send(peer, "stale")

    def on_stale(self, peer):
        pass

    def on_campaign(self, peer, last):
        if self.vote in (None, peer) and last >= [self.log[-1][0], len(self.log)]:
            self.vote = peer
            if self.defect == "early-vote":
                self.send(peer, "vote")
            self.save()
            self.send(peer, "vote")
            self.reset_timer()

    def on_vote(self, peer):
        if self.role == "candidate":
            self.voters.add(peer)
            if self.is_majority(len(self.voters)):
                self.role, self.matched = "leader", dict.fromkeys(self.peers, 0)
                self.next = dict.fromkeys(self.peers, len(self.log))
                self.propose(None)

    def propose(self, command):
        self.save(entries=[(self.term, command)])
        self.on_timeout()

    def replicate(self, peers):
        for peer in peers:
            index = self.next[peer]
            self.send(peer, "append", index, self.log[index - 1][0], self.log[index : index + BATCH])

    def on_append(self, peer, index, previous_term, entries):
        self.role = "follower"
        self.reset_timer()
        if index > len(self.log) or self.log[index - 1][0] != previous_term:
            self.send(peer, "appended", max(1, min(len(self.log), index - BATCH)), False)
            return
        if [entry[0] for entry in self.log[index : index + len(entries)]] != [entry[0] for entry in entries]:
            self.save(index, entries)
        self.send(peer, "appended", index + len(entries), True)

    def on_appended(self, peer, index, is_match):
        if self.role != "leader":
            return
        self.next[peer] = index
        if is_match:
            self.matched[peer] = index
            copies = sum(matched >= index for matched in self.matched.values())
            if self.log[index - 1][0] == self.term and self.is_majority(copies):
                self.apply(index - 1)
        if index + BATCH < len(self.log):
            self.replicate([peer])

    def apply(self, commit):
        while self.applied < commit:
            self.applied += 1
            key, *value = self.log[self.applied][1] or [None]
            if value:
                self.values[key] = value[0]
            if client := self.waiting.pop(self.applied, None):
                self.respond(client, value=self.values.get(key))

    def respond(self, client, **fields):
        self.clients.sendto(json.dumps(fields).encode(), client)

    def run(self):
        self.clients = socket.socket(type=socket.SOCK_DGRAM)
        self.clients.bind((self.address, CLIENT_PORT))
        while True:
            for ready in select.select(
                [self.link, self.clients], [], [], max(0, self.due - time.monotonic())
            )[0]:
                data, sender = ready.recvfrom(65536)
                message = json.loads(data)
                if ready is self.link:
                    self.on_message(sender[0], *message)
                elif message and self.role == "leader":
                    self.waiting[len(self.log)] = sender
                    self.propose(message)
                else:
                    self.respond(sender, leads=self.role == "leader" and self.term)
            if time.monotonic() >= self.due:
                self.on_timeout()


if __name__ == "__main__":
    Server(*sys.argv[1:]).run()

import splitbrain  # noqa: E402 - the server starts faster without it


class SmallRaft(splitbrain.System):
    port, node_count, has_unique_terms = CLIENT_PORT, 3, True
    refusals = (ConnectionRefusedError,)
    defect = "none"

    def start(self, node):
        peers = [address for address in node.nodes.values() if address != node.address]
        return [node.python, "-S", __file__, self.defect, node.address, *peers]

    def connect(self, node, timeout_s):
        link = socket.socket(type=socket.SOCK_DGRAM)
        link.settimeout(timeout_s)
        link.connect((node.address, self.port))
        return link

    def request(self, link, *command):
        link.send(json.dumps(command).encode())
        response = json.loads(link.recv(4096))
        if command and "leads" in response:
            raise splitbrain.Refused("not the leader")
        return response

    def leads(self, node):
        with self.connect(node, self.status_timeout_s) as link:
            return self.request(link)["leads"]

    def read(self, link, key):
        return self.request(link, key)["value"]

    def write(self, link, key, value):
        self.request(link, key, value)
