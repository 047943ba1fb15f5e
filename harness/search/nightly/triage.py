"""Applies the rules of `acceptance` to the rechecks of a nightly run, and records what each saved failure covers."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.search.nightly.acceptance import Acceptance, entry_of, losses_behind
from splitbrain.harness.search.nightly.findings import Finding
from splitbrain.harness.search.nightly.migrations import is_renamed
from splitbrain.harness.search.nightly.recheck import Recheck
from splitbrain.harness.search.nightly.settings import Settings
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.store.circumstance import Circumstance, difference_in_role


class Triage:
    """The decisions of one nightly run. `rechecks` is its growing list of saved failures."""

    def __init__(self, settings: Settings, rechecks: Sequence[Recheck]) -> None:
        self._settings, self._rechecks = settings, rechecks
        self._unexcused: set[Recheck] = set()
        self._proved_losses: dict[Recheck, str] = {}

    def rules(self, suite: str) -> Acceptance:
        """Return the rules for a suite, with its saved failures as they are now."""
        findings = (recheck.finding for recheck in self._rechecks if recheck.finding.suite == suite)
        return Acceptance(self._settings, findings)

    def failures_of(self, suite: str, bug: Result) -> list[Recheck]:
        """Return the rechecks of the saved failures that a bug shows."""
        findings = self.rules(suite).failures_of(bug)
        return [recheck for recheck in self._rechecks if any(recheck.finding is one for one in findings)]

    def signature_in(self, result: Result, recheck: Recheck) -> str | None:
        """Return the signature under which a run shows a saved failure, or None."""
        signature = recheck.failure.signature_in(result)
        is_shown = signature and recheck in self.failures_of(recheck.finding.suite, result.as_bug(signature))
        return signature if is_shown else None

    def follow_renaming(self, recheck: Recheck, result: Result) -> None:
        """Give a saved failure the signature that a run of its own plan has today."""
        failure, rules = recheck.failure, self.rules(recheck.finding.suite)
        if failure.signature_in(result) or recheck.has_new_options:
            return
        for bug in result.by_bug():
            if is_renamed(failure, bug) and not rules.with_signature(bug):
                recheck.update_record(signature=bug.signature, former_signature=failure.signature)
                recheck.finding.notes.append(
                    f'an earlier release gave it the signature "{failure.signature}"'
                )
                return

    def apply_entries(self, recheck: Recheck) -> None:
        """Decide whether a saved failure is accepted, after it was read or has shown."""
        finding, reason = recheck.finding, self._settings.accepted.get(recheck.finding.name)
        has_ended = finding.state == "back" or reason == recheck.failure.ended_acceptance
        recheck.update_record(ended_acceptance=reason if has_ended else None)
        self._set_entry(recheck, entry_of(self._settings, recheck.saved))

    def _set_entry(self, recheck: Recheck, entry: str | None) -> None:
        # For `confirm`, a failure that is tolerated is not fixed.
        is_tolerated = entry is not None and not recheck.saved.confirmation
        recheck.finding.entry = entry
        recheck.finding.accepted = self._settings.accepted[str(entry)] if is_tolerated else None

    def entry_for(self, suite: str, bug: Result) -> str | None:
        """Return the key of `[accept]` that excuses a bug, or None, and remember that for `accept_lost_values`."""
        entry = self.rules(suite).entry_for(bug)
        for recheck in self.failures_of(suite, bug):
            if entry is None:
                self._unexcused.add(recheck)
            elif not set(losses_behind(bug.signature)).isdisjoint(bug.signatures):
                self._proved_losses[recheck] = entry
        return entry

    def accept_lost_values(self) -> None:
        """Accept each saved stale read that has shown only as a sign of an accepted lost write, and once beside it."""
        for recheck, entry in self._proved_losses.items():
            if recheck.finding.entry is None and recheck not in self._unexcused:
                self._set_entry(recheck, entry)

    def list_signatures(self, recheck: Recheck, result: Result) -> None:
        """List the other signatures in a run of a failure's own plan, except those of other known failures.

        The user accepts what the first report lists, so a later night adds nothing. A failure that has no list
        gets those of the very run that it has recorded.
        """
        failure, rules = recheck.failure, self.rules(recheck.finding.suite)
        is_new, own = recheck.finding.state == "new", failure.signature_in(result)
        if not own or not (is_new or failure.other_signatures is None):
            return
        is_recorded_run = (result.provenance.events_sha256, result.provenance.programs) == (
            failure.events_sha256,
            failure.programs,
        )
        signatures = (
            result.signatures if is_new or (result.provenance.events_sha256 and is_recorded_run) else ()
        )
        listed = dict(failure.other_signatures or {})
        for bug in map(result.as_bug, signatures):
            if bug.signature != own and not (rules.failures_of(bug) or rules.entry_for(bug)):
                known = {*listed.get(bug.signature, ()), *bug.circumstances_of(bug.signature)}
                listed[bug.signature] = tuple(sorted(known))
        recheck.update_record(other_signatures=listed)

    def add_run_without_faults(self, recheck: Recheck, result: Result) -> None:
        """Record that a failure needs no faults, if a run of one of its own plans shows it before any."""
        if not (signature := recheck.failure.signature_in(result)):
            return
        saved, seen = recheck.saved.circumstances, result.circumstances_of(signature)
        is_alike = recheck.finding.state == "new" or not difference_in_role(saved, seen, is_reproduced=True)
        if Circumstance.NO_FAULT in seen - saved and is_alike:
            recheck.finding.saved = recheck.saved.with_circumstances({Circumstance.NO_FAULT})
            recheck.finding.notes.append("it also shows without faults")

    def advice(self, finding: Finding) -> list[str]:
        """Return the edits of `[accept]` that a finding calls for, at the end of the nightly run."""
        settings = self._settings
        if finding.state in ("fixed", "passes"):
            needed = {recheck.finding.entry for recheck in self._rechecks if recheck.failure.state == "open"}
            keys = (finding.name, settings.entry_for(finding.signature))
            return [
                f'remove "{key}" from [accept]' for key in keys if key in settings.accepted.keys() - needed
            ]
        if finding.entry is not None:
            return []
        if finding.name in settings.accepted:
            return [
                "its entry in [accept] ended when it was fixed; to accept it again, give a new reason there"
            ]
        if old := settings.entry_for(finding.signature, of_any_system=True):
            return [f'if its system was renamed, change "{old}" in [accept] to "{finding.signature}"']
        return []
