"""Finds a cell that the check has not read, and that could explain a violation.

A *cell* is the value of one field in one operation. It *sets its operation apart* if the other operations of that name
have a usual value, and it has another:

    field        on the four commits of a log      the last commit is
    sqlstate     none, none, "00000", "40001"      set apart, so it may have failed
    region       "eu", "us", "us", "ap"            not set apart: the field has no usual value
    lsn          17, 18, 25, 31                    not set apart: the field differs everywhere
    isolation    "ssi", "ssi", "ssi", "ssi"        not set apart: the field is the same everywhere

A *label* sets nothing apart. That is a value which the client has everywhere else too, or which is common on operations
of other names. Only values decide here, and never the name of the field.
A `Call` is an invocation with its completion.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import READS, SCAN, History
from splitbrain.checkers.history.assumptions import INVALID, Assumption, assume_option, field_options
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.synonyms import CONTROLS
from splitbrain.checkers.history.values import same, show
from splitbrain.checkers.interpret.fields import word
from splitbrain.checkers.interpret.fields.unused_fields import Unread
from splitbrain.checkers.interpret.fields.vocabulary import (
    is_acknowledgment,
    may_hold_answers,
    suggests_failure,
)
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.row_evidence import own_result
from splitbrain.checkers.interpret.statement_tags import Tag
from splitbrain.checkers.interpret.statements import outcome_of_commit

#: A field with more values than this on one kind of operation holds times, IDs or measurements.
_CATEGORIES_MAX = 8
#: A value is usual if at least the first share of the operations have it, and rare if at most the second does.
_USUAL_SHARE, _RARE_SHARE = 0.85, 0.1


class UnreadField(NamedTuple):
    """A field that the check has not read.

    Attributes:
        name: as ``--field`` takes it.
        cell_of: returns its value in an operation, or None.
        dismissal: the option which says that it does not matter.
        is_converted: whether a converter or another program has made it, so that ``--field`` cannot give it a role.
    """

    name: str
    cell_of: Callable[[Call], Any]
    dismissal: str
    is_converted: bool = False


@dataclass
class RecordedCells:
    """The cells of a file, and the events that they belong to.

    Attributes:
        history: its events, before any statements were grouped.
        is_renumbered: whether the index of an event is its position in the file.
        members: if statements were grouped, those of each transaction, by the indexes of its two events.
    """

    reading: Reading
    history: History
    is_renumbered: bool
    members: Mapping[int, Sequence[Call]] | None = None

    @cached_property
    def _positions(self) -> dict[tuple[int, bool], int]:
        """The position of each line, by the index of its event and whether that is an invocation."""
        positions = {}
        for position, op in enumerate(self.reading.lines):
            index = position if self.is_renumbered else op.index
            positions[index, op.type == "invoke"] = position
        return positions

    def tags(self) -> dict[tuple[int, bool], Tag]:
        """Return the tag of each statement, by the index of its event and whether that is an invocation."""
        return {event: self.reading.tags[position] for event, position in self._positions.items()}

    def doubt_on(self, indexes: Collection[int]) -> Assumption | None:
        """Return an assumption if a cell sets apart an operation that a counterexample cites by these indexes."""
        fields = []
        for assumption in self.history.assumptions:
            name = assumption.field
            if isinstance(assumption, Unread) and name in self.reading.extras:
                fields.append(UnreadField(name, partial(self._cell, name), field_options([f"ignore={name}"])))
        if self.members is not None and "results" not in self.history.ignored:
            name = next(filter(may_hold_answers, self.reading.extras), "value")
            is_converted = self.reading.format == "memory"
            fields.append(UnreadField(name, _result_of_control, assume_option("results"), is_converted))
        if not fields:
            return None
        if self.members is not None:
            calls, suspects = self._statements(self.members, indexes)
            return _doubt_on_cells(self.history, calls, suspects, fields, set(map(id, suspects)))
        calls = calls_of(self.history)
        suspects = [call for call in calls if call.invoke.index in indexes or call.complete.index in indexes]
        return _doubt_on_cells(self.history, calls, suspects, fields, set())

    def _cell(self, name: str, call: Call) -> Any:
        column = self.reading.extras[name]
        for event in ((call.complete.index, False), (call.invoke.index, True)):
            cell = column[self._positions[event]] if event in self._positions else None
            # A field such as "result" may hold what the model has checked: a read's value, or an update's map.
            is_read_already = same(cell, call.result) and (call.f in READS or isinstance(cell, dict))
            if cell is not None and not is_read_already:
                return cell
        return None

    def _statements(
        self, members: Mapping[int, Sequence[Call]], indexes: Collection[int]
    ) -> tuple[list[Call], list[Call]]:
        """Return all statements, and those of the cited transactions.

        A write gets the name that it has in the log, so that an insert is compared only with inserts.
        """
        tags = self.tags()
        cited = {id(members[index]) for index in indexes if index in members}
        groups = {id(group): group for group in members.values()}  # each is there under two indexes
        calls, suspects = [], []
        for identity, group in groups.items():
            for call in group:
                tag = tags.get((call.complete.index, False))
                calls.append(replace(call, f=tag.verb) if tag and call.f == "write" else call)
                if identity in cited:
                    suspects.append(calls[-1])
        return calls, suspects


def _result_of_control(call: Call) -> Any:
    """Return what a begin, commit or rollback has returned, unless that is a plain acknowledgment."""
    if call.f not in CONTROLS or outcome_of_commit(call) not in ("ok", None):  # a failure was understood
        return None
    result = own_result(call)
    if is_acknowledgment(result) or word(result) == call.f or result == 0:
        return None
    return result


def _doubt_on_cells(
    history: History,
    calls: Sequence[Call],
    suspects: Sequence[Call],
    fields: Sequence[UnreadField],
    cited: set[int],
) -> Assumption | None:
    """`cited` has the statements of the cited transactions, which may share a cell that is no label."""
    succeeded = [call for call in calls if call.status == "ok"]
    succeeded_suspects = [call for call in suspects if call.status == "ok"]
    for field in fields:
        cells = {id(call): _comparable(field.cell_of(call), call) for call in calls}
        describes_key = _describes_key(succeeded, cells)
        apart = []
        for call in succeeded_suspects:
            if describes_key and call.key is not None:
                continue
            if _is_apart(call, succeeded, cited, cells):
                apart.append(call)
        if apart:
            return _doubt_on_field(history, field, apart)
    return None


def _doubt_on_field(history: History, field: UnreadField, apart: Sequence[Call]) -> Assumption:
    """Quote the likeliest cause: the query of a scan, a cell that looks like a failure, or else the latest."""
    scans = [call for call in apart if call.f == SCAN]
    failures = [call for call in apart if suggests_failure(word(field.cell_of(call)))]
    call = (scans or failures or apart)[-1]
    cell = field.cell_of(call)
    place = history.where(call.complete.index, call.complete.type).removeprefix(f"{history.source}: ")
    subject = f'the field "{field.name}" ({show(hashable(cell), 60)} in the {call.f} on {place})'
    return Assumption(subject, INVALID, remedy=". ".join(_remedies(field, cell)), field=field.name)


def _remedies(field: UnreadField, cell: Any) -> Iterator[str]:
    """Yield a remedy for each meaning that the cell may have."""
    yield "a violation was found, and that operation is part of it"
    if field.is_converted:
        yield 'If that value means that it failed, give that operation the type "fail"'
    else:
        if isinstance(cell, str | int) and re.fullmatch(r"[\w.-]{1,24}", str(cell)):
            option = field_options([f"outcome={field.name}:{cell}=fail,*=ok"])
            yield f"If that value means that it failed, give {option}"
        yield "If the field changes what it does, translate that with --convert FILE.py:FUNCTION"
    yield f"Otherwise give {field.dismissal}"


def _comparable(cell: Any, call: Call) -> Hashable:
    """Return a cell without what the check has read anyway: ``where id = 7`` becomes ``where id = ?`` for the key 7."""
    if cell in ("", [], {}):
        return None
    if not _is_sentence(cell):
        return hashable(cell)
    for part in (call.key, call.argument):
        if isinstance(part, int | str) and part != "":
            cell = re.sub(rf"(?<!\w){re.escape(str(part))}(?!\w)", "?", cell)
    return str(cell)


def _is_sentence(cell: Any) -> bool:
    return isinstance(cell, str) and " " in cell


def _describes_key(calls: Sequence[Call], cells: Mapping[int, Hashable]) -> bool:
    """Whether all operations on a key have the same cell, as with the number of its shard."""
    pairs = [(hashable(call.key), cells[id(call)]) for call in calls if call.key is not None]
    keys = {key for key, _ in pairs}
    return len(set(pairs)) == len(keys) < len(pairs)  # some key must show it twice


def _is_apart(call: Call, calls: Sequence[Call], cited: set[int], cells: Mapping[int, Hashable]) -> bool:
    """Whether the cell of this call sets it apart. `cited` and `cells` name calls by their identity."""
    cell = cells[id(call)]
    if cell is None:
        return False
    # That a scan without bounds covers all keys is only a guess, which the text of its query may contradict.
    if call.f == SCAN and call.key is None and not call.argument and _is_sentence(cell):
        return True

    peer_cells = [cells[id(other)] for other in calls if other.f == call.f and other is not call]
    values = {cell, *peer_cells} - {None}
    if len(values) > _CATEGORIES_MAX:
        return False
    # A few operations may agree by chance, and a size of 503 bytes is no status.
    may_be_chance = len(peer_cells) < _CATEGORIES_MAX and _mostly_differ(cells.values())
    is_in_minority = peer_cells.count(cell) < len(peer_cells) / 2
    if is_in_minority and _looks_like_failure(cell, values, trusts_digits=not may_be_chance):
        return True
    if may_be_chance:
        return False

    others = [other for other in calls if other is not call]
    if _is_label(call, [other for other in others if id(other) not in cited], cells):
        return False
    return _differs_from_usual(cell, _cells_to_compare(peer_cells, others, cells))


def _cells_to_compare(
    peer_cells: Sequence[Hashable], others: Sequence[Call], cells: Mapping[int, Hashable]
) -> Sequence[Hashable]:
    """Return the cells that show whether there is a usual value: those of the peers, if they settle it."""
    if len(peer_cells) < 2:
        return [cells[id(other)] for other in others]
    common, count = Counter(peer_cells).most_common(1)[0]
    if common is None:
        return peer_cells
    if len(peer_cells) >= _CATEGORIES_MAX and count >= _USUAL_SHARE * len(peer_cells):
        return peer_cells
    # Otherwise every kind of operation counts on which their most common cell occurs.
    fs = {other.f for other in others if cells[id(other)] == common}
    return [cells[id(other)] for other in others if other.f in fs]


def _looks_like_failure(cell: Hashable, values: Collection[Hashable], *, trusts_digits: bool) -> bool:
    """Whether the cell is a word such as "aborted", a status such as 503, or a code beside that of a success."""
    if _is_beside_success_code(cell, values):
        return True
    if word(cell).isdigit() and not trusts_digits:
        return False
    return suggests_failure(word(cell))


def _differs_from_usual(cell: Hashable, peer_cells: Sequence[Hashable]) -> bool:
    """Whether the peers have a usual value, and the cell has another."""
    if not peer_cells:
        return False
    usual, count = Counter(peer_cells).most_common(1)[0]
    if usual is None:  # few operations have the field at all
        return 2 * count > len(peer_cells)
    return usual != cell and count > 1 and count >= _USUAL_SHARE * len(peer_cells)


def _mostly_differ(cells: Collection[Hashable]) -> bool:
    """Whether a field has no usual values anywhere in the log, as with sizes, or with labels in a short one."""
    count = len(set(cells))
    return count > _CATEGORIES_MAX / 2 and count > min(len(cells) / 2, _CATEGORIES_MAX**2)


def _is_label(call: Call, others: Sequence[Call], cells: Mapping[int, Hashable]) -> bool:
    """Whether the cell of this call is a label, judging by the `others`."""
    cell = cells[id(call)]
    cells_by_client = defaultdict(list)
    for other in others:
        cells_by_client[other.process].append(cells[id(other)])
    if own_cells := cells_by_client.get(call.process):
        if set(own_cells) == {cell}:
            return True
    else:  # its client did nothing else, so the other clients must each keep a cell of their own
        kept = {frozenset(theirs) for theirs in cells_by_client.values()}
        has_repeats = len(others) > len(cells_by_client)
        if has_repeats and len(kept) > 1 and all(len(theirs) == 1 for theirs in kept):
            return True
    of_other_names = [cells[id(other)] for other in others if other.f != call.f]
    return of_other_names.count(cell) > _RARE_SHARE * len(of_other_names)


def _is_beside_success_code(cell: Hashable, values: Collection[Hashable]) -> bool:
    """Whether the cell looks like the code of an error, as 40001 does beside "00000", and -1 or 1213 beside 0."""
    if any(isinstance(value, str) and re.fullmatch("00+", value) for value in values):
        return True
    if type(cell) is not int or 0 not in values:
        return False
    if cell < 0:
        return True
    return cell >= 100 and len(values) == 2  # among more numbers, 0 may be the start of a counter
