"""Makes a history of a `Reading`, in the same steps for all formats.

The *mapping* holds the user's ``--field`` options. Its `terms` are None, unless the events are read for a user-defined
model, which gets them more nearly as they were recorded.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import msgspec

from splitbrain.checkers.formats.positions import locate
from splitbrain.checkers.history import History, HistoryError, is_transaction
from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.origin import Locator
from splitbrain.checkers.interpret.clients import number_clients
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.fields.errors import with_stated_meanings
from splitbrain.checkers.interpret.fields.extras import Interpretation, interpret
from splitbrain.checkers.interpret.fields.only_values import assumptions_on_only_values, without_arguments
from splitbrain.checkers.interpret.keyed_values import KEYED, PAIRS, by_key
from splitbrain.checkers.interpret.order import FileOrder, assumptions_on_times
from splitbrain.checkers.interpret.order.clocks import assumptions_on_pauses
from splitbrain.checkers.interpret.order.times import NoTimeError, moments
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.recorded import with_keys
from splitbrain.checkers.interpret.records import complete, is_client, named_txn

#: Processes are left out on all lines of clients or on none, so a sample of this size shows which.
_SAMPLE = 100


class Built(NamedTuple):
    """A history, and what was learned on the way to it.

    Attributes:
        final: the reading after the last step.
        locator: finds an event in the file.
        is_renumbered: whether ordering has replaced each index by the line's position in the file.
        lacks_start_times: whether the file has only completions.
        may_hide_times: whether the lines gave the order, although an unused field may hold the times.
    """

    history: History
    final: Reading
    locator: Locator
    is_renumbered: bool
    lacks_start_times: bool
    may_hide_times: bool


def build(recorded: Reading, source: str, order: str, mapping: FieldMapping) -> Built:
    """Apply the extra fields, order the events, fill in omissions, and list the guesses that this needed."""
    reading = recorded
    locator: Locator = partial(locate, recorded.lines, recorded.where)
    is_renumbered = lacks_start_times = False
    if not recorded.regular:
        reading = _with_extra_fields(reading, source, mapping)
        if mapping.terms is not None:
            reading = _with_times(reading)
        reading, locator, is_renumbered = _in_order(reading, source, order)
        reading, lacks_start_times = _completed(reading, source, mapping, locator)

    history = _history_of(reading, source, mapping)
    history.names_processes = recorded.names_processes and all(
        op.process != "" for op in recorded.lines[:_SAMPLE]
    )

    if recorded.is_whole and mapping.terms is None:
        history.assumptions += tuple(assumptions_on_only_values(history, mapping))
    if reading.is_joined and reading.timed:
        history.assumptions += tuple(assumptions_on_pauses(history))
    on_times: tuple[Assumption, ...] = ()
    if order == "auto" and not _states_order(recorded):
        on_times = tuple(assumptions_on_times(history.assumptions))
        history.assumptions += on_times
    return Built(history, reading, locator, is_renumbered, lacks_start_times, may_hide_times=bool(on_times))


def _with_extra_fields(reading: Reading, source: str, mapping: FieldMapping) -> Reading:
    """Return the reading with numbers for named clients, and with its extra fields applied."""
    clients, extras = Interpretation(reading.lines), None
    # Try to interpret a sample and apply the result to the columns. None means that all lines are needed.
    if reading.is_complete:
        from splitbrain.checkers.interpret.fields import sampling  # noqa: PLC0415 - most files do not need it

        extras = sampling.interpret_columns(
            reading.lines, reading.extras, mapping, reading.where, is_whole=reading.is_whole
        )
    if extras is None:
        clients = number_clients(list(reading.lines), mapping.ignored)
        columns = {name: list(column) for name, column in reading.extras.items()}
        extras = interpret(
            clients.lines, columns, mapping, source=source, where=reading.where, is_whole=reading.is_whole
        )
    return replace(
        reading,
        lines=extras.lines,
        notes=(*reading.notes, *clients.notes, *extras.notes),
        assumptions=(*reading.assumptions, *clients.assumptions, *extras.assumptions),
    )


def _with_times(reading: Reading) -> Reading:
    """Return the reading with a list of lines, which have their times if each has one."""
    lines = list(reading.lines)
    if reading.times and not reading.timed:
        with suppress(NoTimeError):
            times = moments(reading.times, reading.unit)
            if None not in times:
                lines = [
                    msgspec.structs.replace(op, time_ns=time) for op, time in zip(lines, times, strict=True)
                ]
    return replace(reading, lines=lines)


def _in_order(reading: Reading, source: str, order: str) -> tuple[Reading, Locator, bool]:
    """Return the reading in the order of events, its locator, and whether the events were renumbered."""
    in_file = FileOrder(reading.lines, source, reading.where, numbered=reading.numbered, timed=reading.timed)
    result = in_file.ordered(order, partial(_moments, reading, source))
    ordered = replace(
        reading,
        lines=result.lines,
        timed=result.timed,
        is_joined=reading.is_joined or result.is_joined,
        notes=(*reading.notes, *result.notes),
        assumptions=(*reading.assumptions, *result.assumptions),
    )
    where = reading.where
    has_own_indexes = reading.numbered or reading.is_whole or not isinstance(reading.lines, Events)
    if result.is_renumbered or not has_own_indexes:  # the index of an event is its position in the file
        return ordered, lambda index, _type: where(index), result.is_renumbered
    return ordered, partial(locate, reading.lines, where), False


def _moments(reading: Reading, source: str) -> Sequence[int | None]:
    """Return the time of each line in nanoseconds; None for a line without one.

    Raises:
        HistoryError: a time cannot be read.
    """
    try:
        return moments(reading.times or (), reading.unit)
    except NoTimeError as error:
        raise HistoryError(
            f"{source}: {reading.where(error.place)} {error}: write times as numbers or like "
            "2026-12-20T10:00:00.010, or use --order lines if the lines are already in event order"
        ) from None


def _completed(
    reading: Reading, source: str, mapping: FieldMapping, locator: Locator
) -> tuple[Reading, bool]:
    """Fill in omissions, and take keys out of values. Also return whether invocations had to be made up."""
    terms = mapping.terms
    splits_keys = PAIRS not in mapping.ignored
    if terms is None and (
        regular := reading.as_regular(splits_keys=splits_keys)
    ):  # the fast path, on columns
        return regular, False

    lines, notes = complete(History(list(reading.lines), source=source, timed=reading.timed, locate=locator))
    # Transactions are commonly recorded without invocations, and are checked with that limitation.
    lacks_start_times = len(lines) > len(reading.lines) and not all(
        is_transaction(op.value) for op in reading.lines if is_client(op)
    )
    split = None
    if splits_keys and terms is None:
        split = by_key(lines)
    elif splits_keys and terms is not None and terms.uses_keys:
        split = with_keys(lines)
    if split is not None:
        lines, notes = split, (*notes, KEYED)
    if terms is None or (terms.mentions("txn") and terms.allows_shorthand_for("read")):
        lines = named_txn(lines)
    completed = replace(
        reading, lines=lines, notes=(*reading.notes, *notes), has_split_keys=split is not None
    )
    return completed, lacks_start_times


def _history_of(reading: Reading, source: str, mapping: FieldMapping) -> History:
    lines = reading.lines
    if reading.is_whole and mapping.terms is None:  # one value may stand for an argument or for a result
        lines = without_arguments(lines, mapping)
    history = History(
        with_stated_meanings(lines, mapping),
        source=source,
        timed=reading.timed,
        bare_mismatch=reading.bare_mismatch,
        model=reading.metadata.model,
        initial=reading.metadata.initial,
        checkers=reading.metadata.checkers,
        format=reading.format,
        notes=reading.notes,
        truncated=reading.truncated,
    )
    history.is_parsed = reading.format != "memory"
    history.fields = reading.metadata.fields
    history.ignored = mapping.ignored
    history.assumptions = reading.assumptions
    return history


def _states_order(reading: Reading) -> bool:
    """Whether the lines have indexes or times."""
    return reading.numbered or reading.timed or any(time is not None for time in reading.times or ())
