"""The interface through which a check reaches the input of a history. The readers implement it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple, Self

if TYPE_CHECKING:
    from splitbrain.checkers.history import History, ModelTerms, Op
    from splitbrain.checkers.history.assumptions import Assumption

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


@dataclass(frozen=True, kw_only=True)
class Origin:
    """The input of a history. This base class stands for events in memory, which have no other interpretation.

    Attributes:
        locator: finds an event in the file, for messages.
        has_split_keys: whether values of the form ``[key, value]`` were split.
        lacks_start_times: whether the input has only completions, so that stale reads cannot be detected.
        has_whole_operations: whether a record is an operation with both of its times, indexed by its position.
        depends_on_model: whether `read_for_model` could give other events.
        is_provisional: whether the input was read for a user-defined model that has yet to be observed.
        may_be_run: whether a splitbrain run may have written the input; see `recorded_events`.
        has_statements: whether the transactions were made from a log of statements.
        statement_facts: what those statements show, beyond the steps of their transactions.
        clients: for converted statements, the client of each event, by its index. Its process is not enough to group
            them, since that changes after an unknown outcome.
        unread_files: an assumption for each further file of the run that was not read.
    """

    locator: Locator | None = None
    has_split_keys: bool = False
    lacks_start_times: bool = False
    has_whole_operations: bool = False
    depends_on_model: bool = False
    is_provisional: bool = False
    may_be_run: bool = False
    has_statements: bool = False
    statement_facts: StatementFacts = NO_FACTS
    clients: Sequence[Hashable] = ()
    unread_files: tuple[Assumption, ...] = ()

    @property
    def is_readable(self) -> bool:
        """Whether `read` is available."""
        return False

    def read(self, fields: Sequence[str], order: str = "") -> History:
        """Read the input again, with further values of ``--field`` and optionally another ``--order``."""
        raise NotImplementedError

    def read_for_model(self, terms: ModelTerms) -> History:
        """Read the input again for a user-defined model. This needs `depends_on_model`."""
        raise NotImplementedError

    def with_conditions_as_cas(self, history: History, /) -> History:
        """Return the history, with each conditional write of its input as a ``cas``."""
        return history

    def with_transactions(self, history: History, /) -> History:
        """Return the history, with the statements of its input grouped into transactions."""
        return history

    def transaction_field(self) -> str:
        """Return the field of the input that may group its statements; "" if there is none."""
        return ""

    def read_anew(self, fields: Sequence[str], order: str = "") -> History:
        """Like `read`, but exactly as the command with those options would, which is slower."""
        return self.read(fields, order)

    def read_renamed(self, _names: Mapping[str, str], /) -> tuple[str, History] | None:
        """Return the value of ``--field`` that renames these operations, and its history; None if none is found."""
        return None

    def recorded_events(self) -> Sequence[Op] | None:
        """Return the events exactly as a run recorded them; None if the input is not the history of a run."""
        return None

    def doubts_on_violation(self, _history: History, /) -> Iterable[Assumption]:
        """Search for assumptions that could explain a violation, such as that all clocks agree."""
        return ()

    def doubt_on_counterexample(self, _indexes: Collection[int], /) -> Assumption | None:
        """Search the operations with these indexes for unread data that could explain their violation."""
        return None

    def without_input(self) -> Self:
        """Return the part that can be pickled."""
        return replace(self, locator=None, depends_on_model=False, may_be_run=False)
