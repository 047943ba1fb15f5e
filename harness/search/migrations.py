"""Brings the sweeps and saved failures of earlier releases into today's format.

    up to    a sweep's header lacked    a saved failure lacked
    0.1.0    `until_s`
    0.5.0    `code_version`
    0.6.0    `explicit`                 `by_kind`
    0.7.0                               `forms` (see `FailureRecord.state_of`) and `circumstances`
    0.8.0                               `other_signatures`, and the circumstance of a lost value
    0.9.0    `fit`
    0.11.0                              the circumstances that its plan and its timeline show

Up to 0.13.0, each result of a sweep explained what its run had not tested. Today it only counts that.

In a record of version 1, the signature named only the check, and one passing run made the failure fixed.

Both store a digest of the tested code: the server, and the *adapter*, the user's class that drives it. Up to 0.10.0,
that digest also covered splitbrain's files with the adapter's base classes:

    stored by 0.9.0   digest(the user's web.py, adapters/http.py of 0.9.0, contract.py of 0.9.0, the server)
    stored today      digest(the user's web.py, the server)

The first can still be checked. `released_code.json` has each release's adapter classes and the digests of their files,
so we can compute what that release would store for today's web.py and server, wherever those classes are today. Later
releases need no entry.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.harness.definition.choices import Fit
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan.model import profile_of
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.migrations import signature_of
from splitbrain.harness.search.subjects import result_json
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result
from splitbrain.harness.search.subjects.code_version import PlanCode
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.version import file_of, is_own


def fit_of(config: Config) -> Fit:
    """A search without `fit` shows a limit on the rate only by the lowered value."""
    is_lowered = config.rate_hz < min(Config().rate_hz, profile_of(config).rate_hz_max)
    return Fit(limits={"rate_hz": config.rate_hz} if is_lowered else {})


def sweep_result(line: dict[str, Any], system: str) -> Result:
    """Decode a line of a sweep's results, with today's failure signature, so that one bug stays one group.

    A current signature ends with the system's name in parentheses. An old one is recomputed from its stored run if
    possible, and otherwise only gets that suffix.
    """
    result = result_json.from_json(_with_counts(line))
    suffix = f" ({short(system)})"
    if result.signature in ("", DISAGREEMENT) or result.signature.endswith(suffix):
        return result
    if result.run_dir is not None:
        with contextlib.suppress(ConfigError):  # the run may have been removed
            return replace(result, signature=signature_of(Path(result.run_dir)))
    return replace(result, signature=result.signature + suffix)


class _EarlierFigures(msgspec.Struct):
    profile: str = ""
    obstacles: dict[str, Any] = {}
    gaps: dict[str, str] = {}  # before `obstacles`
    caveats: list[str] = []
    isolated_errors: dict[str, Any] = {}
    workloads: dict[str, int] = {}


def _with_counts(line: dict[str, Any]) -> dict[str, Any]:
    """Add the figures that the result of an earlier release lacks."""
    earlier = msgspec.convert(line.get("exercise") or {}, _EarlierFigures)
    counts: dict[str, Any] = {"notes": {text: text for text in earlier.caveats}}
    if earlier.profile and "real_runs" not in line:
        counts |= {"real_runs": 1, "untested": dict.fromkeys(earlier.obstacles | earlier.gaps, 1)}
        for workload in filter(earlier.workloads.get, earlier.workloads):
            counts["workload_by_f"] = dict.fromkeys(earlier.isolated_errors, workload)
    if line.get("valid") != "valid":
        line = line | {"warnings": None}
    return counts | line


def circumstances_in(story: str) -> set[Circumstance]:
    """Return the role in the timeline of a stale read that 0.7.0 has saved.

    >>> [*map(str, circumstances_in("read k2 -> null (via n1, which did not lead)   <== violation"))]
    ['follower']
    """
    roles = re.findall(r"(was the leader|still claimed to lead|did not lead)\) +<== violation", story)
    return {Circumstance.FOLLOWER if role == "did not lead" else Circumstance.LEADER for role in roles}


class Release(msgspec.Struct, frozen=True):
    """The digests of splitbrain's own code in a release that counted it as tested code.

    Attributes:
        version: the release number.
        source_sha256: of all its source, as in `Version.source_sha256`.
        raft_sha256: of the source of its Raft store.
        files: the SHA-256 of each file with an adapter or a base class, by the last part of its path.
        classes: for each such class, its file and then its base classes. A variant in the file of its base is left out.
    """

    version: str
    source_sha256: str
    raft_sha256: str
    files: dict[str, str]
    classes: dict[str, tuple[str, ...]]

    def digest(self, code: PlanCode) -> str:
        """Return the digest that this release would have stored for the code."""
        return code.digest_with(self._files_of(code.adapter_class), self.files)

    def _files_of(self, adapter_class: type) -> list[Path | str]:
        """Return the files of an adapter's classes, in the order in which this release looked up its methods.

        A file of the tested code is a path, and one of the release is a key of `files`.
        """

        @functools.cache
        def released(name: str) -> type:
            file, *bases = self.classes[name]
            return type(name, tuple(map(released, bases)), {"file": file})

        @functools.cache
        def stand_in(cls: type) -> type:
            file = file_of(cls)
            if file is not None and is_own(file):
                if cls.__name__ in self.classes:
                    return released(cls.__name__)
                file = None
            bases = tuple(stand_in(base) for base in cls.__bases__ if base is not object)
            return type(cls.__name__, bases, {"file": file})

        try:
            lineage = stand_in(adapter_class).__mro__
        except TypeError:  # that release could not have loaded an adapter with these bases
            return []
        return [file for cls in lineage if (file := vars(cls).get("file"))]


@functools.cache
def releases() -> tuple[Release, ...]:
    """Return the releases whose stored digests cover files of splitbrain."""
    table = Path(__file__).with_name("released_code.json")
    return msgspec.json.decode(table.read_bytes(), type=tuple[Release, ...])


def is_digest_of(stored_digest: str, code: PlanCode) -> bool:
    """Whether a digest that any release has stored is that of this code."""
    return stored_digest in (code.digest, *(release.digest(code) for release in releases()))


def without_own_files(programs: Mapping[str, str]) -> dict[str, str]:
    """Return `programs` without the files of splitbrain, which an earlier release has stored among them.

    `programs` maps the name of each file to the first digits of its SHA-256.
    """
    own_digests = {digest for release in releases() for digest in release.files.values()}
    tested = {}
    for name, short_digest in programs.items():
        if not any(digest.startswith(short_digest) for digest in own_digests):
            tested[name] = short_digest
    return tested
