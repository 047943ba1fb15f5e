"""The recorder, which writes each event of the history to disk as it happens.

Invariants
    1. A line is written with one system call before `record` returns. So a killed run loses at most the line that
       was being written, and an invocation is recorded before its request is sent.
    2. The file depends only on the operations: the same operations give the same bytes and the same digest.
    3. Times strictly increase. A checker would treat events with equal times as concurrent, although their order
       is known.
    4. While a run lasts, its file and its online checker take a 202 as indeterminate, so neither can blame a server
       for one. `ops` takes it as done. `choose_reading` then makes them equal; see `acceptances`.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from splitbrain.checkers import Op, encode_header, encode_op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.linear.online import Online
from splitbrain.harness.errors import SetupError
from splitbrain.harness.store.acceptances import Acceptances
from splitbrain.harness.store.files import write_atomically


class Recorder:
    """Writes a history file and keeps the operations for the check.

    Attributes:
        ops: all events so far.
        outcomes: the number of client completions by kind of operation and type, such as ("read", "ok").
        unanswered_ns: the start of the current wait for an answer; None if no client is waiting. An answer is a success
            or a "mismatch", that is, a condition (as of a `cas`) that did not hold. Other failures do not end the wait.
        online: the checker that examines the history while it is recorded, if there is one.
        acceptances: None until an operation is answered with HTTP's 202 Accepted.
    """

    online: Online | None = None
    acceptances: Acceptances | None = None
    unanswered_ns: int | None = None
    _in_flight = 0

    def __init__(
        self,
        path: Path,
        *,
        model: str,
        now_ns: Callable[[], int],
        checkers: Sequence[CheckerCall] = (),
        online: Online | None = None,
        fields: Sequence[str] = (),
    ) -> None:
        self.ops: list[Op] = []
        self.outcomes: Counter[tuple[str, str]] = Counter()
        self.online = online
        self._path = path
        self._now_ns = now_ns
        self._digest = hashlib.sha256()
        try:
            self._file = path.open("wb", buffering=0)
        except OSError as error:
            raise SetupError(f"history {path}: {error.strerror}; give a store that can be written") from None
        self._header = encode_header(model or None, checkers=checkers, fields=fields)
        self._write(self._header)

    def record(  # noqa: PLR0913 - the fields of an event
        self,
        process: int | str,
        type_: Any,
        f: str,
        key: Any = None,
        value: Any = None,
        error: str | None = None,
        node: str | None = None,
        revision: int | None = None,
        *,
        final: bool = False,
    ) -> Op:
        """Append an event with the next index and the current time."""
        time_ns = self._now_ns()
        if self.ops and time_ns <= self.ops[-1].time_ns:  # on virtual time, many events are simultaneous
            time_ns = self.ops[-1].time_ns + 1
        op = Op(len(self.ops), time_ns, process, type_, f, key, value, error, node, revision, final=final)
        self.append(op)
        return op

    def append(self, op: Op) -> None:
        """Append a line that has its index and time already."""
        self.ops.append(op)
        if isinstance(op.process, int):
            if op.type == "invoke":
                self._in_flight += 1
                if self.unanswered_ns is None:
                    self.unanswered_ns = op.time_ns
            else:
                self._in_flight -= 1
                self.outcomes[op.f, op.type] += 1
                if op.type == "ok" or op.error == "mismatch":
                    self.unanswered_ns = op.time_ns if self._in_flight else None
        if self.acceptances is not None:
            op = self.acceptances.add(op)
        self._save(op)
        if self.online is not None:
            self.online.add(op)

    def saved_ops(self) -> list[Op]:
        """Return the events as the file has them; see invariant 4."""
        if self.acceptances is None:
            return self.ops
        return self.acceptances.as_indeterminate(self.ops)

    def choose_reading(self, *, is_done: bool) -> None:
        """After `close`, take each operation with a 202 as done, or as indeterminate, both here and in the file."""
        if is_done:
            content = self._header + b"".join(map(encode_op, self.ops))
            try:
                write_atomically(self._path, content)
            except OSError as error:
                raise self._unwritable(error) from None
            self._digest = hashlib.sha256(content)
        else:
            self.ops = self.saved_ops()
            completions = (op for op in self.ops if isinstance(op.process, int) and op.type != "invoke")
            self.outcomes = Counter((op.f, op.type) for op in completions)
        self.acceptances = None

    @property
    def is_violated(self) -> bool:
        """Whether the online checker has already found a violation."""
        return self.online is not None and self.online.evidence is not None

    def _save(self, op: Op) -> None:
        self._write(encode_op(op))

    def _write(self, line: bytes) -> None:
        self._digest.update(line)
        try:
            self._file.write(line)
        except OSError as error:
            raise self._unwritable(error) from None

    def _unwritable(self, error: OSError) -> SetupError:
        return SetupError(f"history {self._path}: {error.strerror}; what was recorded before is kept")

    def count(self, type_: str) -> int:
        """Return how many client operations completed with this type: `ok`, `fail` or `info`."""
        return sum(count for (_, outcome), count in self.outcomes.items() if outcome == type_)

    @property
    def sha256(self) -> str:
        """Digest of the file so far."""
        return self._digest.hexdigest()

    def close(self) -> None:
        """Close the file; closing twice does nothing."""
        self._file.close()


class MemoryRecorder(Recorder):
    """A recorder that keeps the operations and writes no file."""

    def __init__(self, now_ns: Callable[[], int], online: Online | None = None) -> None:
        self.online = online
        self.ops: list[Op] = []
        self.outcomes: Counter[tuple[str, str]] = Counter()
        self._now_ns = now_ns

    def _save(self, op: Op) -> None:
        """Write nothing."""

    def close(self) -> None:
        """Do nothing, since there is no file."""
