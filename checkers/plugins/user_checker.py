"""A user's own checker: an object with a method `check`, or a function; or its place, ``--checker FILE.py:CLASS``.

It is given a `History`, and answers with a `Verdict`, or simply with sentences: one for each thing that is wrong.

Rules of this module
    1. What it answers otherwise is no verdict: the result is ``unknown``, and says what to return.
    2. Nothing that was checked is never a pass.
    3. What it raises is its author's to mend: the result is ``unknown``, and names the line.
    4. If a run did not make its final reads, the result is ``unknown``, unless the checker sets
       `needs_final_reads = False`.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Container
from pathlib import Path
from traceback import extract_tb
from typing import Any

from splitbrain.checkers.history import CheckerCall, CheckerCallError, History, HistoryError
from splitbrain.checkers.plugins.own_code import OwnCodeError, made, short
from splitbrain.checkers.verdict import Verdict

EVIDENCE_LINES = 20
MANUAL = "docs/own-workload.md"
NO_FINAL_READS = "no-final-reads"  # the `f` of the last line in the history of such a run


class CheckerObject(CheckerCall, frozen=True):
    """A checker that a program gives as an object, and not by name."""

    check: Callable[..., Any] | None = None


def given_checker(checker: Any) -> CheckerObject:
    """The call of that object or function.

    Raises:
        CheckerCallError: it is none that checks.
    """
    if isinstance(checker, type):
        name = checker.__name__
        raise CheckerCallError(f"the checker {name} is a class: pass an instance, {name}()")
    name = getattr(checker, "__name__", type(checker).__name__)
    return CheckerObject(name, check=_check_of(checker, f"the checker {name}"))


def is_own(text: str) -> bool:
    """Whether that is the place of a checker, rather than one of ours with options.

    >>> is_own("mine.py:Check"), is_own("package.mine:Check"), is_own("list-append:model=serializable"), is_own("set")
    (True, True, False, False)
    """
    where, colon, name = text.rpartition(":")
    return (
        bool(colon)
        and name.isidentifier()
        and (where.endswith(".py") or where.replace(".", "").isidentifier())
    )


def check_at(place: str) -> Callable[..., Any]:
    """The function that checks.

    Raises:
        CheckerCallError: there is nothing like that.
    """
    try:
        checker = made("--checker", place, MANUAL)
    except OwnCodeError as error:
        raise CheckerCallError(str(error)) from error
    return _check_of(checker, f"--checker {place}")


def _check_of(checker: Any, what: str) -> Callable[..., Any]:
    check: Any = getattr(checker, "check", checker)
    if not callable(check):
        raise CheckerCallError(f"{what}: it has no method check; see {MANUAL}")
    try:
        inspect.signature(check).bind_partial(None)
    except TypeError:
        raise CheckerCallError(
            f"{what}: its check method has no history parameter; write check(self, history), see {MANUAL}"
        ) from None
    except ValueError:  # a function in C, which does not say what it takes
        pass
    return check  # type: ignore[no-any-return]


def run_own(call: CheckerCall, history: History) -> Verdict:
    """What it says of the history.

    Raises:
        CheckerCallError: there is nothing like that.
        HistoryError: the history is malformed.
    """
    name = short(call.name)
    check = call.check if isinstance(call, CheckerObject) and call.check else check_at(call.name)
    lacks_reads = any(op.f == NO_FINAL_READS and not isinstance(op.process, int) for op in history.lines[-1:])
    if lacks_reads and getattr(getattr(check, "__self__", check), "needs_final_reads", True):
        cause = (
            f"the run did not complete its final reads; if {name} can decide without them, set its "
            "needs_final_reads = False"
        )
        return Verdict(valid="unknown", checker=name, cause=cause)
    try:
        answer = check(history, **call.options)
    except HistoryError:
        raise
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        place = line_of(error, {getattr(getattr(check, "__code__", None), "co_filename", "")})
        cause = f"the checker {name} raised {type(error).__name__}: {error}{place and f' ({place})'}; fix it"
        return Verdict(valid="unknown", checker=name, cause=cause)
    return _verdict(answer, name, len(history.operations))


def is_malfunction(verdict: Verdict) -> bool:
    """Return whether `run_own` made this verdict for a checker that raised, or returned something else."""
    return verdict.valid == "unknown" and (verdict.cause or "").startswith(f"the checker {verdict.checker} ")


def line_of(error: BaseException, files: Container[str]) -> str:
    """The last line in one of these files that the error came through, as ``line 3 of mine.py``; "" for none."""
    lines = [frame for frame in extract_tb(error.__traceback__) if frame.filename in files]
    return f"line {lines[-1].lineno} of {Path(lines[-1].filename).name}" if lines else ""


def _verdict(answer: Any, name: str, operations: int) -> Verdict:
    if isinstance(answer, Verdict):
        return answer
    if not isinstance(answer, list | tuple) or not all(isinstance(line, str) for line in answer):
        cause = (
            f"the checker {name} returned {type(answer).__name__}; return a splitbrain.Verdict, or a list of "
            "messages, one for each violation"
        )
        return Verdict(valid="unknown", checker=name, cause=cause)
    if answer:
        more = [f"and {len(answer) - EVIDENCE_LINES} more"] * (len(answer) > EVIDENCE_LINES)
        return Verdict(
            valid="invalid", checker=name, operations=operations, evidence=(*answer[:EVIDENCE_LINES], *more)
        )
    if not operations:
        return Verdict(valid="unknown", checker=name, cause="the history has no operations")
    return Verdict(valid="valid", checker=name, operations=operations)
