"""The facts of a history's input beyond its events. The judge gets this, and cannot reach the input itself."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers.history.assumptions import field_options

if TYPE_CHECKING:
    from splitbrain.checkers.history import History, Op

#: Takes the index and the type of an event, and names its location in the file if it can.
Locator = Callable[[int, str], str | None]


class RowWrite(NamedTuple):
    """A write in a log of statements. `last_index` is that of the last event of its transaction."""

    last_index: int
    key: Any
    value: Any


class StatementFacts(NamedTuple):
    """Facts from a log of statements that the steps of its transactions cannot express.

    Attributes:
        surplus_inserts: inserts of one key that cannot all have committed, although they did.
        unseparated_inserts: an insert, after the write before it, if real time puts no delete between the two.
        suspect_inserts: the inserts that meet a row, if transactions commit in the order of their ends. Like the
            former two, these need ``--assume unique-inserts``.
        uncertain_updates: the updates without a count of rows that may have found no row.
        locked_rows: the commits on the rows that reads have locked, as events of registers.
    """

    surplus_inserts: Sequence[RowWrite] = ()
    unseparated_inserts: Sequence[RowWrite] = ()
    suspect_inserts: Sequence[RowWrite] = ()
    uncertain_updates: Sequence[RowWrite] = ()
    locked_rows: Sequence[Op] = ()


NO_FACTS = StatementFacts()


class StatementCells(NamedTuple):
    """The connection of a statement, the ID of its transaction, and its count of rows, as far as the log has them."""

    connection: Hashable
    txn: Any = None
    rows: Any = None


class OpenCell(NamedTuple):
    """The last value of a file that has no final newline, so that it may be cut: its event, its role and its text."""

    event_index: int
    role: str
    text: str


@dataclass(frozen=True, kw_only=True)
class Origin:
    """The input of a history. The defaults stand for events in memory.

    Attributes:
        locator: finds an event in the file, for messages.
        is_interpreted: whether the reader has applied its conventions. It leaves the events of a run as they were
            recorded, because a user's code gets them so.
        shorthand: in words, the first of those conventions that has changed an event; "" if none has.
        lacks_start_times: whether the input has only completions, so that stale reads cannot be detected.
        has_whole_operations: whether a record is an operation with both of its times, indexed by its position.
        name_field: the field that names the operations, if ``--field`` could rename them; else "".
        result_field: the field that holds what reads return; "" if there is no file.
        fs_without_result: the operations that ever succeed with an empty cell in a field for results alone.
        nans: by its index and type, the value of each event that has a NaN, which the events have as null.
        open_cell: see `OpenCell`.
        statement_cells: for a log of statements, by the index of each event and whether it is an invocation.
        statement_field: the name of its field with the IDs of transactions, or else with counts of rows; or "".
        ungrouped: the history whose statements were grouped to make this one.
        has_statements: whether that has made transactions.
        statement_facts: what those statements show, beyond the steps of their transactions.
    """

    locator: Locator | None = None
    is_interpreted: bool = False
    shorthand: str = ""
    lacks_start_times: bool = False
    has_whole_operations: bool = False
    name_field: str = ""
    result_field: str = ""
    fs_without_result: frozenset[str] = frozenset()
    nans: Mapping[tuple[int, str], Any] = field(default_factory=dict)
    open_cell: OpenCell | None = None
    statement_cells: Mapping[tuple[int, bool], StatementCells] = field(default_factory=dict)
    statement_field: str = ""
    ungrouped: History | None = None
    has_statements: bool = False
    statement_facts: StatementFacts = NO_FACTS

    def renaming(self, old: str, new: str) -> str:
        """Return the advice on how to give an operation another name."""
        if not self.name_field:
            return f"record it as {new}"
        return f"give {field_options([f'f={self.name_field}:{old}={new}'])}"
