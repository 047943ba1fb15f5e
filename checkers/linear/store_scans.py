"""Rewrites scans for the model ``revision-kv``, a key-value store that numbers all updates with rising *revisions*.

A scan becomes a read of several keys, whose result also names those that were absent. An *atomic* scan reads all its
keys at one moment, and stays one read. Any other scan is split into *parts*, one for each key. All parts begin and end
when the scan does. Suppose that process 1 lists ``{a: 1}`` while b is absent:

    atomic        process 1  scan -> {a: 1, b: null}
    not atomic    process 1  scan -> {a: 1}
                  process 2  scan -> {b: null}

A history records an operation as two *events*, its invocation and its completion, each with an index. The first part
keeps the scan's process and indexes. A process has one operation at a time, so each *further* part gets a new process
and new indexes. `StoreScans.in_recorded_terms` and `StoreScans.as_recorded` translate them back for the user.

With scans, this model takes no ``txn`` and no initial values. A scan's revision must not be lower than that of a key
which it lists: the checker ``revisions`` tests that, while a model gives only a note.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from dataclasses import replace
from itertools import count

from msgspec import structs

from splitbrain.checkers.history import SCAN, History, Op, Operation, paired_places
from splitbrain.checkers.linear.explain.text import with_revision_text
from splitbrain.checkers.linear.scans import ScanReads
from splitbrain.checkers.models.revisions import RevisionKv
from splitbrain.checkers.verdict import Verdict


class StoreScans:
    """A history with its scans rewritten, and the model that takes it.

    Args:
        history: the recorded one. Its `lines` are the events, each with an `index` by which verdicts cite it.
        model: the model to adapt to rewritten scans.
        is_atomic: whether each scan stays one read.
        has_real_time: whether an operation that ended before another began must also take effect before it.

    Raises:
        HistoryError: the events cannot be paired, or a scan is malformed.
    """

    def __init__(
        self, history: History, model: RevisionKv, *, is_atomic: bool, has_real_time: bool = True
    ) -> None:
        self.model = replace(model, has_rewritten_scans=True)
        # `ScanReads` works out which keys each scan has read. To save work, it leaves a key out if an earlier scan has
        # just found it absent. That is safe only if an update without a return can be moved from between the two scans.
        # Here it may be needed just there, to fill a gap between revisions. So keys with such updates are always read.
        uncertain_keys = {op.key for op in history.operations if op.ret is None and op.f != SCAN}

        def needs_every_read(key: Hashable) -> bool:
            """Whether each scan must read this key, even if an earlier one has just found it absent."""
            return key in uncertain_keys or not has_real_time

        #: ``self._reads.scans`` maps the invocation index of each successful scan to a pair: its bounds, and the values
        #: that it read, such as ``{"a": 1, "b": None}``.
        self._reads = ScanReads(history, needs_every_read, has_real_time=has_real_time)
        self._reads.expect_no_range_deletes()  # raises an error if the history deletes a range of keys
        #: The two events of the scan, by the invocation index of each further part.
        self._scan_of_part: dict[int, tuple[Op, Op]] = {}
        self.history = history.with_lines(self._rewritten(history, is_atomic=is_atomic))

    def _rewritten(self, history: History, *, is_atomic: bool) -> list[Op]:
        """Return the events, with those of each successful scan replaced by its parts. Other scans are dropped."""
        lines = list(history.lines)
        unused_indexes = count(1 + max(op.index for op in lines))
        unused_processes = count(1 + max(op.process for op in lines if type(op.process) is int))
        replacements: dict[int, list[Op]] = defaultdict(list)  # by the position of a scan's event
        for start, end in paired_places(history):  # the positions of an invocation and of its completion
            if end is None or lines[start].index not in self._reads.scans:
                continue
            _, seen = self._reads.scans[lines[start].index]  # the value of each key; None if absent
            parts: list[dict[str, Hashable]]
            if is_atomic or not seen:
                parts = [seen]
            else:
                parts = [{key: value} for key, value in seen.items()]
            for number, part in enumerate(parts):
                invocation = structs.replace(lines[start], key=None, value=None, revision=None)
                completion = structs.replace(lines[end], key=None, value=part, revision=None)
                if number > 0:
                    process = next(unused_processes)
                    invocation = structs.replace(invocation, process=process, index=next(unused_indexes))
                    completion = structs.replace(completion, process=process, index=next(unused_indexes))
                    self._scan_of_part[invocation.index] = lines[start], lines[end]
                replacements[start].append(invocation)
                replacements[end].append(completion)

        rewritten = []
        for position, op in enumerate(lines):
            if op.f == SCAN:
                rewritten += replacements[position]
            else:
                rewritten.append(op)
        return rewritten

    def in_recorded_terms(self, verdict: Verdict) -> Verdict:
        """Cite the recorded scans in a verdict on the rewritten history.

        A verdict cites operations by their invocation indexes: `proof` has those that show a violation, and
        `failing_index` the one that is impossible. Both are translated. `evidence` is finished text, so it only gains a
        line for each further part, which says to which scan that belongs.
        """
        evidence = list(verdict.evidence)
        for index in verdict.proof:
            if index in self._scan_of_part:
                recorded = self._recorded_index(index)
                evidence.append(f"the scan at index {index} is part of the scan at index {recorded}")
        proof = dict.fromkeys(map(self._recorded_index, verdict.proof))  # each scan once, in order
        failing_index = verdict.failing_index
        if failing_index:
            failing_index = self._recorded_index(failing_index)
        return replace(verdict, evidence=tuple(evidence), proof=tuple(proof), failing_index=failing_index)

    def _recorded_index(self, index: int) -> int:
        """Return the invocation index of the scan that has a further part at this index; any other index stays."""
        if index not in self._scan_of_part:
            return index
        invocation, _ = self._scan_of_part[index]
        return invocation.index

    def as_recorded(self, operation: Operation) -> Operation:
        """Describe an operation with its key and revision. A further part gets its scan's process and indexes."""
        if operation.invoke_index in self._scan_of_part:
            start, end = self._scan_of_part[operation.invoke_index]
            operation = structs.replace(
                operation, process=start.process, invoke_index=start.index, complete_index=end.index
            )
        return with_revision_text(operation, object_key=None)
