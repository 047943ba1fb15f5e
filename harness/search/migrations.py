"""Brings the sweeps and saved failures of earlier releases into today's format.

    up to    a sweep's header lacked    a saved failure lacked
    0.1.0    `until_s`
    0.5.0    `code_version`
    0.6.0    `explicit`                 `by_kind`
    0.7.0                               `forms` (see `FailureRecord.state_of`) and `circumstances`
    0.8.0                               `other_signatures`, and the circumstance of a lost value
    0.9.0    `fit`
    0.11.0                              the circumstances that its plan and its timeline show

A *signature* names a kind of bug, as "CHECK: ANOMALY (SYSTEM)". In a record of version 1 it named only the check. A
signature cannot be migrated on reading, since only a run of the failure's plan shows today's; see `is_renamed`.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition.choices import Fit
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan.model import profile_of
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.migrations import signature_of
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.subjects.base import CRASH_SIGNATURE, DISAGREEMENT, Result
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.own_files import without_own_files

if TYPE_CHECKING:
    from splitbrain.harness.search.reproduce.corpus import FailureRecord
    from splitbrain.harness.search.sweep.results_file import Header


def with_fit(header: Header) -> Header:
    """A search without `fit` shows a limit on the rate only by the lowered value."""
    if header.fit is not None or header.stated is None:
        return header
    rate_hz = header.config.rate_hz
    is_lowered = rate_hz < min(Config().rate_hz, profile_of(header.config).rate_hz_max)
    return replace(header, fit=Fit(limits={"rate_hz": rate_hz} if is_lowered else {}))


def sweep_results(results: Sequence[Result], system: str) -> tuple[Result, ...]:
    """Update the failure signatures that an earlier release wrote, so that one bug stays one group.

    A current signature ends with the system's name in parentheses. An old one is recomputed from its stored run if
    possible, and otherwise only gets that suffix.
    """
    migrated = []
    for result in results:
        signature_text = result.signature
        if (
            signature_text
            and signature_text != DISAGREEMENT
            and not signature_text.endswith(f" ({short(system)})")
        ):
            signature_text = f"{signature_text} ({short(system)})"
            if result.run_dir is not None:
                with contextlib.suppress(ConfigError):  # the run may have been removed
                    signature_text = signature_of(Path(result.run_dir))
        migrated.append(replace(result, signature=signature_text))
    return tuple(migrated)


def failure_record(failure: FailureRecord) -> FailureRecord:
    """Drop splitbrain's own files from the programs, and reopen what version 1 called fixed without a trial."""
    failure = replace(failure, programs=without_own_files(failure.programs))
    return failure if failure.evidence.clean else failure.reopened()


def circumstances_in(story: str) -> set[Circumstance]:
    """Return the role in the timeline of a stale read that 0.7.0 has saved.

    >>> [*map(str, circumstances_in("read k2 -> null (via n1, which did not lead)   <== violation"))]
    ['follower']
    """
    roles = re.findall(r"(was the leader|still claimed to lead|did not lead)\) +<== violation", story)
    return {Circumstance.FOLLOWER if role == "did not lead" else Circumstance.LEADER for role in roles}


def is_renamed(failure: FailureRecord, bug: Result) -> bool:
    """Whether `bug`, which a run of the failure's own plan shows under another signature, is still that failure.

    It need not be: a fix may have uncovered another bug in that plan. So the answer is yes only if the run was exactly
    the same, or if both are crashes with matching output:

        saved by an earlier release    harness: crash: starting / out of memory (db)
        the same plan, run today       harness: crash: out of memory (db)
    """
    saved_by = failure.environment.get("splitbrain", failure.found_by)  # "VERSION" or "VERSION COMMIT"
    if saved_by.partition(" ")[0] == splitbrain.__version__ or failure.former_signature:
        return False  # this release has given the signature, or it has been renamed before
    if failure.state != "open":  # it has been fixed
        return False
    old, new = Signature.parse(failure.signature), Signature.parse(bug.signature)
    if failure.check != new.check:
        return False
    if failure.listed_as(bug.signature):
        return False  # it is known as a further bug of this plan

    # `events_sha256` is a digest of the history. Only a run on virtual time, which can be repeated exactly, has one.
    # `programs` has the digests of the tested programs.
    has_same_events = bool(bug.events_sha256) and bug.events_sha256 == failure.events_sha256
    if has_same_events and bug.programs == failure.programs:
        return True  # the same programs did exactly the same

    # The runs differ, as they do on another machine. Then only the crash of a node can still be recognized. Its
    # signature quotes the node's output, and releases differ in how many lines they quote. So it is the same crash if
    # one signature has all the lines of the other, as in the example above.
    if not failure.signature.startswith(CRASH_SIGNATURE):  # it is no crash of a node
        return False
    old_lines, new_lines = _quoted_lines(old), _quoted_lines(new)
    return old_lines.issubset(new_lines) or new_lines.issubset(old_lines)


def _quoted_lines(signature: Signature) -> set[str]:
    """Return the lines of output in the signature of a crash. A slash that stands alone separates them.

    >>> sorted(_quoted_lines(Signature("harness", "crash: starting / no file a/b", "db")))
    ['no file a/b', 'starting']
    """
    lines = re.split(r"(?<!\S)/(?!\S)", signature.anomaly.removeprefix("crash:"))
    return {line.strip() for line in lines} - {""}
