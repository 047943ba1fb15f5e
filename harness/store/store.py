"""Creates and writes run directories. The store is the directory that holds them.

STORE/20260102T030405-raft-register-seed7/
    plan.json       operations and faults to run  (written before the run)
    version.json    the version of splitbrain     (written before the run)
    history.jsonl   what happened                 (written while it happens)
    log.jsonl       the system's committed log    (with --with-log, after the run)
    performed.json  which planned operations ran  (on real nodes, after the run)
    log-times.json  when nodes logged each line   (on real nodes, after the run)
    results.json    the verdict and all figures   (written after the check)
    report.txt      the same, for people
    plot.svg        latencies, rates and faults over time
    report.html     all of it as a page that works offline
    trace.json      the messages around the failure (of a simulated run that failed)
    story.txt       the timeline of a shrunk run, or of a scenario
    bisect.json     when the failure became inevitable (after `splitbrain bisect`)
    faults.json     the faults of a scenario, for --fault-plan
    messages.jsonl  all messages, of nodes that speak Maelstrom's protocol
    contents.json   what nodes told each other before a failure (on a virtual cluster)
    nodes/          the nodes' events (events.jsonl), and on real clusters their logs and data
STORE/latest        a link to the newest run

Old runs are compressed (`harness.report.archive`): `history.jsonl.gz` then replaces `history.jsonl`.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import shutil
from collections.abc import Iterable
from pathlib import Path

import msgspec

from splitbrain.checkers.linear.commit_log import LoggedRequest, encode_log
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.store import links, version
from splitbrain.harness.store.files import (
    LOG,
    PLAN,
    REPORT,
    RESULTS,
    VERSION,
    portable_name,
)
from splitbrain.harness.store.results import Results

SAME_SECOND_MAX = 1000  # runs with the same name that can start within one second


def require(store: Path) -> None:
    """Create the store now, so that a long campaign does not end with results that cannot be saved.

    Raises:
        SetupError: the directory cannot be created.
    """
    try:
        store.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise unwritable(store, error) from None


def unwritable(store: Path, error: OSError) -> SetupError:
    """Return the error for a store that cannot be written."""
    return SetupError(f"store {store}: cannot be written ({error.strerror}); choose another with --store DIR")


def create(store: Path, plan: Plan, *, digest: str | None = None) -> Path:
    """Make the run's directory and save the plan in it.

    The directory's name begins with the time. If a `digest` of the whole run is given, the name ends with the digest
    and has no time, so that repeating the run reuses its directory.

    Raises:
        SetupError: the store cannot be written.
    """
    config = plan.config
    now = dt.datetime.now(tz=dt.UTC)
    name = portable_name(f"{short(config.system)}-{short(config.workload)}-seed{plan.seed}")
    try:
        store.mkdir(parents=True, exist_ok=True)
        run_dir = (
            store / f"{name}-{digest}" if digest else _mkdir_unused(store, f"{now:%Y%m%dT%H%M%S}-{name}")
        )
        if digest:
            shutil.rmtree(run_dir, ignore_errors=True)  # it may have been compressed since
            run_dir.mkdir(exist_ok=True)
    except OSError as error:
        raise unwritable(store, error) from None
    try:
        (run_dir / PLAN).write_bytes(plans.encode_for(plan, run_dir))
        (run_dir / VERSION).write_bytes(version.encode(version.current()))
    except OSError as error:
        discard(run_dir)
        raise unwritable(store, error) from None
    _link_latest(store, run_dir)
    return run_dir


def _mkdir_unused(store: Path, name: str) -> Path:
    for attempt in range(SAME_SECOND_MAX):
        run_dir = store / (name if attempt == 0 else f"{name}-{attempt + 1}")
        with contextlib.suppress(FileExistsError):
            run_dir.mkdir()
            return run_dir
    raise SetupError(f"store {store}: {SAME_SECOND_MAX} runs named {name}; choose another with --store DIR")


def _link_latest(store: Path, run_dir: Path) -> None:
    """Atomically point STORE/latest at the run; do nothing if the file system has no symbolic links."""
    link = store / "latest"
    if link.exists() and not link.is_symlink():  # it is the user's
        return
    temporary_link = store / f".latest-{os.getpid()}"
    with contextlib.suppress(OSError):
        temporary_link.unlink(missing_ok=True)
        temporary_link.symlink_to(run_dir.name)
        temporary_link.replace(link)


def link_newest(store: Path, name: str | None) -> None:
    """Point STORE/latest at the run with this name, if the link is missing or dangling."""
    link = store / "latest"
    if name is not None and not link.exists():
        _link_latest(store, store / name)


def discard(run_dir: Path) -> None:
    """Remove a run directory, and STORE/latest if it pointed there."""
    shutil.rmtree(run_dir, ignore_errors=True)
    link = run_dir.parent / "latest"
    with contextlib.suppress(OSError):
        if link.is_symlink() and not link.exists():
            link.unlink()


def save(run_dir: Path, name: str, content: bytes | str) -> None:
    """Write a file of a run directory.

    Raises:
        SetupError: the directory cannot be written any more; the history in it is kept.
    """
    try:
        (run_dir / name).parent.mkdir(exist_ok=True)
        links.detach(run_dir / name)  # do not write through a link
        (run_dir / name).write_bytes(
            content.encode("utf-8", "replace") if isinstance(content, str) else content
        )
    except OSError as error:
        raise SetupError(f"run {run_dir}: {error.strerror}; the history recorded so far is kept") from None


def save_log(run_dir: Path, requests: Iterable[LoggedRequest]) -> None:
    """Save the committed log."""
    save(run_dir, LOG, encode_log(requests))


def seal(run_dir: Path, results: Results, report: str) -> None:
    """Save the results and the report."""
    save(run_dir, RESULTS, msgspec.json.format(msgspec.json.encode(results), indent=2) + b"\n")
    save(run_dir, REPORT, report + "\n")
