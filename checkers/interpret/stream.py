"""Decodes the lines of a ``jsonl`` history one at a time, for `checkers.linear.online`.

Rules of this module
    1. A line has the same meaning as in a stored history. If that meaning depends on later lines, or on ones that were
       discarded, the stream is rejected: for lines out of order, keys in values, and extra fields that could matter.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import READS, AmbiguousHistoryError, HistoryError, Op
from splitbrain.checkers.history.assumptions import Assumption, field_options, on_annotation
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.clients import may_be_client
from splitbrain.checkers.interpret.conditional_writes import may_have_conditions
from splitbrain.checkers.interpret.fields import FieldMapping, leaves, vocabulary
from splitbrain.checkers.interpret.fields.extras import EXTRA_FIELDS_MAX
from splitbrain.checkers.interpret.fields.unused_fields import could_matter
from splitbrain.checkers.interpret.native import decode_line, extra_fields
from splitbrain.checkers.interpret.order.times import NoTimeError, column_of, moments

_OFFLINE = "check the history without --online"


class LineReader:
    """Decodes the lines of one stream.

    Attributes:
        unused: the names of the extra fields so far.
        has_indexes: whether the lines so far have rising indexes.
    """

    def __init__(self, source: str, mapping: FieldMapping) -> None:
        self.source = source
        self.mapping = mapping
        self.count = 0
        self.unused: dict[str, None] = {}
        self.has_indexes = True
        #: For each extra field that may have a role: its value, and the number of lines that have this value.
        self._unexplained: dict[str, tuple[Any, int]] = {}
        # The numbers given to clients that have names: -1, -2, ...
        self._numbers: dict[int | str, int] = {}
        self._has_keys = False
        self._last_index: int | None = None
        # Whether the latest index exceeds the one before, so that the indexes decide the order.
        self._is_numbered = False
        self._last_time: Any = None
        self._completers: set[int | str] = set()  # the processes with a completion at that time
        #: Whether an invocation followed another process's completion at the same time.
        self._has_ties = False
        #: A run is a stretch of lines whose times never go back; this is the number of the current one.
        self._run = 0
        #: For each field by which the lines may be grouped, the run in which each of its values first occurred.
        self._first_runs: dict[str, dict[Any, int]] = {
            name: {} for name in ("process", "f", "type", "node", "key")
        }

    def read(self, number: int, line: bytes) -> tuple[Op, bool]:
        """Return the operation on a line, and whether it has a ``time_ns``.

        Raises:
            HistoryError: the line is no operation, or breaks rule 1.
        """
        where = f"{self.source}: line {number}"
        op, has_time = decode_line(line, number, self.source, self.count, self.mapping)
        extras = extra_fields(line, self.mapping)
        self._check_order(op, extras, where, has_index=b'"index"' in line.lower())
        self.count += 1
        if type(op.process) is not int:
            if op.process == "":
                raise HistoryError(f"{where} has no process: give each line its process, or {_OFFLINE}")
            # A named process that is no client, such as the nemesis, keeps its name.
            if op.process not in self._numbers and not self._is_named_client(op):
                return op, has_time
            op = replace(op, process=self._numbers.setdefault(op.process, -1 - len(self._numbers)))
        if op.type == "invoke" and op.f in READS and op.key is None and isinstance(op.value, list):
            raise HistoryError(
                f"{where} has a [key, value] pair as its value: put the key in a field named key, or {_OFFLINE}"
            )
        if (
            op.type == "invoke"
            and op.f not in vocabulary.OPERATIONS
            and may_have_conditions([op.f], (), self.mapping)
        ):
            raise AmbiguousHistoryError(f"{where} has the conditional write {op.f}: {_OFFLINE}")
        self._has_keys = self._has_keys or op.key is not None
        if op.type == "ok" and op.error and "error" not in self.mapping.ignored:
            extras["error"] = op.error
        self._check_extras(op, extras, where)
        return op, has_time

    def _is_named_client(self, op: Op) -> bool:
        is_ignored = str(op.process).lower() in self.mapping.ignored
        return may_be_client(op) and op.f in vocabulary.OPERATIONS and not is_ignored

    def _check_order(self, op: Op, extras: dict[str, Any], where: str, *, has_index: bool) -> None:
        """Reject a line whose index or time goes back, and note ties. The time is removed from `extras`."""
        time = None
        for name in extras:
            if column_of(name) is not None:
                time = extras.pop(name)
                break

        # Indexes must never go back. While they rise, they decide the order.
        if has_index:
            if self._last_index is not None:
                if op.index < self._last_index:
                    raise AmbiguousHistoryError(
                        f"{where} has index {op.index}, but an earlier line has index {self._last_index}: "
                        f"sort the lines by index, or {_OFFLINE}"
                    )
                self._is_numbered = op.index > self._last_index
            if self.count > 0 and not self._is_numbered:
                self.has_indexes = False
            self._last_index = op.index
        else:
            self.has_indexes = False
            self._last_index = None

        # Times may go back only while the indexes decide; `check_times` later looks for joined logs.
        if time is not None:
            goes_back = self._last_time is not None and _is_before(time, self._last_time)
            if has_index and op.process != "nemesis":
                self._track_runs(op, starts_run=goes_back)
            if goes_back and not self._is_numbered:
                raise AmbiguousHistoryError(
                    f"{where} has an earlier time than the line above it: sort the lines by time, or {_OFFLINE}"
                )

        # An invocation at the time of another process's completion is a tie: the two may be concurrent.
        if time is None or time != self._last_time or self._is_numbered:
            self._completers.clear()
        if op.type == "invoke":
            own_count = 1 if op.process in self._completers else 0
            if len(self._completers) > own_count:
                self._has_ties = True
        else:
            self._completers.add(op.process)
        if time is not None:
            self._last_time = time

    def _track_runs(self, op: Op, *, starts_run: bool) -> None:
        """Drop each field of `_first_runs` whose value on this line has also occurred in an earlier run."""
        self._run += starts_run
        for name, first_runs in list(self._first_runs.items()):
            if first_runs.setdefault(freeze(getattr(op, name)), self._run) != self._run:
                del self._first_runs[name]

    def assumptions(self, *, is_in_order: bool) -> list[Assumption]:
        """Return the guesses about the lines so far. `is_in_order` says that the user has confirmed their order."""
        guesses = list(map(on_annotation, self.unused))
        if self._has_ties and not is_in_order:
            subject = "the order of events with equal times"
            guesses.append(Assumption(subject, remedy="--order lines", chosen="was taken from the lines"))
        return guesses

    def check_times(self) -> None:
        """Refuse any verdict if the times suggest logs that were joined or sorted, and then numbered.

        Raises:
            AmbiguousHistoryError: times go back, and each value of some field occurs in only one run of rising times.
        """
        if self._run and self._first_runs:
            raise AmbiguousHistoryError(
                f"{self.source}: the indexes rise, but the times go back as in joined logs: {_OFFLINE}, or give "
                "--field ignore=time"
            )

    def _check_extras(self, op: Op, extras: dict[str, Any], where: str) -> None:
        """Reject an extra field that could change the verdict, and remember the others as unused."""
        for name, value in leaves(extras):
            if value is None or name in self.mapping.ignored:
                continue
            if vocabulary.is_condition_name(name) and vocabulary.states_condition(name, value):
                raise AmbiguousHistoryError(f"{where} has the condition {name}: {_OFFLINE}")
            if could_matter(name, value, op):
                raise AmbiguousHistoryError(
                    f"{where} has the field {name} ({show(freeze(value), 30)}), which could change the verdict: "
                    f"{_OFFLINE}, or give {field_options([f'ignore={name}'])}"
                )
            if len(self.unused) < EXTRA_FIELDS_MAX and (name != "result" or value != op.value):
                self.unused[name] = None
                if _may_have_role(name):
                    first, count = self._unexplained.get(name, (value, 0))
                    # Count the lines that have the field's first value; see `check_unused_fields`.
                    self._unexplained[name] = first, count + (value == first)

    def check_unused_fields(self) -> None:
        """Refuse any verdict if an extra field may have a role. A field that is equal on all lines has none.

        Raises:
            AmbiguousHistoryError: there is such a field.
        """
        for name, (_, count) in self._unexplained.items():
            if count < self.count:
                raise AmbiguousHistoryError(
                    f"{self.source}: the field {name} could change the verdict: {_OFFLINE}, or give "
                    f"{field_options([f'ignore={name}'])}"
                )

    def check_violation(self) -> None:
        """Refuse a violation that equal times could explain, or an unused field as the key of the operations.

        Raises:
            AmbiguousHistoryError: there are such times, or such a field.
        """
        if self._has_ties:
            raise AmbiguousHistoryError(
                f"{self.source}: the history is invalid in the order of its lines, but events with equal times may be "
                f"concurrent: {_OFFLINE}, or give --field ignore=time"
            )
        names = [
            name
            for name in self.unused
            if not vocabulary.is_annotation(name) and vocabulary.flag_outcome(name) is None
        ]
        if names and not self._has_keys:
            raise AmbiguousHistoryError(
                f"{self.source}: the history is invalid unless the field {names[0]} is the key of each "
                f"operation: {_OFFLINE}, or give {field_options([f'ignore={names[0]}'])}"
            )


def _may_have_role(name: str) -> bool:
    """Whether the judge may try a field as a time, an outcome, a result or a key. `could_matter` covers flags."""
    is_harmless = vocabulary.is_annotation(name) or vocabulary.flag_outcome(name) is not None
    return vocabulary.may_hold_times(name) or not is_harmless


def _is_before(time: Any, other: Any) -> bool:
    """Whether `time` is earlier than `other`. An unreadable time counts as earlier."""
    if type(time) is type(other) and isinstance(time, int | float):
        return bool(time < other)
    try:
        first, second = moments([time, other], 0)
    except NoTimeError:
        return True
    return first is not None and second is not None and first < second
