"""The evidence that a command prints about a finished run: all of it, or for a failure what fits one screen."""

from __future__ import annotations

from splitbrain.checkers.verdict.text import one_line
from splitbrain.harness.process.workflow_commands import disarmed
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.verdict import report
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.failures import evidence_of
from splitbrain.harness.verdict.signature import Signature, by_relevance

CHECK_LINES_MAX = 7  # shown of a check that names no operation, so that its own lines are the only evidence
REMARKS_MAX = 3  # lines about other checks
EXACTNESS_LINES_MAX = 5  # about whether a second run had the same history
LINE_CHARS = 1_000  # a line may quote a server's error, and end with the remedy
MORE_NOTES = " (more in report.txt)"


def evidence(execution: Execution, *, is_verbose: bool, signature: str = "") -> list[str]:
    """Return the lines that precede the verdict. Of several failures, they show the one with this signature."""
    if (failure := execution.results.failure) is None or is_verbose:
        return full(execution, is_verbose=is_verbose)
    if signature:
        failure = next(filter(Signature.parse(signature).names, execution.results.failures or ()), failure)
    return short(execution, failure)


def full(execution: Execution, *, is_verbose: bool = True) -> list[str]:
    """Return the lines of all checks, the invalid ones first, and what the run covered."""
    results = execution.results
    checks = sorted(execution.checks, key=lambda check: check.valid != "invalid")
    return [
        *(line for check in checks for line in report.lines_in_run(check, results.verdict)),
        *report.confirmed_fault_lines(results),
        *report.coverage(results, execution.checks, is_brief=not is_verbose),
    ]


def short(execution: Execution, failure: Failure) -> list[str]:
    """Return what is wrong, the events from cause to symptom, and the first line of a few other checks."""
    deciding = next(check for check in execution.checks if check.name == failure.check)
    lines = _lines(deciding)
    if any(other.anomaly == failure.anomaly for other in deciding.other_failures):
        lines = list(evidence_of(failure))  # those of the check prove only its first failure
    # If operations prove the failure, the table shows them, so the verdict and the reason suffice here.
    head = [lines[0], f"  {failure.reason}"] if failure.operations and lines else first_and_last(lines)
    facts = execution.results.facts
    repeatability = [
        *report.exactness(facts)[:EXACTNESS_LINES_MAX],
        *filter(None, [facts.date_advice]),
    ]
    remarks = _remarks(execution, deciding)[:REMARKS_MAX]
    # The same rows as in the report, the page and `story.txt`.
    table = excerpt.read(execution.run_dir, failure)
    return [
        disarmed(truncate(one_line(part), LINE_CHARS))
        for part in (*head, *([] if table.is_trivial else table.lines()), *remarks, *repeatability)
    ]


def _lines(check: Check) -> list[str]:
    """Return the lines of a check as the screen shows them: one message, such as a traceback, may take several."""
    return [line for message in report.check_lines(check, has_timeline=True) for line in message.split("\n")]


def first_and_last(lines: list[str]) -> list[str]:
    """Shorten the lines of a check. A panic has its message at the start, and a traceback or a trace at the end."""
    half = CHECK_LINES_MAX // 2
    return lines if len(lines) <= CHECK_LINES_MAX else [*lines[:half], "  ...", *lines[-half:]]


def _remarks(execution: Execution, deciding: Check) -> list[str]:
    """Return the other bugs of the run, then hints at a mistake in the test, then the notes of checks that passed."""
    bugs = [check for check in by_relevance(execution.checks) if check.shows_bug and check is not deciding]
    # A checker of the history that passed only says so, which is no note.
    notes = [check for check in execution.checks if check.valid == "valid" and not check.has_headline]
    return [
        *(f"also {line}" for check in bugs for line in _lines(check)[:1]),
        *(f"note: {hint}" for hint in deciding.hints[:1]),
        *(_first_note(check) for check in notes if check.lines),
    ]


def _first_note(check: Check) -> str:
    """Return the first line of a check that passed. Say if it has more: another may matter more to this failure."""
    first, *others = _lines(check)
    if not others:
        return first
    return truncate(first, LINE_CHARS - len(MORE_NOTES)) + MORE_NOTES
