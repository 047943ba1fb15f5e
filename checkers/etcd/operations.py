"""The operations and watches of an etcd history as typed values, and their descriptions.

A *revision* is etcd's counter of changes to the store, and a *watch* is a subscription to the changes of some keys. The
records are those of `checkers.etcd.schema`. A `Call` is the history's invocation and completion of an operation; its
status is "ok", "fail", or "info" if the outcome is unknown.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import msgspec

from splitbrain.checkers.etcd import schema
from splitbrain.checkers.etcd.schema import (
    DELETE,
    PUT,
    RANGE,
    Command,
    Condition,
    Content,
    Range,
    Request,
    Response,
    Result,
    WatchEvent,
    WatchRequest,
    WatchResponse,
)
from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.calls import Call, calls_of
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict.words import counted

_PAIRS_SHOWN = 2  # a result with more keys is described by their number


@dataclass(frozen=True, slots=True, eq=False)
class Operation:
    """A request with its response."""

    call: Call
    request: Request
    response: Response

    @property
    def revision(self) -> int:
        """The store's revision in a successful response, and otherwise 0.

        It is 0 for compactions and defragmentations too, because the revision that they report is not linearizable.
        """
        has_revision = self.call.status == "ok" and self.request.type not in {"compact", "defragment"}
        return self.response.revision if has_revision else 0

    def steps(self) -> Iterator[tuple[Command, Result]]:
        """Yield each command that an acknowledged transaction ran, with its result."""
        if self.request.txn and self.response.txn and self.revision:
            commands = self.request.txn.branch(is_failure=self.response.txn.failure)
            yield from zip(commands, self.response.txn.results or (), strict=False)

    def changed_keys(self) -> list[str]:
        """Return the keys that the response says a transaction changed."""
        return [
            command.put.key if command.type == PUT else command.delete.key
            for command, result in self.steps()
            if command.type == PUT or (command.type == DELETE and result.deleted)
        ]

    def text(self) -> str:
        """Describe the request and the response in one line."""
        return f"{self.request_text()} -> {self.response_text()}"

    def request_text(self) -> str:
        """Describe the request."""
        request = self.request
        if request.range:
            return _range_text(request.range)
        if request.txn:
            then, otherwise = (
                ", ".join(map(_command_text, request.txn.branch(is_failure=is_failure)))
                for is_failure in (False, True)
            )
            conditions = " and ".join(map(_condition_text, request.txn.conditions or ()))
            if not conditions:
                return then or "empty transaction"
            return f"if {conditions} then {then or 'nothing'}" + (f" else {otherwise}" if otherwise else "")
        if lease := request.lease_grant or request.lease_revoke:
            return f"{'grant' if request.lease_grant else 'revoke'} lease {lease.id}"
        return f"compact to revision {request.compact.revision}" if request.compact else "defragment"

    def response_text(self) -> str:
        """Describe the response."""
        response = self.response
        if response.error or response.client_error:
            return response.error or response.client_error
        parts = ["condition failed"] if response.txn and response.txn.failure else []
        if response.range:
            parts.append(_result_text(response.range))
        for command, result in self.steps():
            if command.type != PUT:
                parts.append(_result_text(result) if command.type == RANGE else f"deleted {result.deleted}")
        if self.revision:
            parts.append(f"store revision {self.revision}")
        return ", ".join(parts) or "ok"


@dataclass(frozen=True, slots=True, eq=False)
class Watch:
    """A watch with everything that it received."""

    call: Call
    request: WatchRequest
    responses: Sequence[WatchResponse]

    def events(self) -> Iterator[WatchEvent]:
        """Yield the events in the order of their delivery."""
        for response in self.responses:
            yield from response.events or ()

    def text(self) -> str:
        """Describe the request and the events in one line."""
        return f"{self.request_text()} -> {self.response_text()}"

    def request_text(self) -> str:
        """Describe the request."""
        request = self.request
        start = f" from revision {request.revision}" if request.revision else ""
        return f"watch {request.key}{'*' if request.with_prefix else ''}{start}"

    def response_text(self) -> str:
        """Describe the events."""
        revisions = [event.revision for event in self.events()]
        span = f", revisions {revisions[0]} to {revisions[-1]}" if revisions else ""
        return counted(len(revisions), "event") + span


def operations_of(history: History) -> tuple[list[Operation], list[Watch]]:
    """Return the operations and the watches, each in the order of their invocations.

    Raises:
        HistoryError: an operation is not one that `checkers.interpret.etcd` produces.
    """
    operations, watches = [], []
    for call in calls_of(history):
        try:
            if call.f == schema.WATCH:
                responses = msgspec.convert(call.result, list[WatchResponse])
                watches.append(Watch(call, msgspec.convert(call.argument, WatchRequest), responses))
                continue
            request, response = (
                msgspec.convert(call.argument, Request),
                msgspec.convert(call.result, Response),
            )
            flaw = schema.flaw_of(request, response)
        except msgspec.ValidationError as error:
            flaw = str(error)
        if flaw:
            raise HistoryError(
                f"{history.where(call.invoke.index)} is not an operation of an etcd robustness report ({flaw}): "
                "give the directory of a report, or choose another checker"
            )
        operations.append(Operation(call, request, response))
    return operations, watches


def content_text(content: Content | None) -> str:
    """Format a value.

    >>> content_text("a"), content_text(7)
    ('"a"', '(hash 7)')
    """
    return f"(hash {content})" if isinstance(content, int) else show(content, 40)


def _range_text(read: Range) -> str:
    options = (
        f"range {read.start} to {read.end}" if read.end else f"get {read.start}",
        f"limit {read.limit}" if read.limit else "",
        "keys only" if read.keys_only else "",
        f"at revision {read.revision}" if read.revision > 0 else "",
    )
    return " ".join(filter(None, options))


def _command_text(command: Command) -> str:
    if command.type == PUT:
        lease = f" with lease {command.put.lease}" if command.put.lease else ""
        return f"put {command.put.key} {content_text(command.put.value.content)}{lease}"
    return f"delete {command.delete.key}" if command.type == DELETE else _range_text(command.range)


def _condition_text(condition: Condition) -> str:
    if condition.expected_version > 0:
        return f"version({condition.key}) = {condition.expected_version}"
    return f"mod({condition.key}) = {condition.expected_revision}"


def _result_text(result: Result) -> str:
    pairs = result.kvs or ()
    if len(pairs) > _PAIRS_SHOWN:
        return counted(len(pairs), "key")
    return ", ".join(f"{pair.key} = {content_text(pair.value.content)}" for pair in pairs) or "no key"
