"""A search for one linearization of all registers, in which each scan reads its keys at one moment.

Theory of operation
    The search is depth first, and applies updates as late as it can. The *due* operation is the one with the earliest
    return among those that remain; only operations that were called before that return may precede it. An *optional*
    operation is an update without a return, which may take effect at any time after its call, or never.

    1. A read that fits the state takes effect at once, and is no choice.
    2. Updates of different keys commute, so only those of a *stubborn set* of keys are tried. It has a key whose update
       the due operation is or needs. If a pending operation involves a key of the set, so does it have one for that.
       Here the scan is due and needs a, so the write of b is not tried before it:

           |---------- write a = 1 ----------|
           |---------- write b = 1 ----------|
              |-- scan -> {a: 1} --|

    3. An optional update can wait until just before the first operation that observes it. So it is tried only if a
       pending operation needs its value, perhaps by way of optional compare-and-sets.
    4. A value is not overwritten if an operation must still observe it, and no update can restore it in time.
    5. No configuration is entered twice. It is identified by a Zobrist hash of 128 bits.
    6. A write that is pending when another overwrites its key becomes *excused*: at its return it may be *hidden*, that
       is, inserted just before the other. So rule 3 holds for writes with a return too, until they are due. Writes that
       must precede an overlapping operation of their process are exempt. Here the write of 2 excuses that of 1, and
       the scan then needs it hidden:

           |---------- write a = 1 ----------|
              |-- write a = 2 --|               |-- scan -> {a: 2} --|

    Under a model of revisions, an operation also waits until a `RevisionTracker` allows it, and rule 6 does not apply.
    A failed cas that reports a revision may leave no room for an optional update after it, so it is a choice. The other
    rules know only values, so the search may miss an order: its False is then no proof.
"""

from __future__ import annotations

import operator
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history import SCAN, Operation
from splitbrain.checkers.linear.problem import NEVER, Meter
from splitbrain.checkers.linear.revision_tracker import RevisionTracker
from splitbrain.checkers.linear.witness import WitnessError, verify_client_order, verify_interleaving
from splitbrain.checkers.models.revisions import KeyModel, RevisionRegister

#: A key and one of its values.
Item = tuple[str, Hashable]
_HASH_BITS = 128
_EXCUSED, _HIDDEN = object(), object()
_JUST_BEFORE, _IN_PLACE = range(2)  # a hidden write precedes the one that has excused it
#: From the number of an update to the move that hides it, which is negative, and back.
_hiding = operator.invert


class Access(msgspec.Struct, frozen=True, gc=False):
    """An operation, as tests of the state and at most one update.

    Attributes:
        equal: the values that its keys must have.
        unequal: the values that they must not have.
        update: what it then writes.
    """

    operation: Operation
    equal: Mapping[str, Hashable]
    unequal: Mapping[str, Hashable]
    update: Item | None = None

    @property
    def keys(self) -> list[str]:
        """The keys that it tests or updates."""
        return [*self.equal, *self.unequal, *(self.update or ())[:1]]

    def fits(self, state: Mapping[str, Hashable]) -> bool:
        """Whether it is legal in this state."""
        return self.equal.items() <= state.items() and (
            not self.unequal or self.unequal.items().isdisjoint(state.items())
        )

    def misfits(self, state: Mapping[str, Hashable]) -> list[str]:
        """Return the keys whose tests fail."""
        keys = [key for key, value in self.equal.items() if state[key] != value]
        return keys + [key for key, value in self.unequal.items() if state[key] == value]


class _Choice(NamedTuple):
    """A configuration on the path: the move into it, its trail's length, level and hash, and its moves so far."""

    move: int
    length: int
    level: int
    digest: int
    tried: int


class AtomicScanSearch:
    """One search, which can be resumed. Operations are named by their positions in `accesses`.

    Args:
        accesses: in the order of their calls.
        model: that of each key.

    Attributes:
        returns: the returns in order. The j-th is *level* j.
        furthest: the highest level that the search has reached.
    """

    def __init__(self, accesses: Sequence[Access], model: KeyModel) -> None:
        self._accesses, self._model, start = accesses, model, model.start
        self._revisions = (
            RevisionTracker([access.operation for access in accesses], model)
            if isinstance(model, RevisionRegister)
            else None
        )
        self._ret = [NEVER if one.operation.ret is None else one.operation.ret for one in accesses]
        self._due = sorted((n for n, ret in enumerate(self._ret) if ret != NEVER), key=self._ret.__getitem__)
        self.returns = [self._ret[number] for number in self._due]
        self._state: dict[str, Hashable] = {key: start for access in accesses for key in access.keys}
        self._pending = list(self._pending_by_level())
        self._predecessors = dict(self._tied_predecessors())
        exempt = set(self._predecessors.values())
        self._is_lazy = [
            one.update is not None and not one.equal and number not in exempt and not self._revisions
            for number, one in enumerate(accesses)
        ]
        #: For each excused write, the length of the trail before the write that can hide it.
        self._excused: dict[int, int] = {}
        self._optional: dict[str, list[int]] = defaultdict(list)
        self._write_calls: dict[Item, list[int]] = defaultdict(list)
        self._observers: dict[Item, list[int]] = defaultdict(list)  # in the order of returns
        for number, access in enumerate(accesses):
            if access.update is not None:
                self._write_calls[access.update].append(access.operation.call)
                if self._ret[number] == NEVER:
                    self._optional[access.update[0]].append(number)
        for number in self._due:
            for item in accesses[number].equal.items():
                self._observers[item].append(number)
        self._deferred_reads = {
            number
            for number, op in enumerate(access.operation for access in accesses if self._revisions)
            if op.status == "mismatch" and op.revision
        }
        self._writes_done: dict[Item, int] = defaultdict(int)
        self._is_done = bytearray(len(accesses))
        #: The steps so far: each operation, and the value that it has overwritten, or `_EXCUSED` or `_HIDDEN`.
        self._trail: list[tuple[int, Hashable]] = []
        rng = Random(0)
        self._hashes: dict[Item | int, int] = defaultdict(lambda: rng.getrandbits(_HASH_BITS))
        self._seen: set[int] = set()
        self._level = 0
        self._apply_reads()
        self.furthest = self._level
        self._path = [_Choice(NEVER, len(self._trail), self._level, 0, 0)]
        self._optional_from = 0  # the lowest level at which optional updates are tried

    def _pending_by_level(self) -> Iterator[tuple[int, ...]]:
        called, pending = 0, list[int]()
        for due in self._due:
            while called < len(self._accesses) and self._accesses[called].operation.call < self._ret[due]:
                pending += [called] if self._ret[called] != NEVER else []
                called += 1
            yield tuple(pending)
            pending.remove(due)

    def _tied_predecessors(self) -> Iterator[tuple[int, int]]:
        """Yield each operation that overlaps the previous one of its process, with that (`checkers.history.ties`)."""
        latest: dict[int, int] = {}
        for number, access in enumerate(self._accesses):
            previous = latest.get(access.operation.process)
            if previous is not None and self._ret[previous] > access.operation.call:
                yield number, previous
            if self._ret[number] != NEVER:
                latest[access.operation.process] = number

    def run(self, meter: Meter, patience: int = NEVER) -> bool | None:
        """Return whether there is a linearization; None after `patience` steps that reached no further level.

        Raises:
            Exhausted: the budget is spent.
        """
        idle_steps = 0
        while self._level < len(self._due):
            if not self._path:
                return False
            if idle_steps >= patience:
                return None
            meter.spend(len(self._seen))
            idle_steps = 0 if self._step() else idle_steps + 1
        return True

    def _step(self) -> bool:
        """Try the next move of the last choice, or drop that choice. Return whether a further level was reached."""
        choice = self._path.pop()
        self._undo(choice.length)
        self._level = choice.level
        moves = self._moves(is_first=not choice.tried)
        if choice.tried < len(moves):
            self._path.append(_Choice(*choice[:-1], choice.tried + 1))
            self._enter(moves[choice.tried])
        is_progress, self.furthest = self._level > self.furthest, max(self._level, self.furthest)
        return is_progress

    def _enter(self, move: int) -> None:
        digest = self._apply_update(move, self._path[-1].digest)
        if digest is not None and digest not in self._seen:
            self._seen.add(digest)
            self._path.append(_Choice(move, len(self._trail), self._level, digest, 0))

    def order(self) -> list[Operation]:
        """Return the linearization after a successful `run`.

        Raises:
            WitnessError: it is none.
        """
        state = dict.fromkeys(self._state, self._model.start)
        positions = {
            number: (self._excused[number], _JUST_BEFORE) if old is _HIDDEN else (position, _IN_PLACE)
            for position, (number, old) in enumerate(self._trail)
            if old is not _EXCUSED
        }
        numbers = sorted(positions, key=positions.__getitem__)
        if not positions.keys() >= set(self._due):
            raise WitnessError("an operation is missing from the order")
        for access in map(self._accesses.__getitem__, numbers):
            if access.misfits(state):
                raise WitnessError(f"{access.operation} was put where it is impossible")
            state.update([access.update] if access.update else [])
        order = [self._accesses[number].operation for number in numbers]
        verify_client_order(order, real_time=True)
        if self._revisions:
            steps = [(operation.key, operation) for operation in order if operation.f != SCAN]
            verify_interleaving(steps, {key: () for key, _ in steps}, self._model, real_time=True)
        return order

    def _is_blocked(self, number: int) -> bool:
        return self._awaits_predecessor(number) or bool(
            self._revisions and not self._revisions.allows(number)
        )

    def _awaits_predecessor(self, number: int) -> bool:
        return number in self._predecessors and not self._is_done[self._predecessors[number]]

    def _mark_done(self, number: int) -> None:
        self._is_done[number] = True
        if self._revisions:
            self._revisions.apply(number)

    def _apply_reads(self) -> None:
        """Apply rule 1, and advance to the level of the due operation."""
        is_done, accesses, state = self._is_done, self._accesses, self._state
        while self._level < len(self._due):
            for number in self._pending[self._level]:
                if not is_done[number] and number not in self._deferred_reads:
                    access = accesses[number]
                    if access.update is None and access.fits(state) and not self._is_blocked(number):
                        self._mark_done(number)
                        self._trail.append((number, None))
            if not is_done[self._due[self._level]]:
                return
            self._level += 1

    def _apply_update(self, move: int, digest: int) -> int | None:
        """Return the hash of the configuration after the move and the reads that it allows; None by rule 4.

        A move is the number of an update or of a deferred read, or `_hiding` of it.
        """
        number, length = max(move, _hiding(move)), len(self._trail)
        access = self._accesses[number]
        self._mark_done(number)
        if access.update is None:
            self._trail.append((number, None))
            return self._with_reads(digest, length)
        update, (key, value) = access.update, access.update
        old = key, self._state[key]
        self._writes_done[update] += 1
        if move < 0:
            self._trail.append((number, _HIDDEN))
        else:
            self._trail.append((number, old[1]))
            self._state[key] = value
            digest ^= self._hashes[old] ^ self._hashes[update]
        if old != update and self._is_lost(update if move < 0 else old):
            return None
        if move >= 0 and not access.equal:
            self._excuse(key, length)
        return self._with_reads(
            digest ^ self._hashes[_hiding(number)] if number in self._excused else digest, length
        )

    def _with_reads(self, digest: int, length: int) -> int:
        """Apply the reads that fit, and add the trail after this length to the hash."""
        self._apply_reads()
        for applied, mark in self._trail[length:]:
            digest ^= self._hashes[_hiding(applied) if mark is _EXCUSED else applied]
        return digest

    def _excuse(self, key: str, position: int) -> None:
        for number in self._pending[self._level]:
            if self._is_lazy[number] and not self._is_done[number] and number not in self._excused:
                update = self._accesses[number].update
                is_later = (
                    self._is_blocked(number) or self._predecessors.get(number) == self._trail[position][0]
                )
                if update is not None and update[0] == key and not is_later:
                    self._excused[number] = position
                    self._trail.append((number, _EXCUSED))

    def _is_lost(self, item: Item) -> bool:
        deadline, done = self._deadline(item), self._writes_done.get(item, 0)
        return deadline != NEVER and bisect_left(self._write_calls.get(item, ()), deadline) <= done

    def _deadline(self, item: Item) -> int:
        """Return the earliest return of a remaining operation that observes this value, or `NEVER`."""
        observers = self._observers.get(item, ())
        first = bisect_left(observers, self.returns[self._level], key=self._ret.__getitem__)
        for position in range(first, len(observers)):
            if not self._is_done[observers[position]]:
                return self._ret[observers[position]]
        return NEVER

    def _undo(self, length: int) -> None:
        while len(self._trail) > length:
            number, old = self._trail.pop()
            if old is _EXCUSED:
                del self._excused[number]
                continue
            self._is_done[number] = False
            if self._revisions:
                self._revisions.undo(number)
            if update := self._accesses[number].update:
                if old is not _HIDDEN:
                    self._state[update[0]] = old
                self._writes_done[update] -= 1

    def _moves(self, *, is_first: bool) -> list[int]:
        """Return the updates to try, the most promising first; with `is_first`, the list may stop early."""
        due, accesses = self._due[self._level], self._accesses
        wanted: Collection[Item | None] = accesses[due].equal.items()
        first = [due] if self._is_move(due) else []
        if due in self._excused:
            first = [due, _hiding(due)] if self._is_observed_next(due) else [_hiding(due), due]
        if is_first and first:
            return first
        pending = [number for number in self._pending[self._level] if not self._is_done[number]]
        required, optional = list[int](), list[int]()
        keys = [self._needed_key(due, ())]
        for key in keys:  # grows while it is iterated
            involved = [number for number in pending if key in accesses[number].keys]
            helpers = list(self._useful_optional(key, involved))
            for number in (*involved, *helpers):
                needed = self._needed_key(number, keys)
                keys += [] if needed in keys else [needed]
            required += [
                n for n in involved if n != due and self._is_move(n) and self._is_useful(n, involved, helpers)
            ]
            # Optional updates that do the same are interchangeable.
            kinds = {
                (accesses[number].update, *accesses[number].equal.values()): number
                for number in reversed(helpers)
                if self._is_move(number)
            }
            optional += kinds.values()
        required.sort(key=lambda n: (accesses[n].update not in wanted, self._ret[n]))
        return first + required + optional

    def _is_useful(self, number: int, pending: Sequence[int], helpers: Sequence[int]) -> bool:
        """Whether rule 6 allows an update that is not due."""
        update = self._accesses[number].update
        if update is None or not self._is_lazy[number]:
            return True
        key, value = update
        return any(
            update in access.equal.items() or access.unequal.get(key, value) == self._state[key] != value
            for access in map(self._accesses.__getitem__, (*pending, *helpers))
        )

    def _is_observed_next(self, number: int) -> bool:
        """Whether the value of this update is needed before the one that its key has now."""
        update = self._accesses[number].update
        assert update is not None, "reads are no moves"
        return self._deadline(update) < self._deadline((update[0], self._state[update[0]]))

    def _is_move(self, number: int) -> bool:
        access = self._accesses[number]
        is_choice = access.update is not None or number in self._deferred_reads
        return is_choice and access.fits(self._state) and not self._is_blocked(number)

    def _needed_key(self, number: int, preferred: Sequence[str]) -> str:
        """Return a key that is updated before or when this pending operation takes effect."""
        while self._awaits_predecessor(number):
            number = self._predecessors[number]
        access = self._accesses[number]
        keys = [access.update[0]] if access.update else access.misfits(self._state) or access.keys
        return next((key for key in keys if key in preferred), keys[0])

    def _useful_optional(self, key: str, pending: Sequence[int]) -> Iterator[int]:
        """Yield the optional updates of the key that rule 3 allows."""
        if self._level < self._optional_from:
            return
        now, value = self.returns[self._level], self._state[key]
        unused = {
            number: self._accesses[number]
            for number in self._optional.get(key, ())
            if not self._is_done[number] and self._accesses[number].operation.call < now
        }
        if self._revisions is None:
            unused = {number: access for number, access in unused.items() if access.update != (key, value)}
        elif not self._deferred_reads.isdisjoint(pending):
            items = (access.update for access in unused.values() if access.update)
            pending = [
                *pending,
                *(self._observers[item][-1] for item in items if self._deadline(item) != NEVER),
            ]
        observers = map(self._accesses.__getitem__, pending)
        needed = (
            observed_items(observers, list(unused.values()), lambda item: item == (key, value))
            if unused
            else ()
        )
        yield from (number for number, access in unused.items() if access.update in needed)


class ThriftySearch(AtomicScanSearch):
    """A search that uses an optional update only after `effort` steps have found no way without one.

    If values repeat, an optional update that was spent needlessly may be missed much later, too late to backtrack.
    This search skips choices, so its False proves nothing.
    """

    def __init__(self, accesses: Sequence[Access], model: KeyModel, effort: int) -> None:
        super().__init__(accesses, model)
        self._effort = self._steps_left = effort
        self._optional_from, self._attempts = NEVER, 0
        #: The path that reached the furthest level, and how many of its choices are still on the current one.
        self._best, self._shared = list(self._path), 1

    def _step(self) -> bool:
        is_progress = super()._step()
        self._steps_left -= 1
        if is_progress:
            self._best[self._shared :] = self._path[self._shared :]
            self._shared, self._steps_left = len(self._path), self._effort
            self._optional_from, self._attempts = NEVER, 0
        self._shared = min(self._shared, len(self._path))
        if self._steps_left <= 0 or not self._path:
            self._retry_with_optional()
        return is_progress

    def _retry_with_optional(self) -> None:
        """Return to the furthest level, and allow optional updates there; each further attempt goes back further."""
        self._path[self._shared :] = [] if self._shared else self._best[:1]
        self._undo(self._path[-1].length)
        self._level = self._path[-1].level
        self._path[-1] = self._path[-1]._replace(tried=0)
        self._seen.clear()
        for choice in self._best[len(self._path) :]:
            self._enter(choice.move)
        self._optional_from = self.furthest - self._attempts**2
        self._attempts += 1
        self._shared, self._steps_left = len(self._path), self._effort * self._attempts


def observed_items(
    observers: Iterable[Access], optional: Sequence[Access], may_hold: Callable[[Item], bool]
) -> set[Item | None]:
    """Return the updates among `optional` that can help one of the `observers`, at once or through other updates.

    `may_hold` says whether a key may have a value; an observer that rejects such a value is helped by any other.
    """
    needed: set[Item | None] = set()
    for access in observers:
        needed.update(access.equal.items())
        rejected = {item[0] for item in access.unequal.items() if may_hold(item)}
        needed.update(other.update for other in optional if other.update and other.update[0] in rejected)
    size = 0
    while size < len(needed):
        size = len(needed)
        needed.update(*[access.equal.items() for access in optional if access.update in needed])
    return needed
