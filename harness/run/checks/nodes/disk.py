"""The check `disk`: whether the disk backend could follow the nodes' syncs, and what its faults have discarded.

The disk backend simulates a power loss by discarding what a node has not synced. It is an `LD_PRELOAD` shim, a FUSE
file system, or the tracer of a virtual cluster. If a node syncs by a call that the backend cannot see, synced data may
be discarded too, so the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Annotated

import msgspec

from splitbrain.harness.definition.config import Config, availability
from splitbrain.harness.run.checks.base import Check, merged
from splitbrain.harness.run.checks.figures import Figures, union
from splitbrain.harness.store.facts import MAPPED_FILE, DiskLoss, RunRecord
from splitbrain.nemesis.discards import STRICT_ONLY

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "disk"
LINES_MAX = 12
SHIM_LIMITS = (
    "the disk shim does not find missing barriers, missing directory syncs or retried fsyncs; "
    "--disk-backend fuse does"
)
_MODEL_LIMITS = {
    "ext4": "missing directory syncs that ext4 forgives; --crash-model strict does",
    "ordered": "missing barriers, retried fsyncs or missing directory syncs that ext4 forgives; "
    "--crash-model ext4 finds the first two, and strict all",
}
_DAMAGE = (
    "bugs that need a torn overwrite of a sector, garbage at the end of a file, or damage to synced data"
)
_STRICT_LIMITS: dict[str | None, str] = {
    "simulator": _DAMAGE,
    **dict.fromkeys(
        ("fuse", "tracer"), f"a missing directory sync once its file has been synced for 1 s, or {_DAMAGE}"
    ),
}


class DiskLimits(Figures, frozen=True):
    """The bugs that a pass does not rule out."""

    #: What the crash model leaves out; see `model_limits`.
    disk_limits: Annotated[tuple[str, ...], union] = ()


def count(run: FinishedRun) -> Iterator[Figures]:
    yield DiskLimits(limits_of_run(run.config, run.record))


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    has_failed = merged(run.checks) == "invalid" or bool(run.record.crashes)
    return check_disk(run.record, has_failed=has_failed, limits=limits_of_run(run.config, run.record))


def model_limits(model: str, backend: str | None = None) -> tuple[str, ...]:
    """Return a note on the bugs that a pass does not rule out. Those of the strict model depend on the backend."""
    if backend == "shim":
        return (SHIM_LIMITS,)
    limits = _MODEL_LIMITS.get(model) or _STRICT_LIMITS.get(backend)
    return (f"the crash model {model} does not find {limits}",) if limits else ()


def limits_of_run(config: Config, record: RunRecord) -> tuple[str, ...]:
    """Return the `model_limits` of a run; none if it had no disk that follows a crash model."""
    backend = "simulator" if config.depth == "whole" else record.facts.disk_backend
    return model_limits(config.crash_model, backend) if backend else ()


def has_strict_only_loss(checks: Sequence[Check]) -> bool:
    """Return whether a disk of the run has discarded a change that ext4 would have kept."""
    losses = (loss for check in checks if check.name == CHECK for loss in check.details.get("losses", ()))
    return any(discard["is_strict_only"] for loss in losses for discard in loss["discards"])


def check_disk(record: RunRecord, *, has_failed: bool, limits: tuple[str, ...] = ()) -> tuple[Check, ...]:
    """Return the check, if it has anything to report. Only a run that has failed lists the losses in its lines."""
    losses = record.disk_losses
    if has_failed:
        limits = ()
    if not (losses or limits):
        return ()
    details = {"losses": msgspec.to_builtins(losses)}
    lines = _describe(losses) if has_failed else ()
    unreliable_loss = next((loss for loss in losses if loss.unseen), None)
    if unreliable_loss is None:
        return (Check(CHECK, "valid", lines or limits, details),)
    is_virtual = record.facts.disk_backend == "tracer"
    cause = f"the {'virtual cluster' if is_virtual else 'disk shim'} cannot see how a node syncs"
    remedy = f"{'--cluster local ' * is_virtual}--disk-backend fuse"
    if not availability.is_linux():
        remedy = "a FUSE disk, for which splitbrain must run on Linux"
    advice = "use --spare for this node" if record.facts.services else f"such programs need {remedy}"
    if unreliable_loss.unseen[0].startswith(MAPPED_FILE):
        advice = f"if that file holds no durable data, list it in the adapter's `volatile_files`; otherwise {advice}"
    line = f"{cause}: {unreliable_loss.node} uses {unreliable_loss.unseen[0]}; {advice}"
    return (Check(CHECK, "unknown", (line, *lines), details | {"cause": cause}, code="unseen-sync"),)


def _describe(losses: Sequence[DiskLoss]) -> tuple[str, ...]:
    """Describe each discard. A summary shows only the first line, so one that depends on the model comes first."""
    discards = [(loss, discard) for loss in losses for discard in loss.discards]
    lines = [
        f"the {loss.cause} of {loss.node} at {loss.at_ns / 1e9:.3f} s discarded {discard}"
        + (f"; {STRICT_ONLY}" if discard.is_strict_only else "")
        for loss, discard in sorted(discards, key=lambda pair: not pair[1].is_strict_only)
    ]
    if len(lines) > LINES_MAX:
        half = LINES_MAX // 2
        lines[half:-half] = [f"({len(lines) - LINES_MAX} more in results.json)"]
    return tuple(lines)
