"""Proposes a field for each role that a check needs, and that no name or option has filled.

    role                 is offered to the field in which
    type                 about half of the words mean a call, and the others a return or an outcome
    f                    most words name operations
    call, return         one time is shortly before the other
    time                 the numbers rise from event to event
    argument, result     reads repeat what updates have
    old, new             only a cas has values
    outcome, error       the words are known as such
    process              the operations of one value never overlap, and reads see the writes of other values
    key                  a read agrees with the write whose value it returns, and the values cannot be clients

A field that could be either a key or a process is offered neither. As a key, a client would hide stale reads, and as a
process, a key would merge objects.

The values only order what is offered. A proposal is a question, and no verdict rests on it until the user gives it as
options. A *column* has one cell for each examined record, and a *place* is a position in it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from itertools import pairwise
from typing import Any

from splitbrain.checkers.history import TYPES, is_transaction
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.synonyms import CONTROLS, LOOKUPS
from splitbrain.checkers.interpret.habits import is_padding
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.names import word
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.outcomes import error_text
from splitbrain.checkers.interpret.times import NoTimeError, moments, unit_of
from splitbrain.checkers.interpret.words import (
    CALLS,
    OUTCOMES,
    RETURNS,
    STORING,
    VALUE_STORING,
    event_type,
    operation_named,
    outcome_of,
    rules_out,
)

#: So many records are examined, and so many fields are tried as times.
RECORDS_MAX, _TIMES_MAX = 2000, 12
#: A field with more distinct values holds no names of operations, and no outcomes.
WORDS_MAX = 12
#: The share of a column that must fit a role, since a faulty system contradicts itself.
_MOST = 0.8
#: Operations are *short* if they last at most this share of the history on average.
_SHORT = 0.2
#: A field is a key only if this share of the reads supports that, and chance explains it less often than that.
_AGREEMENT_MIN, _CHANCE_MAX = 0.9, 0.01
#: Fewer reads that return the value of another label may be the faults of a store with keys.
_CROSSINGS_MIN = 3
_TYPES_BY_WORD = {
    **OUTCOMES,
    **dict.fromkeys((*CALLS, "invocation", "invoked", "inv", "req", "send"), "invoke"),
    **dict.fromkeys((*RETURNS, "completion", "resp", "res", "reply", "recv", "finish"), "return"),
}


class Proposal:
    """The roles that are offered for one file. `free` are the fields without a role that need a question.

    Attributes:
        paths: the field that each is offered to.
        options: the values of ``--field`` that give them.
        is_complete: whether the operations then have their names, and their times or types.
        lacks_data: whether only a field that is offered no role can hold what the updates write.
    """

    def __init__(
        self, cells: Sequence[Cells], layout: Layout, free: Collection[str], mapping: FieldMapping
    ) -> None:
        self._cells, self._layout, self._mapping = cells[:RECORDS_MAX], layout, mapping
        self._is_built_in = mapping.terms is None
        self._free = list(free)
        self.paths: dict[str, str] = {}
        self.options: list[str] = []

        self._writes: list[int] = []
        self._reads: list[int] = []
        self._types = [] if layout.is_whole else self._find_types()
        self._are_events = "invoke" in self._types
        self._names = self._find_names()
        self._spans: list[tuple[int, int | None]] = []
        if self._are_events:
            self._find_time()
        else:
            self._find_spans()
        has_times = layout.is_whole or bool(self._spans) or "call" in self.paths
        self.is_complete = bool(self._names) and (has_times or bool(self._types))
        self.lacks_data = False
        if self.is_complete:
            self._find_data()
            self._find_outcomes()
            self._find_process()
            self._find_key()
            if self.options or self._free:  # without another question, the judge offers it if it is needed
                self._rename_operations()

    @property
    def has_unknown_operations(self) -> bool:
        """Whether the file is to be checked with a built-in model, and has an operation that none knows."""
        return self._is_built_in and not all(
            map(operation_named, set(self._names) - {"", "null"} - set(CONTROLS))
        )

    def _column(self, path: str) -> list[Any]:
        return [one.get(path) for one in self._cells]

    def _paths(self, *roles: str) -> list[str]:
        """Return the fields that have one of these roles, or are offered it."""
        known = [source.path for role in roles for source in self._layout.sources(role)]
        kept = [path for path in known if path not in self.paths.values()]
        return kept + [self.paths[role] for role in roles if role in self.paths]

    def _offer(self, role: str, path: str, meanings: Iterable[tuple[str, str]] = ()) -> None:
        self.paths[role] = path
        if path in self._free:
            self._free.remove(path)
        words = ",".join(f"{text}={meaning}" for text, meaning in meanings)
        self.options.append(f"{role}={path}:{words}" if words else f"{role}={path}")

    def _translated(self, role: str) -> list[Any]:
        source = self._layout.sources(role)[0]
        return list(map(source.translate, self._column(source.path)))

    # -- what each record is

    def _find_types(self) -> list[str | None]:
        """Return the type of each event; nothing if the records are no events."""
        known = list(map(event_type, self._translated("type"))) if self._layout.has("type") else []
        if "invoke" in known and None not in known:
            return known
        for path in (*self._paths("type"), *self._free, *self._paths("f")):
            words = [word(cell) if isinstance(cell, str) else "" for cell in self._column(path)]
            types = list(map(_TYPES_BY_WORD.get, words))
            if None not in types and len(types) <= 2 * types.count("invoke") < 2 * len(types):
                unusual = [text for text in dict.fromkeys(words) if event_type(text) is None]
                self._offer("type", path, [(text, _TYPES_BY_WORD[text]) for text in unusual])
                return types
        return known if set(TYPES).intersection(known) else []

    def _find_names(self) -> list[str]:
        """Return the usual name of each record's operation; nothing if no field has those."""
        for role in ("f",) if self._types else ("f", "type"):
            if self._paths(role):
                names = list(map(word, self._translated(role)))
                return [operation_named(name) or name for name in names]

        def known_count(path: str) -> int:
            return sum(isinstance(cell, str) and bool(operation_named(cell)) for cell in self._column(path))

        path = max(self._layout.unknown, key=known_count, default="")
        names = list(map(word, self._column(path)))
        if 2 * known_count(path) >= len(names) - self._types.count("return") and len(set(names)) <= WORDS_MAX:
            self._offer("f", path, self._renamings(names))
            return [operation_named(name) or name for name in names]
        has_steps = any(is_transaction(cell) for path in self._paths("value") for cell in self._column(path))
        return [""] * len(self._cells) if has_steps or not self._is_built_in else []

    def _renamings(self, names: Iterable[str]) -> list[tuple[str, str]]:
        meanings = {name: operation_named(name) or name for name in names if self._is_built_in}
        return [(name, meaning) for name, meaning in meanings.items() if meaning != name]

    def _rename_operations(self) -> None:
        """Give usual names to the operations of a field that has its role by its name."""
        if "f" in self.paths or not self._paths("f") or self._layout.is_declared("f"):
            return
        if renamings := self._renamings(map(word, self._translated("f"))):
            self._offer("f", self._layout.path("f"), renamings)

    # -- times

    def _times(self, paths: Iterable[str]) -> dict[str, Sequence[int | None]]:
        """Return the columns that can be read as times, those with the most distinct ones first."""
        columns = {}
        for path in paths:
            cells = self._column(path)
            if any(isinstance(cell, bool | list | dict) for cell in cells):
                continue
            try:
                times = moments(cells, unit_of(path))
            except NoTimeError:
                continue
            if 2 * len(set(times) - {None}) > len(times):
                columns[path] = times
        return dict(sorted(columns.items(), key=lambda item: -len(set(item[1])))[:_TIMES_MAX])

    def _find_time(self) -> None:
        if self._layout.has("time"):
            return
        lengths = {}
        for path, times in self._times(self._free).items():
            known = [time for time in times if time is not None]
            rises = sum(earlier < later for earlier, later in pairwise(known))
            if len(known) == len(times) and rises >= _MOST * (len(times) - 1):
                lengths[path] = max(known) - min(known)
        if lengths:
            self._offer("time", max(lengths, key=lengths.__getitem__))

    def _find_spans(self) -> None:
        """Find the call and the return of each operation."""
        if self._layout.is_whole:
            named = {role: self._paths(role) for role in ("call", "return")}
            columns = self._times([*named["call"], *named["return"]])
        else:
            named = {role: self._named(role) for role in ("call", "return")}
            columns = self._times(
                [*self._free, *self._paths("time", "result"), *named["call"], *named["return"]]
            )
        shares = {}
        for call in columns.keys() & (named["call"] or columns):
            for ret in columns.keys() & (named["return"] or columns):
                if (share := _mean_share(columns[call], columns[ret])) is not None:
                    shares[call, ret] = share
        if not shares:
            self._find_start(columns)
            return
        # Of three times, the outer two are safe. A pair that is far apart is rather a counter and a time.
        ranked = sorted(shares, key=lambda pair: (shares[pair], pair))
        call, ret = ([pair for pair in ranked if shares[pair] <= _SHORT] or ranked[:1])[-1]
        self._spans = list(zip(columns[call], columns[ret], strict=True))  # type: ignore[arg-type]
        for role, path in (("call", call), ("return", ret)):
            if not self._layout.is_whole and not named[role]:
                self._offer(role, path)
            elif path in self._free:
                self._free.remove(path)

    def _named(self, role: str) -> list[str]:
        """Return the fields that have a role by an option or their name, even if the layout cannot use it alone."""
        paths = dict.fromkeys(path for one in self._cells for path in one)
        return [path for path in paths if self._mapping.role_of(path) == role]

    def _find_start(self, columns: dict[str, Sequence[int | None]]) -> None:
        """Offer the call to the largest times, if the file has durations."""
        starts = [path for path in columns if path in self._free and None not in columns[path]]
        if starts and not self._layout.is_whole and self._named("duration"):
            self._offer("call", max(starts, key=lambda path: max(filter(None, columns[path]), default=0)))

    # -- data

    def _places(self, names: Collection[str], *, of_calls: bool) -> list[int]:
        """Return the records of these operations; of events, only the calls or only the others."""
        places = [place for place, name in enumerate(self._names) if name in names]
        if self._are_events:
            return [place for place in places if (self._types[place] == "invoke") == of_calls]
        return places

    def _data(self, paths: Iterable[str], places: Iterable[int]) -> list[Hashable]:
        """Return the cells of these fields and records, except for those that are empty or padding."""
        cells = (self._cells[place].get(path) for path in paths for place in places)
        return [hashable(cell) for cell in cells if cell is not None and not is_padding(cell) and cell != {}]

    def _find_data(self) -> None:
        """Find the fields with what updates write, and with what reads return."""
        self._writes = self._places(STORING | VALUE_STORING, of_calls=True)
        self._reads = self._places(LOOKUPS, of_calls=False)
        swaps = self._places(["cas"], of_calls=True)
        if self._writes and not self._data(self._paths("value", "argument", "new"), self._writes):
            self._find_argument()
        written = set(self._data(self._paths("value", "argument", "new"), [*self._writes, *swaps]))
        self.lacks_data = not written and bool(self._data(self._free, self._writes))
        if not self._data(self._paths("value", "result"), self._reads):
            self._find_result(written)

        self._find_operands(swaps, written)

    def _find_operands(self, swaps: Sequence[int], written: set[Hashable]) -> None:
        """Find the expected and the new value of a cas, among the fields that no other operation has."""
        of_swaps = []
        for path in self._free:
            is_outcome = any(isinstance(cell, bool) or outcome_of(cell) for cell in self._column(path))
            is_on_others = bool(self._data([path], [*self._writes, *self._reads]))
            if self._data([path], swaps) and not is_outcome and not is_on_others:
                of_swaps.append(path)
        of_swaps.sort(key=lambda path: -_count_in(written, self._data([path], swaps)))
        new_values = self._data(self._paths("value", "argument", "new"), swaps)
        if any(isinstance(value, tuple) for value in new_values):  # each is [old, new]
            return
        if of_swaps and not self._layout.has("old"):
            self._offer("old", of_swaps.pop(0))
        if of_swaps and not new_values:
            self._offer("new", of_swaps.pop(0))

    def _find_argument(self) -> None:
        ranks = {}
        read_calls = self._places(LOOKUPS, of_calls=True) if self._are_events else []
        for path in reversed(self._free):  # of two that fit alike, the first is rather the key
            if self._data([path], read_calls):
                continue
            written, read = self._data([path], self._writes), self._data([path], self._reads)
            if len(written) >= len(self._writes) / 2 and (not read or _agree(set(written), read)):
                # A key or a client is repeated by reads too, but has fewer values, and is never empty.
                ranks[path] = len(read) < len(self._reads), len(set(written))
        if ranks:
            most = max(count for _, count in ranks.values())
            path = max((path for path in ranks if 2 * ranks[path][1] >= most), key=ranks.__getitem__)
            self._offer("value" if self._data([path], self._reads) else "argument", path)

    def _find_result(self, written: set[Hashable]) -> None:
        ranks = {}
        controls = self._places(CONTROLS, of_calls=False)
        for path in self._free:
            read = self._data([path], self._reads)
            is_flag = any(isinstance(cell, bool) for cell in self._column(path))
            if not read or is_flag or self._data([path], controls):
                continue
            is_only_on_reads = bool(self._writes) and not self._data([path], self._writes)
            if _agree(written, read) or (is_only_on_reads and not self._has_errors(path)):
                ranks[path] = _agree(written, read), is_only_on_reads, len(set(read))
        if ranks:
            self._offer("result", max(ranks, key=ranks.__getitem__))

    def _words(self, path: str) -> set[str]:
        """Return the texts of a column; nothing if it has other values too."""
        cells = [cell for cell in self._column(path) if cell not in (None, "")]
        return set(cells) if all(isinstance(cell, str) for cell in cells) else set()

    def _has_errors(self, path: str) -> bool:
        """Whether a column is empty on most records, and has known errors on the others."""
        texts = list(filter(error_text, self._words(path)))
        is_sparse = 2 * len(self._data([path], range(len(self._cells)))) <= len(self._cells)
        return (
            is_sparse and bool(texts) and all(outcome_of(text) or rules_out("absent", text) for text in texts)
        )

    def _find_outcomes(self) -> None:
        for path in list(self._free):
            outcomes = set(map(outcome_of, self._words(path)))
            if "ok" in outcomes and None not in outcomes:
                self._offer("outcome", path)
            elif self._has_errors(path) and not self._paths("error"):
                self._offer("error", path)

    # -- keys and clients

    def _labels(self) -> dict[str, list[Hashable]]:
        """Return the free columns that are filled on every call, and whose values repeat."""
        calls = self._places(set(self._names), of_calls=True)
        columns = {}
        for path in self._free:
            cells = self._column(path)
            are_labels = all(type(cells[place]) in (int, str) for place in calls)
            if are_labels and 1 < len({cells[place] for place in calls}) < len(calls):
                columns[path] = list(map(hashable, cells))
        return columns

    def _sightings(self) -> list[tuple[int, list[int]]]:
        """Return each read of a written value, with the writes that have this value."""
        writers = defaultdict(list)
        for place in self._writes:
            for value in self._data(self._paths("value", "argument"), [place]):
                writers[value].append(place)
        return [
            (place, writers[value])
            for place in self._reads
            for value in self._data(self._paths("value", "result"), [place])
            if value in writers
        ]

    def _find_key(self) -> None:
        pairs = [(read, writes[0]) for read, writes in self._sightings() if len(writes) == 1]
        if not pairs:
            return
        chances = {}
        for path, labels in self._labels().items():
            agreements = sum(labels[read] == labels[write] for read, write in pairs)
            # Neighbours agree by chance if one label prevails, or if the labels are phases of the test.
            alike = sum(labels[first] == labels[second] for (first, _), (second, _) in pairwise(pairs))
            chance = max(alike / len(pairs), max(Counter(labels).values()) / len(labels))
            is_supported = agreements >= _AGREEMENT_MIN * len(pairs) and chance**agreements < _CHANCE_MAX
            if is_supported and self._splits_keys(labels) and not self._may_be_clients(labels):
                chances[path] = chance
        if chances:
            self._offer("key", min(chances, key=chances.__getitem__))

    def _may_be_clients(self, labels: Sequence[Hashable]) -> bool:
        """Whether the labels could name the clients, or something that each client stays with, such as its node."""
        if not self._paths("process"):
            return not self._has_overlaps(labels)
        clients = list(map(hashable, self._column(self._paths("process")[0])))
        calls = self._places(set(self._names), of_calls=True)
        return len({(clients[place], labels[place]) for place in calls}) == len(
            {clients[place] for place in calls}
        )

    def _may_be_keys(self, labels: Sequence[Hashable]) -> bool:
        """Whether few reads return a value that was written only under other labels."""
        sightings = self._sightings()
        crossings = sum(all(labels[read] != labels[write] for write in writes) for read, writes in sightings)
        return crossings < _CROSSINGS_MIN or crossings <= (1 - _AGREEMENT_MIN) * len(sightings)

    def _splits_keys(self, labels: Sequence[Hashable]) -> bool:
        """Whether the operations of one key have several labels, each of them with updates."""
        keys = [tuple(self._data(self._paths("key"), [place])) for place in self._writes]
        return len({(key, labels[place]) for key, place in zip(keys, self._writes, strict=True)}) > len(
            set(keys)
        )

    def _find_process(self) -> None:
        if self._paths("process"):
            return
        if self._are_events:
            columns = {path: list(map(hashable, self._column(path))) for path in self._free}
        else:
            columns = self._labels()
        if not self._has_overlaps([None] * len(self._cells)):  # then any field would fit
            return
        fitting = {path: labels for path, labels in columns.items() if not self._has_overlaps(labels)}
        # Concurrent events need a field that pairs them, whatever else it may be.
        is_needed = self._are_events and not self._paths("id") and len(fitting) == 1
        counts = {
            path: len(set(labels))
            for path, labels in fitting.items()
            if is_needed or not self._may_be_keys(labels)
        }
        if counts:
            self._offer("process", min(counts, key=counts.__getitem__))

    def _has_overlaps(self, labels: Sequence[Hashable]) -> bool:
        """Whether an operation begins while another with the same label is in flight."""
        if self._are_events:
            last_types: dict[Hashable, str | None] = {}
            for label, kind in zip(labels, self._types, strict=True):
                if (kind == "invoke") == (last_types.get(label) == "invoke"):
                    return True
                last_types[label] = kind
            return False
        last_returns: dict[Hashable, int] = {}
        for place in sorted(range(len(self._spans)), key=lambda place: self._spans[place][0]):
            call, ret = self._spans[place]
            if call < last_returns.get(labels[place], call):
                return True
            last_returns[labels[place]] = ret or call
        return False


def _count_in(values: Collection[Hashable], cells: Iterable[Hashable]) -> int:
    return sum(cell in values for cell in cells)


def _agree(written: Collection[Hashable], read: Sequence[Hashable]) -> bool:
    """Whether at least half of the distinct values that are read were written."""
    return 2 * _count_in(written, set(read)) >= len(set(read))


def _mean_share(calls: Sequence[int | None], returns: Sequence[int | None]) -> float | None:
    """Return the mean duration, as a share of the history; None if these cannot be calls and their returns."""
    starts = [call for call in calls if call is not None]
    if len(starts) < len(calls):
        return None
    durations = [ret - call for call, ret in zip(starts, returns, strict=True) if ret is not None and ret > 0]
    if not any(durations) or min(durations) < 0:
        return None
    share = sum(durations) / len(durations) / (max(starts) - min(starts) or max(durations))
    return share if share <= 1 or len(starts) < WORDS_MAX else None
