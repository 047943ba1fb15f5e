"""The Raft store's contracts for the coordination workloads: locks, leases, watches and logs.

Each function performs one operation of a workload with commands of the store; see
`harness.definition.drivers.raft.contracts`. `api.Txn(steps, guards)` runs its steps atomically if each `(key, value)`
guard holds, and otherwise fails with the error "mismatch". `api.If(conditions, commands)` is like etcd's transaction,
and reports whether it "succeeded".

`with_value` replaces the value of an outcome. `as_failure` turns an outcome into `fail`, even an unknown one; it is for
commands that cannot have performed the operation, such as a preparatory read.

A Kafka-style log with the name K is stored as one key `log/K/mOFFSET` for each message, and a counter `log/K/next`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.definition.drivers.base import Outcome
from splitbrain.harness.definition.drivers.raft.session import Contract, Session, as_failure, with_value
from splitbrain.raft import api

LOCK_RETRY_S = 0.02  # between two attempts to take a lock
POLLED_MAX = 32  # messages that a poll returns from one log
WHOLE_LOG_MAX = 10_000  # the same limit for the final polls, which read each log from the beginning
POLL_LIMIT = "most"  # the key in a session's state that overrides `POLLED_MAX`
OFFSET_DIGITS = 8  # offsets in keys are padded with zeros, so that the keys sort by offset
WATCH_EVENTS_MAX = 10_000  # in one response
WATCHED_PREFIX = "watched/"  # the prefix of the watch workload's keys


# -- locks -----------------------------------------------------------------------------------------------------


async def acquire(session: Session, key: Any, _value: Any) -> Outcome:
    """Take a free lock by writing the client's name into it."""
    return with_value(await session.ask(api.Txn((("w", key, session.client_id),), ((key, None),))), None)


async def release(session: Session, key: Any, _value: Any) -> Outcome:
    """Clear a lock if it holds the client's name."""
    return with_value(await session.ask(api.Txn((("w", key, None),), ((key, session.client_id),))), None)


async def locked_add(session: Session, key: Any, value: Any) -> Outcome:
    """Add an element to a set under a leased lock: lock, read, write, unlock."""
    lock = f"{key}/lock"
    name, outcome = await _acquire_leased_lock(session, lock)
    if not name:
        return as_failure(outcome)
    read = await session.ask(api.Get(key))
    if read.type != "ok":
        return as_failure(read)
    write = api.Put(key, [*(read.value or []), value])
    if session.settings["fencing"]:
        # If the lease has expired, the lock is free or holds another client's lease name.
        outcome = await session.ask(api.If((api.Compare(lock, "value", "=", name),), (write,)))
        if outcome.type == "ok" and not outcome.value["succeeded"]:
            return Outcome("fail", error="fenced", node=outcome.node)
    else:
        outcome = await session.ask(write)
    await session.ask(api.Revoke(name))
    return with_value(outcome, None)


async def _acquire_leased_lock(session: Session, lock: str) -> tuple[str, Outcome]:
    """Take a lock with a new lease. Return the lease's name, or "" on failure, and the last outcome."""
    while True:
        number = session.state["leases"] = session.state.get("leases", 0) + 1  # counts the client's leases
        name = f"{session.client_id}-{number}"
        outcome = await session.ask(api.Grant(session.settings["ttl_ms"], name))
        if outcome.type != "ok":
            return "", outcome
        free = api.Compare(lock, "create", "=", 0)  # an absent key has the creation revision 0
        # The lock's value is the lease's name, and the lock is attached to that lease.
        outcome = await session.ask(api.If((free,), (api.Put(lock, name, name),)))
        if outcome.type == "ok" and outcome.value["succeeded"]:
            return name, outcome
        if outcome.type != "ok" and outcome.error != "expired":
            return "", outcome
        await asyncio.sleep(LOCK_RETRY_S)


async def read_list(session: Session, key: Any, _value: Any) -> Outcome:
    """Read all elements; an absent list or set is empty."""
    outcome = await session.ask(api.Get(key))
    return with_value(outcome, outcome.value or []) if outcome.type == "ok" else outcome


# -- leases ----------------------------------------------------------------------------------------------------


async def hold(session: Session, key: Any, _value: Any) -> Outcome:
    """Grant a new lease, and write its name to the key, attached to that lease."""
    number = session.state["leases"] = session.state.get("leases", 0) + 1  # counts the client's leases
    name = f"{session.client_id}-{number}"
    granted = await session.ask(api.Grant(session.settings["ttl_ms"], name))
    if granted.type != "ok":
        return as_failure(granted)
    outcome = await session.ask(api.Put(key, name, name))
    if outcome.type == "ok":
        session.state["lease"] = name  # the current one, for `renew` and `drop`
    return with_value(outcome, name)


async def renew(session: Session, _key: Any, _value: Any) -> Outcome:
    """Keep the client's lease alive."""
    name = session.state.get("lease")
    if name is None:
        return Outcome("fail", error="no-lease")
    return with_value(await session.ask(api.KeepAlive(name)), name)


async def drop(session: Session, _key: Any, _value: Any) -> Outcome:
    """Revoke the client's lease."""
    name = session.state.pop("lease", None)
    if name is None:
        return Outcome("fail", error="no-lease")
    return with_value(await session.ask(api.Revoke(name)), name)


async def read_holder(session: Session, key: Any, _value: Any) -> Outcome:
    """Read the key, whose value is the name of its lease."""
    return await session.ask(api.Get(key))


# -- watches ---------------------------------------------------------------------------------------------------


async def write_watched(session: Session, key: Any, value: Any) -> Outcome:
    """Write a watched key, and return the value with the revision of the change."""
    outcome = await session.ask(api.If((), (api.Put(key, value), api.Get(key, detail=True))))
    if outcome.type != "ok":
        return with_value(outcome, None)
    record = outcome.value["results"][1]  # the result of the `Get`
    return with_value(outcome, [value, record["mod_revision"]])


async def delete_watched(session: Session, key: Any, _value: Any) -> Outcome:
    """Delete a watched key, and return the revision of the change. A write of another key reveals that revision."""
    marker = f"deleted/{key}"
    steps = (api.Get(key), api.Delete(key), api.Put(marker, 1), api.Get(marker, detail=True))
    outcome = await session.ask(api.If((), steps))
    if outcome.type != "ok":
        return with_value(outcome, None)
    old_value, *_, record = outcome.value["results"]
    if old_value is None:
        return Outcome("fail", error="mismatch", node=outcome.node)
    return with_value(outcome, [None, record["mod_revision"]])


async def watch(session: Session, _key: Any, value: Any) -> Outcome:
    """Return the changes since this process's previous watch; if `value` is 0, all that the store still has."""
    # The revision after which to report changes. At a process's first watch it is None, which means "from now on".
    after = 0 if value == 0 else session.state.get("after")
    outcome = await _watch(session, after)
    if outcome.error == "compacted":
        after = outcome.value  # the store still has all events after this revision
        if value != 0:  # events were missed: report that, and resume after them next time
            session.state["after"] = after
            return Outcome("fail", error="compacted", node=outcome.node)
        outcome = await _watch(session, after)
    if outcome.type != "ok":
        return as_failure(outcome)
    revision = outcome.value["revision"]
    session.state["after"] = revision
    events = [[event["mod_revision"], event["key"], event.get("value")] for event in outcome.value["events"]]
    return with_value(
        outcome, {"from": revision if after is None else after, "to": revision, "events": events}
    )


async def _watch(session: Session, after: int | None) -> Outcome:
    wait_ms = 0 if after is None else session.settings["wait_ms"]
    return await session.ask(
        api.Watch(WATCHED_PREFIX, api.prefix_end(WATCHED_PREFIX), after, wait_ms, WATCH_EVENTS_MAX)
    )


# -- logs ------------------------------------------------------------------------------------------------------


async def send(session: Session, key: Any, value: Any) -> Outcome:
    """Append a message to a log, and return its offset and the message."""
    outcome = await _send_all(session, [(key, value)])
    return with_value(outcome, [outcome.value[0], value]) if outcome.type == "ok" else outcome


async def poll(session: Session, _key: Any, keys: Any) -> Outcome:
    """Read the next messages of the process's assigned logs. If it has none yet, assign it `keys`."""
    if keys and "assigned" not in session.state:
        session.state["assigned"] = list(keys)
    positions: dict[str, int] = dict(session.state.get("positions", {}))
    outcome = await _poll(session, positions)
    if outcome.type == "ok":
        session.state["positions"] = positions
    return outcome


async def log_txn(session: Session, _key: Any, mops: Any) -> Outcome:
    """Run a transaction of sends and polls. Polls are read in turn; all sends are written atomically at the end."""
    positions: dict[str, int] = dict(session.state.get("positions", {}))
    performed: list[Any] = []
    sends: list[tuple[Any, Any]] = []
    for mop in mops:  # a micro-operation: ["send", key, value] or ["poll", ...]
        if mop[0] == "send":
            sends.append((mop[1], mop[2]))
            performed.append(["send", mop[1], mop[2]])
            continue
        polled = await _poll(session, positions)
        if polled.type != "ok":
            return as_failure(polled)
        performed.append(["poll", polled.value])
    outcome = await _send_all(session, sends) if sends else Outcome("ok", value=[])
    if outcome.type != "ok":
        return outcome
    session.state["positions"] = positions
    offsets = iter(outcome.value)
    results = [
        ["send", step[1], [next(offsets), step[2]]] if step[0] == "send" else step for step in performed
    ]
    return with_value(outcome, results)


async def assign(session: Session, _key: Any, value: Any) -> Outcome:
    """Assign a list of logs to the process, which keeps its positions.

    With ``{"keys": [...]}``, the process instead rewinds to the beginning, and its polls read up to 10,000 messages.
    """
    if isinstance(value, Mapping):
        session.state["assigned"] = list(value["keys"])
        session.state["positions"] = {}
        session.state[POLL_LIMIT] = WHOLE_LOG_MAX
    else:
        session.state["assigned"] = list(value)
    return Outcome("ok")


async def _poll(session: Session, positions: dict[str, int]) -> Outcome:
    """Read the next messages of each assigned log in turn, and advance `positions` in place."""
    messages: dict[str, list[list[Any]]] = {}
    outcome = Outcome("ok")
    for key in session.state.get("assigned", ()):
        start = f"log/{key}/m{positions.get(key, 0):08d}"
        end = api.prefix_end(f"log/{key}/m")
        outcome = await session.ask(api.Range(start, end, session.state.get(POLL_LIMIT, POLLED_MAX)))
        if outcome.type != "ok":
            return as_failure(outcome)
        batch = [[int(name[-OFFSET_DIGITS:]), value] for name, value in outcome.value]
        if batch:
            messages[key] = batch
            positions[key] = batch[-1][0] + 1
    return with_value(outcome, messages)


async def _send_all(session: Session, sends: list[tuple[Any, Any]]) -> Outcome:
    """Append messages to their logs atomically. The outcome's value is the list of their offsets."""
    counter_keys = {key: f"log/{key}/next" for key, _ in sends}
    # Optimistic concurrency: read the counters, and write only if they are unchanged. Otherwise start again.
    while True:
        read = await session.ask(api.Txn(tuple(("r", name, None) for name in counter_keys.values())))
        if read.type != "ok":
            return as_failure(read)
        guards = {name: value for _, name, value in read.value}
        next_offsets = {name: value or 0 for name, value in guards.items()}
        offsets: list[int] = []
        writes: list[tuple[str, str, Any]] = []
        for key, value in sends:
            offset = next_offsets[counter_keys[key]]
            next_offsets[counter_keys[key]] += 1
            offsets.append(offset)
            writes.append(("w", f"log/{key}/m{offset:08d}", value))
        writes += [("w", name, offset) for name, offset in next_offsets.items()]
        outcome = await session.ask(api.Txn(tuple(writes), tuple(guards.items())))
        if outcome.type == "ok":
            return with_value(outcome, offsets)
        if outcome.error != "mismatch":
            return with_value(outcome, None)


COORDINATION: Mapping[str, Contract] = {
    "lock": {"acquire": acquire, "release": release},
    "lock-set": {"add": locked_add, "read": read_list},
    "lease": {"hold": hold, "renew": renew, "drop": drop, "look": read_holder},
    "watch": {"write": write_watched, "delete": delete_watched, "watch": watch},
    "log": {"send": send, "poll": poll, "txn": log_txn, "assign": assign},
}
