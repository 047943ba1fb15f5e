"""Runs a user-defined checker: a function, or an object with a method `check`.

It is passed directly, or named by an import spec (``--checker FILE.py:CLASS``). It gets a `History`, and returns either
a `Verdict` or a list with an entry for each violation: a message, or a message and the operations that prove it.

The result is ``unknown``, never a pass, if
    1. the checker returns anything else (the message says what to return);
    2. it returns no messages, but the history has no operations;
    3. it raises an exception (the message names the line); or
    4. the test run did not make its *final reads* (the reads at its end, after the system had time to recover), unless
       the checker sets `needs_final_reads = False`.

In names, an *own* checker is a user-defined one, and a *place* is an import spec. A `CheckerCall` is the name of a
checker together with its options.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Container
from dataclasses import replace
from pathlib import Path
from traceback import extract_tb
from typing import Any

from splitbrain.checkers.history import CheckerCall, CheckerCallError, History, HistoryError, Op, Operation
from splitbrain.checkers.plugins.own_code import OwnCodeError, made, short
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.tracebacks import traceback_of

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
    module_or_file, colon, name = text.rpartition(":")
    return (
        bool(colon)
        and name.isidentifier()
        and (module_or_file.endswith(".py") or module_or_file.replace(".", "").isidentifier())
    )


def check_at(place: str) -> Callable[..., Any]:
    """Load the checker that an import spec names, and return its check function.

    Raises:
        CheckerCallError: it cannot be loaded, or cannot be called with a history.
    """
    try:
        checker = made("--checker", place, MANUAL)  # imports it, and instantiates it if it is a class
    except OwnCodeError as error:
        raise CheckerCallError(str(error)) from error
    return _check_of(checker, f"--checker {place}")


def _check_of(checker: Any, subject: str) -> Callable[..., Any]:
    """Return the checker's check function, after validating it. `subject` names the checker in error messages."""
    check: Any = getattr(checker, "check", checker)
    if not callable(check):
        raise CheckerCallError(f"{subject}: it has no method check; see {MANUAL}")
    try:
        inspect.signature(check).bind_partial(None)  # can it take a positional argument?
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
    # The harness marks such a run with a last event, whose process is a name rather than a client's number.
    lacks_final_reads = any(
        op.f == NO_FINAL_READS and not isinstance(op.process, int) for op in history.lines[-1:]
    )
    checker = getattr(check, "__self__", check)  # the object of a bound method, or else the function itself
    if lacks_final_reads and getattr(checker, "needs_final_reads", True):
        cause = (
            f"the run did not complete its final reads; if {name} can decide without them, set its "
            "needs_final_reads = False"
        )
        return Verdict(valid="unknown", code="nothing-to-check", checker=name, cause=cause)
    try:
        result = check(history, **call.options)
    except HistoryError:
        raise
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        checker_file = getattr(getattr(check, "__code__", None), "co_filename", "")
        location = line_of(error, {checker_file})
        cause = f"the checker {name} raised {type(error).__name__}: {error}{location and f' ({location})'}; fix it"
        traceback = traceback_of(error)
        return Verdict(valid="unknown", code="checker-error", checker=name, cause=cause, evidence=traceback)
    return _verdict(result, name, len(history.operations))


def is_malfunction(verdict: Verdict) -> bool:
    """Whether the verdict is unknown because a user's checker or model raised, or returned an impossible value."""
    if verdict.valid != "unknown" or not verdict.cause:
        return False
    # That is the wording of a `ModelError`.
    if verdict.code == "checker-error" and f"of the model {verdict.model} " in verdict.cause:
        return True
    return verdict.cause.startswith(f"the checker {verdict.checker} ")


def line_of(error: BaseException, files: Container[str]) -> str:
    """Return the innermost traceback line in one of these files, as ``line 3 of mine.py``; "" if there is none."""
    frames = [frame for frame in extract_tb(error.__traceback__) if frame.filename in files]
    return f"line {frames[-1].lineno} of {Path(frames[-1].filename).name}" if frames else ""


def _is_violation(entry: Any) -> bool:
    """Whether an entry of a checker's result is a message, or a pair of a message and a list of operations."""
    match entry:
        case str():
            return True
        case [str(), [*operations]]:
            return all(isinstance(operation, Operation | Op) for operation in operations)
    return False


def _index_of(operation: Operation | Op) -> int:
    return operation.index if isinstance(operation, Op) else operation.invoke_index


def _verdict(result: Any, name: str, operations: int) -> Verdict:
    """Convert what a checker returned into a verdict."""
    if isinstance(result, Verdict):
        # Without evidence, the headline is the failure's signature, which must not change.
        has_default_name = result.checker == "linearizable" and not result.model and result.evidence
        return (
            replace(result, checker=name, operations=result.operations or operations)
            if has_default_name
            else result
        )
    if not isinstance(result, list | tuple) or not all(map(_is_violation, result)):
        cause = (
            f"the checker {name} returned {type(result).__name__}; return a splitbrain.Verdict, or a list of "
            "messages, one for each violation; a message may be paired with a list of the history's operations"
        )
        return Verdict(valid="unknown", code="checker-error", checker=name, cause=cause)
    if result:
        messages = [entry if isinstance(entry, str) else entry[0] for entry in result[:EVIDENCE_LINES]]
        # The verdict's proof is the operations of the first violation, if the checker gave any.
        proof = () if isinstance(result[0], str) else tuple(map(_index_of, result[0][1]))
        hidden_count = len(result) - EVIDENCE_LINES
        more = [f"and {hidden_count} more"] if hidden_count > 0 else []
        return Verdict(
            valid="invalid",
            checker=name,
            operations=operations,
            evidence=(*messages, *more),
            proof=proof,
            reason=messages[0],
        )
    if not operations:
        return Verdict(
            valid="unknown", code="nothing-to-check", checker=name, cause="the history has no operations"
        )
    return Verdict(valid="valid", checker=name, operations=operations)
