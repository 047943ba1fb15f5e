"""Decides which saved failures a bug shows, and which entry of `[accept]` excuses it. It runs and writes nothing.

`[accept]` is the table of the user's settings that lists known bugs, each with a reason. They fail no run. An entry is
a signature, or the name of the folder of a saved failure. Suppose that the folder `stale-1` has a stale read that a
follower served after a partition, and that a new run has a stale read too:

    entry                            the new read came                     result
    "linearizable: stale read (db)"  anyhow                                excused (rule 2)
    "stale-1"                        from a follower, after a kill         excused: it shows `stale-1` (rule 3)
    "stale-1"                        from the leader, before any fault     a new failure (rule 3)

Terms
    signature       the name of a kind of bug: "CHECK: ANOMALY (SYSTEM)".
    bug             a run's `Result` under one of its signatures. A run with two signatures is two bugs.
    saved failure   a failure of an earlier run (a `Finding`), whose folder has the plan that repeats that run. It
                    *lists* the other signatures that this plan has shown. It is "open" until it is "fixed".
    circumstances   what is evident about a bug, such as "before any fault" or "from a follower" (`Circumstance`).

Rules
    1. Each bug of a run is judged alone, whatever the run was made for.
    2. An entry with a signature excuses every bug with that signature.
    3. An entry with a folder's name excuses only that saved failure. A bug with its signature is another failure if
       its circumstances evidently differ (`difference`).
    4. Such an entry ends when its failure is fixed. If the failure returns, only a new reason accepts it again.
    5. If several saved failures could explain a bug, and one of them is accepted by its folder, the most specific ones
       get it: one that needs a fault wins over one that needs none. So each can be fixed while another still fails.
    6. A folder also excuses the other signatures that its failure lists, unless they are saved failures themselves.
       That ends once its saved plan, which repeats exactly, no longer shows the failure.
    7. A lost write or delete first looks like a stale read. So the entry that excuses it also excuses the stale reads
       of lost values (`Circumstance.LOST_VALUE`), and no others.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from splitbrain.checkers.linear.anomalies import LOST_WRITE, RESURRECTED, STALE_READ
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.nightly.findings import Finding
from splitbrain.harness.search.nightly.settings import Settings
from splitbrain.harness.search.reproduce.corpus import Saved
from splitbrain.harness.search.subjects.base import BugDetails, Result
from splitbrain.harness.store.circumstance import Circumstance, evident_difference, only_role


def is_signature(text: str) -> bool:
    """Whether an entry is a signature, and not the name of a folder or file."""
    return str(Signature.parse(text)) == text


def entry_of(settings: Settings, saved: Saved) -> str | None:
    """Return the key of `[accept]` that names a saved failure, or None. It is the value for `Finding.entry`."""
    failure = saved.failure
    if entry := settings.entry_for(failure.signature):
        return entry
    if failure.former_signature and (entry := settings.entry_for(failure.former_signature)):
        return entry  # the entry is from before the failure was renamed
    reason = settings.accepted.get(saved.name)
    if reason is None:
        return None
    # `ended_acceptance` is the reason that the entry had when the failure returned after a fix.
    has_ended = failure.state != "open" or reason == failure.ended_acceptance  # rule 4
    return None if has_ended else saved.name


class Acceptance:
    """The rules for one suite, whose saved failures are those of `findings`."""

    def __init__(self, settings: Settings, findings: Iterable[Finding]) -> None:
        self._settings = settings
        self._known = [(finding, finding.saved) for finding in findings if finding.saved is not None]

    def with_signature(self, bug: Result) -> list[Finding]:
        """Return the saved failures that have the signature of a bug."""
        # `signature_in` gives the failure's signature as this run spells it, since the system may have been renamed.
        return [finding for finding, saved in self._known if saved.failure.signature_in(bug) == bug.signature]

    def failures_of(self, bug: Result) -> list[Finding]:
        """Return the saved failures that a bug shows; none if it is new, or only excused by rule 2, 6 or 7."""
        candidates = self.with_signature(bug)
        if self.entry_for_loss(bug):
            # An accepted loss must not keep another bug's stale read from being fixed.
            candidates = [finding for finding in candidates if _may_be_loss(finding)]
        if not any(finding.is_accepted_by_folder for finding in candidates):
            return candidates  # the signature is enough

        # A folder's entry is at stake, so the circumstances must fit too (rules 3 and 5).
        alike = [finding for finding in candidates if not difference(finding, bug)]
        if not alike:
            return [finding for finding in candidates if not finding.is_accepted_by_folder]
        highest = max(map(_specificity, alike))
        return [finding for finding in alike if _specificity(finding) == highest]

    def entry_for(self, bug: Result) -> str | None:
        """Return the key of `[accept]` that excuses a bug, or None."""
        if entry := self._settings.entry_for(bug.signature):  # rule 2
            return entry
        if entry := self.entry_for_loss(bug):  # rule 7
            return entry
        if failures := self.failures_of(bug):  # rule 3; it may be any of these, so all must be accepted
            are_all_accepted = all(finding.entry for finding in failures)  # see `entry_of`
            return failures[0].entry if are_all_accepted else None
        return self._folder_that_lists(bug)  # rule 6

    def possible_signatures(self) -> list[str]:
        """Return all signatures that an entry may excuse. For a folder's, the circumstances of a bug decide."""
        signatures = list(filter(is_signature, self._settings.accepted))
        for finding, saved in self._known:
            if finding.is_accepted_by_folder:
                signatures.append(saved.failure.signature)
                signatures.extend(saved.failure.other_signatures or ())
        for signature in map(Signature.parse, tuple(signatures)):
            if signature.anomaly in (LOST_WRITE, RESURRECTED):  # rule 7
                signatures.append(str(signature._replace(anomaly=STALE_READ)))
        return signatures

    def entry_for_loss(self, bug: Result) -> str | None:
        """If a bug is a stale read of a lost value, return the entry that would excuse the loss itself (rule 7)."""
        circumstances = bug.circumstances_of(bug.signature)
        if Circumstance.LOST_VALUE not in circumstances:
            return None
        # Lost data is missing on every node, so the role of the one that answered says nothing.
        timing = tuple(circumstances & {Circumstance.NO_FAULT, Circumstance.AFTER_FAULT})
        for signature in losses_behind(bug.signature):
            # Ask as if the run had shown the loss itself.
            loss = replace(
                bug, signature=signature, bug_details=BugDetails(circumstances={signature: timing})
            )
            if entry := self.entry_for(loss):
                return entry
        return None

    def _folder_that_lists(self, bug: Result) -> str | None:
        """Return an accepted folder that has the signature of a bug among its other ones (rule 6)."""
        for finding, saved in self._known:
            listed = saved.failure.listed_as(bug.signature)  # the listed signature that matches, or ""
            if not listed or not finding.is_accepted_by_folder:
                continue
            # "not-reproduced": its latest runs passed. That proves little if they repeat it only by chance.
            if finding.state == "not-reproduced" and saved.plan.config.repeatability != "statistical":
                continue  # the accepted bug is gone, and cannot be the cause
            if not difference(finding, bug, listed):
                return finding.name
        return None


def losses_behind(signature: str) -> list[str]:
    """Return the signatures of the losses that first show with this signature.

    >>> losses_behind("linearizable: stale read (db)")
    ['linearizable: lost write (db)', 'linearizable: a deleted key came back (db)']
    """
    parsed = Signature.parse(signature)
    if parsed.anomaly != STALE_READ:
        return []
    return [str(parsed._replace(anomaly=name)) for name in (LOST_WRITE, RESURRECTED)]


def difference(finding: Finding, bug: Result, listed: str = "") -> str:
    """Say how a bug evidently differs from a saved failure; "" if it does not.

    With `listed`, one of the failure's other signatures, compare with the circumstances in which that one showed.
    """
    assert finding.saved is not None, "only saved failures are accepted by their folders"
    saved = finding.saved.circumstances_of(listed)
    seen = bug.circumstances_of(bug.signature)
    if listed:  # a listed signature is excused only as a consequence of the accepted bug
        if Circumstance.WITHOUT_PANIC in seen - saved:
            return "no panic precedes the crash"
        if Circumstance.LOST_VALUE in saved - seen:
            return "the value that the read missed is not lost"
    return evident_difference(saved, seen, is_reproduced=finding.state != "not-reproduced")


def _may_be_loss(finding: Finding) -> bool:
    """Whether a saved stale read may be that of a lost value."""
    assert finding.saved is not None, "`Acceptance` knows only saved failures"
    failure = finding.saved.failure
    # A record without a list of other signatures does not say whether it has that circumstance.
    is_unrecorded = failure.other_signatures is None and failure.state == "open"
    return is_unrecorded or Circumstance.LOST_VALUE in failure.circumstances


def _specificity(finding: Finding) -> int:
    """Count the conditions that a saved failure needs: faults, and a leader."""
    saved = finding.saved.circumstances if finding.saved else frozenset()
    conditions = 0
    if Circumstance.NO_FAULT not in saved:
        conditions += 1
    if only_role(saved) is Circumstance.LEADER:
        conditions += 1
    return conditions
