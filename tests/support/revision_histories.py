"""Random histories of a store like etcd, and a brute-force judge that shares no code with the revision models."""

import itertools
import operator
from dataclasses import dataclass

from msgspec.structs import replace

from splitbrain.checkers import History, Op
from splitbrain.checkers.history.values import thaw

RELATIONS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
ABSENT = {"value": None, "create": 0, "mod": 0, "version": 0}
KEY_OPERATIONS = ("get", "get", "put", "put", "delete", "cas")
INITIAL_VALUE = "0"


class MemoryStore:
    """`tests/system/test_etcd_revisions.py` has a class with the same methods for a real etcd."""

    def __init__(self, revision, records=(), *, absent_is_null=False):
        self.revision, self.records, self.absent_is_null = revision, dict(records), absent_is_null

    def copy(self):
        return MemoryStore(self.revision, self.records, absent_is_null=self.absent_is_null)

    def record(self, key):
        return self.records.get(key, ABSENT)

    def txn(self, body, before=None):
        before = before or self.copy()
        succeeded, results = all(before.holds(*condition) for condition in body.get("compare", ())), []
        for name, subject, *value in body.get("then" if succeeded else "else", ()):
            if name == "txn":
                results.append(self.txn(subject, before))
            elif name == "get":
                results.append(self.record(subject)["value"])
            elif name == "put":
                self.revision, old = before.revision + 1, self.record(subject)
                create = old["create"] if old["version"] else self.revision
                self.records[subject] = {
                    "value": value[0],
                    "create": create,
                    "mod": self.revision,
                    "version": old["version"] + 1,
                }
                results.append(None)
            else:
                results.append(int(subject in self.records))
                if self.records.pop(subject, None):
                    self.revision = before.revision + 1
        return {"succeeded": succeeded, "results": results}

    def holds(self, key, target, relation, operand):
        if target == "value" and key not in self.records:
            return self.absent_is_null and relation == "!="
        return RELATIONS[relation](self.record(key)[target], operand)


def respond(store, f, key, value):
    """Return whether the operation succeeded, its result, and the revision that a client records."""
    if f == "get":
        record = store.record(key)
        return True, record["value"], record["mod"]
    if f == "txn":
        return True, store.txn(value), store.revision
    if f == "cas":
        condition = [key, "version", "=", 0] if value[0] is None else [key, "value", "=", value[0]]
        body = {"compare": [condition], "then": [["put", key, value[1]]]}
    else:
        body = {"then": [["put", key, value] if f == "put" else ["delete", key]]}
    return store.txn(body)["succeeded"], value, store.revision


@dataclass(frozen=True)
class Workload:
    """A request that times out is lost, has taken effect, or takes effect later."""

    size: int
    keys: int = 2
    values: int = 3
    clients: int = 4
    timeout_share: float = 0.0
    has_transactions: bool = False
    has_initial_values: bool = False

    @property
    def key_names(self):
        return [f"k{number}" for number in range(self.keys)]

    def initial(self, model):
        if not self.has_initial_values:
            return None
        return dict.fromkeys(self.key_names, INITIAL_VALUE) if model == "revision-kv" else INITIAL_VALUE

    def record(self, rng, store):
        for key in self.key_names if self.has_initial_values else ():
            for _ in range(rng.randint(1, 2)):
                respond(store, "put", key, INITIAL_VALUE)
        events, requests, responses, delayed, started = [], {}, {}, [], 0

        def emit(process, kind, request, **fields):
            events.append(Op(len(events), len(events) + 1, process, kind, *request, **fields))

        while started < self.size or requests:
            if delayed and rng.random() < 0.05:
                respond(store, *delayed.pop(rng.randrange(len(delayed))))
            if started < self.size and len(requests) < rng.randint(1, self.clients):
                requests[started] = self._request(rng, store)
                emit(started, "invoke", requests[started])
                started += 1
                continue
            process = rng.choice(list(requests))
            if rng.random() < self.timeout_share / 2:
                if process not in responses and rng.random() < 0.5:
                    delayed.append(requests[process])
                emit(process, "info", requests.pop(process), error="timeout")
            elif process not in responses:
                responses[process] = respond(store, *requests[process])
            else:
                (f, key, _), (is_ok, result, revision) = requests.pop(process), responses[process]
                kind, error = ("ok", None) if is_ok else ("fail", "mismatch")
                emit(process, kind, (f, key, result), error=error, revision=revision)
        _, value, revision = respond(store, "get", "k0", None)  # a history without a read has no verdict
        emit(started, "invoke", ("get", "k0", None))
        emit(started, "ok", ("get", "k0", value), revision=revision)
        return events

    def _value(self, rng):
        return str(rng.randrange(self.values))

    def _request(self, rng, store):
        if self.has_transactions and rng.random() < 0.25:
            return "txn", None, self._transaction(rng, store, self.key_names)
        f, key = rng.choice(KEY_OPERATIONS), rng.choice(self.key_names)
        if f == "cas":
            return f, key, [rng.choice([store.record(key)["value"], self._value(rng)]), self._value(rng)]
        return f, key, self._value(rng) if f == "put" else None

    def _transaction(self, rng, store, keys):
        body = {"compare": [], "then": [], "else": []}
        for key in rng.choices(self.key_names, k=rng.randint(0, 2)):
            target = rng.choice(list(ABSENT))
            operand = self._value(rng) if target == "value" else store.record(key)[target] + rng.randint(0, 1)
            body["compare"].append([key, target, rng.choice(list(RELATIONS)), operand])
        for branch in "then", "else":
            for key in rng.sample(keys, rng.randint(0, min(2, len(keys)))):  # etcd writes a key only once
                command = rng.choice([["get", key], ["put", key, self._value(rng)], ["delete", key]])
                is_nested = rng.random() < 0.1
                body[branch].append(["txn", self._transaction(rng, store, [key])] if is_nested else command)
        return body


def with_false_revision(rng, events):
    positions = [event.index for event in events if event.revision is not None]
    falsified = list(events)
    for position in rng.sample(positions, min(1, len(positions))):
        revision = max(1, events[position].revision + rng.choice((-2, -1, 1, 2)))
        falsified[position] = replace(events[position], revision=revision)
    return falsified


def is_valid_by_brute_force(events, workload):
    """Try each order on each store that the history may have begun with."""
    operations = History.of(events).operations
    return any(_has_order(operations, store) for store in _first_stores(operations, workload))


def _first_stores(operations, workload):
    conditions = [condition for op in operations if op.f == "txn" for condition in _conditions(op.argument)]
    named = {op.revision or 0 for op in operations} | {
        operand for *_, operand in conditions if type(operand) is int
    }
    margin = len(operations) + 2
    numbers = sorted({near for number in named for near in range(max(0, number - margin), number + margin)})
    keys = workload.key_names if workload.has_initial_values else ()
    of_store = [op.revision for op in operations if op.f in {"put", "txn"} and op.revision]
    updates = sum(op.f != "get" for op in operations)
    starts = [start for start in numbers if all(0 <= revision - start <= updates for revision in of_store)]
    dialects = {False, any(condition[1:3] == ("value", "!=") for condition in conditions)}
    for revision, absent_is_null in itertools.product(starts, dialects):
        earlier = [number for number in numbers if 0 < number <= revision]
        for records in itertools.product(
            *(_first_records(key, earlier, operations, conditions) for key in keys)
        ):
            yield MemoryStore(revision, zip(keys, records, strict=True), absent_is_null=absent_is_null)


def _first_records(key, revisions, operations, conditions):
    """Return one record of each class that the history can tell apart."""
    own, reported = (
        [c for c in conditions if c[0] == key],
        {op.revision for op in operations if op.key == key},
    )
    version_max = max((operand + 2 for _, target, _, operand in own if target == "version"), default=2)
    records = {}
    for create, mod in itertools.combinations_with_replacement(revisions, 2):
        for version in range(2, min(version_max, mod - create + 1) + 1) or [1]:
            record = {"value": INITIAL_VALUE, "create": create, "mod": mod, "version": version}
            answers = (RELATIONS[relation](record[target], operand) for _, target, relation, operand in own)
            records[mod in reported and mod, version, *answers] = record
    return records.values()


def _conditions(txn):
    yield from txn["compare"]
    for command in (*txn["then"], *txn["else"]):
        if command[0] == "txn":
            yield from _conditions(command[1])


def _has_order(operations, store):
    returns = [op.ret for op in operations if op.ret is not None]
    if not returns:
        return True
    for op in (op for op in operations if op.call < min(returns)):
        after = store.copy()
        is_ok, result, revision = respond(after, op.f, op.key, op.argument)
        is_idle_update = op.f in {"cas", "delete"} and after.revision == store.revision
        revisions = {revision, after.record(op.key)["mod"]} if is_idle_update else {revision}
        fits = op.ret is None or (
            is_ok == (op.status == "ok")
            and op.revision in revisions
            and (op.f not in {"get", "txn"} or result == thaw(op.result))
        )
        if fits and _has_order([other for other in operations if other is not op], after):
            return True
    return False
