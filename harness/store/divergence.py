"""Finds where two runs of one plan diverge, and for a virtual cluster the likely reason.

A virtual cluster runs real programs under a system call tracer, on virtual time. The seed controls their clocks,
randomness and network, so two runs of one plan should have the same history.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Mapping
from pathlib import Path

import msgspec

from splitbrain.checkers.formats import unpack
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import files
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.migrations import same_values
from splitbrain.harness.store.results import find_results

#: Entries of an environment with these prefixes are digests, which mean nothing to a reader.
_DIGESTS = ("the variable ", "the path ", "the version of ")
CPU_FEATURES = "the CPU's feature set"
KERNEL = "the kernel"
#: These change results: the order of Go's maps, rounding, and random numbers. Most others change only the speed.
_DECISIVE_FEATURES = frozenset({"aes", "avx512f", "fma", "rdrand", "rdseed"})


class _Segment(msgspec.Struct, array_like=True):
    """One transmission between hosts, as a line of `messages.jsonl`; `ended_us` is when it arrived or was lost."""

    sent_us: int
    ended_us: int
    src: str
    dst: str
    kind: str
    body: str


def history_bytes(run_dir: Path) -> bytes:
    """Read the history of a stored run, or raise `ConfigError`."""
    path = run_dir / files.HISTORY
    try:
        return unpack.read_text(path, f"history {path}").data
    except OSError as error:
        raise ConfigError(f"history {path}: {error.strerror}; give the directory of a stored run") from None


def events_of(run_dir: Path) -> bytes:
    """Return a history without its header, which may name the absolute path of a user's checker."""
    return history_bytes(run_dir).partition(b"\n")[2]


def events_sha256(run_dir: Path) -> str:
    """Return the digest of `events_of`."""
    return hashlib.sha256(events_of(run_dir)).hexdigest()


def difference(recorded: bytes, replayed: bytes) -> str:
    r"""Quote the first lines in which two histories differ, ignoring their headers and what `same_values` ignores.

    >>> difference(b'{"delay_ms":5}\n{"value":1}', b'{"delay_ms":5.0}\n{"value":2}')
    'the histories differ from line 2: recorded {"value":1}, now {"value":2}'
    """
    old, new = recorded.splitlines(), replayed.splitlines()
    for number, (a, b) in enumerate(zip(old, new, strict=False), start=1):
        if number > 1 and a != b and not same_values(a, b):
            return f"the histories differ from line {number}: recorded {_quote(a)}, now {_quote(b)}"
    if len(old) > len(new):
        return f"the replay has only the first {len(new)} of {len(old)} lines"
    if len(old) < len(new):
        return (
            f"the recorded history has only the first {len(old)} of {len(new)} lines: that run ended early, and "
            "those lines are identical"
        )
    return "the histories differ in their last bytes"


def _quote(line: bytes) -> str:
    return line[:200].decode(errors="replace")


def before(history: bytes, time_s: float) -> bytes:
    """Return the header of a history, and its events before this time."""
    lines = []
    with contextlib.suppress(msgspec.DecodeError):  # a run that was killed may end in half a line
        for line in history.splitlines(keepends=True):
            if msgspec.json.decode(line).get("time_ns", 0) >= round(time_s * 1e6) * 1000:
                break
            lines.append(line)
    return b"".join(lines)


def event_times_ns(history: bytes) -> list[int]:
    """Return the time of each event of a whole history."""
    return [msgspec.json.decode(line).get("time_ns", 0) for line in history.splitlines()]


def has_diverged(run_dir: Path) -> bool:
    """Return whether this run's plan was run a second time, with a different outcome."""
    results = find_results(run_dir)
    return results is not None and results.facts.is_exact is False


def changed_programs(before: Facts, after: Facts) -> list[str]:
    """Describe each image or program of a virtual cluster that is not the same in two runs."""
    changes = [
        f"{name} has changed (sha256 {digest}, now {after.programs[name]})"
        for name, digest in before.programs.items()
        if after.programs.get(name, digest) != digest
    ]
    versions = before.server_version, after.server_version
    if not changes and all(versions) and versions[0] != versions[1]:
        changes.append(f"the server has changed (version {versions[0]}, now {versions[1]})")
    return changes


def changed_environment(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Name the differences between the machines of two runs that can change a history.

    >>> old = {"Python": "3.11.9", CPU_FEATURES: "aes avx"}
    >>> changed_environment(old, {"Python": "3.13.1", CPU_FEATURES: "aes fma"})
    ['Python (3.11.9, now 3.13.1)', "the CPU's feature set (+fma)"]
    """
    changes = []
    for name in (name for name in old if new.get(name, old[name]) != old[name]):
        detail = f"{old[name]}, now {new[name]}"
        if name == CPU_FEATURES:
            had, has = set(old[name].split()), set(new[name].split())
            if not (flags := sorted((had ^ has) & _DECISIVE_FEATURES)):
                continue
            detail = " ".join(("-" if flag in had else "+") + flag for flag in flags)
        changes.append(name if name.startswith(_DIGESTS) else f"{name} ({detail})")
    return changes


def likely_source(before: Facts, after: Facts) -> str:
    """Name the recorded reasons why two runs of one plan differ."""
    sources = ["the changed program"] if changed_programs(before, after) else []
    if changes := changed_environment(before.environment, after.environment):
        sources.append(f"a change of {', '.join(changes)}")
    if KERNEL in after.environment and KERNEL not in before.environment:
        sources.append("another kernel: the original did not record its own")
    if preempted := sorted({*before.preempted_hosts, *after.preempted_hosts}):
        sources.append(f"a thread of {', '.join(preempted)} made no system call for 3 s, and was preempted")
    if not sources:
        return "the source is not known: nothing that was recorded differs; see docs/virtual.md"
    return f"likely source: {', or '.join(sources)}"


def first_divergence(first: Path, second: Path) -> list[str]:
    """Return a line on the first difference in the traffic of two virtual runs, if both have stored it."""
    if (segments := _first_different_segments(first, second)) is None:
        return []
    segment = min(segments, key=lambda candidate: candidate.ended_us)
    only_body_differs = msgspec.structs.replace(segments[0], body=segments[1].body) == segments[1]
    deviation = "sent different bytes" if only_body_differs else "sent something in only one run"
    at_s = segment.sent_us / 1e6
    return [f"first divergence: at {at_s:.6f} s {segment.src} {deviation}, to {segment.dst} ({segment.kind})"]


def _first_different_segments(first: Path, second: Path) -> tuple[_Segment, _Segment] | None:
    decode = msgspec.json.Decoder(_Segment).decode
    with (
        contextlib.suppress(OSError, msgspec.DecodeError),
        unpack.open_lines(first / files.MESSAGES) as old,
        unpack.open_lines(second / files.MESSAGES) as new,
    ):
        # Times count from the start of the load, and a divergence during startup moves that start. So the two
        # journals are aligned at their first segments.
        shift_us = None
        for old_segment, new_segment in zip(map(decode, old), map(decode, new), strict=False):
            shift_us = old_segment.sent_us - new_segment.sent_us if shift_us is None else shift_us
            new_segment.sent_us += shift_us
            new_segment.ended_us += shift_us
            if old_segment != new_segment:
                return old_segment, new_segment
    return None
