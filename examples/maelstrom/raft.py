"""A small Raft: nodes agree on a list of commands, which each of them applies in the same order.

    raft = Raft(node, apply)          # apply(body) is called for each command, and returns the reply to it
    node.on("write")(raft.submit)     # a request becomes a command

Safety depends on all of these rules:

- Time is divided into terms. In a term a node votes once, and only for a candidate whose log is not behind its own.
- A candidate with a majority of votes becomes leader. Its log replaces conflicting entries in the followers' logs.
- An entry is committed once a majority has it, and it or a later entry is from the leader's own term.
- Only committed entries are applied. Reads go through the log too, because a leader may be deposed without knowing.
"""

import asyncio
import random
import time

from node import TIMEOUT, UNAVAILABLE, Error, log

TICK = 0.05
PATIENCE = (0.5, 1.0)  # election timeout in seconds
ENTRIES = 200  # entries per message


class Raft:
    """The Raft state of one node. A log entry is a term and a command; indexes start at 1."""

    def __init__(self, node, apply):
        self.node = node
        self.apply = apply
        self.term = 0
        self.vote = None
        self.log = []
        self.committed = 0
        self.applied = 0
        self.leader = None
        self.votes = set()
        self.known = {}  # on the leader: follower -> match index
        self.next = {}  # on the leader: follower -> index of the last entry sent
        self.waiting = {}  # log index -> its term, and the future of its reply
        self.sending = False
        self.deadline = time.monotonic() + random.uniform(0.05, 0.4)
        for kind in ("request_vote", "vote", "append", "appended"):
            node.on(kind)(getattr(self, "on_" + kind))
        node.on("forward")(lambda src, body: self.submit(src, body["request"]))
        node.every(TICK)(self.tick)

    async def submit(self, src, request):
        """Commit a request through the leader, and return the reply."""
        if self.leader is None:
            raise Error(UNAVAILABLE, "no leader is known")
        if self.leader != self.node.id:
            if src in self.node.ids:
                raise Error(UNAVAILABLE, "another node leads")
            reply = await self.node.rpc(self.leader, {"type": "forward", "request": request}, timeout=5)
            return {name: value for name, value in reply.items() if name not in ("msg_id", "in_reply_to")}
        reply = asyncio.get_running_loop().create_future()
        self.log.append([self.term, request])
        self.waiting[len(self.log)] = self.term, reply
        self.send_soon()
        return await reply

    # Elections

    def tick(self):
        if self.leader == self.node.id:
            self.send_entries()
        elif time.monotonic() > self.deadline:
            self.enter(self.term + 1)
            self.vote = self.node.id
            self.votes = {self.node.id}
            self.be_patient()
            for other in self.node.others:
                last = self.log[-1][0] if self.log else 0
                request = {"type": "request_vote", "term": self.term, "last": [last, len(self.log)]}
                self.node.send(other, request)
            self.count_votes()

    def be_patient(self):
        self.deadline = time.monotonic() + random.uniform(*PATIENCE)

    def enter(self, term):
        """Become a follower in a newer term."""
        self.term = term
        self.vote = None
        self.leader = None

    def on_request_vote(self, src, body):
        if body["term"] > self.term:
            self.enter(body["term"])
        mine = [self.log[-1][0] if self.log else 0, len(self.log)]
        if body["term"] == self.term and self.vote in (None, src) and body["last"] >= mine:
            self.vote = src
            self.be_patient()
            self.node.send(src, {"type": "vote", "term": self.term})

    def on_vote(self, src, body):
        if body["term"] == self.term and self.leader is None and self.vote == self.node.id:
            self.votes.add(src)
            self.count_votes()

    def count_votes(self):
        if len(self.votes) > len(self.node.ids) // 2:
            log(f"{self.node.id} leads in term {self.term}")
            self.leader = self.node.id
            self.known = dict.fromkeys(self.node.others, 0)
            self.next = dict.fromkeys(self.node.others, len(self.log))
            self.log.append([self.term, None])  # committing this entry commits earlier ones too
            self.send_entries()

    # The log

    def send_soon(self):
        """Send one batch for all requests that arrived together."""
        if not self.sending:
            self.sending = True
            asyncio.get_running_loop().call_soon(self.send_entries)

    def send_entries(self):
        self.sending = False
        if self.leader != self.node.id:
            return
        for other in self.node.others:
            before = self.next[other]
            message = {
                "type": "append",
                "term": self.term,
                "before": before,
                "before_term": self.log[before - 1][0] if before else 0,
                "entries": self.log[before : before + ENTRIES],
                "committed": self.committed,
            }
            self.node.send(other, message)
        self.commit()

    def on_append(self, src, body):
        if body["term"] < self.term:
            self.node.send(src, {"type": "appended", "term": self.term, "known": None, "length": 0})
            return
        if body["term"] > self.term:
            self.enter(body["term"])
        self.leader = src
        self.be_patient()
        before = body["before"]
        known = None
        if before == 0 or (before <= len(self.log) and self.log[before - 1][0] == body["before_term"]):
            for place, entry in enumerate(body["entries"], before):
                if place < len(self.log) and self.log[place][0] != entry[0]:
                    del self.log[place:]
                if place == len(self.log):
                    self.log.append(entry)
            known = before + len(body["entries"])
            self.committed = max(self.committed, min(body["committed"], known))
            self.apply_committed()
        length = min(before - 1, len(self.log)) if known is None else len(self.log)
        self.node.send(src, {"type": "appended", "term": self.term, "known": known, "length": length})

    def on_appended(self, src, body):
        if body["term"] > self.term:
            self.enter(body["term"])
        if body["term"] < self.term or self.leader != self.node.id:
            return
        if body["known"] is None:
            self.next[src] = max(self.known[src], min(self.next[src], body["length"]))
        else:
            self.known[src] = max(self.known[src], body["known"])
            self.next[src] = max(self.next[src], self.known[src])
            self.commit()

    def commit(self):
        """Commit the entries that a majority has, if the last of them is from this term."""
        lengths = sorted([len(self.log), *self.known.values()], reverse=True)
        common = lengths[len(self.node.ids) // 2]
        if common > self.committed and self.log[common - 1][0] == self.term:
            self.committed = common
            self.apply_committed()

    def apply_committed(self):
        while self.applied < self.committed:
            term, request = self.log[self.applied]
            self.applied += 1
            try:
                reply = self.apply(request) if request is not None else None
            except Error as error:
                reply = error
            waiting = self.waiting.pop(self.applied, None)
            if waiting is None or waiting[1].done():
                continue
            if waiting[0] != term:  # another leader overwrote the entry
                reply = Error(TIMEOUT, "the leader has changed")
            if isinstance(reply, Error):
                waiting[1].set_exception(reply)
            else:
                waiting[1].set_result(reply)
