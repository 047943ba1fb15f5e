"""The building blocks of the Raft store's contracts: a client's session, and steps that many operations share.

A `Procedure` performs one operation of a workload, given the session, the key and the value. A `Contract` maps the
names of a workload's operations to their procedures.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Protocol

from splitbrain.harness.definition.drivers.base import Outcome
from splitbrain.raft import api


class Session(Protocol):
    """The client as a procedure sees it.

    Attributes:
        client_id: a name that is unique in the run.
        settings: the workload's options.
        state: values that persist between operations, for the life of the client's process.
    """

    client_id: str
    settings: dict[str, Any]
    state: dict[str, Any]

    async def ask(self, command: api.Command) -> Outcome:
        """Send a command, and retry until the store decides it or the operation times out."""


Procedure = Callable[[Session, Any, Any], Awaitable[Outcome]]
Contract = Mapping[str, Procedure]


def single_command(make: Callable[[Any, Any], api.Command]) -> Procedure:
    """Return a procedure that sends the single command `make(key, value)`."""

    def ask(session: Session, key: Any, value: Any) -> Awaitable[Outcome]:
        return session.ask(make(key, value))

    return ask


async def read_modify_write(session: Session, key: Any, compute: Callable[[Any], tuple[Any, Any]]) -> Outcome:
    """Read a key and replace its value, starting again if another client changed it in between.

    `compute` maps the current value to the new value and the operation's result.
    """
    while True:
        read = await session.ask(api.Get(key))
        if read.type != "ok":
            return as_failure(read)
        new, result = compute(read.value)
        if new == read.value:
            return with_value(read, result)
        outcome = await session.ask(api.Txn((("w", key, new),), ((key, read.value),)))
        if outcome.error != "mismatch":
            return with_value(outcome, result)


def as_failure(outcome: Outcome) -> Outcome:
    """Turn an unsuccessful step into a definite failure. Use it only while the operation has had no effect."""
    return Outcome("fail", error=outcome.error, node=outcome.node)


def with_value(outcome: Outcome, value: Any) -> Outcome:
    """Return the outcome with this value, and without its revision. A failed outcome gets the value None.

    For the value None, the history repeats the value of the invocation.
    """
    reported = value if outcome.type != "fail" else None
    return Outcome(outcome.type, value=reported, error=outcome.error, node=outcome.node)
