"""Runs a user-defined checker: a function, or an object with a method `check`.

It is passed directly, or named by an import spec (``--checker FILE.py:CLASS``). It gets a `History`, and returns either
a `Verdict` or a list with an entry for each violation: a message, or a message and the operations that prove it.

The result is ``unknown``, never a pass, if
    1. the checker returns anything else (the message says what to return);
    2. it returns no messages, but the history has no operations;
    3. it raises an exception (the message names the line); or
    4. the run did not make its final reads, unless the checker sets `needs_final_reads = False`.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Container
from pathlib import Path
from traceback import extract_tb
from typing import Any

from splitbrain.checkers.history import CheckerCall, CheckerCallError, History, HistoryError, Op, Operation
from splitbrain.checkers.plugins.own_code import OwnCodeError, made, short
from splitbrain.checkers.verdict import Verdict

EVIDENCE_LINES = 20  # the most messages that a verdict shows
MANUAL = "docs/own-workload.md"
NO_FINAL_READS = "no-final-reads"  # the `f` of the last event of a run that did not make its final reads


class CheckerObject(CheckerCall, frozen=True):
    """A checker that a program passes as an object, rather than by name."""

    check: Callable[..., Any] | None = None


def given_checker(checker: Any) -> CheckerObject:
    """Wrap a checker object or function in a `CheckerObject`.

    Raises:
        CheckerCallError: it is a class, or cannot be called with a history.
    """
    if isinstance(checker, type):
        name = checker.__name__
        raise CheckerCallError(f"the checker {name} is a class: pass an instance, {name}()")
    name = getattr(checker, "__name__", type(checker).__name__)
    return CheckerObject(name, check=_check_of(checker, f"the checker {name}"))


def is_own(text: str) -> bool:
    """Whether the text is the import spec of a user's checker, rather than a built-in checker with options.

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
    """Load the checker that an import spec names, and return its check function.

    Raises:
        CheckerCallError: it cannot be loaded, or cannot be called with a history.
    """
    try:
        checker = made("--checker", place, MANUAL)
    except OwnCodeError as error:
        raise CheckerCallError(str(error)) from error
    return _check_of(checker, f"--checker {place}")


def _check_of(checker: Any, subject: str) -> Callable[..., Any]:
    check: Any = getattr(checker, "check", checker)
    if not callable(check):
        raise CheckerCallError(f"{subject}: it has no method check; see {MANUAL}")
    try:
        inspect.signature(check).bind_partial(None)
    except TypeError:
        raise CheckerCallError(
            f"{subject}: its check method has no history parameter; write check(self, history), see {MANUAL}"
        ) from None
    except ValueError:  # a C function without a signature
        pass
    return check  # type: ignore[no-any-return]


def run_own(call: CheckerCall, history: History) -> Verdict:
    """Run a user-defined checker on the history, and return its verdict.

    Raises:
        CheckerCallError: the checker cannot be loaded.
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
        result = check(history, **call.options)
    except HistoryError:
        raise
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        location = line_of(error, {getattr(getattr(check, "__code__", None), "co_filename", "")})
        cause = f"the checker {name} raised {type(error).__name__}: {error}{location and f' ({location})'}; fix it"
        return Verdict(valid="unknown", checker=name, cause=cause)
    return _verdict(result, name, len(history.operations))


def is_malfunction(verdict: Verdict) -> bool:
    """Whether `run_own` made this verdict because the checker raised, or returned a value of the wrong type."""
    return verdict.valid == "unknown" and (verdict.cause or "").startswith(f"the checker {verdict.checker} ")


def line_of(error: BaseException, files: Container[str]) -> str:
    """Return the innermost traceback line in one of these files, as ``line 3 of mine.py``; "" if there is none."""
    lines = [frame for frame in extract_tb(error.__traceback__) if frame.filename in files]
    return f"line {lines[-1].lineno} of {Path(lines[-1].filename).name}" if lines else ""


def _is_violation(entry: Any) -> bool:
    match entry:
        case str():
            return True
        case [str(), [*operations]]:
            return all(isinstance(one, Operation | Op) for one in operations)
    return False


def _index_of(operation: Operation | Op) -> int:
    return operation.index if isinstance(operation, Op) else operation.invoke_index


def _verdict(answer: Any, name: str, operations: int) -> Verdict:
    if isinstance(answer, Verdict):
        return answer
    if not isinstance(answer, list | tuple) or not all(map(_is_violation, answer)):
        cause = (
            f"the checker {name} returned {type(answer).__name__}; return a splitbrain.Verdict, or a list of "
            "messages, one for each violation"
        )
        return Verdict(valid="unknown", checker=name, cause=cause)
    if answer:
        messages = [entry if isinstance(entry, str) else entry[0] for entry in answer[:EVIDENCE_LINES]]
        proof = () if isinstance(answer[0], str) else tuple(map(_index_of, answer[0][1]))
        more = [f"and {len(answer) - EVIDENCE_LINES} more"] * (len(answer) > EVIDENCE_LINES)
        return Verdict(
            valid="invalid",
            checker=name,
            operations=operations,
            evidence=(*messages, *more),
            proof=proof,
            reason=messages[0],
        )
    if not operations:
        return Verdict(valid="unknown", checker=name, cause="the history has no operations")
    return Verdict(valid="valid", checker=name, operations=operations)
