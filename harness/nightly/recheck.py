"""The recheck of one saved failure during a night: which run comes next, and what the results mean.

The saved plans run first, then trials until the failure shows or the evidence is sufficient (see `harness.reproduce`).
While it shows, further trials measure its rate. Whether it is fixed is decided only at the end of the night,
because a fresh seed may still show it.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.nightly import real_cluster
from splitbrain.harness.nightly.findings import FAILING, Finding
from splitbrain.harness.reproduce import trials
from splitbrain.harness.reproduce.corpus import VERSION, FailureRecord, Saved
from splitbrain.harness.reproduce.evidence import Evidence
from splitbrain.harness.subjects.base import Result, Task

#: The rate is measured until the failure has shown so often: in the simulator, and on real nodes.
MEASURED_TIMES = {True: 10, False: 5}
#: And for at most so many seconds a night.
MEASURE_S = {True: 10.0, False: 60.0}
#: A recheck is given up for the night after so many trials in a row that neither show the failure nor are clean.
USELESS_MAX = {True: 40, False: 5}


class Recheck:
    """Tonight's work on one failure. The finding is updated in memory; the night writes it to the corpus.

    Attributes:
        finding: its state so far.
        other: a run of it that failed in another way, which is a finding of its own unless this one still fails.
        written: `failure.json` as it is on disk.
    """

    def __init__(self, finding: Finding, fresh: Task) -> None:
        self.finding = finding
        self.other: tuple[Task, Result] | None = None
        self.written = self.failure
        self._fresh = fresh
        self._is_deterministic = self.saved.plan.config.repeatability == "exact"
        self._in_flight = 0
        self._useless = 0
        self._measured_s = 0.0

    @property
    def saved(self) -> Saved:
        """The failure with its plans."""
        assert self.finding.saved is not None, "only saved failures are rechecked"
        return self.finding.saved

    @property
    def failure(self) -> FailureRecord:
        """The current content of `failure.json`, written or not."""
        return self.saved.failure

    def _change(self, **fields: object) -> None:
        self.finding.saved = self.saved._replace(failure=replace(self.failure, **fields))

    @property
    def wants_trial(self) -> bool:
        """Whether another trial would add to what is known."""
        evidence, kind = self.failure.evidence, self._is_deterministic
        if self.failure.state == "fixed" or self._useless >= USELESS_MAX[kind]:
            return False
        if self.finding.state in FAILING:
            return evidence.reproduced < MEASURED_TIMES[kind] and self._measured_s < MEASURE_S[kind]
        return evidence.clean + self._in_flight < self.finding.needed

    def next_trial(self) -> Task:
        """Return a trial that has never been run."""
        number = self.failure.next_trial
        self._change(next_trial=number + 1)
        self._in_flight += 1
        return trials.trial_task(self.saved, number, self._fresh)

    def add(self, task: Task, result: Result, *, is_trial: bool) -> bool:
        """Take the result of a saved plan or of a trial; return whether it shows this failure."""
        finding = self.finding
        self._in_flight -= is_trial
        finding.seconds += result.wall_seconds
        finding.server_version = result.server_version or finding.server_version
        self._measured_s += result.wall_seconds if is_trial and finding.state in FAILING else 0.0
        # On real nodes the saved plans are trials too; those of a fixed failure are only a regression test.
        is_repetition = task.config.repeatability != "statistical"
        counts = (is_trial or not is_repetition) and self.failure.state == "open"
        is_old_plan = not is_trial and self.failure.version < VERSION and result.is_failure
        if signature := self.failure.signature_in(result) or (result.signature if is_old_plan else None):
            self._useless = 0
            self.seen(result, signature, is_trial=counts)
            return True
        if trials.is_clean(result, self.failure.check) and (
            result.faults or not task.plan or not task.plan.faults
        ):
            self._useless = 0
            self._clean(counts=counts)
            return False
        self._useless += 1
        if result.is_failure:
            self.other = self.other or (task, result)
        if finding.state == "unclear":
            other = (
                (f"the runs failed in a different way: {result.signature}",)
                if result.is_failure
                else result.evidence
            )
            finding.why = finding.why or other
        return False

    def _clean(self, *, counts: bool) -> None:
        finding, evidence = self.finding, self.failure.evidence
        if finding.state == "unclear":
            finding.state, finding.why = "passes" if self.failure.state == "fixed" else "not-reproduced", ()
        if counts:
            evidence = evidence.after_clean()
            self._change(
                evidence=evidence.after_sighting(is_trial=False) if finding.state in FAILING else evidence
            )

    def seen(self, result: Result, signature: str, *, is_trial: bool = False) -> None:
        """Record that a run shows this failure."""
        finding, evidence = self.finding, self.failure.evidence
        if self.failure.state == "fixed":  # those clean trials may have been made without the bug
            finding.state, evidence = "back", Evidence(evidence.reproduced, evidence.trials)
        elif finding.state not in FAILING:
            finding.state = "known"
        if not finding.count:
            finding.why, finding.is_crash = result.evidence, result.valid != "invalid"
            self._change(last_seen=dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds"))
        finding.count += 1
        finding.signature = signature
        evidence = evidence.after_sighting(is_trial=is_trial)
        self._change(state="open", fixed=None, signature=signature, version=VERSION, evidence=evidence)

    def add_real_tries(self, results: Sequence[Result]) -> None:
        """Record what a real cluster made of this virtual failure. Without a conclusion, a later night tries again."""
        self._change(real_cluster=self.failure.real_cluster or real_cluster.conclusion(self.saved, results))
        self.finding.real_cluster = self.failure.real_cluster or real_cluster.why_inconclusive(
            self.saved, results
        )

    def conclude(self, day: str) -> None:
        """At the end of the night: mark the failure as fixed if the evidence is sufficient."""
        if self.finding.state == "not-reproduced" and self.failure.evidence.clean >= self.finding.needed:
            self.finding.state = "fixed"
            self._change(state="fixed", fixed=day)
