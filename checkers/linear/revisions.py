"""Checks registers whose responses carry revisions, in nearly linear time: the revisions give the order.

A *revision* is a number that the store increases with each change, as etcd does, and reports in its responses. An
operation's *code* is ``("read", v)``, ``("read",)`` if any value fits, ``("write", v)``, ``("cas", old, new)``, or
``("differs", old)`` for a failed cas. So ``code[-1]`` is the value that a change writes. An *info* is an indeterminate
operation, one whose outcome is unknown.

Contract
    1. The input is the operations of one key, in which each acknowledged change has an `Op.revision`. Other histories
       give None, and go to the general search.
    2. A positive result has a linearization, which the caller verifies. So a wrong guess, such as which indeterminate
       cas made an observed change, can only leave the key undecided.
    3. A negative result holds for `RevisionRegister`, whose revisions increase, and names the conflicting operations. A
       model that ignores revisions may still accept the history; the verdict then has a note.

Theory of operation
    A *slot* is a change followed by the reads that saw its revision; the initial value has the first slot. Every
    linearization passes through the slots in the order of revisions, and reads within a slot commute. So the *fixed*
    operations, those with a revision, are linearizable iff
        - no two acknowledged changes have the same revision;
        - each read saw the value of its slot, each failed cas expected another value, and each successful cas
          expected the value of the previous slot;
        - no operation returned before an operation of an earlier slot was called, and no read returned before the
          change of its own slot was called.

    *A slot without a writer* was made by an indeterminate write of the observed value, called before any operation of
    this or a later slot returned. That deadline grows with the revision, so for each value the first slot gets the
    write that was called first, and so on. If any assignment works, this one does, since none has earlier calls up to
    any slot. An indeterminate cas also constrains the previous value, so with one of those a failure leaves the key
    undecided.

    *An indeterminate write that was never observed* is left out. It matters only if an operation needs its value: if a
    cas, or a read without a revision, fits nowhere and such a write could help, it is left out too. The key is
    then undecided, unless the other operations conflict.

    *Loose* operations are reads and failed cas without a revision, mostly of an absent key. One that is called at c and
    returns at r fits slot i iff nothing after i returned before c, and neither the change of i nor anything before it
    was called after r. Both bounds grow with i, so the slots form a range. Loose operations must also respect real time
    among themselves. In the order of calls, each gets the first slot that its value, its range and its predecessors
    allow. By induction no solution places it earlier, so there is a solution iff none leaves its range.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import show
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.models import Model, RegisterCode, uses_revisions
from splitbrain.checkers.models.revisions import KeyModel, code_function
from splitbrain.checkers.verdict.words import counted

_VALUE_CHARS = 48  # the most characters of a value in a message


@dataclass(frozen=True, slots=True)
class Found:
    """The result for one key.

    Attributes:
        order: a linearization, if there is one.
        clash: otherwise, one or two conflicting operations.
        why: a description of the conflict.
    """

    order: tuple[Operation, ...] = ()
    clash: tuple[Operation, ...] = ()
    why: str = ""

    @property
    def valid(self) -> bool:
        """Whether it is linearizable."""
        return not self.why


@dataclass(slots=True)
class _Slot:
    """A change, and the reads that saw its revision."""

    revision: int
    value: Hashable
    writer: Operation | None = None
    reads: list[Operation] = field(default_factory=list)

    @property
    def fixed(self) -> list[Operation]:
        """The slot's operations that have a revision: its change, if known, and then its reads."""
        return self.reads if self.writer is None else [self.writer, *self.reads]


class _Clash(Exception):
    """Raised when operations contradict each other; `found` is the resulting negative result."""

    def __init__(self, why: str, *operations: Operation) -> None:
        super().__init__(why)
        self.found = Found(clash=operations, why=why)


class _UndecidedError(Exception):
    pass


def has_revisions(operations: Sequence[Operation]) -> bool:
    """Whether any operation has a revision."""
    return any(operation.revision is not None for operation in operations)


def decide(operations: Sequence[Operation], model: Model) -> Found | None:
    """Decide whether the operations of one key are linearizable in the order of their revisions.

    Returns:
        None if this module cannot decide, which includes every model but `Register` and `RevisionRegister`.
    """
    if not isinstance(model, KeyModel) or not has_revisions(operations):
        return None
    check = _Check(model)
    try:
        check.read(operations)
        check.make_slots()
        check.assign_writers()
        check.check_values()
        check.check_times()
        order = check.place_loose()
    except _UndecidedError:
        return None
    except _Clash as clash:
        return clash.found if check.is_exact else None
    return None if check.has_omissions else Found(order=order)


def _ret(operation: Operation) -> int:
    return NEVER if operation.ret is None else operation.ret


def _call(operation: Operation) -> int:
    return operation.call


def _text(operation: Operation, code: RegisterCode) -> str:
    """Describe an operation, for example ``write 3 [4..7] of process 2``."""
    values = " to ".join(show(value, _VALUE_CHARS) for value in code[1:])
    end = "" if operation.complete_index is None else operation.complete_index
    action = "failed cas from" if code[0] == "differs" else operation.f
    return f"{action} {values} [{operation.invoke_index}..{end}] of process {operation.process}"


class _Check:
    """One run of `decide`. Its methods are the phases, and each may raise `_Clash` or `_UndecidedError`."""

    def __init__(self, model: KeyModel) -> None:
        self.model = model
        #: Whether nothing was guessed, so that a conflict proves a violation.
        self.is_exact = True
        #: Whether an observation was left out, so that only a conflict is a result.
        self.has_omissions = False
        # By `id`, since the parts of a transaction share their index.
        self.codes: dict[int, RegisterCode] = {}
        self.writers: dict[int, Operation] = {}  # by revision
        self.reads: dict[int, list[Operation]] = {}  # by revision
        self.loose: list[Operation] = []
        self.infos: dict[Hashable, list[Operation]] = {}  # indeterminate writes, by the value that they write
        #: The revision that was assigned to each indeterminate write, by invocation index.
        self.assigned_revisions: dict[int, int] = {}
        self.spare: Counter[Hashable] = Counter()  # the number of unassigned indeterminate writes, by value
        start = model.start
        self.slots = [_Slot(0, start)]

    def code(self, operation: Operation) -> RegisterCode:
        return self.codes[id(operation)]

    def text(self, operation: Operation) -> str:
        return _text(operation, self.code(operation))

    def read(self, operations: Sequence[Operation]) -> None:
        """Sort the operations into changes, reads, loose operations and indeterminate writes."""
        model = self.model
        code_of = code_function(model)
        for operation in operations:
            code = code_of(operation)
            if code is None:
                raise _UndecidedError
            self.codes[id(operation)] = code
            revision, changes = operation.revision, code[0] in {"write", "cas"}
            if operation.ret is None:
                if changes:
                    self.infos.setdefault(code[-1], []).append(operation)
            elif revision is None:
                self._add_loose(operation, changes=changes)
            elif revision == 0 and (code == ("read", None) or operation.f == "delete"):
                self.loose.append(operation)  # the key was absent
            elif revision < (1 if changes else 0):
                raise _UndecidedError  # the slot of revision 0 is taken by the initial value
            elif not changes:
                self.reads.setdefault(revision, []).append(operation)
            else:
                self._add_change(operation, revision)
        self._omit_ambiguous_reads()
        if model.start is None and self.infos and 0 in self.reads:
            self.is_exact = False  # an indeterminate write may have created revision 0
        self.spare.update({value: len(infos) for value, infos in self.infos.items()})

    def _add_change(self, operation: Operation, revision: int) -> None:
        """Add a change. A delete that shares its revision found the key absent, and so is a read."""
        other = self.writers.setdefault(revision, operation)
        if other is not operation:
            writer, reader = (other, operation) if operation.f == "delete" else (operation, other)
            if reader.f != "delete":
                why = f"{self.text(other)} and {self.text(operation)} both created revision {revision}"
                raise _Clash(why, other, operation)
            self.writers[revision] = writer
            self.codes[id(reader)] = ("read", None)
            self.reads.setdefault(revision, []).append(reader)

    def _omit_ambiguous_reads(self) -> None:
        """Leave out the observations whose revisions need not name their slots.

        A failed cas may report a revision of another key. A delete may repeat the revision of an indeterminate one.
        """
        for revision, reads in list(self.reads.items()):
            writer = self.writers.get(revision)
            if writer is None:
                kept = reads if any(self.code(read)[0] == "read" for read in reads) else []
            elif writer.f == "delete":
                kept = [read for read in reads if read.status == "ok"]
                if None in self.infos:
                    kept = [read for read in kept if self.code(read) != ("read", None)]
            else:
                continue
            self.has_omissions |= len(kept) < len(reads)
            self.reads[revision] = kept
            if not kept:
                del self.reads[revision]

    def _add_loose(self, operation: Operation, *, changes: bool) -> None:
        """Add an operation without a revision. The only change that may lack one is the delete of an absent key."""
        if changes and operation.f != "delete":
            raise _UndecidedError
        if changes:
            self.is_exact = False  # assumed to have found nothing to delete
        self.loose.append(operation)

    def make_slots(self) -> None:
        """Create a slot for each revision that was written or observed."""
        initial_slot = self.slots[0]
        if initial_slot.value is not None and self.reads:
            self._find_initial_revision(initial_slot)
        for revision in sorted(self.writers.keys() | self.reads.keys()):
            reads = self.reads.get(revision, [])
            writer = self.writers.get(revision)
            if revision == initial_slot.revision and writer is None:
                initial_slot.reads = reads
                continue
            value = self.code(writer)[-1] if writer is not None else self._observed_value(reads)
            self.slots.append(_Slot(revision, value, writer, reads))

    def _find_initial_revision(self, initial_slot: _Slot) -> None:
        """Give the initial value the lowest observed revision, if the reads of that revision saw it."""
        lowest = min(self.reads)
        if lowest in self.writers or lowest > min(self.writers, default=NEVER):
            return
        if self._observed_value(self.reads[lowest]) == initial_slot.value:
            initial_slot.revision = lowest
            # That is a guess if an indeterminate write of the same value could have created the revision.
            self.is_exact = initial_slot.value not in self.infos and self.is_exact

    def _observed_value(self, reads: Sequence[Operation]) -> Hashable:
        """Return the value that reads saw at a revision without an acknowledged change; undecided if none shows it."""
        for read in reads:
            code = self.code(read)
            if code[0] == "read" and len(code) > 1 and (code[1] is not None or uses_revisions(self.model)):
                return code[1]
        raise _UndecidedError

    def assign_writers(self) -> None:
        """Assign indeterminate writes to the slots without a writer."""
        slots_by_value: dict[Hashable, list[int]] = {}
        for at, slot in enumerate(self.slots):
            if at > 0 and slot.writer is None:  # slot 0 has the initial value
                slots_by_value.setdefault(slot.value, []).append(at)
        for value, indexes in slots_by_value.items():
            infos = sorted(self.infos.get(value, []), key=lambda operation: operation.call)
            if len(infos) < len(indexes):
                read = self.slots[indexes[len(infos)]].reads[0]
                remark = (
                    f" (only {counted(len(infos), 'write')} of that value had an unknown outcome)"
                    if infos
                    else ""
                )
                why = (
                    f"{self.text(read)} returned its value with revision {read.revision}, but no write "
                    f"could have stored that value at that revision{remark}"
                )
                raise _Clash(why, read)
            self.spare[value] = len(infos) - len(indexes)
            if any(self.code(info)[0] == "cas" for info in infos):
                self.is_exact = False
            for at in indexes:
                self._assign(self.slots[at], self.slots[at - 1].value, infos)

    def _assign(self, slot: _Slot, previous_value: Hashable, infos: list[Operation]) -> None:
        """Assign the first write that fits the previous value; `check_times` checks its call later."""
        fitting = (
            info for info in infos if self.code(info)[0] == "write" or self.code(info)[1] == previous_value
        )
        slot.writer = next(fitting, None)
        if slot.writer is None:
            raise _UndecidedError
        infos.remove(slot.writer)
        self.assigned_revisions[slot.writer.invoke_index] = slot.revision

    def _first_returns(self) -> list[Operation | None]:
        """For each slot, return the fixed operation that returns first in it or in any later slot."""
        firsts: list[Operation | None] = [None] * (len(self.slots) + 1)
        for at in range(len(self.slots) - 1, -1, -1):
            candidates = [*self.slots[at].fixed, *(first for first in [firsts[at + 1]] if first is not None)]
            firsts[at] = min(candidates, key=_ret, default=None)
        return firsts

    def check_values(self) -> None:
        """Check each read against its slot, and each cas against the previous slot."""
        for at, slot in enumerate(self.slots):
            for read in slot.reads:
                self._check_read(read, slot)
            # Only a cas constrains the previous value, so a slot without a writer counts as a plain write.
            code = ("write",) if slot.writer is None else self.code(slot.writer)
            if slot.writer is not None and code[0] == "cas" and code[1] != self.slots[at - 1].value:
                before = self.slots[at - 1]
                if self.spare[code[1]]:  # an unobserved write may have supplied the expected value
                    self.has_omissions = True
                    continue
                why = (
                    f"{self.text(slot.writer)} created revision {slot.revision}, but the value before it was "
                )
                why += f"{show(before.value, _VALUE_CHARS)} ({self._describe_origin(before)})"
                raise _Clash(why, *(op for op in (before.writer, slot.writer) if op is not None))

    def _describe_origin(self, slot: _Slot) -> str:
        return (
            "the initial value"
            if slot.writer is None
            else f"written at revision {slot.revision} by {self.text(slot.writer)}"
        )

    def _check_read(self, read: Operation, slot: _Slot) -> None:
        code = self.code(read)
        # The value in the code must equal the slot's if this is a read, and differ from it if this is a failed cas.
        if len(code) == 1 or (code[1] == slot.value) is (code[0] == "read"):
            return
        actual_value = f"but the value at revision {slot.revision} was {show(slot.value, _VALUE_CHARS)}"
        witnesses = [op for op in slot.fixed if op is not read and self.code(op)[-1] == slot.value][:1]
        evidence = f": {self.text(witnesses[0])}" if witnesses else ""
        raise _Clash(
            f"{self.text(read)} saw revision {slot.revision}, {actual_value}{evidence}", *witnesses, read
        )

    def check_times(self) -> None:
        """Check that no operation returned before its slot's change, or anything in an earlier slot, was called."""
        # Of the operations that must precede the current one, the one that was called last. A slot's reads commute, so
        # they count only after all of them have been checked.
        latest: Operation | None = None
        for slot in self.slots:
            for operation in slot.fixed:
                if latest is not None and _ret(operation) < latest.call:
                    raise self._backwards(operation, slot.revision, latest)
                if operation is slot.writer:
                    latest = operation if latest is None else max(latest, operation, key=_call)
            for read in slot.reads:
                latest = read if latest is None else max(latest, read, key=_call)

    def _backwards(self, operation: Operation, revision: int, later: Operation) -> _Clash:
        """Return the clash in which `later` was called after the operation returned, yet must take effect before it."""
        first = f"{self.text(operation)} returned revision {revision}"
        later_revision = self.assigned_revisions.get(later.invoke_index, later.revision)
        return _Clash(
            f"{first}, but {self.text(later)}, which was called later, has revision {later_revision}",
            operation,
            later,
        )

    def place_loose(self) -> tuple[Operation, ...]:
        """Place the loose operations into slots, and return the whole linearization."""
        slots = self.slots
        slot_index = _SlotIndex(slots)
        # For each slot, the latest call among its change and all operations of earlier slots.
        latest_calls: list[int] = []
        latest = -1
        for slot in slots:
            latest = max(latest, -1 if slot.writer is None else slot.writer.call)
            latest_calls.append(latest)
            latest = max([latest, *(read.call for read in slot.reads)])
        # For each slot, the earliest return among the operations of all later slots.
        firsts = self._first_returns()[1:]
        returns = [NEVER if first is None else _ret(first) for first in firsts]
        loose_by_slot: list[list[Operation]] = [[] for _ in slots]
        # A heap of the placed loose operations, as (return, invocation index, slot). `floor` is the highest slot of one
        # that has already returned; operations that are called later cannot go into an earlier slot.
        returning: list[tuple[int, int, int]] = []
        floor = 0
        for operation in sorted(self.loose, key=lambda operation: operation.call):
            while returning and returning[0][0] < operation.call:
                floor = max(floor, heappop(returning)[2])
            start = max(floor, bisect_left(returns, operation.call))
            at = slot_index.next(self.code(operation), start)
            if at is None or latest_calls[at] > _ret(operation):
                if self.spare.total() and (independent := self._independent_loose()) != self.loose:
                    self.loose, self.has_omissions = independent, True
                    return self.place_loose()
                raise self._no_place(operation, start, at)
            heappush(returning, (_ret(operation), operation.invoke_index, at))
            loose_by_slot[at].append(operation)
        order: list[Operation] = []
        for slot, loose in zip(slots, loose_by_slot, strict=True):
            order += [] if slot.writer is None else [slot.writer]
            order += sorted([*slot.reads, *loose], key=lambda operation: operation.call)
        return tuple(order)

    def _independent_loose(self) -> list[Operation]:
        """Return the loose operations that no unobserved write can help."""
        return [op for op in self.loose if op.status == "ok" and not self.spare[self.code(op)[-1]]]

    def _no_place(self, operation: Operation, start: int, at: int | None) -> _Clash:
        """Return the exception for a loose operation that fits no slot.

        `start` is the first slot that real time allows. `at` is the first slot from there on whose value fits, which
        began too late; None if no value fits.
        """
        earliest_slot = self.slots[start]
        why = (
            f"{self.text(operation)} must take effect at revision {earliest_slot.revision} or later, because that "
            "revision was reached before it was called"
        )
        if at is None:
            return _Clash(
                f"{why}, but its result is impossible at all of those revisions",
                *earliest_slot.fixed[:1],
                operation,
            )
        fitting_slot = self.slots[at]
        why += (
            f", but its result is not possible until revision {fitting_slot.revision}, which was created "
            "after it returned"
        )
        return _Clash(why, operation, *fitting_slot.fixed[:1])


class _SlotIndex:
    """An index that finds the slots whose values fit a loose operation."""

    def __init__(self, slots: Sequence[_Slot]) -> None:
        self._count = len(slots)
        self._by_value: dict[Hashable, list[int]] = {}
        for at, slot in enumerate(slots):
            self._by_value.setdefault(slot.value, []).append(at)
        #: For each slot the next one with another value.
        self._next_different = [len(slots)] * len(slots)
        for at in range(len(slots) - 2, -1, -1):
            same = slots[at].value == slots[at + 1].value
            self._next_different[at] = self._next_different[at + 1] if same else at + 1
        self._values = [slot.value for slot in slots]

    def next(self, code: RegisterCode, start: int) -> int | None:
        """Return the first slot from `start` on whose value fits the code, or None."""
        if start >= self._count or len(code) == 1:
            return start if start < self._count else None
        if code[0] == "differs":
            at = self._next_different[start] if self._values[start] == code[1] else start
            return at if at < self._count else None
        matching = self._by_value.get(code[1], [])
        at = bisect_left(matching, start)
        return matching[at] if at < len(matching) else None
