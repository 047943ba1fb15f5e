"""Input that a check did not use, and whether the verdict may stand without it.

Rules of this module
    1. A reader declares what it uses by leaving the rest in `History.unused`: fields, lines and files.
    2. A model declares what it uses in its attribute ``uses``: for each operation, the argument, the result or both.
       A model without that attribute is taken to use everything.
    3. Everything unused is named in a note. If it could overturn the verdict, the history is checked again under each
       reading of it. Where a reading disagrees, or none can be tried, the history is refused.
"""

from __future__ import annotations

import enum
import itertools
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec

from splitbrain.checkers.history import READS, History, HistoryError, Op, Unused, is_transaction
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.history.values import freeze, same, show

#: Combinations of readings that are tried for one history.
READINGS_MAX = 32
#: Values of `Unused.overturns`: the input could hide a violation, or change the verdict either way.
VALID, EITHER = ("valid",), ("valid", "invalid")

NOTHING_ANSWERED = "no operation succeeded: there is nothing to check"

_NAMED = 6
_OBSERVERS = READS | {"final-read", "read-init", "contains", "contains?", "dequeue", "pop", "drain"}


class Use(enum.Flag):
    """The parts of an operation that a model looks at."""

    NOTHING = 0
    ARGUMENT = enum.auto()
    RESULT = enum.auto()
    BOTH = ARGUMENT | RESULT


class AmbiguousHistoryError(HistoryError):
    """A history whose verdict depends on something that only its author knows; the message names the option."""


class UnusedPart(msgspec.Struct, frozen=True):
    """The arguments or results of an operation that carry information, and that the model does not look at.

    Attributes:
        part: ``arguments`` or ``results``, which is also its name in ``--field ignore=``.
        op: a line that has one.
    """

    part: str
    op: Op

    @property
    def subject(self) -> str:
        """The part and an example, for a message."""
        return (
            f"the {self.part} of {self.op.f} operations (such as the value {show(freeze(self.op.value), 30)} at index "
            f"{self.op.index})"
        )


def unused_parts(history: History, uses: Mapping[str, Use]) -> list[UnusedPart]:
    """Find the arguments and results that carry information and that `uses` does not declare.

    A result that repeats its argument carries none. Neither does a constant, unless it is more than an
    acknowledgment.
    """
    without_argument = {f for f, use in uses.items() if Use.ARGUMENT not in use}
    without_result = {f for f, use in uses.items() if Use.RESULT not in use}
    if _columns_show_none(history, without_argument, without_result):
        return []
    invocations: dict[int | str, Op] = {}
    first_values: dict[tuple[str, str], object] = {}
    parts: dict[str, UnusedPart] = {}
    for op in history.lines:
        if op.type == "invoke":
            invocations[op.process] = op
        invocation = invocations.get(op.process)
        if op.type != "ok" or invocation is None:
            continue
        argument, is_echo = invocation.value, same(invocation.value, op.value)
        has_argument = (
            op.f in without_argument and argument is not None and (op.f in without_result or not is_echo)
        )
        if has_argument and first_values.setdefault(("arguments", ""), argument) != argument:
            parts.setdefault("arguments", UnusedPart("arguments", invocation))
        if op.f in without_result and op.value is not None:
            result = _ECHO if is_echo else op.value
            if first_values.setdefault(("results", op.f), result) != result or _is_substantial(
                invocation, result
            ):
                parts.setdefault("results", UnusedPart("results", op))
    return [part for name, part in parts.items() if name not in history.ignored]


def _columns_show_none(history: History, without_argument: set[str], without_result: set[str]) -> bool:
    """Whether the columns of a scanned history show that the unused parts are absent, or repeat the arguments."""
    if not isinstance(history.lines, Events):
        return False
    for op in history.samples:
        has_argument = op.type == "invoke" and op.f in without_argument and op.value is not None
        if has_argument or (op.type == "ok" and type(op.process) is not int):
            return False
    pairs = pairs_of(history, needs_indexes=False)
    return pairs is not None and all(
        pairs.results_repeat_arguments(pairs.table.words.number_of(f))
        for f in without_result & history.client_fs()
    )


def _is_substantial(invocation: Op, result: object) -> bool:
    """Whether a result is more than an acknowledgment, even if it is the only one."""
    if isinstance(result, str):
        return invocation.f == "append" and result.lower().lstrip(":") not in {"", "ok"}
    is_increment = invocation.f in {"add", "subtract"} and invocation.value is None
    return result is False or (type(result) is int and (result > 1 or is_increment))


def why_unobserved(history: History, *, by_names: bool = True) -> str:
    """Explain that clients tried to read and never succeeded, so that any state would pass; "" if that is not so.

    Without `by_names`, as for a user-defined model, a read is an operation with no argument or with its own result.
    """
    failed = _failed_read(history) if by_names else _failed_query(history)
    return failed and no_read_succeeded(failed)


def no_read_succeeded(f: str) -> str:
    """Return the cause of the verdict ``unknown`` for a history whose reads have this name and never succeeded."""
    return f"no {f} ever succeeded, so wrong values could go unnoticed; check the clients' errors, or run for longer"


def _failed_read(history: History) -> str:
    has_transactions = any(is_transaction(op.value) for op in history.samples)
    events = history.lines if has_transactions else history.samples
    failed = ""
    for op in map(events.__getitem__, range(len(events))):  # iterating would decode all events first
        reads = (
            [step[0].lstrip(":")[0] == "r" for step in op.value]
            if is_transaction(op.value)
            else [op.f in _OBSERVERS]
        )
        if any(reads) and type(op.process) is int:
            if op.type == "ok":
                return ""
            if all(reads):
                failed = op.f if op.f in _OBSERVERS else "transaction with a read"
    return failed


def _failed_query(history: History) -> str:
    arguments: dict[int | str, object] = {}
    queries, succeeded = set(), set()
    for op in history.lines:
        if op.type == "invoke" and type(op.process) is int:
            arguments[op.process] = op.value
            queries |= {op.f} if op.value is None else set()
        elif op.type == "ok":
            if op.value is not None and not same(op.value, arguments.get(op.process)):
                return ""
            succeeded.add(op.f)
    return min(queries, default="") if queries.isdisjoint(succeeded) else ""


#: Stands for a result that repeats its argument.
_ECHO = object()


def settle(history: History, validity: str, recheck: Callable[[History], str]) -> tuple[str, ...]:
    """Apply rule 3 to what the reader left unused, and return the notes.

    Args:
        history: the history that was checked.
        validity: its verdict.
        recheck: checks another reading of the history in the same way.

    Raises:
        AmbiguousHistoryError: the verdict depends on unused input.
    """
    doubts = [unused for unused in history.unused if validity in unused.overturns]
    for doubt in doubts:
        if not doubt.mappings or history.reinterpret is None:
            raise refusal(history, f"{_state(doubt)}, but could change the verdict; {doubt.remedy}")
    verdicts: dict[tuple[str, ...], str] = {}

    def verdict_with(mappings: tuple[str, ...]) -> str:
        assert history.reinterpret is not None, "checked above"
        if mappings not in verdicts:
            try:
                verdicts[mappings] = recheck(history.reinterpret(mappings))
            except HistoryError:  # the history cannot be read that way, so this is not a reading of it
                verdicts[mappings] = validity
        return verdicts[mappings]

    for count, (involved, mappings) in enumerate(_combinations(doubts)):
        if count == READINGS_MAX:
            remedies = "; ".join(doubt.remedy for doubt in doubts)
            subjects = ", ".join(doubt.subject for doubt in doubts)
            raise refusal(history, f"the verdict could depend on {subjects}: {remedies}")
        if verdict_with(mappings) != validity:
            raise _disagreement(history, validity, involved, verdict_with)
    return notes_on(history.unused)


def _combinations(doubts: Sequence[Unused]) -> Iterator[tuple[Sequence[Unused], tuple[str, ...]]]:
    """Yield each set of doubts with each choice of their mappings, the smallest sets first."""
    for size in range(1, len(doubts) + 1):
        for involved in itertools.combinations(doubts, size):
            for mappings in itertools.product(*(doubt.mappings for doubt in involved)):
                yield involved, mappings


def _disagreement(
    history: History,
    validity: str,
    involved: Sequence[Unused],
    verdict_with: Callable[[tuple[str, ...]], str],
) -> AmbiguousHistoryError:
    readings = itertools.islice(itertools.product(*(doubt.mappings for doubt in involved)), _NAMED)
    listed = "; ".join(f"{verdict_with(mappings)} with {field_options(mappings)}" for mappings in readings)
    subjects = " and ".join(map(_state, involved))
    remedies = " and ".join(doubt.remedy for doubt in involved)
    return refusal(
        history,
        f"{subjects}, but the verdict depends on it. The history is {validity} as it was read, but "
        f"{listed}. Pass the option that describes your file, or {remedies}",
    )


def _state(doubt: Unused) -> str:
    return f"{doubt.subject} {'is ambiguous' if doubt.is_partly_used else 'is not used'}"


def field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options for a shell.

    >>> field_options(["key=k", "outcome=rc:*=info"])
    "--field key=k --field 'outcome=rc:*=info'"
    """
    return " ".join(f"--field {shlex.quote(mapping)}" for mapping in mappings)


def explained_field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options, and explain the first translation of a value by example.

    >>> explained_field_options(["type=kind:done=ok"])
    '--field type=kind:done=ok (this reads "done" in the field "kind" as "ok")'
    """
    options = field_options(mappings)
    for mapping in mappings:
        if parts := re.match(r"\w+=([^:]+):([^=,]+)=([^,]+)", mapping):
            return f'{options} (this reads "{parts[2]}" in the field "{parts[1]}" as "{parts[3]}")'
    return options


def refusal(history: History, sentence: str) -> AmbiguousHistoryError:
    """Build the error that refuses a history, with the name of its file."""
    return AmbiguousHistoryError(f"{history.source}: {sentence}" if history.source else sentence)


def notes_on(unused: Sequence[Unused]) -> tuple[str, ...]:
    """Name the unused input in at most one note."""
    subjects = [one.subject for one in unused if not one.is_partly_used]
    more = f", and {len(subjects) - _NAMED} more" if len(subjects) > _NAMED else ""
    return (f"the check ignored {', '.join(subjects[:_NAMED])}{more}",) if subjects else ()
