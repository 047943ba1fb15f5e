"""Finds where two runs of one plan diverge, and for a virtual cluster the likely reason.

A virtual cluster runs real programs under a system call tracer, on virtual time. The seed controls their clocks,
randomness and network, so two runs of one plan should have the same history.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path

import msgspec

from splitbrain.checkers.formats import unpack
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.record import files
from splitbrain.harness.record.legacy import same_values
from splitbrain.harness.record.results import Results, find_results

_UNCONTROLLED = "the RDRAND instruction, inode numbers, /proc, or a file outside its directory"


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


def difference(recorded: bytes, replayed: bytes) -> str:
    r"""Quote the first lines in which two histories differ, ignoring differences between the formats of releases.

    >>> difference(b'{"delay_ms":5}\n{"value":1}', b'{"delay_ms":5.0}\n{"value":2}')
    'the histories differ from line 2: recorded {"value":1}, now {"value":2}'
    """
    old, new = recorded.splitlines(), replayed.splitlines()
    for number, (a, b) in enumerate(zip(old, new, strict=False), start=1):
        if a != b and not same_values(a, b):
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
    return results is not None and results.facts.get("is_exact") is False


def changed_digests(old: Mapping[str, str], after: Results) -> list[str]:
    """Describe each image or program whose digest in the run `after` differs from its digest in `old`."""
    new = after.facts.get("programs") or {}
    return [
        f"{name} has changed (sha256 {old[name]}, now {new[name]})"
        for name in old
        if name in new and new[name] != old[name]
    ]


def changed_programs(before: Results, after: Results) -> list[str]:
    """Describe each program of a virtual cluster that is not the same in two runs."""
    changes = changed_digests(before.facts.get("programs") or {}, after)
    versions = before.facts.get("server_version"), after.facts.get("server_version")
    if not changes and all(versions) and versions[0] != versions[1]:
        changes.append(f"the server has changed (version {versions[0]}, now {versions[1]})")
    return changes


def _changed_environment(before: Results, after: Results) -> list[str]:
    """Name what the nodes of a virtual cluster saw of their machine, if it differs in two runs."""
    old, new = before.facts.get("environment"), after.facts.get("environment") or {}
    if old is None:  # release 0.4.0 recorded none, and had another tracer
        return ["the version of splitbrain"] if new else []
    return [name for name in old if name in new and new[name] != old[name]]


def explain(first: Path, second: Path) -> list[str]:
    """Describe the first divergence in the traffic of two virtual runs, and its likely source."""
    # Each block below that applies replaces `source` with a more specific one.
    lines = []
    source = (
        f"the adapter's clients, or a node, read something that the seed does not control: {_UNCONTROLLED}"
    )
    if (segments := _first_different_segments(first, second)) is not None:
        segment = min(segments, key=lambda candidate: candidate.ended_us)
        only_body_differs = msgspec.structs.replace(segments[0], body=segments[1].body) == segments[1]
        deviation = "sent different bytes" if only_body_differs else "sent something in only one run"
        at_s = segment.sent_us / 1e6
        lines.append(
            f"first divergence: at {at_s:.6f} s {segment.src} {deviation}, to {segment.dst} ({segment.kind})"
        )
        source = f"{segment.src} read something that the seed does not control: {_UNCONTROLLED}"
    results = [result for result in map(find_results, (first, second)) if result is not None]
    if preempted := sorted({host for result in results for host in result.facts.get("preempted_hosts", ())}):
        source = f"a thread of {', '.join(preempted)} made no system call for 3 s, and was preempted"
    if len(results) == 2 and (changes := _changed_environment(*results)):
        source = f"a change of {', '.join(changes)}"
    if len(results) == 2 and changed_programs(*results):
        source = "the changed program"
    return [*lines, f"likely source: {source}"]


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
