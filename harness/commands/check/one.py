"""Reads and judges one history for `splitbrain check`, and prints, draws or renders its verdict."""

from __future__ import annotations

import argparse
import itertools
import json
import os
import re
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.checkers import Budget, History, HistoryError, Model, Verdict, read_history
from splitbrain.checkers.check import call_of, read_within
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history import CheckerCallError
from splitbrain.checkers.history.values import show
from splitbrain.checkers.interpret.files import piped_text_of, read_files
from splitbrain.checkers.interpret.joining import read_joined
from splitbrain.checkers.interpret.options import mapping_of
from splitbrain.checkers.judge.decision import judge, loaded
from splitbrain.checkers.judge.judgement import Judgement, lacks_real_time
from splitbrain.checkers.judge.targets import SEQUENTIAL
from splitbrain.checkers.judge.trials import Trial
from splitbrain.checkers.models.descriptions import described, states_after
from splitbrain.checkers.models.validation import terms_of
from splitbrain.checkers.plugins.code_gate import named_by
from splitbrain.checkers.plugins.own_code import is_place
from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.errors import EXIT_BAD_INPUT, EXIT_CODES, EXIT_INTERNAL, ConfigError
from splitbrain.harness.store.files import RESULTS

if TYPE_CHECKING:
    from splitbrain.checkers.formats.unpack import Place

DRAWINGS = (".svg", ".dot", ".graphml")
#: For a history with more events than this, the user is warned if the checkers' compiled extensions are missing.
_SLOW_EVENTS = 100_000
_RUN_LOG = "log.jsonl"
#: The limits of --show-order: operations for each key, and keys.
_ORDER_SHOWN, _KEYS_SHOWN = 1000, 20


class Task(msgspec.Struct, frozen=True):
    """A history to check.

    Attributes:
        path: its name in messages.
        files: the files that hold it; empty if `path` is the file.
        model, initial, expected: its row in the table of ``--expect``.
        joined: the paths that the user has joined into this history.
    """

    path: Path
    files: tuple[Place, ...] = ()
    model: str | None = None
    initial: str | None = None
    expected: str | None = None
    joined: tuple[Path, ...] = ()


class Checked(msgspec.Struct, frozen=True):
    """A history with its verdict.

    Attributes:
        why: the reason for the choice of its model or checker, if the user named none.
        order: the lines that ``--show-order`` prints.
        explanation: the lines that ``--explain`` prints.
    """

    path: Path
    history: History
    verdict: Verdict
    why: str
    wall_s: float
    order: tuple[str, ...] = ()
    model: Model | None = None
    explanation: tuple[str, ...] = ()

    @property
    def cut_short(self) -> bool:
        """Whether a pass is impossible because the file is truncated or lacks invocations. That counts as bad input."""
        lacking = self.history.truncated or lacks_real_time(self.verdict, self.history)
        return lacking and self.verdict.valid != "invalid"

    @property
    def exit_code(self) -> int:
        """The exit code of the command."""
        if self.verdict.has_disagreement:
            return EXIT_INTERNAL
        return EXIT_BAD_INPUT if self.cut_short else EXIT_CODES[self.verdict.valid]

    def to_json(self) -> dict[str, Any]:
        """Return the object that ``--json`` prints."""
        order = {"order": list(self.order)} if self.order else {}
        choice = {"choice": self.why} if self.why else {}
        return (
            self.verdict.to_json()
            | choice
            | {"file": str(self.path), "wall_seconds": round(self.wall_s, 3)}
            | order
            | ({"explanation": list(self.explanation)} if self.explanation else {})
        )


def check(args: argparse.Namespace, task: Task) -> Checked:
    """Read and judge the history of a task.

    Raises:
        ConfigError: the options do not fit each other, or the history.
        HistoryError: it cannot be read.
    """
    started_s = time.monotonic()
    try:
        budget = Budget(configurations=args.configurations, seconds=args.seconds)
        if args.mib is not None:
            budget = replace(budget, bytes_max=args.mib << 20)
    except ValueError as error:
        # Name the option instead of the field of `Budget`.
        raise ConfigError(str(error).replace("bytes_max", "mib").replace("budget ", "--", 1)) from None
    running_budget = budget.before_reading()
    requested_model = _requested_model(args, task)
    history = read_within(running_budget, lambda: _read(args, task, requested_model))
    # The budget ran out during reading, so the result is a verdict instead of a history.
    if isinstance(history, Verdict):
        return Checked(
            task.path, History((), source=str(task.path)), history, "", time.monotonic() - started_s
        )
    if len(history) > _SLOW_EVENTS and not fast.installed():
        sys.stderr.write(f"splitbrain: {fast.slowness()}\n")
    try:
        judged = _judge_task(args, task, history, requested_model, running_budget)
    except HistoryError as error:
        _explain(args, history, getattr(error, "trials", ()))
        raise
    explained = _explain(args, history, judged.trials)
    model, verdicts = judged.model, judged.verdicts
    if args.with_log:
        verdicts.append(_with_log(args, history, model, budget))
    judged = replace(judged, verdicts=_with_hints(verdicts, judged.history or history, model))
    verdict = judged.verdict(history)
    order = (
        tuple(_linearization_lines(judged.history or history, model, budget))
        if args.show_order and verdict.valid != "invalid"
        else ()
    )
    # For a user-defined model, show the events as that model saw them. Show statements as transactions.
    shown_history = (
        judged.history if judged.history is not None and (model is None or terms_of(model)) else history
    )
    return Checked(
        task.path, shown_history, verdict, judged.why, time.monotonic() - started_s, order, model, explained
    )


def with_layout_help(error: HistoryError, args: argparse.Namespace, task: Task) -> tuple[str, str]:
    """Return the message of an error and, if it refuses a layout, the table of the columns with a converter."""
    from splitbrain.checkers.formats import unpack  # noqa: PLC0415 - only for an error
    from splitbrain.checkers.interpret import layout_help  # noqa: PLC0415

    message = str(error)
    if args.convert is not None or not layout_help.is_about_layout(error):
        return message, ""
    mapping = mapping_of(args.field or ())
    piped_text = piped_text_of(error)
    if piped_text:
        return layout_help.with_help(error, piped_text, "standard input", mapping)

    files: list[Place] = list(task.files)
    for path in task.joined:
        files += sorted(path.iterdir()) if path.is_dir() else [path]
    # Of several files, take the one that the message is about.
    named = [file for file in files if str(file) in message]
    file = (named or files or [task.path])[0]
    if not file.is_file():  # a pipe cannot be read a second time
        return message, ""
    try:
        data = unpack.read_text(file, str(file)).data
    except (OSError, HistoryError):
        return message, ""
    return layout_help.with_help(error, data, str(file), mapping)


def _explain(args: argparse.Namespace, history: History, trials: Sequence[Trial]) -> tuple[str, ...]:
    """With --explain, print how the history was read, and return the lines."""
    if not getattr(args, "explain", False):
        return ()
    from splitbrain.checkers.judge.explanation import explanation  # noqa: PLC0415 - rarely needed

    tested = {trial.assumption.subject for trial in trials}
    lines = tuple(
        explanation(
            history,
            [
                *(
                    Trial(assumption, {})
                    for assumption in history.assumptions
                    if assumption.subject not in tested
                ),
                *trials,
            ],
        )
    )
    stream = sys.stderr if args.json else sys.stdout
    stream.write(f"how {one_line(history.source)} was read:\n")
    stream.writelines(f"  {one_line(line)}\n" for line in lines)
    stream.flush()
    return lines


def _requested_model(args: argparse.Namespace, task: Task) -> str | Model | None:
    """Return the model of the options or of the table of expectations; a user-defined one is loaded."""
    try:
        if args.model is not None or task.model is None:
            return loaded(args.model)
        with named_by(args.expect, allow_code=args.allow_code):
            return loaded(task.model)
    except HistoryError:
        raise
    except ValueError as error:
        raise ConfigError(str(error)) from error


def _read(args: argparse.Namespace, task: Task, model: str | Model | None) -> History:
    fields = mapping_of(args.field or (), terms_of(model))
    if task.joined:
        return read_joined(task.joined, args.format, order=args.order, fields=fields, convert=args.convert)
    if task.files:
        return read_files(task.files, args.format, order=args.order, fields=fields, convert=args.convert)
    return read_history(task.path, args.format, order=args.order, fields=fields, convert=args.convert)


def _with_hints(verdicts: Sequence[Verdict], history: History, model: Model | None) -> list[Verdict]:
    """Add notes on possible recording mistakes to the first invalid verdict."""
    invalid = next((verdict for verdict in verdicts if verdict.valid == "invalid"), None)
    if invalid is None:
        return list(verdicts)
    from splitbrain.checkers.judge.hints import hints  # noqa: PLC0415 - only for invalid histories

    keys = invalid.failing_keys if invalid.checker == "linearizable" and invalid.keys > 1 else ()
    is_of_run = bool(history.source) and Path(history.source).with_name(RESULTS).exists()
    notes = hints(history, model, keys, invalid, is_of_run=is_of_run)
    return [replace(other, notes=(*other.notes, *notes)) if other is invalid else other for other in verdicts]


def _linearization_lines(history: History, model: Model | None, budget: Budget) -> Iterator[str]:
    """Yield the lines of a linearization of each key, for ``--show-order``."""
    if model is None:
        raise ConfigError(
            "--show-order works only with a model, not with --checker; remove one of the two options"
        )
    from splitbrain.checkers.linear.explain.text import call_text  # noqa: PLC0415 - rarely needed
    from splitbrain.checkers.linear.linearization import linearizations  # noqa: PLC0415

    orders = linearizations(history, model, budget=budget)
    for key, order in itertools.islice(orders.items(), _KEYS_SHOWN):
        yield (
            (
                "one valid order of the operations ([A..B] are the history indexes of invocation and "
                "completion; B is absent if the outcome is unknown):"
            )
            if key is None
            else f"one valid order of the operations on key {show(key, 40)}:"
        )
        for operation, state in zip(order[:_ORDER_SHOWN], states_after(order, model), strict=False):
            indexes = (
                f"[{operation.invoke_index}..{'' if operation.ret is None else operation.complete_index}]"
            )
            yield f"  {indexes:<10} process {operation.process}  {call_text(described(operation, model))}{state}"
        if len(order) > _ORDER_SHOWN:
            yield f"  and {counted(len(order) - _ORDER_SHOWN, 'more operation')}"
    if len(orders) > _KEYS_SHOWN:
        yield f"the order is not shown for {counted(len(orders) - _KEYS_SHOWN, 'more key')}"
    if not orders:
        yield "no valid order of the operations was found within the time and memory limits"


def _judge_task(
    args: argparse.Namespace, task: Task, history: History, model: str | Model | None, budget: Budget
) -> Judgement:
    """Apply ``--initial`` and ``--checker``, and call the judge."""
    model_name = args.model if args.model is not None else task.model
    if args.checker not in (None, [SEQUENTIAL]) and model_name is not None:
        raise ConfigError("--checker and --model cannot both be given; give one of them")
    initial = args.initial if args.initial is not None else task.initial
    if initial is not None:
        # `is_place` is true for the FILE.py:CLASS of a user-defined model.
        if args.checker is None and is_place(model_name or history.model or ""):
            raise ConfigError(
                f"--initial applies only to built-in models; {model_name or history.model} has its own initial()"
            )
        history.initial = json_value(initial)
    try:
        calls = [call_of(text) for text in args.checker or ()]
    except CheckerCallError as error:
        raise ConfigError(f"--{error}") from None
    try:
        return judge(
            history,
            model,
            checkers=calls,
            budget=budget,
            algorithm=args.algorithm,
            allow_code=args.allow_code,
            strict=getattr(args, "strict", False),  # `splitbrain report` lacks the option
        )
    except HistoryError:
        raise
    except ValueError as error:
        raise ConfigError(str(error)) from error


def _with_log(args: argparse.Namespace, history: History, model: Model | None, budget: Budget) -> Verdict:
    """Return the verdict after the run's log of committed requests has settled the indeterminate operations."""
    from splitbrain.checkers.formats.commit_log import read_log  # noqa: PLC0415 - most have no log

    if model is None or (args.model is None and history.model is None):
        raise ConfigError("--with-log needs an explicit model; pass --model, and do not pass --checker")
    log = read_log(Path(history.source).with_name(_RUN_LOG))
    return judge(history, model, budget=budget, log=log).verdicts[0]


def json_value(text: str | None) -> Any:
    """Parse the value of ``--initial``.

    Raises:
        ConfigError: it is not JSON.
    """
    if text is None:
        return None
    try:
        return json.loads(text)
    except json.JSONDecodeError:
        raise ConfigError(
            f"--initial {text!r} is not JSON; give a number, null, or a quoted string"
        ) from None


def tell(checked: Checked, *, to_stderr: bool) -> None:
    """Print the verdict and its notes as text."""
    verdict = checked.verdict
    lines = [_marked(line, verdict.failing_index) for line in verdict.lines()]
    text = "\n".join(lines)
    if verdict.figure is not None and one_line(verdict.figure.summary) not in text:
        lines.insert(1, f"  {verdict.figure.summary}")
    notes = [note for note in (*checked.history.notes, checked.why) if note and one_line(note) not in text]
    lines = [one_line(line) for line in (*(f"note: {note}" for note in notes), *lines, *checked.order)]

    stream = sys.stderr if to_stderr else sys.stdout
    if stream.isatty() or os.environ.get("FORCE_COLOR"):
        from splitbrain.harness.commands.console import Console  # noqa: PLC0415 - rich is slow to load

        Console(stderr=to_stderr).show(*lines)
    else:
        stream.writelines(f"{line}\n" for line in lines)


def _marked(line: str, failing_index: int | None) -> str:
    """Mark the row of the impossible operation in a counterexample, as a run's timeline does."""
    is_its_row = re.match(rf" +\[{failing_index}(\.\.\d*)?\]  +process ", line)
    return f"{line}   <== violation" if is_its_row else line


def draw(path: Path, checked: Checked) -> None:
    """Draw the counterexample, where there is one.

    Raises:
        ConfigError: the file cannot be written.
    """
    if checked.verdict.figure is None:
        sys.stderr.write(f"note: there is no counterexample to draw, so {path} is not written\n")
        return
    from splitbrain.checkers.verdict import digraphs, drawing  # noqa: PLC0415 - imports networkx

    render = {".svg": drawing.svg, ".dot": digraphs.dot, ".graphml": digraphs.graphml}[path.suffix]
    try:
        path.write_text(render(checked.verdict.figure), encoding="utf-8")
    except OSError as error:
        raise ConfigError(
            f"--drawing {path} cannot be written ({error.strerror}); give another path"
        ) from None


def write_page(checked: Checked, file: Path | None) -> Path:
    """Write the HTML report, by default next to the history or else in the current directory; return its path.

    Raises:
        SetupError: the file cannot be written.
    """
    from splitbrain.harness.report import page  # noqa: PLC0415 - slow to load
    from splitbrain.harness.report.page.history_source import source_of  # noqa: PLC0415

    path = checked.path
    if file is None:
        stem = "history" if str(path) == "-" else path.stem
        file = path / "report.html" if path.is_dir() else path.with_name(f"{stem}.report.html")
        file = file if os.access(file.parent, os.W_OK) else Path(file.name)
    notes = (*checked.history.notes, checked.why)
    return page.write(source_of(path, checked.history, checked.verdict, notes, checked.model), file)
