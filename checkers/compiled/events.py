"""The events of a history as columns of integers, without a Python object for each.

A value is one integer, its *code*. The two lowest bits are a tag for the rest:

    0   a constant: `NIL`, `FALSE`, `TRUE`, or `OPAQUE` for a value that has no code;
        from `FIRST_MAP` on, the number of a map that a scanner has read, or of a list that is an event's key;
        below 0, the number of a fraction that a scanner has read, or with the bit 4 that of a huge integer
    1   an integer
    2   the number of a string in `EventTable.texts`
    3   the offset of a list in `EventTable.cells`, which holds its length and then the code of each element

Scalars and maps are equal iff their codes are. An event's *label* packs its type, its flags, and the numbers of its f,
error and node in `EventTable.words`. An event's *place* is its position in the table.

A *scanner* is a kernel that parses a file directly into a table. A *micro-operation* or *step* is one element of a
transaction, such as ``["append", key, value]``. The common idioms are ``code & 3`` for the tag, ``code >> 2`` for the
rest, and ``4 * rest + tag`` to build a code.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import (
    HASH_MASK,
    Buffer,
    Bytes,
    Column,
    Ints,
    Numbering,
    Vector,
    full,
    mix,
    take,
)

NIL, FALSE, TRUE, OPAQUE, FIRST_MAP = 0, 4, 8, 12, 16
INTEGER, TEXT, LIST = 1, 2, 3
INTEGER_MAX = (1 << 61) - 1
DEPTH_MAX = 8  # lists that are nested deeper have no code
_MAP_ENTRIES_MAX = 64
_SPARE_BYTES_MAX = 1 << 16  # the most that a `TextTable` allocates in advance

INVOKE, OK, FAIL, INFO = 0, 1, 2, 3
TYPE_MASK = 3
#: Flags of a label. A `NOTE` belongs to no client. An `ENCODED` event came from an `Op`, which the table's owner keeps.
FINAL, HAS_REVISION, NOTE, ENCODED = 4, 8, 16, 32
#: Where a label holds its three *words*: the numbers of the operation's name (f), its error and its node.
F_SHIFT, ERROR_SHIFT, NODE_SHIFT = 6, 25, 44
WORD_MASK = (1 << 19) - 1
#: The words that every table starts with.
NO_WORD, MISMATCH, OTHER_ERROR = 0, 1, 2
#: Every table of texts starts with the names of micro-operations, each without and with a colon, and the empty text.
STEP_READ, STEP_WRITE, STEP_APPEND, EMPTY_TEXT = 0, 1, 2, 10


def _fits_column(value: Any) -> bool:
    """Whether a value is an integer of 64 bits, whose negation is one too."""
    return type(value) is int and not abs(value) >> 63


class TextTable:
    """An interning table of byte strings. Text n is ``data[starts[n]:starts[n + 1]]``."""

    data: Buffer
    starts: Vector
    _buffer: Any  # the bytearray of which `data` is a view
    _hashes: Vector  # the hash of each text
    _slots: Ints  # a hash table: 0 if free, else 1 + the number of a text
    _decoded: Any  # the cache of `text`: a dict from numbers to strings

    def __init__(self, first_texts: Any) -> None:
        self._buffer = bytearray()
        self.data = self._buffer
        self.starts = Vector()
        self.starts.append(0)
        self._hashes = Vector()
        self._slots = full(64, 0)
        self._decoded = {}
        for n in range(len(first_texts)):
            self.number(first_texts[n], 0, len(first_texts[n]))

    def number(self, source: Bytes, start: int, end: int) -> int:
        """Return the number of ``source[start:end]``, which is added if it is new."""
        h = 0
        for at in range(start, end):
            h = (h * 1000003 + source[at] + 1) & HASH_MASK
        h = mix(h, 0)
        mask = len(self._slots) - 1
        slot = h & mask
        while self._slots[slot] != 0:
            number = self._slots[slot] - 1
            offset = self.starts.items[number] - start
            if self._hashes.items[number] == h and self.starts.items[number + 1] - offset == end:
                at = start
                while at < end and self.data[offset + at] == source[at]:
                    at += 1
                if at == end:
                    return number
            slot = (slot + 1) & mask
        self._slots[slot] = self._hashes.size + 1
        self._add(source, start, end, h)
        return self._hashes.size - 1

    def _add(self, source: Bytes, start: int, end: int, h: int) -> None:
        offset = self.starts.items[self._hashes.size] - start
        if offset + end > len(self.data):
            self.data = bytearray()  # a bytearray cannot grow while a view of it exists
            try:
                self._buffer += bytes(end - start + min(offset + end, _SPARE_BYTES_MAX))
            finally:
                self.data = self._buffer
        for at in range(start, end):
            self.data[offset + at] = source[at]
        self.starts.append(offset + end)
        self._hashes.append(h)
        if 2 * self._hashes.size > len(self._slots):
            self._slots = full(4 * len(self._slots), 0)
            mask = len(self._slots) - 1
            for number in range(self._hashes.size):
                slot = self._hashes.items[number] & mask
                while self._slots[slot] != 0:
                    slot = (slot + 1) & mask
                self._slots[slot] = number + 1

    def number_of(self, text: str) -> int:
        """Return the number of a string, which is added if it is new."""
        encoded: Any = text.encode("utf-8", "surrogatepass")
        return self.number(encoded, 0, len(encoded))

    def decode(self, number: int) -> Any:
        """Return a text as a new string."""
        return self._buffer[self.starts.items[number] : self.starts.items[number + 1]].decode(
            "utf-8", "surrogatepass"
        )

    def text(self, number: int) -> str:
        """Return a text as a string, and cache it."""
        text: Any = self._decoded.get(number)
        if text is None:
            text = self._decoded[number] = self.decode(number)
        return text  # type: ignore[no-any-return]


class EventTable:
    """The events as parallel columns. `revision` is shorter: it may end at the last event with `HAS_REVISION`."""

    index: Vector
    time: Vector
    process: Vector
    label: Vector
    key: Vector
    value: Vector
    revision: Vector
    cells: Vector
    texts: TextTable
    words: TextTable
    _types: Any  # the names of `INVOKE`, `OK`, `FAIL` and `INFO`
    _word_numbers: Any  # a cache: a dict from a string to its number in `words`
    _text_codes: Any  # a cache: a dict from a string to its code
    _numbers: Any  # the fractions and huge integers
    _number_codes: Any  # a dict from each of `_numbers` to its code
    _sequences: Numbering  # interns sequences as pairs of a prefix (-1 if empty) and one more code
    # By a map's number, the list of its keys and values as they were first read. For a key that is a list, minus that.
    _map_entries: Vector
    _maps_end: int  # the cells before this offset may belong to a map

    def __init__(self) -> None:
        self.index, self.time, self.process, self.label = Vector(), Vector(), Vector(), Vector()
        self.key, self.value, self.revision, self.cells = Vector(), Vector(), Vector(), Vector()
        self.texts = TextTable(b"r :r w :w append :append read :read write :write ".split(b" "))
        self.words = TextTable((b"\0", b"mismatch", b"\0error"))
        self._types = ("invoke", "ok", "fail", "info")
        self._word_numbers = {}
        self._text_codes = {}
        self._numbers, self._number_codes = [], {}
        self._sequences, self._map_entries, self._maps_end = Numbering(), Vector(), 0

    def variant(self, label: Column, key: Column, value: Column) -> EventTable:
        """Return a table with these three columns replaced. It shares the rest, so nothing may be scanned into it."""
        other: EventTable = EventTable()
        other.index, other.time, other.process, other.revision = (
            self.index,
            self.time,
            self.process,
            self.revision,
        )
        other.cells, other.texts, other.words = self.cells, self.texts, self.words
        other._numbers, other._map_entries, other._sequences = (
            self._numbers,
            self._map_entries,
            self._sequences,
        )
        other.label.adopt(label)
        other.key.adopt(key)
        other.value.adopt(value)
        return other

    def reordered(self, order: Column, index: Column, time: Column, process: Column) -> EventTable:
        """Return a `variant` with the columns `index`, `time` and `process` replaced, and its events in this order."""
        other: EventTable = self.variant(
            take(self.label.column(), order), take(self.key.column(), order), take(self.value.column(), order)
        )
        other.index, other.time, other.process, other.revision = Vector(), Vector(), Vector(), Vector()
        other.index.adopt(take(index, order))
        other.time.adopt(take(time, order))
        other.process.adopt(take(process, order))
        if len(self.revision.items) > 0:
            self.revision.reserve(len(order))
            other.revision.adopt(take(self.revision.items, order))
        return other

    def add(self, index: int, time: int, process: int, label: int, key: int, value: int) -> None:
        """Append an event."""
        self.index.append(index)
        self.time.append(time)
        self.process.append(process)
        self.label.append(label)
        self.key.append(key)
        self.value.append(value)

    def expect(self, count: int) -> None:
        """Allocate room for this many events in an empty table."""
        self.index.allocate(count)
        self.time.allocate(count)
        self.process.allocate(count)
        self.label.allocate(count)
        self.key.allocate(count)
        self.value.allocate(count)

    def encode(self, op: Any) -> bool:
        """Append the fields of an `Op` that the checks use; return False if one does not fit its column."""
        if not (_fits_column(op.index) and _fits_column(op.time_ns)):
            return False
        if type(op.f) is not str or op.type not in self._types:
            return False
        label = ENCODED | self._types.index(op.type)
        if type(op.process) is not int:
            self.add(op.index, op.time_ns, 0, label | NOTE, NIL, NIL)
            return True
        word = self._word(op.f)
        if word < 0 or not _fits_column(op.process):
            return False
        label |= word << F_SHIFT
        if op.error is not None:
            label |= (MISMATCH if op.error == "mismatch" else OTHER_ERROR) << ERROR_SHIFT
        self.add(op.index, op.time_ns, op.process, label, self.code(op.key, 0), self.code(op.value, 0))
        return True

    def encode_whole(self, op: Any) -> bool:
        """Append all fields of a client's `Op`, so that `decode` restores it; return False if one does not fit."""
        index: Any = op.index
        time: Any = op.time_ns
        process: Any = op.process
        revision: Any = op.revision
        if not (_fits_column(index) and _fits_column(time) and _fits_column(process)):
            return False
        label = 0
        event_type: Any = op.type
        while label <= INFO and self._types[label] != event_type:
            label += 1
        f, error, node = self._word(op.f), self._word(op.error), self._word(op.node)
        if label > INFO or f <= NO_WORD or error < 0 or node < 0:
            return False
        key, value = self.code(op.key, 0), self.code(op.value, 0)
        if not (self._is_whole(key) and self._is_whole(value)):
            return False
        label |= (f << F_SHIFT) | (error << ERROR_SHIFT) | (node << NODE_SHIFT) | (FINAL if op.final else 0)
        if revision is not None:
            if not _fits_column(revision):
                return False
            label |= HAS_REVISION
            self.revision.reserve(self.label.size + 1)
            self.revision.items[self.label.size] = revision
        self.add(index, time, process, label, key, value)
        return True

    def _word(self, text: Any) -> int:
        """Return the number of a word, which may be None; -1 if it can have none."""
        if text is None:
            return NO_WORD
        if type(text) is not str:
            return -1
        try:
            number = self._word_numbers[text]
        except KeyError:
            number = self.words.number_of(text)
            self._word_numbers[text] = number
        return -1 if number > WORD_MASK or number in (NO_WORD, OTHER_ERROR) else number

    def _is_whole(self, code: int) -> bool:
        """Whether no part of a value is `OPAQUE`."""
        for n in range(self.length(code)):
            if not self._is_whole(self.element(code, n)):
                return False
        return code != OPAQUE

    def code(self, value: Any, depth: int) -> int:
        """Return the code of a Python value; `depth` is the number of lists around it."""
        if value is None:
            return NIL
        kind: Any = type(value)
        if kind is int:
            if abs(value) > INTEGER_MAX:
                return OPAQUE
            number = value
            return 4 * number + INTEGER  # type: ignore[no-any-return]
        if kind is str:
            if value not in self._text_codes:
                self._text_codes[value] = 4 * self.texts.number_of(value) + TEXT
            return self._text_codes[value]  # type: ignore[no-any-return]
        if kind is bool:
            return TRUE if value else FALSE
        if (kind is not list and kind is not tuple) or depth == DEPTH_MAX:
            return OPAQUE
        offset = self.new_list(len(value))
        for n in range(len(value)):
            element = self.code(value[n], depth + 1)
            self.cells.items[offset + 1 + n] = element
        return 4 * offset + LIST

    def number_code(self, value: Any) -> int:
        """Return the code of a result of `checkers.history.values.number`."""
        if type(value) is int and abs(value) <= INTEGER_MAX:
            return self.code(value, 0)
        if value not in self._number_codes:
            self._numbers.append(value)
            self._number_codes[value] = -8 * len(self._numbers) + (4 if type(value) is int else 0)
        return self._number_codes[value]  # type: ignore[no-any-return]

    def new_list(self, length: int) -> int:
        """Allocate the cells of a list and return their offset."""
        offset = self.cells.size
        self.cells.size += 1 + length
        self.cells.reserve(self.cells.size)
        self.cells.items[offset] = length
        return offset

    def release_cells(self, size: int) -> None:
        """Drop the cells from this offset on, except those that maps need."""
        self.cells.size = max(size, self._maps_end)

    def map_code(self, entries: int) -> int:
        """Return the code of the map whose keys and values alternate in a list.

        It is `OPAQUE` unless the keys are a few distinct texts or integers.
        """
        length = self.length(entries)
        if length & 1 == 1 or length > 2 * _MAP_ENTRIES_MAX:
            return OPAQUE
        # Intern the entries in the order of their keys, so that equal maps get the same number.
        sequence, previous_key = -1, 0
        for entry_number in range(length >> 1):  # a selection sort, by the codes of the keys
            least_key_at = -1
            for n in range(0, length, 2):
                key = self.element(entries, n)
                if (entry_number == 0 or key > previous_key) and (
                    least_key_at < 0 or key < self.element(entries, least_key_at)
                ):
                    least_key_at = n
            previous_key = OPAQUE if least_key_at < 0 else self.element(entries, least_key_at)
            if previous_key & 3 not in (INTEGER, TEXT):
                return OPAQUE
            sequence = self._sequences.number(sequence, previous_key)
            sequence = self._sequences.number(
                sequence, self.identity(self.element(entries, least_key_at + 1))
            )
        number = sequence + 1
        self._map_entries.reserve(number + 1)
        if self._map_entries.items[number] == NIL:
            self._map_entries.items[number] = entries
            self._maps_end = self.cells.size
        return FIRST_MAP + 4 * number

    def number_keys(self) -> None:
        """Give the keys that are lists codes like those of maps, so that keys are equal iff their codes are."""
        for place in range(self.key.size):
            key = self.key.items[place]
            if key & 3 == LIST and self._is_whole(key):
                number = self._sequences.number(-2, self.identity(key)) + 1  # no sequence has the prefix -2
                self._map_entries.reserve(number + 1)
                self._map_entries.items[number] = -key
                self.key.items[place] = FIRST_MAP + 4 * number

    def identity(self, code: int) -> int:
        """Return a number that two values share iff they are equal: the code itself, except for a list."""
        if code & 3 != LIST:
            return code
        sequence = -1
        for n in range(self.length(code)):
            sequence = self._sequences.number(sequence, self.identity(self.element(code, n)))
        return 4 * sequence + LIST

    def is_same(self, one: int, other: int) -> bool:
        """Whether two codes are known to have the same value."""
        if one == other or one & other & 3 != LIST:
            return one == other and one != OPAQUE
        if self.length(one) != self.length(other):
            return False
        for n in range(self.length(one)):
            if not self.is_same(self.element(one, n), self.element(other, n)):
                return False
        return True

    def length(self, code: int) -> int:
        """Return the length of a list, or -1 for any other value."""
        return self.cells.items[code >> 2] if code & 3 == LIST else -1

    def element(self, code: int, n: int) -> int:
        """Return the code of a list's element."""
        return self.cells.items[(code >> 2) + 1 + n]

    def decode_value(self, code: int) -> Any:
        """Return the value of a code other than `OPAQUE`."""
        if code & 3 == INTEGER:
            return code >> 2
        if code & 3 == TEXT:
            return self.texts.text(code >> 2)
        if code & 3 == LIST:
            elements: Any = []
            for n in range(self.length(code)):
                elements.append(self.decode_value(self.element(code, n)))
            return elements
        if code >= FIRST_MAP:
            code = self._map_entries.items[(code - FIRST_MAP) >> 2]
            entries: Any = self.decode_value(max(code, -code))
            return entries if code < 0 else dict(zip(entries[::2], entries[1::2], strict=True))
        if code < 0:
            return self._numbers[-1 - (code >> 3)]
        return None if code == NIL else code == TRUE

    def frozen_value(self, code: int, freeze: Any) -> Any:
        """Return ``freeze(self.decode_value(code))``, with fewer calls."""
        if code & 3 == LIST:
            elements: Any = []
            for n in range(self.length(code)):
                elements.append(self.frozen_value(self.element(code, n), freeze))
            return tuple(elements)
        return self.decode_value(code) if code & 3 != 0 or code == NIL else freeze(self.decode_value(code))

    def holds(self, code: int, one: int, other: int) -> bool:
        """Whether a value is one of two scalars, or has one at any depth. All three are given as codes."""
        if code & 3 == 0 and code >= FIRST_MAP:
            code = self._map_entries.items[(code - FIRST_MAP) >> 2]
            code = max(code, -code)
        for n in range(self.length(code)):
            if self.holds(self.element(code, n), one, other):
                return True
        return code in (one, other)

    def decode(self, place: int, make_op: Any) -> Any:
        """Return an event that is not `ENCODED` as an `Op`."""
        label = self.label.items[place]
        error, node = (label >> ERROR_SHIFT) & WORD_MASK, (label >> NODE_SHIFT) & WORD_MASK
        return make_op(
            self.index.items[place],
            self.time.items[place],
            self.process.items[place],
            self._types[label & TYPE_MASK],
            self.words.text((label >> F_SHIFT) & WORD_MASK),
            self.decode_value(self.key.items[place]),
            self.decode_value(self.value.items[place]),
            None if error == NO_WORD else self.words.text(error),
            None if node == NO_WORD else self.words.text(node),
            self.revision.items[place] if label & HAS_REVISION != 0 else None,
            label & FINAL != 0,
        )

    def step_kind(self, code: int) -> int:
        """Return `STEP_READ`, `STEP_WRITE` or `STEP_APPEND` for the name of a micro-operation, else -1."""
        if code & 3 != TEXT or code >> 2 >= EMPTY_TEXT:
            return -1
        # The texts come in pairs, without and with a colon. The pairs are r, w, append, read and write.
        name = code >> 3
        return name if name <= STEP_APPEND else name - 3

    def sample_places(self) -> Column:
        """Return the first event of each kind, and all that are `ENCODED`; see `checkers.history.History.samples`."""
        kinds: Numbering = Numbering()
        places: Vector = Vector()
        for place in range(self.label.size):
            label = self.label.items[place]
            error = min((label >> ERROR_SHIFT) & WORD_MASK, OTHER_ERROR)
            kind = (label & ((1 << ERROR_SHIFT) - 1)) | (error << ERROR_SHIFT)
            shape = 2 * self._shape(self.value.items[place]) + (1 if self.key.items[place] == NIL else 0)
            known_kind_count = kinds.first.size
            if label & ENCODED != 0 or kinds.number(kind, 4 * shape) == known_kind_count:
                places.append(place)
        return places.column()

    def _shape(self, code: int) -> int:
        """Return a number that is equal for values of the same shape; it is only compared, never decoded.

        A list's shape sums 64, its length up to 4, 8 or 16 if it is a pair that ends in null or in another pair, 32
        if all its elements are micro-operations, and 128 if one of those appends.
        """
        length = self.length(code)
        if code & 3 == 0:
            return code | -8 if code < 0 else min(code, FIRST_MAP + 4)
        if length < 0:
            return code if code == 4 * EMPTY_TEXT + TEXT else code & 3
        second = self.element(code, 1) if length == 2 else TRUE
        shape = 64 + min(length, 4) + (8 if second == NIL else 16 if self.length(second) == 2 else 0)
        appends = 0
        for n in range(length):
            step = self.element(code, n)
            size = self.length(step)
            kind = self.step_kind(self.element(step, 0)) if size in (2, 3) else -1
            if kind < 0:
                return shape
            if kind == STEP_APPEND:
                appends = 128
        return shape + 32 + appends

    def split_keys(self) -> None:
        """Split each value ``[key, value]``, or ``[key, old, new]`` of a cas, into the key and value columns.

        This is the fast counterpart of `checkers.interpret.keyed_values`.
        """
        cas = self.words.number_of("cas")
        for place in range(self.label.size):
            code = self.value.items[place]
            length = self.length(code)
            if length == 2:
                self.key.items[place] = self.element(code, 0)
                self.value.items[place] = self.element(code, 1)
            elif length == 3 and (self.label.items[place] >> F_SHIFT) & WORD_MASK == cas:
                self.key.items[place] = self.element(code, 0)
                offset = self.new_list(2)
                for n in range(1, 3):
                    self.cells.items[offset + n] = self.element(code, n)
                self.value.items[place] = 4 * offset + LIST

    def late_null_read(self, is_filled_at_first: bool) -> int:
        """Return 1 if a read of null began after its key was known to hold a value, else 0.

        Return -1 if the columns cannot tell, for example because a key has no code. `is_filled_at_first` says that
        every key has an initial value.
        """
        read, get = self.words.number_of("read"), self.words.number_of("get")
        filled_keys: Numbering = Numbering()  # the keys that are known to hold a value
        clients: Numbering = Numbering()
        # For each client, whether its key held a value at its latest invocation.
        began_after_fill: Vector = Vector()
        for place in range(self.label.size):
            label, key = self.label.items[place], self.key.items[place]
            if key & 3 == LIST or key == OPAQUE or (label & NOTE != 0 and label & TYPE_MASK == OK):
                return -1
            if label & NOTE != 0:
                continue
            client = clients.number(0, self.process.items[place])
            began_after_fill.reserve(client + 1)
            if label & TYPE_MASK == INVOKE:
                began_after_fill.items[client] = is_filled_at_first or filled_keys.find(0, key) >= 0
            elif label & TYPE_MASK == OK:
                if (label >> F_SHIFT) & WORD_MASK not in (read, get) or self.value.items[place] != NIL:
                    filled_keys.number(0, key)
                elif began_after_fill.items[client]:
                    return 1
        return 0

    def has_touching_operations(self) -> bool:
        """Whether a client has a completion and then an invocation at the same time."""
        clients: Numbering = Numbering()
        completed_at: Vector = Vector()  # for each client, 1 + the place of its last completion in a tie
        times: Ints = self.time.items
        for place in range(self.label.size):
            is_tied = place > 0 and times[place - 1] == times[place]
            if not is_tied and (place + 1 == self.label.size or times[place + 1] != times[place]):
                continue
            if self.label.items[place] & NOTE != 0:
                continue
            client = clients.number(0, self.process.items[place])
            completed_at.reserve(client + 1)
            if self.label.items[place] & TYPE_MASK != INVOKE:
                completed_at.items[client] = 1 + place
            elif completed_at.items[client] > 0 and times[completed_at.items[client] - 1] == times[place]:
                return True
        return False


def is_json(value: Any, depth: int) -> bool:
    """Whether JSON preserves a value that has at most `depth` lists and maps around each of its parts.

    >>> [is_json(value, 2) for value in ([1, {"a": 1.5}], {1: 2}, float("nan"), b"", (), [[[]]])]
    [True, False, False, False, False, False]
    """
    kind: Any = type(value)
    if kind is str or kind is int or value is None or kind is bool:
        return True
    if kind is float:
        return bool(value - value == 0)  # JSON has no NaN, and no infinity
    member: Any
    if kind is dict and depth > 0:
        name: Any
        for name, member in value.items():
            if type(name) is not str or not is_json(member, depth - 1):
                return False
        return True
    if kind is list and depth > 0:
        for member in value:
            if not is_json(member, depth - 1):
                return False
        return True
    return False


use_compiled(globals())
