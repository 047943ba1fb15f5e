"""The interface through which a check reaches the input of a history. The readers implement it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    from splitbrain.checkers.history import History, ModelTerms, Op
    from splitbrain.checkers.history.assumptions import Assumption

#: Takes the index and the type of an event, and names its location in the file if it can.
Locator = Callable[[int, str], str | None]


@dataclass(frozen=True, kw_only=True)
class Origin:
    """The input of a history. This base class stands for events in memory, which have no other interpretation.

    Attributes:
        locator: finds an event in the file, for messages.
        has_split_keys: whether values of the form ``[key, value]`` were split.
        lacks_start_times: whether the input has only completions, so that stale reads cannot be detected.
        depends_on_model: whether `read_for_model` could give other events.
        is_provisional: whether the input was read for a user-defined model that has yet to be observed.
        may_be_run: whether a splitbrain run may have written the input; see `recorded_events`.
        has_statements: whether the transactions were made from a log of statements.
        surplus_inserts: inserts of one key that cannot all have committed, although they did; each as that key and
            the index at which its transaction ends. Only ``--assume unique-inserts`` makes any.
        clients: for converted statements, the client of each event, by its index. Its process is not enough to group
            them, since that changes after an unknown outcome.
        unread_files: an assumption for each further file of the run that was not read.
    """

    locator: Locator | None = None
    has_split_keys: bool = False
    lacks_start_times: bool = False
    depends_on_model: bool = False
    is_provisional: bool = False
    may_be_run: bool = False
    has_statements: bool = False
    surplus_inserts: tuple[tuple[Any, int], ...] = ()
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
