"""Small correct stores, and their histories, for each built-in model and checker; see `growth.py`.

A store draws requests, and applies each at one moment between its invocation and its completion. A history has one
object, which is the hardest case. Only `WHOLE_READS` operations read a whole collection, so that files grow linearly.
"""

from __future__ import annotations

import heapq
import random
from collections import deque
from functools import partial

from splitbrain.checkers import Op

CLIENTS = 5
TIMEOUT_SHARE = 0.001  # of updates
LOST_SHARE = 0.5  # of timeouts; the others take effect
WHOLE_READS = 20
EVENT_NS = 10_000
REJECTED = object()  # as a result: the operation fails


class Store:
    """Subclasses have `request(rng, number, process)`, which returns f, key and value, and a method for each f."""

    observers = ("read",)  # an invalid history has a wrong result of one of these
    final_reads = ()
    revision = None
    clients = CLIENTS
    timeout_share = None  # instead of `TIMEOUT_SHARE`

    def __init__(self, size):
        self.period = max(1, size // WHOLE_READS)

    def apply(self, f, key, value):
        return getattr(self, f.replace("-", "_"))(key, value)

    def wrong(self, _argument, _result):
        return -1


class Register(Store):
    def __init__(self, size, fs=("read", "write", "cas"), *, has_results=False, has_revisions=False):
        super().__init__(size)
        self.fs, self.has_results, self.value, self.earlier = fs, has_results, None, deque([None], 50)
        self.revision = 0 if has_revisions else None

    def request(self, rng, number, _process):
        f = rng.choice(self.fs)
        return f, "k", {"read": None, "write": number, "cas": [self.value, number]}[f]

    def read(self, _key, _value):
        return self.value

    def write(self, _key, value):
        previous, self.value = self.value, value
        self.earlier.append(previous)
        self.revision = None if self.revision is None else self.revision + 1
        return previous if self.has_results else value

    def cas(self, key, pair):
        return REJECTED if self.value != pair[0] else (self.write(key, pair[1]), pair)[1]

    def wrong(self, _argument, _result):
        return self.earlier[0]


class ScannedKeys(Store):
    """A tenth of the operations scan all keys. There are ten; `is_churning` replaces one after every delete."""

    observers = ("scan", "get")

    def __init__(self, size, *, is_churning=False):
        super().__init__(size)
        self.is_churning, self.values, self.names = is_churning, {}, [f"k{number}" for number in range(10)]

    def request(self, rng, number, _process):
        f, slot = rng.choices(("scan", "get", "put", "delete"), (2, 8, 9, 1))[0], rng.randrange(10)
        key = self.names[slot]
        if f == "delete" and self.is_churning:
            self.names[slot] = f"k{number + 10}"
        # A put that overtakes its key's delete leaves the key behind, which a later delete removes.
        if f == "get" and len(self.values) > len(self.names):
            f, key = "delete", next(name for name in self.values if name not in self.names)
        return f, "k" if f == "scan" else key, number if f == "put" else None

    def scan(self, _key, _value):
        return dict(self.values)

    def get(self, key, _value):
        return self.values.get(key)

    def put(self, key, value):
        self.values[key] = value
        return value

    def delete(self, key, _value):
        self.values.pop(key, None)

    def wrong(self, _argument, result):
        return {} if isinstance(result, dict) else -1


class EventualRegister(Register):
    observers = final_reads = ("final-read",)
    final_read = Register.read

    def __init__(self, size):
        super().__init__(size, ("read", "write"))

    def wrong(self, _argument, _result):
        return -1


class RevisionStore(Store):
    """Twenty keys with one revision, and ten values. Half of the operations are updates, so 2 % of all time out."""

    observers, timeout_share, changes = ("get",), 0.04, 1

    def __init__(self, size):
        super().__init__(size)
        self.records = {}

    def request(self, rng, _number, _process):
        f = rng.choices(("get", "put", "delete"), (5, 4, 1))[0]
        return f, f"k{rng.randrange(20)}", rng.randrange(10) if f == "put" else None

    def get(self, key, _value):
        value, self.revision = self.records.get(key, (None, 0))
        return value

    def put(self, key, value):
        self.revision = self.changes = self.changes + 1
        self.records[key] = value, self.revision
        return value

    def delete(self, key, _value):
        self.revision = self.changes = self.changes + (self.records.pop(key, None) is not None)

    def wrong(self, _argument, result):
        return result  # only the revision is wrong


class Strings(Store):
    observers, text = ("get",), ""

    def request(self, rng, number, _process):
        f = rng.choices(("get", "append", "put"), (10, 9, 1))[0]
        return f, "k", None if f == "get" else f"{number} "

    def apply(self, f, _key, value):
        self.text = value if f == "put" else self.text + (value or "")
        return self.text if f == "get" else value

    def wrong(self, _argument, result):
        return result + "x"


class Versions(Store):
    observers, value, version = ("get",), "", 0

    def request(self, rng, number, _process):
        return (
            ("get", "k", None) if rng.random() < 0.5 else ("versioned-put", "k", [str(number), self.version])
        )

    def get(self, _key, _value):
        return [self.value, self.version]

    def versioned_put(self, _key, pair):
        if is_applied := pair[1] == self.version:
            self.value, self.version = pair[0], self.version + 1
        return is_applied

    def wrong(self, _argument, result):
        return [result[0], result[1] - 50]


class Transactions(Store):
    """Reads and writes of five keys at a time. A key is retired after so many writes."""

    observers, writes_max = ("txn",), 16

    def __init__(self, size, read="r", write="w", *, retires_keys=True):
        super().__init__(size)
        self.names, self.retires_keys, self.values = (read, write), retires_keys, {}

    def request(self, rng, number, _process):
        first = number // self.writes_max if self.retires_keys else 0
        steps = [(rng.choice(self.names), first + key) for key in rng.sample(range(5), 2)]
        return "txn", None, [[f, key, None if f == self.names[0] else number] for f, key in steps]

    def txn(self, _key, steps):
        for f, key, value in steps:
            if f != self.names[0]:
                self.values[key] = [*self.values.get(key, ()), value] if f == "append" else value
        return [[f, key, self.values.get(key) if f == self.names[0] else value] for f, key, value in steps]

    def wrong(self, _argument, result):
        never = [-1] if "append" in self.names else -1
        return [[f, key, never if f == self.names[0] else value] for f, key, value in result]


class Counter(Store):
    def __init__(self, size, result=lambda _old, amount: amount, *, final_reads=()):
        super().__init__(size)
        self.result, self.total, self.final_reads = result, 0, final_reads
        self.observers = final_reads or self.observers

    def request(self, rng, _number, _process):
        return ("read", None, None) if rng.random() < 0.5 else ("add", None, rng.randrange(1, 6))

    def read(self, _key, _value):
        return self.total

    def add(self, _key, amount):
        self.total += amount
        return self.result(self.total - amount, amount)

    final_read = read

    def wrong(self, _argument, result):
        return result // 2


class Tickets(Store):
    last = 0

    def __init__(self, size, f):
        super().__init__(size)
        self.observers = (f,)

    def request(self, _rng, _number, _process):
        return self.observers[0], None, None

    def apply(self, _f, _key, _value):
        self.last += 1
        return self.last

    def wrong(self, _argument, result):
        return result - 50


class Collection(Store):
    """A set or a list that only grows."""

    def __init__(self, size, update="add", *, has_results=False, final_reads=("read",)):
        super().__init__(size)
        self.update, self.has_results, self.final_reads, self.elements = update, has_results, final_reads, []
        self.observers = final_reads if update == "add" else self.observers

    def request(self, _rng, number, _process):
        return (self.update, "k", number) if number % self.period else ("read", "k", None)

    def apply(self, f, _key, value):
        if f != self.update:
            return list(self.elements)
        self.elements.append(value)
        return True if self.has_results else value

    def wrong(self, _argument, result):
        return result[: len(result) // 2] + result[len(result) // 2 + 50 :]


class Members(Store):
    """A busy set of few elements, whose `add` and `remove` return whether they changed it."""

    observers = ("contains",)
    clients = 10
    timeout_share = 0.01

    def __init__(self, size):
        super().__init__(size)
        self.elements = set()

    def request(self, rng, _number, _process):
        f = rng.choice(("add", "remove", "contains"))
        # Lost updates can explain almost any result, except for an element that nobody adds.
        return f, None, rng.randrange(30 if f == "contains" else 20)

    def apply(self, f, _key, value):
        was_member = value in self.elements
        if f == "add":
            self.elements.add(value)
            return not was_member
        if f == "remove":
            self.elements.discard(value)
        return was_member

    def wrong(self, _argument, result):
        return not result


class Container(Store):
    """A queue or a stack, which grows with the history."""

    def __init__(self, size, kind="fifo", *, final_reads=()):
        super().__init__(size)
        self.kind, self.final_reads, self.elements = kind, final_reads, [] if kind == "priority" else deque()
        self.put, take = ("push", "pop") if kind == "stack" else ("enqueue", "dequeue")
        self.observers, self.taken = (take,), deque([None], 50)

    def request(self, rng, number, _process):
        value = rng.randrange(1000) * 10**7 + number
        return (self.put, None, value) if rng.random() < 0.55 else (self.observers[0], None, None)

    def apply(self, f, _key, value):
        elements = self.elements
        if f == "drain":
            return [elements.popleft() for _ in range(len(elements))]
        if f == self.put:
            (partial(heapq.heappush, elements) if self.kind == "priority" else elements.append)(value)
            return value
        if elements:
            take = partial(heapq.heappop, elements) if self.kind == "priority" else elements.pop
            self.taken.append(elements.popleft() if self.kind == "fifo" else take())
            return self.taken[-1]
        return None

    def wrong(self, _argument, _result):
        return self.taken[0]


class Lock(Store):
    """A lock whose acquisitions fail while it is held. In an invalid history, one of those succeeds."""

    observers, holder, token = ("acquire",), None, 0

    def __init__(self, size, *, has_owners=False, has_tokens=False, releases_token=False):
        super().__init__(size)
        self.has_owners, self.has_tokens, self.releases_token = has_owners, has_tokens, releases_token

    def request(self, _rng, _number, process):
        owner = process % CLIENTS
        is_holder = owner == self.holder
        argument = self.token if self.releases_token and is_holder else owner if self.has_owners else None
        return "release" if is_holder else "acquire", None, argument

    def apply_for(self, process, f, value):
        if f == "acquire" and self.holder is not None:
            return REJECTED
        self.holder = process % CLIENTS if f == "acquire" else None
        self.token += f == "acquire"
        return self.token if self.has_tokens and f == "acquire" else value

    def wrong(self, argument, _result):
        return 1 if self.has_tokens else argument


class Bank(Store):
    def __init__(self, size):
        super().__init__(size)
        self.balances = [20] * 5

    def request(self, rng, _number, _process):
        transfer = dict(zip(("from", "to"), rng.sample(range(5), 2), strict=True), amount=3)
        return ("read", None, None) if rng.random() < 0.5 else ("transfer", None, transfer)

    def read(self, _key, _value):
        return list(self.balances)

    def transfer(self, _key, transfer):
        if self.balances[transfer["from"]] < transfer["amount"]:
            return REJECTED
        self.balances[transfer["from"]] -= transfer["amount"]
        self.balances[transfer["to"]] += transfer["amount"]
        return transfer

    def wrong(self, _argument, result):
        return [result[0] + 1, *result[1:]]


class Echo(Store):
    observers = ("echo",)

    def request(self, _rng, number, _process):
        return "echo", None, number

    def echo(self, _key, value):
        return value


class Refusals(Echo):
    def wrong(self, _argument, _result):
        return REJECTED


class Log(Store):
    """Messages at offsets, of which each consumer gets the next ones; with `is_watched`, as a watch."""

    def __init__(self, size, *, is_watched=False):
        super().__init__(size)
        self.fs, self.messages, self.positions = (
            ("write", "watch") if is_watched else ("send", "poll"),
            [],
            {},
        )
        self.observers = self.fs[1:]

    def request(self, rng, number, _process):
        return (self.fs[0], "k", number) if rng.random() < 0.7 else (self.fs[1], None, None)

    def apply_for(self, process, f, value):
        if f == self.fs[0]:
            self.messages.append(value)
            return [len(self.messages), value] if f == "send" else [value, len(self.messages)]
        # Somebody must see every message, so only later consumers begin near the end.
        start = self.positions.get(process, max(0, len(self.messages) - 9) if self.positions else 0)
        self.positions[process] = len(self.messages)
        new = list(enumerate(self.messages[start:], start + 1))
        if f == "poll":
            return {"k": new}
        return {"from": start, "to": len(self.messages), "events": [[at, "k", value] for at, value in new]}

    def wrong(self, _argument, result):
        return {"k": [[1, -1]]} if "k" in result else result | {"events": [[result["to"], "k", -1]]}


class Leases(Store):
    """Each client holds its own key, renews it and drops it, while the others look."""

    observers = ("look",)

    def __init__(self, size):
        super().__init__(size)
        self.leases = {}

    def request(self, rng, number, process):
        key = process % CLIENTS
        if rng.random() < 0.5:
            return "look", rng.randrange(CLIENTS), None
        return (
            ("hold", key, number)
            if key not in self.leases
            else (rng.choice(["renew"] * 9 + ["drop"]), key, None)
        )

    def apply(self, f, key, value):
        if f == "hold":
            self.leases[key] = value
        return self.leases.pop(key) if f == "drop" else self.leases.get(key)

    def wrong(self, _argument, _result):
        return None


class Groups(Store):
    """Groups of members that are each written once, and read together."""

    members = 8

    def __init__(self, size):
        super().__init__(size)
        self.groups = {}

    def request(self, rng, number, _process):
        group = number // (2 * self.members)
        return ("read", group, None) if rng.random() < 0.5 else ("write", group, number)

    def read(self, key, _value):
        return list(self.groups.get(key, ()))

    def write(self, key, value):
        self.groups.setdefault(key, []).append(value)
        return value

    def wrong(self, _argument, result):
        return result[-1:]


class Inserts(Store):
    observers = ("insert",)

    def __init__(self, size):
        super().__init__(size)
        self.keys = set()

    def request(self, _rng, number, _process):
        return "insert", number // 2, [number, None] if number % 2 else [None, number]

    def insert(self, key, value):
        return REJECTED if key in self.keys else (self.keys.add(key), value)[1]

    def wrong(self, argument, _result):
        return argument


def lines(store, size, *, is_valid, seed=1):
    """Simulate a store. In an invalid history, ten results after 80 % of the operations, and the last, are wrong."""
    rng, events = random.Random(seed), []
    idle, pending, started, wrong_count = list(range(store.clients)), {}, 0, 0

    def emit(process, kind, f, key, value, error=None, revision=None):
        events.append(
            Op(len(events), EVENT_NS * (len(events) + 1), process, kind, f, key, value, error, None, revision)
        )

    def perform(process, f, key, value, *, may_be_wrong):
        nonlocal wrong_count
        has_owner = hasattr(store, "apply_for")
        result = store.apply_for(process, f, value) if has_owner else store.apply(f, key, value)
        if not is_valid and may_be_wrong and f in store.observers:
            wrong_count += 1
            result = store.wrong(value, result)
            return result, store.revision and store.revision // 2
        return result, store.revision

    while started < size or pending:
        if idle and started < size and (not pending or rng.random() < 0.4):
            process, started = idle.pop(rng.randrange(len(idle))), started + 1
            pending[process] = [*store.request(rng, started, process)]
            emit(process, "invoke", *pending[process])
            continue
        process = rng.choice(list(pending))
        f, key, value, *outcome = pending[process]
        is_update = f not in store.observers and f != "read"
        share = TIMEOUT_SHARE if store.timeout_share is None else store.timeout_share
        share *= 1 - LOST_SHARE if outcome else LOST_SHARE
        times_out = is_update and rng.random() < share
        if not outcome and not times_out:
            pending[process] += perform(
                process, f, key, value, may_be_wrong=started > 0.8 * size and wrong_count < 10
            )
            continue
        del pending[process]
        if times_out:
            emit(process, "info", f, key, value, "timeout")
            process += store.clients
        elif outcome[0] is REJECTED:
            emit(process, "fail", f, key, value, "mismatch" if f == "cas" else "rejected")
        else:
            emit(process, "ok", f, key, outcome[0], revision=outcome[1])
        idle.append(process)
    for f in store.final_reads:
        key = events[0].key
        emit(idle[0], "invoke", f, key, None)
        emit(idle[0], "ok", f, key, perform(idle[0], f, key, None, may_be_wrong=True)[0])
    return events
