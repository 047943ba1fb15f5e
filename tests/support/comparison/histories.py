"""Draws histories of correct and faulty stores and objects. `log_styles` then writes them as programs do.

Each source returns a `Log` of records, one for each operation. The stores come from `benchmarks/`. A fault is always
one that no correct system could have shown, whatever else the history has.
"""

import dataclasses
import math
import sys
from typing import NamedTuple

from splitbrain.checkers import Op, encode_op
from tests.support.comparison import log_styles
from tests.support.comparison.inputs import CORRECT, FAULTY, Input
from tests.support.comparison.versions import ROOT

sys.path.append(str(ROOT / "benchmarks"))  # its modules import each other by their bare names
import growth
import sql_log
import stores
import transactions

FAULTY_SHARE = 0.45
STRICT_SHARE = 0.1
NEVER_WRITTEN = 987_654_321


class Log(NamedTuple):
    records: list[dict]
    options: list[str]
    description: str
    events: list | None = None  # the same operations as splitbrain records them


def draw(rng, folder):
    """Write a history to the folder, and return the command that checks it."""
    is_correct = rng.random() >= FAULTY_SHARE
    (source,) = rng.choices(list(SOURCES), SOURCES.values())
    log = source(rng, is_correct=is_correct)
    if log.events and (len(log.events) > 4_000 or rng.random() < 0.15):
        file, style = ["history.jsonl"], "as a run records it"
        (folder / "history.jsonl").write_bytes(b"".join(map(encode_op, log.events)))
    else:
        file, style = log_styles.write(rng, log.records, folder)
    arguments = ["check", *file, *log.options]
    if rng.random() < STRICT_SHARE:
        arguments.append("--strict")
    return Input(arguments, CORRECT if is_correct else FAULTY, f"{log.description}; {style}")


def size_between(rng, low, high):
    """Each order of magnitude is as likely as the others."""
    return round(math.exp(rng.uniform(math.log(low), math.log(high))))


def records_of(events):
    """Join each invocation with its completion."""
    records, pending = [], {}
    for event in events:
        if event.type == "invoke":
            record = {"process": event.process, "f": event.f, "key": event.key, "value": event.value}
            pending[event.process] = record | {"start": event.time_ns}
            records.append(pending[event.process])
            continue
        record = pending.pop(event.process)
        record |= {"end": event.time_ns, "status": event.type}
        if event.type == "ok" and repr(event.value) != repr(record["value"]):  # True is not 1
            record["result"] = event.value
        record |= {"error": event.error, "revision": event.revision}
    return [{name: cell for name, cell in record.items() if cell is not None} for record in records]


# -- an object of each built-in model and checker ----------------------------------------------------------------------


def objects(rng, *, is_correct):
    row = rng.choice([row for row, store in growth.ROWS.items() if not isinstance(store, str)])
    size = size_between(rng, 5 if is_correct else 500, 1500)  # a wrong result may be 50 updates old
    events = stores.lines(growth.ROWS[row](size), size, is_valid=is_correct, seed=rng.getrandbits(32))
    return Log(records_of(events), row.split(), f"{size} operations on an object", events)


# -- a key-value store -------------------------------------------------------------------------------------------------


class KeyValues(stores.Store):
    """`returns` is what an update returns: nothing, "OK", its own value, the previous one, or an ID."""

    def __init__(self, rng, size):
        super().__init__(size)
        self.clients = rng.randint(1, 6)
        self.timeout_share = rng.choice((0, 0, 0.03))
        self.key_count = rng.choice((1, 2, 3, 10))
        self.value_count = rng.choice((1, 2, 5, 10**6, 10**6, 10**6))
        self.spell = rng.choice((int, "v{}".format))
        self.weights = {"read": 5, "write": 4, "delete": rng.choice((0, 1)), "cas": rng.choice((0, 0, 2))}
        self.returns = rng.choice(("nothing", "nothing", "OK", "own", "previous", "previous", "ID"))
        self.values = {}
        self.last_id = 10**7

    def request(self, rng, _number, _process):
        (f,) = rng.choices(list(self.weights), self.weights.values())
        key = f"k{rng.randrange(self.key_count)}"
        value = self.spell(10 + rng.randrange(self.value_count))
        arguments = {"write": value, "cas": [self.values.get(key), value]}
        return f, key, arguments.get(f)

    def read(self, key, _value):
        return self.values.get(key)

    def write(self, key, value):
        previous = self.values.get(key)
        self.values[key] = value
        self.last_id += 1
        results = {"OK": "OK", "own": value, "previous": previous, "ID": self.last_id}
        return Returned(results.get(self.returns))

    def delete(self, key, _value):
        return self.write(key, None)

    def cas(self, key, pair):
        if self.values.get(key) != pair[0]:
            return stores.REJECTED
        self.values[key] = pair[1]
        return Returned("OK") if self.returns == "OK" else pair


class Returned(NamedTuple):
    """The result of an update, which a log has even if it equals the argument."""

    value: object


def key_values(rng, *, is_correct):
    size = size_between(rng, 4, 300)
    store = KeyValues(rng, size)
    records = records_of(stores.lines(store, size, is_valid=True, seed=rng.getrandbits(32)))
    for record in records:
        if isinstance(record.get("result"), Returned):
            record["result"] = record["result"].value
    last = max(records, key=lambda record: record["end"])
    end = last["end"]
    reader = last["process"]
    if last["status"] == "info":  # a timeout ends its process
        reader += store.clients
    for key in sorted({record["key"] for record in records}):
        final_read = {"process": reader, "f": "read", "key": key, "start": end + 1_000, "end": end + 2_000}
        records.append(final_read | {"status": "ok", "result": store.values.get(key)})
        end += 2_000
    if not is_correct:
        spoil_a_read(rng, records, store.spell(NEVER_WRITTEN))

    models = [[], ["--model", "kv"], ["--model", "etcd-register"]]
    if store.returns == "previous":
        models += [["--model", "kv-with-results"]] * 3
    description = (
        f"{size} operations on keys, with {store.value_count} values; updates return {store.returns}"
    )
    return Log(records, rng.choice(models), description)


def spoil_a_read(rng, records, never_written):
    """Make a read stale; if none can surely be, let it return a value that was never written."""
    reads = [record for record in records if record["f"] == "read"]
    rng.shuffle(reads)
    for read in reads:
        if stale := overwritten_values(records, read):
            read["result"] = rng.choice(stale)
            return
    reads[0]["result"] = never_written


def overwritten_values(records, read):
    """Return the values that the key surely no longer had when the read began. None stands for an absent key."""
    last_ends = {None: 0}  # by value, when its last write that the read could see has ended
    overwritten_at = 0  # the latest start of an update that ended before the read
    for record in records:
        if record["key"] != read["key"] or record["f"] == "read":
            continue
        if record["status"] == "fail" or record["start"] > read["end"]:
            continue
        value = record["value"][1] if record["f"] == "cas" else record.get("value")
        end = record["end"] if record["status"] == "ok" else math.inf
        last_ends[value] = max(end, last_ends.get(value, 0))
        if end < read["start"]:
            overwritten_at = max(overwritten_at, record["start"])
    return [value for value, end in last_ends.items() if end < overwritten_at]


# -- whole transactions ------------------------------------------------------------------------------------------------


def whole_transactions(rng, *, is_correct):
    store = rng.choice([*transactions.LEVELS, "replica"])  # whose order is the hardest to find
    has_lists = rng.random() < 0.25
    is_long = rng.random() < 0.35
    size = size_between(rng, 5_000, 15_000) if is_long else size_between(rng, 5, 500)
    shape = transactions.Shape(
        clients=rng.randint(2, 24),
        keys=size_between(rng, 300, 5_000) if is_long else size_between(rng, 3, 300),
        steps=rng.randint(2, 6),
        timeouts=rng.choice((0, 0.01)),
        retires_keys=False,
        values=0 if has_lists or size > 60 else rng.choice((0, 3)),
        lag_max=rng.choice((2_000, 5_000, 20_000, 50_000)),
    )
    history = transactions.make(size, lists=has_lists, store=store, seed=rng.getrandbits(32), shape=shape)
    events = list(history.lines)
    if not is_correct:
        events += anomaly(rng, store, "append" if has_lists else "w", events[-1])
    description = f"{size} transactions of the store {store!r}, {shape}"
    return Log(records_of(events), ["--model", transactions.LEVELS[store]], description, events)


def anomaly(rng, store, write, last):
    """Return the events of two concurrent transactions on new keys, which the level of the store forbids."""
    x, y = 10**6, 10**6 + 1
    empty, one = ([], [1]) if write == "append" else (None, 1)
    pairs = [([[write, x, 1], ["r", y, one]], [[write, y, 1], ["r", x, one]])]  # G1c
    if store != "committed":  # a lost update
        pairs.append(([["r", x, empty], [write, x, 1]], [["r", x, empty], [write, x, 2]]))
    if transactions.LEVELS[store].endswith("serializable"):  # write skew
        pairs.append(([["r", x, empty], [write, y, 1]], [["r", y, empty], [write, x, 1]]))
    pair = rng.choice(pairs)
    events = []
    for kind in ("invoke", "ok"):
        for process, steps in enumerate(pair, 10**4):
            value = steps if kind == "ok" else [[f, key, None if f == "r" else v] for f, key, v in steps]
            later = len(events) + 1
            events.append(Op(last.index + later, last.time_ns + later, process, kind, "txn", value=value))
    return events


# -- statements --------------------------------------------------------------------------------------------------------


@dataclasses.dataclass(frozen=True)
class SqlApplication(sql_log.Application):
    """An application with the habits of one database and its driver.

    Attributes:
        verbs: those of its writes.
        updates_create: whether an update creates a missing row, as in Cassandra.
        inserts_replace: whether an insert replaces a row; otherwise the application updates that row.
        condition_share: of the updates of a row that a condition prevents, which the log omits.
        reports: what a change reports: nothing, the count of rows, true, or an ID.
    """

    verbs: tuple[str, ...] = ("write",)
    updates_create: bool = False
    inserts_replace: bool = False
    condition_share: float = 0.0
    reports: str = "nothing"

    def change(self, rng, op, key, value, old):
        verb = rng.choice(self.verbs) if op == "write" else op
        has_row = old is not None
        if verb == "insert" and has_row and not self.inserts_replace:
            verb = "update"
        if verb == "update" and not has_row and not self.updates_create and self.reports != "count":
            verb = "insert"  # without a count, the log could not say that nothing happened

        takes_effect = True
        if verb == "delete" or (verb == "update" and not self.updates_create):
            takes_effect = has_row
        if self.reports == "count" and verb == "update" and has_row and rng.random() < self.condition_share:
            takes_effect = False

        record = {"op": verb, "key": key}
        if value is not None:
            record["value"] = value
        return record | self.report(rng, takes_effect), takes_effect

    def report(self, rng, takes_effect):
        reports = {
            "nothing": {},
            "count": {"rows": int(takes_effect)},
            "true": {"result": True},
            "ID": {"result": rng.randrange(10**9, 2 * 10**9)},
        }
        return reports[self.reports]


def statements(rng, *, is_correct):
    level = rng.choice(("serializable", "snapshot-isolation"))
    values = rng.choice((3, 10**9, 10**9, 10**9))
    size = size_between(rng, 8, 150 if values == 3 else 800)
    application = SqlApplication(
        clients=rng.randint(2, 5),
        keys=rng.choice((2, 5, 20, 200)),
        values=values,
        weights=(rng.choice((0, 4)), 17, 14, rng.choice((0, 3))),
        verbs=rng.choice((("write",), ("upsert",), ("update",), ("insert", "update"), ("insert", "update"))),
        updates_create=rng.random() < 0.4,
        inserts_replace=rng.random() < 0.3,
        condition_share=rng.choice((0, 0, 0.2)),
        reports=rng.choice(("nothing", "count", "count", "count", "true", "ID")),
    )
    fault = "" if is_correct else rng.choice(("isolation", "wrong read", "wrong count"))
    if fault == "wrong count" and (application.reports != "count" or application.updates_create):
        fault = "wrong read"
    seed = rng.getrandbits(32)
    log = sql_log.records(size, level, is_valid=fault != "isolation", seed=seed, application=application)
    for statement in FAULTY_ENDS.get(fault, ()):
        log.append({"session": 0, **statement, "start": log[-1]["end"] + 2, "end": log[-1]["end"] + 10})

    names = {"session": "process", "op": "f"}
    records = [{names.get(name, name): cell for name, cell in record.items()} for record in log]
    for record in records:
        if record["f"] == "write":  # those of a fault have no report yet
            record.update(application.report(rng, takes_effect=True))
        if record.get("status") == "timeout":
            record["status"] = "info"
    options = ["--model", level, *rng.choice(([], ["--initial", "{}"]))]
    if fault == "wrong count":
        options[2:] = ["--initial", "{}"]  # else the row may be older than the log
    return Log(records, options, f"{size} statements, {application}, {fault or 'no fault'}")


def transaction(*steps):
    return [{"op": "begin"}, *steps, {"op": "commit"}]


FAULTY_ENDS = {
    "wrong read": transaction(
        {"op": "write", "key": 5_000, "value": 1}, {"op": "read", "key": 5_000, "result": NEVER_WRITTEN}
    ),
    # The first update shows that an update creates no row.
    "wrong count": [
        *transaction({"op": "update", "key": 5_000, "value": 1, "rows": 0}),
        *transaction({"op": "update", "key": 5_001, "value": 1, "rows": 1}),
    ],
}

#: With their weights.
SOURCES = {objects: 3, key_values: 3, whole_transactions: 1.5, statements: 2.5}
