"""Compares a replay with its original, which is a stored run or the digest in a saved failure."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.run.execute import Execution
from splitbrain.harness.search.reproduce.forms import FormName
from splitbrain.harness.search.reproduce.replay import Replay
from splitbrain.harness.search.subjects.environment import environment_of
from splitbrain.harness.store import divergence, files
from splitbrain.harness.store.cluster_facts import Cut, Facts
from splitbrain.harness.store.migrations import same_values
from splitbrain.harness.store.results import find_results


class Original:
    """The record of the run that a replay repeats.

    Attributes:
        sha256: the digest of its events; "" if a saved failure has none, and None if there is nothing to equal.
        is_identical: whether the replay had the same events; None if they were not compared.
        notes: the result of the comparison, and what has changed since the original.
    """

    def __init__(self, source: Path, replay: Replay, *, has_new_options: bool) -> None:
        self.sha256: str | None = None
        self.is_identical: bool | None = None
        self.notes = ["--system-option has changed the system, so the history may differ"] * has_new_options
        self._has_new_options, self._facts = has_new_options, Facts()
        self._cut: Cut | None = replay.cut
        # `source` may be the link `latest`, which the new run moves.
        self._run_dir = source.resolve() if replay.is_run else None
        if replay.is_moved:
            return
        if replay.is_run:
            self.sha256 = divergence.events_sha256(source) if self._cut is None else self._cut.events_sha256
            self._facts = results.facts if (results := find_results(source)) else Facts()
        elif replay.saved is not None and replay.plan.config.repeatability != "statistical":
            failure = replay.saved.failure
            is_recorded = replay.form is not FormName.RECURRENCE and (
                source.is_dir() or source.name == files.PLAN
            )
            self.sha256 = failure.events_sha256 if is_recorded else ""
            self._facts = Facts(programs=failure.programs, environment=failure.environment)

    def compare(self, replayed: Execution) -> None:
        """Compare the first try, while its directory exists. One that was interrupted would always differ."""
        config, facts = replayed.plan.config, replayed.results.facts
        if self.sha256 is None or replayed.was_stopped_by_user:
            return
        if self._run_dir is not None:
            self.notes.append(self._compare_histories(self._run_dir, replayed))
        elif replayed.plan.until_s is None:
            self.notes.append(self._compare_digests(replayed))
        if config.repeatability == "statistical":
            return
        self.notes += divergence.changed_programs(self._facts, facts)
        if self.is_identical is not False or self._has_new_options:
            return
        facts = replace(facts, environment=environment_of(config, facts))
        if self._run_dir is not None:
            self.notes += divergence.first_divergence(self._run_dir, replayed.run_dir)
        if config.repeatability == "checked" or divergence.changed_environment(
            self._facts.environment, facts.environment
        ):
            self.notes.append(divergence.likely_source(self._facts, facts))

    def _compare_digests(self, replayed: Execution) -> str:
        if not self.sha256:
            return "the history cannot be compared with the original: this plan was saved without a digest"
        self.is_identical = divergence.events_sha256(replayed.run_dir) == self.sha256
        return f"the history {'is the same as in' if self.is_identical else 'differs from that of'} the original run"

    def _compare_histories(self, run_dir: Path, execution: Execution) -> str:
        plan, extent = execution.plan, ""
        histories = list(map(divergence.history_bytes, (run_dir, execution.run_dir)))
        until_s = plan.until_s if self._cut is None else self._cut.same_until_s
        if until_s is not None:
            histories = [divergence.before(history, until_s) for history in histories]
            extent = f"up to {until_s:g} s, "
        recorded, replayed = (history.partition(b"\n")[2] for history in histories)
        self.is_identical = recorded == replayed or same_values(recorded, replayed)
        if self.is_identical:
            return f"{extent}the history is {'byte for byte ' * (recorded == replayed)}the same as in the original run"
        if plan.config.repeatability != "statistical":
            return divergence.difference(*histories)
        return (
            "the same operations and faults were repeated, but the history differs because timing varies "
            "on real nodes"
        )
