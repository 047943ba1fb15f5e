"""Histories: what clients asked of a system, what they were told, and when.

Rules of this module
    1. A history is a sequence of `Op` lines in real-time order. An operation is two lines, its invocation
       and its completion, of one process; a process has at most one operation open at a time.
    2. A completion is ``ok`` (it happened), ``fail`` (it certainly never did and never will) or ``info``
       (nobody knows: it may take effect at any later time, or never). An invocation without a completion
       counts as ``info``.
    3. Lines of a process that is not an integer (the nemesis) are notes: checkers skip them.
    4. Equal times are concurrent, but for two operations of one process (`checkers.history.ties`); where times are
       absent the order of the lines is the order of events.

Theory of operation
    `History.operations` pairs the lines once. Every event (invocation or completion) gets an *order
    number*, its place in real-time order; of events with equal times all calls come before all returns,
    which makes the intervals closed: operations that touch are concurrent. One operation precedes another
    when its ``ret`` is smaller than the other's ``call``, or when the same process invoked it earlier. An
    ``info`` operation has no ``ret`` and precedes nothing.

    A failed operation never happened and says nothing, so it is left out. The one exception is a failed
    compare-and-set which was refused *because the value differed*: at some moment between its call and its
    return the value was not the expected one. It stays, with the status ``mismatch``, for the models that
    use it (see docs/models.md).

>>> history = History.of([
...     Op(0, 10, 0, "invoke", "write", value=1),
...     Op(1, 20, 1, "invoke", "read"),
...     Op(2, 30, 0, "ok", "write", value=1),
...     Op(3, 40, 1, "ok", "read", value=1),
... ])
>>> for o in history.operations:
...     print(o.process, o.f, o.argument, o.result, o.status, o.call, o.ret)
0 write 1 1 ok 0 2
1 read None 1 ok 1 3
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Literal

import msgspec

from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.history.values import freeze, show

OpType = Literal["invoke", "ok", "fail", "info"]
Status = Literal["ok", "info", "mismatch"]

READS = frozenset({"read", "get"})  # the names of an operation that reads a register
WRITES = frozenset({"write", "put"})
TYPES = ("invoke", "ok", "fail", "info")


class Op(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One event of a history: an invocation or a completion.

    Attributes:
        index: the position in the history, from 0.
        time_ns: nanoseconds since the start of the run, from one monotonic clock.
        process: an integer for a client process; a name, such as ``"nemesis"``, for any other process.
        type: ``invoke``, or the outcome: ``ok`` (it took effect), ``fail`` (it did not and never will) or ``info``
            (indeterminate: it may take effect at any later time, or never).
        f: the name of the operation, such as ``"read"``, ``"write"``, ``"cas"`` or ``"start-partition"``.
        key: the object that it operates on, or None if the history has only one.
        value: the argument of an invocation, or the result of a completion; ``[old, new]`` for a cas.
        error: the reason for ``fail`` or ``info``, as a short token such as ``"mismatch"`` or ``"timeout"``.
        node: the node that the request was sent to, if known.
        revision: for a completion, the revision of the key that the operation created or observed, if the system
            reports it. The revisions of a key increase.
        final: whether this is a final read, made after the system had time to converge.
    """

    index: int
    time_ns: int
    process: int | str
    type: OpType
    f: str
    key: Any = None
    value: Any = None
    error: str | None = None
    node: str | None = None
    revision: int | None = None
    final: bool = False


class ModelTerms(msgspec.Struct, frozen=True):
    """The properties of a user-defined model that affect reading; see `checkers.interpret.recorded`.

    Attributes:
        words: the strings in its code.
        is_literal: whether it has turned all shorthands off, with ``as_recorded = True``.
        uses_keys: whether it looks at `Operation.key`, or has each key checked separately.
    """

    words: frozenset[str]
    is_literal: bool = False
    uses_keys: bool = False

    def mentions(self, word: str) -> bool:
        """Whether the model's code contains this string, with or without the colon of an EDN keyword."""
        return word.removeprefix(":") in self.words

    def allows_shorthand_for(self, word: str) -> bool:
        """Whether a reader may interpret this name or value, because the model does not."""
        return not self.is_literal and not self.mentions(word)


class CheckerCall(msgspec.Struct, frozen=True, omit_defaults=True):
    """A checker of `checkers.judge.catalogue` with its options."""

    name: str
    options: dict[str, Any] = {}


class CheckerCallError(ValueError):
    """A checker, an option of one or a value of that which there is not; the message names what there is."""


class HistoryError(ValueError):
    """An error in reading a history or pairing its events. The message gives the location, the problem and the fix."""


class NoHistoryError(HistoryError):
    """A file that is no history at all, rather than one with a fault."""


class AmbiguousHistoryError(HistoryError):
    """A history whose verdict depends on something that only its author knows; the message names the option.

    Attributes:
        trials: the assumptions that were being tested, as `checkers.judge.trials.Trial`.
    """

    trials: Sequence[Any] = ()


class Operation(msgspec.Struct, frozen=True, gc=False):
    """An invocation paired with its completion.

    Attributes:
        process: the client process.
        f: the name of the operation.
        key: the object that it operates on, in canonical form (hashable: lists become tuples; see docs/own-model.md).
        argument: the value of the invocation, in canonical form.
        result: the value of an ``ok`` completion, in canonical form; None for the other statuses.
        status: ``ok``, ``info``, or ``mismatch`` for a compare-and-set that failed because the value differed.
        call: the position of the invocation in real-time order.
        ret: the position of the completion in real-time order; None for ``info``, which precedes no other operation.
        invoke_index: the `Op.index` of the invocation.
        complete_index: the `Op.index` of the completion; None if there is no completion.
        call_ns: the time of the invocation; None if the history has no timestamps.
        ret_ns: the time of the completion; None for ``info``, or if the history has no timestamps.
        revision: the `Op.revision` of an ``ok`` or ``mismatch`` completion; None if the system did not report one.
        description: in a report, the text that the model's ``describe_operation`` gave for it; otherwise None.
    """

    process: int
    f: str
    key: Hashable
    argument: Hashable
    result: Hashable
    status: Status
    call: int
    ret: int | None
    invoke_index: int
    complete_index: int | None = None
    call_ns: int | None = None
    ret_ns: int | None = None
    revision: int | None = None
    description: str | None = None


_MICRO_OPERATIONS = frozenset({"r", "read", "w", "write", "append"})


def is_transaction(value: Any) -> bool:
    """Whether a value is a list of micro-operations, as ``[["r", "x", 1], ["append", "y", 2]]``; ``:r`` is one too.

    >>> is_transaction([["r", "x", None]]), is_transaction([1, 2]), is_transaction([])
    (True, False, False)
    """
    if not isinstance(value, list | tuple) or not value:
        return False
    return all(
        isinstance(one, list | tuple)
        and len(one) in (2, 3)
        and isinstance(one[0], str)
        and one[0].removeprefix(":") in _MICRO_OPERATIONS
        for one in value
    )


class History:
    """The events of a history, and the operations formed by pairing them.

    Attributes:
        lines: the events (`Op`), in real-time order.
        source: the file that the history was read from, for messages; ``""`` for a history in memory.
        timed: whether events with equal ``time_ns`` are concurrent. Otherwise only the order of the events matters.
        bare_mismatch: whether a failed ``cas`` without an error means that the value differed, as in Jepsen logs.
            In splitbrain's format, the error ``"mismatch"`` marks this case.
        model: the name of the model in the file's header, or None.
        initial: the initial value in the file's header, or None.
        checkers: the checkers in the file's header.
        format: the file format, such as ``jsonl``, ``edn`` or ``jepsen-log``; ``memory`` for a history in memory.
        notes: messages about input that the reader had to skip, to be included in the verdict.
        truncated: whether the file ends with an incomplete line, left by an interrupted writer. That line is skipped.
        locate: a function that finds the file line of the event with a given index and type, if it can; see `where`.
        assumptions: the reader's guesses, including the input that it did not use.
        ignored: the names that the user declared irrelevant with ``--field ignore=``.
        names_processes: False if the file does not identify processes, so that the reader assigned them.
        reinterpret: a function of further ``--field`` values and an ``--order``; None if nothing is ambiguous.
        is_parsed: whether a reader made the history, so that `model` and `checkers` come from data, not from a program.
        reread: a function that reads the file for a user-defined model; None if that would give the same events.
        read_recorded: a function that returns the uninterpreted events, if the file is laid out as that of a run.
        is_line_order: whether the order of the events counts even where their times are equal.
        ordered_clients: for some times, the one client whose events at that time get order numbers in its own order.
    """

    reread: Callable[[ModelTerms], History] | None = None
    read_recorded: Callable[[], Sequence[Op] | None] | None = None
    is_line_order: bool = False
    ordered_clients: Mapping[int, int] | None = None
    is_parsed: bool = False
    assumptions: tuple[Assumption, ...] = ()
    ignored: frozenset[str] = frozenset()
    names_processes: bool = True
    reinterpret: Callable[..., History] | None = None

    def __init__(  # noqa: PLR0913  (all but the first by name, each with a default)
        self,
        lines: Sequence[Op],
        *,
        source: str = "",
        timed: bool = False,
        bare_mismatch: bool = False,
        model: str | None = None,
        initial: Any = None,
        checkers: tuple[CheckerCall, ...] = (),
        format: str = "memory",  # noqa: A002  (the word of the documentation)
        notes: tuple[str, ...] = (),
        truncated: bool = False,
        locate: Callable[[int, str], str | None] | None = None,
    ) -> None:
        self.lines = lines
        self.source = source
        self.timed = timed
        self.bare_mismatch = bare_mismatch
        self.model = model
        self.initial = initial
        self.checkers = checkers
        self.format = format
        self.notes = notes
        self.truncated = truncated
        self.locate = locate

    @classmethod
    def of(cls, lines: Iterable[Op], *, model: str | None = None, initial: Any = None) -> History:
        """Create a history from events in memory. It is `timed` unless every ``time_ns`` is 0."""
        kept = tuple(lines)
        return cls(kept, timed=any(op.time_ns for op in kept), model=model, initial=initial)

    @cached_property
    def operations(self) -> tuple[Operation, ...]:
        """The ``ok``, ``info`` and ``mismatch`` operations of clients, in order of invocation.

        Raises:
            HistoryError: the events cannot be paired, or timestamps decrease.
        """
        with collector_paused():
            return pair(self)

    @property
    def unused(self) -> tuple[Assumption, ...]:
        """An alias of `assumptions`."""
        return self.assumptions

    @unused.setter
    def unused(self, assumptions: tuple[Assumption, ...]) -> None:
        self.assumptions = assumptions

    def with_lines(self, lines: Sequence[Op]) -> History:
        """Return a copy of this history with different events."""
        other = History(())
        vars(other).update(vars(self), lines=lines, reread=None, read_recorded=None)
        vars(other).pop("operations", None)
        return other

    @property
    def samples(self) -> Sequence[Op]:
        """A subset of the events that includes the first of each kind, to test quickly whether a kind occurs.

        Events are of the same kind if they agree in type and f, in whether they belong to a client or are final, and in
        whether they have a key, a revision, an error, or the error ``mismatch``. Their values must also be the same
        constant, both empty strings, both other strings, both integers, both fractions, both empty maps, both other
        maps, or both lists. Lists must agree in their length up to 4, in whether they are a transaction and whether it
        appends, and, for pairs, in whether the second element is null or a pair.
        """
        return getattr(self.lines, "samples", self.lines)

    def client_fs(self) -> set[str]:
        """Return the names of the operations that clients invoked."""
        return {op.f for op in self.samples if type(op.process) is int}

    def has_answer(self) -> bool:
        """Return whether any client operation completed with ``ok``, or was a cas that found a different value."""
        return any(
            op.type == "ok" or (op.type == "fail" and is_mismatch(op, bare=self.bare_mismatch))
            for op in self.samples
            if type(op.process) is int
        )

    def has_revisions(self) -> bool:
        """Return whether any event has a revision."""
        return any(op.revision is not None for op in self.samples)

    def where(self, index: int, type_: str = "invoke") -> str:
        """Return an event's location for an error message, such as ``h.edn: line 7, index 5``. May reread the file."""
        line = self.locate and self.locate(index, type_)
        return f"{f'{self.source}: ' if self.source else ''}{f'{line}, ' if line else ''}index {index}"

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the functions, which cannot be pickled and may hold the text of the file."""
        return vars(self) | {"locate": None, "reinterpret": None, "reread": None, "read_recorded": None}

    def __copy__(self) -> History:
        other = History(())
        vars(other).update(vars(self))
        return other

    def __len__(self) -> int:
        return len(self.lines)


def pair(history: History) -> tuple[Operation, ...]:
    """Pairs the lines of a history; what `History.operations` caches."""
    order = order_numbers(history)
    done: list[Operation] = []
    for call_place, place in paired_places(history):
        if place is None:
            operation: Operation | None = _operation(history, order, call_place, None, "info")
        else:
            operation = _complete(history, order, call_place, place)
        if operation is not None:
            done.append(operation)
    done.sort(key=lambda operation: operation.call)
    if len({operation.invoke_index for operation in done}) < len(done):
        raise _stands_twice(history, done)
    return tuple(done)


def paired_places(history: History) -> Iterator[tuple[int, int | None]]:
    """Where the invocation and the completion of each operation of a client stand, by completions.

    Those without a completion come last, with None.

    Raises:
        HistoryError: a process begins what it has begun already, or completes what it has not begun.
    """
    lines = history.lines
    open_calls: dict[int, int] = {}
    for place, op in enumerate(lines):
        process = op.process
        if type(process) is not int:
            continue
        if op.type == "invoke":
            if process in open_calls:
                raise invoked_twice(history, lines[open_calls[process]], op)
            open_calls[process] = place
            continue
        call_place = open_calls.pop(process, None)
        if call_place is None or op.type not in TYPES:
            raise unpaired(history, op)
        yield call_place, place
    for call_place in open_calls.values():
        yield call_place, None


def _complete(history: History, order: Sequence[int], call_place: int, place: int) -> Operation | None:
    """The operation of an invocation and its completion, None where it certainly never happened."""
    call, op = history.lines[call_place], history.lines[place]
    check_answer(history, call, op)
    if op.type == "ok":
        return _operation(history, order, call_place, place, "ok")
    if op.type == "info":
        return _operation(history, order, call_place, place, "info")
    if op.type != "fail":
        raise HistoryError(
            f"{_where(history, op)}: type {op.type!r} of process {op.process} is unknown: use one of "
            f"{', '.join(TYPES)}"
        )
    if is_mismatch(op, bare=history.bare_mismatch):
        return _operation(history, order, call_place, place, "mismatch")
    return None


def check_answer(history: History, call: Op, op: Op) -> None:
    """Look whether a completion is of what was invoked.

    Raises:
        HistoryError: it has another f, or another key.
    """
    if op.f != call.f:
        raise HistoryError(
            f"{_where(history, op)}: process {op.process} completes {op.f!r} but had invoked "
            f"{call.f!r} at index {call.index}: a completion must have the same f as its invocation"
        )
    if op.key is not None and freeze(op.key) != freeze(call.key):
        raise HistoryError(
            f"{_where(history, op)}: process {op.process} completes {op.f!r} on key "
            f"{show(freeze(op.key), 40)} but had invoked it on key {show(freeze(call.key), 40)} at "
            f"index {call.index}: a completion must have the same key as its invocation"
        )


def is_mismatch(op: Op, *, bare: bool) -> bool:
    """Whether a ``fail`` line is a compare-and-set refused because the value differed.

    Args:
        op: a line of type ``fail``.
        bare: see `History.bare_mismatch`; a log then puts a keyword such as ``:timed-out`` in the place of
            the pair ``[old, new]`` where the failure had another cause.
    """
    if op.f != "cas":
        return False
    if op.error is not None:
        return op.error == "mismatch"
    return bare and isinstance(op.value, list | tuple)


def _operation(
    history: History, order: Sequence[int], call_place: int, place: int | None, status: Status
) -> Operation:
    call = history.lines[call_place]
    end = None if place is None else history.lines[place]
    return Operation(
        process=call.process,  # type: ignore[arg-type]  # only integers are paired
        f=call.f,
        key=freeze(call.key),
        argument=freeze(call.value),
        result=freeze(end.value) if end is not None and status == "ok" else None,
        status=status,
        call=order[call_place],
        ret=order[place] if place is not None and status != "info" else None,
        invoke_index=call.index,
        complete_index=None if end is None else end.index,
        call_ns=call.time_ns if history.timed else None,
        ret_ns=end.time_ns if history.timed and end is not None and status != "info" else None,
        revision=end.revision if end is not None and status != "info" else None,
    )


def order_numbers(history: History) -> Sequence[int]:
    """Order number of each line; see the theory of operation. Linear but for ties, which are sorted."""
    lines = history.lines
    if not history.timed or history.is_line_order:
        return range(len(lines))
    before = None
    tied = False
    for op in lines:
        if before is not None and op.time_ns <= before.time_ns:
            if op.time_ns < before.time_ns:
                raise backwards(_where(history, op), before, op)
            tied = True
        before = op
    if not tied:
        return range(len(lines))
    ordered = history.ordered_clients or {}
    phases = [
        3 * op.time_ns + (1 if ordered.get(op.time_ns) == op.process else 0 if op.type == "invoke" else 2)
        for op in lines
    ]
    ranked = sorted(range(len(lines)), key=phases.__getitem__)
    order = [0] * len(lines)
    for rank, place in enumerate(ranked):
        order[place] = rank
    return order


def _stands_twice(history: History, operations: Sequence[Operation]) -> HistoryError:
    """The error of two invocations of one index, by which evidence and witnesses name them."""
    index = Counter(operation.invoke_index for operation in operations).most_common(1)[0][0]
    where = f"{history.source}: " if history.source else ""
    return HistoryError(
        f"{where}index {index} appears on two lines: give each line a unique index, or omit index to "
        "use the line order"
    )


def why_empty(history: History) -> str | None:
    """Why there is nothing to check: no line is of a client; None where one is.

    Raises:
        HistoryError: what looks like clients has names instead of numbers.
    """
    if any(type(op.process) is int for op in history.samples):
        return None
    named = next((op.process for op in history.lines if op.type == "invoke"), None)
    if named is not None:
        where = f"{history.source}: " if history.source else ""
        raise HistoryError(
            f"{where}the history has no client operations, because no process is a number and "
            f"events of a named process such as {show(freeze(named), 40)} are not checked; give "
            "each client an integer process"
        )
    return "the history has no client operations: there is nothing to check"


def backwards(where: str, before: Op, op: Op) -> HistoryError:
    """The error of a line whose time is before that of the line before it."""
    return HistoryError(
        f"{where}: time_ns {op.time_ns} is earlier than the previous line's {before.time_ns}: sort the "
        "history by time, or use --order time"
    )


def _where(history: History, op: Op) -> str:
    return history.where(op.index, op.type)


def invoked_twice(history: History, first: Op, second: Op) -> HistoryError:
    """The error of a process that has two operations open."""
    return HistoryError(
        f"{_where(history, second)}: process {second.process} invokes {second.f!r} while its {first.f!r} "
        f"from index {first.index} is still pending. A process may run only one operation at a time. "
        "After an `info` (unknown) outcome, give the client a new process number"
    )


def unpaired(history: History, op: Op) -> HistoryError:
    """The error of a completion that nothing was invoked for."""
    if op.type not in TYPES:
        return HistoryError(
            f"{_where(history, op)}: type {op.type!r} of process {op.process} is unknown: use one of "
            f"{', '.join(TYPES)}"
        )
    return HistoryError(
        f"{_where(history, op)}: process {op.process} completes {op.f!r} with {op.type!r} but has "
        "no pending invocation: "
        "write the invocation of each operation before its completion"
    )


@contextmanager
def collector_paused() -> Iterator[None]:
    """Switches the collector of cyclic garbage off, and on again if it was on.

    For code that makes many values and no cycles: it halves the time to read a long history.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()


def refusal(history: History, sentence: str) -> AmbiguousHistoryError:
    """Build the error that refuses a history, with the name of its file."""
    return AmbiguousHistoryError(f"{history.source}: {sentence}" if history.source else sentence)
