"""The last steps of reading, which work on ordered events, and are the same for every way in."""

from __future__ import annotations

from array import array
from collections.abc import Collection, Sequence
from dataclasses import replace

from splitbrain.checkers.history import History, Op, is_transaction
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.origin import Locator, Origin
from splitbrain.checkers.interpret.keyed_values import KEYED, PAIRS, apart, by_key, with_keys
from splitbrain.checkers.interpret.omissions import complete, is_client, named_txn
from splitbrain.checkers.interpret.shorthands import Shorthands


def as_read(history: History, locator: Locator, ignored: Collection[str]) -> History:
    """Mark a history as read from a format that leaves nothing to interpret."""
    history.is_parsed, history.ignored = True, frozenset(ignored)
    history.origin = Origin(locator=locator, is_interpreted=True)
    return history


def fill_in_omissions(history: History) -> None:
    """Give the events the processes or the invocations that their file leaves out.

    Raises:
        HistoryError: that can be done in more than one way.
    """
    clients = list(filter(is_client, history.samples))
    history.names_processes &= all(type(op.process) is int for op in clients)
    if all(type(op.process) is int for op in clients) and any(op.type == "invoke" for op in clients):
        return
    lines, notes = complete(history)
    # Transactions are commonly recorded without invocations, and are checked with that limitation.
    if len(lines) > len(history.lines) and not all(is_transaction(op.value) for op in clients):
        history.origin = replace(history.origin, lacks_start_times=True)
    history.lines = lines
    history.notes += notes


def apply_conventions(history: History, shorthands: Shorthands) -> None:
    """Move keys out of values, and name transactions, as far as the model is to get that."""
    terms = shorthands.mapping.terms
    split = None
    if PAIRS not in history.ignored:
        split = by_key(history.samples) if terms is None else with_keys(history.samples)
    is_declared = terms is not None and terms.uses_keys
    if split is not None and (
        is_declared or shorthands.allow("a value such as [k 3] as a key and its value")
    ):
        lines = history.lines
        history.lines = _split_in_columns(lines) if isinstance(lines, Events) and terms is None else None  # type: ignore[assignment]
        history.lines = history.lines or (by_key(lines) if terms is None else with_keys(lines)) or lines
        history.notes += (KEYED,)
    samples = history.samples
    if named_txn(samples) is not samples and shorthands.allow("a transaction under the name txn"):
        history.lines = named_txn(history.lines)
    history.origin = replace(history.origin, is_interpreted=True, shorthand=shorthands.applied)


def _split_in_columns(events: Events) -> Sequence[Op]:
    old = events.table
    table = old.variant(old.label.column(), array("q", old.key.column()), array("q", old.value.column()))
    table.split_keys()
    return Events(table, {place: apart(op) if is_client(op) else op for place, op in events.encoded.items()})
