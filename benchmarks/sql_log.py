"""The log of a table with multi-version concurrency control, one record for each statement; see `growth.py`.

A tenth of the statements read a range of ten keys, and a twentieth delete a key, which is later inserted again.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

CLIENTS, KEYS, WIDTH, STEPS = 5, 1_000, 10, 4
LOST_REPLY_SHARE = 0.001
WEIGHTS = {"scan": 6, "read": 17, "write": 14, "delete": 3}


@dataclass(frozen=True)
class Application:
    """What the clients send, and how they log it."""

    clients: int = CLIENTS
    keys: int = KEYS
    values: int = 2**48
    weights: tuple[int, ...] = tuple(WEIGHTS.values())

    def change(self, _rng, op, key, value, _old):
        """Return the record of a write or a delete, and whether it takes effect. `_old` is None without a row."""
        if op == "delete":
            return {"op": op, "key": key}, True
        return {"op": op, "key": key, "value": value}, True


PLAIN = Application()


def records(size, level, *, is_valid=True, seed=0, application=PLAIN):
    """Return about so many statements. An invalid log ends with write skew, or with a phantom, in an empty range."""
    rng, table, log = random.Random(size + seed), {}, []
    running = {client: _transaction(rng, table, level, application) for client in range(application.clients)}
    while running:
        client = rng.choice(list(running))
        if statement := next(running[client], None):
            log.append({"session": client} | statement)
        elif len(log) < size:
            running[client] = _transaction(rng, table, level, application)
        else:
            del running[client]
    if not is_valid:
        log += _anomaly(level)
    return [record | {"start": 10 * at + 1, "end": 10 * at + 9} for at, record in enumerate(log)]


def _transaction(rng, table, level, application):
    """`table` has a new list `[value]` for each version of a key."""
    yield {"op": "begin"}
    snapshot, writes, read = dict(table), {}, set()

    def get(key):
        read.add(key)
        return writes.get(key, snapshot.get(key, [None]))[0]

    for op in rng.choices(list(WEIGHTS), application.weights, k=STEPS):
        key = rng.randrange(application.keys)
        if op == "scan":
            rows = [[one, value] for one in range(key, key + WIDTH) if (value := get(one)) is not None]
            yield {"op": op, "gte": key, "lt": key + WIDTH, "result": rows}
        elif op == "read":
            yield {"op": op, "key": key, "result": get(key)}
        else:
            old = get(key)
            value = rng.randrange(application.values) if op == "write" else None
            record, takes_effect = application.change(rng, op, key, value, old)
            if takes_effect and (old, value) != (None, None):
                writes[key] = [value]
            yield record
    guarded = {*writes, *(read if level == "serializable" else ())}
    has_conflict = any(table.get(key) is not snapshot.get(key) for key in guarded)
    table |= {} if has_conflict else writes
    yield {
        "op": "commit",
        "status": "timeout" if rng.random() < LOST_REPLY_SHARE else "fail" if has_conflict else "ok",
    }


def _anomaly(level):
    scan = {"op": "scan", "gte": 2 * KEYS, "lt": 3 * KEYS, "result": []}
    insert = {"op": "write", "key": 2 * KEYS, "value": 1}
    last = insert | {"key": 2 * KEYS + 1} if level == "serializable" else scan | {"result": [[2 * KEYS, 1]]}
    begin, commit = {"op": "begin"}, {"op": "commit"}
    steps = [(0, begin), (0, scan), (1, begin), (1, scan), (1, insert), (1, commit), (0, last), (0, commit)]
    return [{"session": client} | statement for client, statement in steps]
