"""`splitbrain replay`: run a stored run, a saved failure or a plan again.

A deterministic run is compared with its recorded history. A failure on real nodes is tried until it shows. So is a
saved failure that no longer fails as it stands, with nearby timings and fresh seeds (`harness.nightly.trials`).
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace
from rich.markup import escape

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.text import one_line
from splitbrain.harness import plan as plans
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.commands.run import print_summary, run_with_progress
from splitbrain.harness.console import Console
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, JSON_VALID, ConfigError, Valid
from splitbrain.harness.nightly import corpus, trials
from splitbrain.harness.nightly.corpus import Failure, Saved
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.performed import performed
from splitbrain.harness.record import files, store, version
from splitbrain.harness.record.older import same_values
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.subjects import run_task, single_run, subject_of
from splitbrain.harness.subjects.base import CRASH_SIGNATURE, Result
from splitbrain.harness.subjects.cluster import summarize
from splitbrain.harness.verdict import report, stored

#: They show a bug of one run in ten 99 times in 100 on real nodes, and one of 2 % as surely in the simulator.
TRIES_REAL, TRIES_SIMULATED = 44, 228
TRIES_MAX = 100_000
UNKNOWN_IN_A_ROW_MAX = 5  # without --tries


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    add = parser.add_argument
    add(
        "run_dir",
        type=Path,
        metavar="FOLDER",
        help="a run directory, the folder of a saved failure, or a plan file",
    )
    add(
        "--tries", type=int, metavar="N",
        help=f"run it N times, and count the reproductions (default: until a failure shows, at most {TRIES_REAL} times "
        "on real nodes)",
    )  # fmt: skip
    add(
        "--store", metavar="DIR",
        help="where the new run is stored (default: next to the original run, or the store named in the plan)",
    )  # fmt: skip
    add("--json", action="store_true", help="one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Replay and compare; the exit code is the verdict's, or 255 for nondeterminism within one version."""
    source: Path = unpack.stored(args.run_dir)
    if not source.exists():
        raise ConfigError(f"run {source}: no such directory; give the directory of a stored run, or a plan")
    if args.tries is not None and not 1 <= args.tries <= TRIES_MAX:
        raise ConfigError(f"tries is {args.tries}; give a number from 1 to {TRIES_MAX}")
    is_run = source.is_dir() and not (source / files.FAILURE).exists()
    plan, saved = _read_source(source, is_run=is_run)
    plan = single_run.prepare(plan)
    recorded = _read(source / store.HISTORY) if is_run else None
    recorded_by = version.of_run(source) if is_run else None  # now: the new run moves the link `latest`
    beside = source.resolve().parent if is_run else Path(plan.config.store)
    console = Console(stderr=args.json)
    console.print(
        f"[bold]seed {plan.seed}[/]: replaying {escape(one_line(str(source)))}",
        highlight=False,
        soft_wrap=True,
    )
    replay = _Replay(plan, saved, Path(args.store) if args.store else beside, console)
    execution = replay.run(
        args.tries or _default_tries(plan, saved, is_run=is_run), stops_early=args.tries is None
    )
    print_summary(execution, console)
    identical = (
        None
        if recorded is None
        else _compare(plan, recorded, _read(execution.run_dir / store.HISTORY), console)
    )
    is_same_version = recorded_by == version.current()
    if is_run and not is_same_version:
        console.print(_other_version(recorded_by), highlight=False, markup=False, soft_wrap=True)
    if saved is not None or args.tries is not None:
        console.print(f"replay: {replay.conclusion()}", highlight=False, markup=False, soft_wrap=True)
    if args.json:
        summary = {name: execution.result[name] for name in report.SUMMARY_FIELDS}
        summary |= {"identical": identical, "same_version": is_same_version if is_run else None}
        summary |= {"valid": JSON_VALID[replay.valid], "tries": replay.tries, "reproduced": replay.reproduced}
        sys.stdout.write(json.dumps(summary) + "\n")
    # A scenario is the user's code, which may have changed since.
    if identical is False and plan.config.repeats_itself and is_same_version and not plan.config.scenario:
        return EXIT_INTERNAL
    return EXIT_CODES[replay.valid]


def _read_source(source: Path, *, is_run: bool) -> tuple[Plan, Saved | None]:
    """Return the plan, and the failure that the replay looks for if one was recorded."""
    if not is_run:
        folder = source if source.is_dir() else source.parent
        if not (folder / files.FAILURE).exists():
            return plans.read(source), None
        saved = corpus.read(folder)
        plan = saved.plan if source.is_dir() else plans.read(source)
        if not source.is_dir() and plan.config.repeats_itself:  # that very plan was asked for
            return plan, None
        return replace(plan, is_replay=plan.config.cluster != "sim"), saved
    plan = performed(plans.read(source / store.PLAN), source / store.RESULTS)
    with contextlib.suppress(OSError, ValueError, KeyError):  # the run was killed
        signature = stored.signature_of(source)
        if (
            signature.startswith(CRASH_SIGNATURE)
            or json.loads((source / store.RESULTS).read_bytes())["valid"] is False
        ):
            failure = Failure(suite="", signature=signature, since="", found_by="", version=corpus.VERSION)
            return plan, Saved(source, failure, plan)
    return plan, None


def _default_tries(plan: Plan, saved: Saved | None, *, is_run: bool) -> int:
    if saved is None or (is_run and plan.config.repeats_itself):
        return 1
    return TRIES_SIMULATED if plan.config.repeats_itself else TRIES_REAL


@dataclass(slots=True)
class _Replay:
    """The tries of one replay.

    Attributes:
        saved: the failure to look for; with None any failure counts.
        clean: tries that are evidence that it does not fail.
        shown: the run to show, with its rank: a reproduction, else another failure, else an unknown run, else the last.
    """

    plan: Plan
    saved: Saved | None
    directory: Path
    console: Console
    tries: int = 0
    reproduced: int = 0
    clean: int = 0
    shown: tuple[int, Execution] | None = None
    is_interrupted: bool = False

    def run(self, tries_max: int, *, stops_early: bool) -> Execution:
        """Make the tries, and return the run to show. Other runs are kept only if they failed."""
        unknown_in_a_row = 0
        while self.tries < tries_max:
            self.tries += 1
            result = self._try()
            is_clean = trials.is_clean(result, self.saved.failure.check if self.saved is not None else "")
            self.clean += is_clean
            self.reproduced += self._is_reproduction(result)
            unknown_in_a_row = 0 if is_clean or result.is_failure else unknown_in_a_row + 1
            if tries_max > 1 and not self.plan.config.repeats_itself:
                outcome = f"{result.valid}{f', {one_line(result.signature)}' if result.signature else ''}"
                self.console.print(
                    f"try {self.tries} of {tries_max}: {outcome}",
                    highlight=False,
                    markup=False,
                    soft_wrap=True,
                )
            is_hopeless = unknown_in_a_row >= UNKNOWN_IN_A_ROW_MAX and not self.plan.config.repeats_itself
            if self.is_interrupted or (stops_early and (self.reproduced or is_hopeless)):
                break
        assert self.shown is not None, "there is at least one try"
        return self.shown[1]

    def _try(self) -> Result:
        plan = self.plan
        is_exact_enough = not plan.config.repeats_itself or self.reproduced == self.tries - 1
        if self.saved is not None and not is_exact_enough:
            later = trials.exact_tasks(self.saved)[1:]
            task = later[0] if later and self.tries == 2 else trials.trial_task(self.saved, self.tries)
            result = run_task(replace(task, keep=False))
            if self.shown is not None and self._rank(result) <= max(self.shown[0], 1):
                return result  # no failure, or one like it is stored already
            plan = subject_of(task.config).draw(task)
        with new_run(self.directory, plan) as run_dir:
            execution = run_with_progress(plan, run_dir, self.console)
        result = summarize(execution)
        self.is_interrupted = execution.result["interrupted"]
        self._choose_shown(execution, result)
        return result

    def _rank(self, result: Result) -> int:
        if self._is_reproduction(result):
            return 3
        return 2 if result.is_failure else int(result.valid == "unknown")

    def _choose_shown(self, execution: Execution, result: Result) -> None:
        rank = self._rank(result)
        if self.shown is None:
            self.shown = rank, execution
            return
        is_better = rank >= self.shown[0]
        self.shown, (other_rank, other) = (
            ((rank, execution), self.shown) if is_better else (self.shown, (rank, execution))
        )
        if other_rank < 2:
            store.discard(other.run_dir)
            store.link_newest(self.directory, self.shown[1].run_dir.name)

    def _is_reproduction(self, result: Result) -> bool:
        return (
            result.is_failure if self.saved is None else self.saved.failure.signature_in(result) is not None
        )

    @property
    def valid(self) -> Valid:
        """The verdict of the run that is shown. A shrunk run counts as valid if the check that had failed passes."""
        assert self.shown is not None, "after `run`"
        verdict = report.exit_verdict(self.shown[1].result)
        is_saved = self.saved is not None and bool(self.saved.failure.suite)
        return "valid" if verdict == "unknown" and is_saved and self.clean == self.tries else verdict

    def conclusion(self) -> str:
        """Return the last line."""
        if self.reproduced:
            return f"reproduced {self.reproduced} of {self.tries}"
        others = self.tries - self.clean
        return f"not reproduced (0 of {self.tries})" + (
            f"; {others} were unknown or failed otherwise" if others else ""
        )


def _other_version(recorded_by: version.Version | None) -> str:
    which = "an older one, which stored no version" if recorded_by is None else str(recorded_by)
    return (
        f"replay: another version of splitbrain recorded this run: {which}; this is {version.current()}. "
        "The history can differ, and the exit code is that of today's verdict"
    )


def _compare(plan: Plan, recorded: bytes, replayed: bytes, console: Console) -> bool:
    """Say whether the history came out the same; a real cluster repeats the plan, not the history."""
    is_same = recorded == replayed
    identical = is_same or same_values(recorded, replayed)
    if identical:
        sentence = f"the history is {'byte for byte ' if is_same else ''}the same"
    elif plan.config.repeats_itself:
        sentence = difference(recorded, replayed)
    else:
        sentence = "the plan was repeated; timing varies on real nodes, so the history differs"
    console.print(f"replay: {sentence}", highlight=False, markup=False, soft_wrap=True)
    return identical


def _read(path: Path) -> bytes:
    try:
        return unpack.read_text(path, f"history {path}").data
    except OSError as error:
        raise ConfigError(f"history {path}: {error.strerror}; give the directory of a stored run") from None


def difference(recorded: bytes, replayed: bytes) -> str:
    r"""Where two histories part, in a sentence that quotes both lines; an older way to write a line is no difference.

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
            f"the recorded history has only the first {len(old)} of {len(new)} lines: that run was cut short; "
            "what it has is the same"
        )
    return "the histories differ in their last bytes"


def _quote(line: bytes) -> str:
    return line[:200].decode(errors="replace")
