"""Recognizes the saved failures of earlier releases: by the digest of their code, and by their signature.

A signature that a later release has changed is recognized by a run of the failure's own plan:

    saved by an earlier release    harness: crash: starting / out of memory (db)
    the same plan, run today       harness: crash: out of memory (db)

A *signature* names a kind of bug, as "CHECK: ANOMALY (SYSTEM)". A *plan* has the operations and faults of a run.
Without this module, a nightly run would call the old failure fixed, and report a new one that the user's list of
accepted bugs does not cover.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

import splitbrain
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.migrations import releases
from splitbrain.harness.search.nightly.tested_code import SuiteCode
from splitbrain.harness.search.reproduce.corpus import FailureRecord
from splitbrain.harness.search.subjects.base import CRASH_SIGNATURE, Result


def with_todays_digests(failure: FailureRecord, code: SuiteCode) -> FailureRecord:
    """Return the record with today's digest in place of one that an earlier release stored for the same code."""
    earlier = set()
    for release in releases():
        # These releases identified their Raft store by all of splitbrain's source.
        raft_sha256 = release.source_sha256 if release.raft_sha256 == code.raft_sha256 else code.raft_sha256
        earlier.add(code.digest_with(raft_sha256, release.digest(code.plan_code) if code.plan_code else None))
    if failure.code in earlier:
        failure = replace(failure, code=code.digest)
    if failure.failing_code in earlier:
        failure = replace(failure, failing_code=code.digest)
    return failure


def is_renamed(failure: FailureRecord, bug: Result) -> bool:
    """Whether `bug`, which a run of the failure's own plan shows under another signature, is still that failure.

    It need not be: a fix may have uncovered another bug in that plan. So the answer is yes only if the run was exactly
    the same, or if both are crashes with matching output.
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
    tested = bug.provenance
    has_same_events = bool(tested.events_sha256) and tested.events_sha256 == failure.events_sha256
    if has_same_events and tested.programs == failure.programs:
        return True  # the same programs did exactly the same

    # The runs differ, as they do on another machine. Then only the crash of a node can still be recognized. Its
    # signature quotes the node's output, and releases differ in how many lines they quote. So it is the same crash if
    # one signature has all the lines of the other, as in the example at the top.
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
