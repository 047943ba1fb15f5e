r"""An online linearizability check of registers, whose memory does not grow with the history.

Contract
    1. The input is reads and writes. The workload must write each value at most once per key, and must never write
       the initial value. Any other operation makes the verdict ``unknown``.
    2. A violation is final. It is reported once the timestamp of the deciding completion has passed, since calls with
       the same timestamp may still follow. A pass covers only the events so far.
    3. For each key, memory holds the values that may still be read (about one per client), and the indeterminate writes
       that have not been observed.

Theory of operation
    This uses the zones of `checkers.compiled.zones` (Gibbons and Korach 1997). A value's *block* is its write and its
    reads, which are adjacent in any linearization. Write f for a block's first return and s for its last call. Block A
    must precede block B if f_A < s_B. Two blocks *clash*, which is a violation, iff each must precede the other.
    Completions arrive in order, so the first one fixes f, and s only grows. Each change is tested for a clash.

    *Forgetting.* Let T be the earliest call that is still pending, so every future completion was called at T or later.
    Suppose that f_A < T and s_A < T, and that a block B has f_B < T and f_A < s_B; we say that B *closes* A. One more
    read of A's value would give s_A >= T > f_B, a clash. So A may be forgotten, provided that reading a value without
    a block is a violation, as it is for a value that was never written. No other block C needs A. If f_C < s_A, then A
    closes C (f_A < T), so C is forgotten too, or already clashes with A. If f_C > s_A, or C has no completion yet, C
    never clashes with A.

    An event's *moment* is twice its time, plus one for a return, so that calls precede returns of the same time.

    *Ties.* If a client invokes an operation on a key at the timestamp at which its previous one completed
    (`checkers.history.ties`), the block of the earlier operation must precede that of the later one. With such edges
    a cycle may have more than two blocks, so all *ancestors* of a block, those that must precede it, are searched. When
    a block is forgotten its ancestors are too, because one more read of any of them would close a cycle. Cycles through
    several keys are not detected.

>>> from splitbrain.checkers.history import Op
>>> online = Online()
>>> for op in (
...     Op(0, 1, 0, "invoke", "write", value=1), Op(1, 2, 0, "ok", "write", value=1),
...     Op(2, 3, 0, "invoke", "write", value=2), Op(3, 4, 0, "ok", "write", value=2),
...     Op(4, 5, 1, "invoke", "read"), Op(5, 6, 1, "ok", "read", value=1),
... ):
...     online.add(op)
>>> print(*online.verdict().lines(), sep="\n")  # doctest: +ELLIPSIS
invalid: not linearizable (stale read) with model register: 3 operations checked
  the history stops being linearizable at index 5: to explain the results, the value 1 would have to be written ...
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from splitbrain.checkers.history import (
    READS,
    WRITES,
    Op,
)
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.verdict import Verdict

_VALUE_CHARS = 48  # the most characters of a value in a message
_follows, _last_call = attrgetter("follows"), attrgetter("last_call")


@dataclass(slots=True)
class _Block:
    """The write of a value and its reads, reduced to their first return and their last call."""

    first_ret: int
    last_call: int
    value: Hashable
    follows: tuple[Hashable, ...] = ()  # the values that precede it by a tie


@dataclass(slots=True)
class _Completion:
    """A completion that waits for its timestamp to pass, with its invocation."""

    op: Op
    invocation: Op
    name: Hashable  # the key
    call: int  # the moment of the invocation
    moment: int  # twice the time of the completion; its moment as a return is one more
    # The value of the client's previous operation, if the two are tied; otherwise empty.
    follows: tuple[Hashable, ...]


@dataclass(slots=True)
class Online:
    """An incremental linearizability check of registers.

    Attributes:
        initial: the initial value of every key.
        silent_nil: whether an ok read of null is compatible with any state (see docs/models.md).
        model: the name of the model, for the verdict.
        timed: whether events with equal times are concurrent; otherwise only the order of events counts.
        operations: the number of invocations so far.
        answers: the number of ``ok`` completions so far.
        evidence: the description of the violation, once there is one.
        unfit: the reason why the history cannot be checked online, once there is one.
    """

    initial: Any = None
    silent_nil: bool = True
    model: str = "register"
    timed: bool = True
    operations: int = 0
    answers: int = 0
    evidence: str | None = None
    _anomaly: str = field(default="", init=False)
    unfit: str | None = None
    _keys: dict[Hashable, dict[Hashable, _Block]] = field(default_factory=dict)
    #: For each process with a pending operation: the moment of the call, the invocation, the key, and `_Block.follows`.
    _pending: dict[int, tuple[int, Op, Hashable, tuple[Hashable, ...]]] = field(default_factory=dict)
    #: The completions at the current timestamp, which are applied once a later timestamp arrives.
    _ended: list[_Completion] = field(default_factory=list)
    #: The number of events so far, which serves as the clock if the history is not timed.
    _event_count: int = 0
    #: For a process and a key, the value that it has last read or written at the current moment. The value is wrapped
    #: in a tuple, the form of `_Completion.follows`, because None is a value too.
    _latest_value: dict[tuple[int, Hashable], tuple[Hashable]] = field(default_factory=dict, init=False)

    def add(self, op: Op) -> None:
        """Process the next event; it is ignored once the verdict is final."""
        moment = 2 * (op.time_ns if self.timed else self._event_count)
        self._event_count += 1
        if type(op.process) is not int or self.evidence or self.unfit:
            return
        if self._ended and self._ended[0].moment < moment:
            self._apply_completions()
            self._latest_value.clear()
        if op.type == "invoke":
            self._invoke(op, op.process, moment)
        else:
            self._complete(op, op.process, moment)

    @property
    def held(self) -> int:
        """The number of values in memory, over all keys."""
        return sum(map(len, self._keys.values()))

    def verdict(self) -> Verdict:
        """Return the verdict so far, assuming that no further event has the last timestamp."""
        self._apply_completions()
        return Verdict(
            valid="unknown" if self.unfit else "invalid" if self.evidence else "valid",
            code="unsuitable-check",
            model=self.model,
            algorithm="zones-online",
            operations=self.operations,
            keys=len(self._keys),
            cause=self.unfit,
            evidence=(self.evidence,) if self.evidence else (),
            anomaly_names=(self._anomaly,) if self._anomaly else (),
        )

    def _blocks(self, key: Hashable) -> dict[Hashable, _Block]:
        if key not in self._keys:
            initial = freeze(self.initial)
            # The initial value counts as written before all events, at the moment -1.
            self._keys[key] = {initial: _Block(-1, -1, initial)}
        return self._keys[key]

    def _invoke(self, op: Op, process: int, moment: int) -> None:
        key = freeze(op.key)
        if op.f not in READS and op.f not in WRITES:
            self.unfit = f"index {op.index}: online checking supports only reads and writes, not {op.f!r}"
            return
        if process in self._pending:
            self.unfit = (
                f"index {op.index}: process {process} invokes {op.f!r} while another operation is open"
            )
            return
        self.operations += 1
        follows = self._latest_value.get((process, key), ())
        self._pending[process] = (moment, op, key, follows)
        if op.f in WRITES:
            value = freeze(op.value)
            blocks = self._blocks(key)
            if value in blocks:
                self.unfit = (
                    f"index {op.index}: the value {show(value, _VALUE_CHARS)} is written twice, but "
                    "online checking requires unique values; check the history without --online"
                )
                return
            blocks[value] = _Block(NEVER, moment, value, follows)

    def _complete(self, op: Op, process: int, moment: int) -> None:
        if process not in self._pending:
            self.unfit = (
                f"index {op.index}: process {process} completes {op.f!r} but has no pending invocation"
            )
            return
        call, invocation, key, follows = self._pending.pop(process)
        if op.f != invocation.f:
            self.unfit = (
                f"index {op.index}: process {process} completes {op.f!r} but had invoked {invocation.f!r}"
            )
            return
        self._ended.append(_Completion(op, invocation, key, call, moment, follows))
        if op.type == "ok" and not self._is_uninformative_read(op):
            self._latest_value[process, key] = (freeze(op.value if op.f in READS else invocation.value),)

    def _is_uninformative_read(self, op: Op) -> bool:
        return op.f in READS and op.value is None and self.silent_nil

    def _apply_completions(self) -> None:
        """Apply the completions whose timestamp has passed."""
        while self._ended and not self.evidence and not self.unfit:
            # T: the earliest call among the operations that are pending, or completed but not yet applied.
            ended = self._ended.pop(0)
            earliest = min(ended.moment, *[one.call for one in self._ended]) if self._ended else ended.moment
            for call, _, _, _ in self._pending.values():  # they are in the order of their calls
                earliest = min(earliest, call)
                break
            self._apply_completion(ended, earliest)

    def _apply_completion(self, ended: _Completion, earliest: int) -> None:
        """Apply one completion; `earliest` is the time T of the module docstring."""
        op, invocation = ended.op, ended.invocation
        blocks = self._blocks(ended.name)
        if op.type == "ok":
            self.answers += 1
            if not self._is_uninformative_read(op):
                self._extend(ended, blocks, freeze(op.value if invocation.f in READS else invocation.value))
        elif op.type == "fail" and invocation.f in WRITES:
            block = blocks.pop(freeze(invocation.value), None)
            # The write never completed as ok, so a first return in its block must be that of a read.
            if block is not None and block.first_ret < NEVER:
                self.evidence = (
                    f"the write at index {op.index} failed, but a client read its value "
                    f"{show(block.value, _VALUE_CHARS)}"
                )
                self._anomaly = "read of a failed write"
        _forget(blocks, earliest)

    def _extend(self, ended: _Completion, blocks: dict[Hashable, _Block], value: Hashable) -> None:
        """Add a successful operation to the block of its value, and record any violation that results."""
        op, block = ended.op, blocks.get(value)
        if block is None:
            if op.f in READS:
                self.evidence = (
                    f"the {op.f} at index {op.index} returned {show(value, _VALUE_CHARS)}, a value that was "
                    f"either never written or overwritten before the {op.f} was called"
                )
                self._anomaly = "stale read or value never written"  # overwritten values are forgotten
            return  # a write that was read, and then forgotten, before it returned
        block.first_ret = min(block.first_ret, ended.moment + 1)
        block.last_call = max(block.last_call, ended.call)
        # Record a tie as an edge, unless it stays within this block or is known already.
        if ended.follows and ended.follows[0] not in (value, *block.follows):
            block.follows += ended.follows
        if value in block.follows:
            self.evidence = (
                f"a client read the value {show(value, _VALUE_CHARS)} before it wrote it (index {op.index})"
            )
            return
        # There is a cycle if this block must precede one of its ancestors, by real time or by a tie.
        for other in _ancestors(block, blocks):
            if other is not block and (block.first_ret < other.last_call or value in other.follows):
                self.evidence = (
                    f"the history stops being linearizable at index {op.index}: to explain the "
                    f"results, the value {show(value, _VALUE_CHARS)} would have to be written both before "
                    f"and after the value {show(other.value, _VALUE_CHARS)}"
                )
                self._anomaly = "stale read" if op.f in READS else ""
                return


def _ancestors(block: _Block, blocks: dict[Hashable, _Block]) -> list[_Block]:
    """Return the blocks that must precede this one. The result may also include the block itself."""
    # Without ties, a cycle always implies a clash of two blocks, so the direct predecessors are enough.
    if not any(map(_follows, blocks.values())):
        return [one for one in blocks.values() if one.first_ret < block.last_call]
    # Otherwise follow both sorts of edges transitively. `by_return` has the earliest first return at its end.
    by_return = sorted(blocks.values(), key=lambda one: one.first_ret, reverse=True)
    ancestors: dict[Hashable, _Block] = {}
    todo = [block]
    while todo:
        one = todo.pop()
        if one.value not in ancestors:
            ancestors[one.value] = one
            todo += (blocks[value] for value in one.follows if value in blocks)
            while by_return and by_return[-1].first_ret < one.last_call:
                todo.append(by_return.pop())
    return list(ancestors.values())


def _forget(blocks: dict[Hashable, _Block], earliest: int) -> None:
    """Drop the blocks that no later completion can legally extend; see *Forgetting* in the module docstring."""
    settled = [block for block in blocks.values() if block.first_ret < earliest]
    if len(settled) < 2:
        return
    # The block with the latest last call is the best candidate to close any other. To close that block itself, the
    # runner-up is the best candidate.
    runner_up, latest = sorted(settled, key=_last_call)[-2:]
    for block in settled:
        closer = runner_up if block is latest else latest
        if block.last_call < earliest and block.first_ret < closer.last_call:
            for ancestor in _ancestors(block, blocks) if block.follows else (block,):
                blocks.pop(ancestor.value, None)
