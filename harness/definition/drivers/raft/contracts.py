"""The translation of each workload's operations into commands of the Raft store.

Theory of operation
    A *contract* maps the name of an operation to a *procedure*, which sends one or more commands and returns the
    operation's outcome. Most operations are one atomic command. A read-modify-write (a dequeue, a transfer) reads
    first, and then writes with guards that the values are unchanged. If a guard fails, it starts again.

Rules of this module
    1. Only a write can make an operation ``info``. While a procedure has only read, or its guards have failed, the
       operation has had no effect, so a timeout is a ``fail``.
    2. All commands of an operation share one timeout, which `Session.ask` enforces. Procedures read no clock.

`api.Txn(steps, guards)` runs its `(f, key, value)` steps atomically if each `(key, value)` guard holds, and otherwise
fails with the error "mismatch". `with_value(outcome, None)` makes the history repeat the invocation's value.
`read_modify_write` takes a function from the key's current value to a pair: the new value, and the operation's result.

A *group* is a set of keys under one prefix, `KEY/`, where KEY is the key of the operation.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness.definition.drivers.base import Outcome
from splitbrain.harness.definition.drivers.raft.coordination import COORDINATION, read_list
from splitbrain.harness.definition.drivers.raft.session import (
    Contract,
    Session,
    as_failure,
    read_modify_write,
    single_command,
    with_value,
)
from splitbrain.harness.errors import ConfigError
from splitbrain.raft import api

SCAN_PAGE_KEYS = 8  # so many of the largest payloads fit into a response


async def scan(session: Session, prefix: Any, _value: Any) -> Outcome:
    """Read the keys with a prefix, in one request or one page after another."""
    if not session.settings.get("paged_scans", True):
        request = api.Range(prefix, api.prefix_end(prefix))
        outcome = await session.ask(request)
        if outcome.type != "ok":
            return as_failure(outcome)
        is_whole = len(outcome.value) < request.limit
        return (
            with_value(outcome, dict(outcome.value)) if is_whole else Outcome("fail", error="too-many-keys")
        )
    listed: dict[str, Any] = {}
    start = prefix
    while True:  # until the operation times out
        outcome = await session.ask(api.Range(start, api.prefix_end(prefix), SCAN_PAGE_KEYS))
        if outcome.type != "ok":
            return as_failure(outcome)
        listed.update(outcome.value)
        if len(outcome.value) < SCAN_PAGE_KEYS:
            return with_value(outcome, listed)
        start = max(listed) + "\0"


REGISTER: Contract = {
    "read": single_command(lambda key, _value: api.Get(key)),
    "write": single_command(api.Put),
    "cas": single_command(lambda key, value: api.Cas(key, value[0], value[1])),
    "delete": single_command(lambda key, _value: api.Delete(key)),
    "scan": scan,
}


async def transact(session: Session, _key: Any, ops: Any) -> Outcome:
    """Run a transaction of `[f, key, value]` steps through the log.

    A single read is sent as a `Get` instead, so that it exercises the read path.
    """
    if len(ops) == 1 and ops[0][0] == "r":
        outcome = await session.ask(api.Get(ops[0][1]))
        return with_value(outcome, [["r", ops[0][1], outcome.value]]) if outcome.type == "ok" else outcome
    return await session.ask(api.Txn(tuple((f, key, value) for f, key, value in ops)))


TRANSACTIONS: Contract = {"txn": transact}


# -- collections -----------------------------------------------------------------------------------------------


async def append_element(session: Session, key: Any, value: Any) -> Outcome:
    """Append an element to a list."""
    outcome = await session.ask(api.Txn((("append", key, value),)))
    return with_value(outcome, None)


async def take_first(session: Session, key: Any, _value: Any) -> Outcome:
    """Remove and return the first element of a list; None if it is empty."""
    return await read_modify_write(
        session, key, lambda items: (items[1:], items[0]) if items else (items, None)
    )


async def take_all(session: Session, key: Any, _value: Any) -> Outcome:
    """Remove and return all elements of a list."""
    return await read_modify_write(session, key, lambda items: ([], items or []) if items else (items, []))


SETS: Contract = {"add": append_element, "read": read_list}
QUEUES: Contract = {"enqueue": append_element, "dequeue": take_first, "drain": take_all}


# -- numbers ---------------------------------------------------------------------------------------------------


async def read_bank(session: Session, key: Any, _value: Any) -> Outcome:
    """Read all balances atomically. An absent account has the initial balance."""
    names = [f"{key}/{number}" for number in range(session.settings["accounts"])]
    outcome = await session.ask(api.Txn(tuple(("r", name, None) for name in names)))
    if outcome.type != "ok":
        return as_failure(outcome)
    initial = session.settings["balance"]
    balances = [initial if value is None else value for _, _, value in outcome.value]
    return with_value(outcome, {str(number): balance for number, balance in enumerate(balances)})


async def transfer(session: Session, key: Any, value: Any) -> Outcome:
    """Move an amount between two accounts atomically, unless the payer's balance is too low."""
    payer, payee = f"{key}/{value['from']}", f"{key}/{value['to']}"
    initial = session.settings["balance"]
    while True:
        read = await session.ask(api.Txn((("r", payer, None), ("r", payee, None))))
        if read.type != "ok":
            return as_failure(read)
        (_, _, payer_balance), (_, _, payee_balance) = read.value
        remaining = (initial if payer_balance is None else payer_balance) - value["amount"]
        if remaining < 0:
            return Outcome("fail", error="insufficient", node=read.node)
        writes = (
            ("w", payer, remaining),
            ("w", payee, (initial if payee_balance is None else payee_balance) + value["amount"]),
        )
        outcome = await session.ask(api.Txn(writes, ((payer, payer_balance), (payee, payee_balance))))
        if outcome.error != "mismatch":
            return with_value(outcome, None)


async def add_number(session: Session, key: Any, value: Any) -> Outcome:
    """Add to a counter."""
    outcome = await read_modify_write(session, key, lambda current: ((current or 0) + value, None))
    return with_value(outcome, None)


async def read_number(session: Session, key: Any, _value: Any) -> Outcome:
    """Read a counter; an absent one is 0."""
    outcome = await session.ask(api.Get(key))
    return with_value(outcome, outcome.value or 0) if outcome.type == "ok" else outcome


async def next_id(session: Session, key: Any, _value: Any) -> Outcome:
    """Increment the sequence `key`, and return its new value."""
    return await read_modify_write(session, f"last-id/{key}", lambda last: ((last or 0) + 1, (last or 0) + 1))


BANK: Contract = {"read": read_bank, "transfer": transfer}
COUNTER: Contract = {"add": add_number, "read": read_number}


# -- groups ----------------------------------------------------------------------------------------------------


async def write_member(session: Session, key: Any, value: Any) -> Outcome:
    """Add a member to a group, as a separate key under the group's prefix."""
    return with_value(await session.ask(api.Put(f"{key}/{value}", value)), None)


async def read_members(session: Session, key: Any, _value: Any) -> Outcome:
    """Read all members of a group atomically."""
    outcome = await session.ask(api.Range(f"{key}/", api.prefix_end(f"{key}/")))
    if outcome.type != "ok":
        return outcome
    return with_value(outcome, [value for _, value in outcome.value])


async def insert_row(session: Session, key: Any, row: Any) -> Outcome:
    """Insert row "a" or "b" of a group, if neither exists."""
    guards = ((f"{key}/a", None), (f"{key}/b", None))
    return with_value(await session.ask(api.Txn((("w", f"{key}/{row}", 1),), guards)), None)


async def group_txn(session: Session, key: Any, ops: Any) -> Outcome:
    """Run a transaction on the registers of one group."""
    outcome = await session.ask(api.Txn(tuple((f, f"{key}/{name}", value) for f, name, value in ops)))
    if outcome.type != "ok":
        return outcome
    return with_value(outcome, [[f, name.removeprefix(f"{key}/"), value] for f, name, value in outcome.value])


MEMBERS: Contract = {"write": write_member, "read": read_members}

CONTRACTS: Mapping[str, Contract] = {
    "register": REGISTER,
    "membership": REGISTER,
    "set": SETS,
    "set-full": SETS,
    "append": TRANSACTIONS,
    "wr": TRANSACTIONS,
    "bank": BANK,
    "counter": COUNTER,
    "unique-ids": {"generate": next_id},
    "queue": QUEUES,
    "total-queue": QUEUES,
    "session": {"append": append_element, "read": read_list},
    "causal": REGISTER,
    "causal-reverse": MEMBERS,
    "long-fork": MEMBERS,
    "g2": {"insert": insert_row},
    "multi-register": {"txn": group_txn},
    **COORDINATION,
}


#: Contracts whose outcomes carry the revision of the key's last change. All others carry the store's revision.
KEY_REVISION_CONTRACTS = frozenset({"register", "membership", "causal", "lease"})


def contract_of(workload: str) -> Contract:
    """Return the contract for a workload.

    Raises:
        ConfigError: the store does not support the workload.
    """
    try:
        return CONTRACTS[workload]
    except KeyError:
        raise ConfigError(
            f"the system raft has no contract for the workload {workload!r}; it has: {', '.join(CONTRACTS)}"
        ) from None
