"""The result of a nightly run or of `confirm` for a terminal. `reports` has the full forms."""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.config.paths import from_here
from splitbrain.harness.nightly.findings import FAILING, Finding, Night, SuiteCampaign
from splitbrain.harness.nightly.reports import WHY_LINES, short_story
from splitbrain.harness.record.files import PAGE
from splitbrain.harness.report.summary import LINE_CHARS
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.verdict.signature import describe

TIMELINES_SHOWN, TIMELINE_LINES = 5, 16


def lines(night: Night, *, is_verbose: bool = False) -> Iterator[str]:
    """Yield the lines that precede the verdict: the failures, the other findings, the suites and the problems."""
    failures = deciding_failures(night)
    for number, finding in enumerate(failures):
        shows_timeline = is_verbose or number < TIMELINES_SHOWN
        yield from _failure_lines(finding, shows_timeline=shows_timeline, is_verbose=is_verbose)
    yield ""

    for finding in night.findings:
        if finding in failures:
            continue
        # That an old fix still holds is no news, unless nothing but the saved failures ran.
        is_routine = finding.state == "passes" and not finding.notes and bool(night.campaigns)
        if is_routine and not is_verbose:
            continue
        yield f"{finding.name}: {finding.status_with_versions}"
        for line in finding.coverage:
            yield f"  {line}"

    for key, runs in sorted(night.accepted_runs.items()):
        yield f'"{key}" in [accept] covered {counted(runs, "run")}'
    for campaign in night.campaigns:
        yield from _suite_lines(campaign, is_verbose=is_verbose)
    yield from night.notes
    yield from night.problems
    if night.interrupted:
        yield "interrupted; these are the results so far"


def _failure_lines(finding: Finding, *, shows_timeline: bool, is_verbose: bool) -> Iterator[str]:
    """Yield the paragraph on one failure, with an empty line before it."""
    yield ""
    yield f"{finding.name}: {describe(finding.signature)}"
    yield f"  {finding.status_with_versions}"
    for note in finding.coverage:
        yield f"  {note}"
    if shows_timeline:
        for line in short_story(finding, TIMELINE_LINES):
            if line:
                yield truncate(line, LINE_CHARS)
    # A failure that was saved can be replayed from its folder, and needs no seed.
    if finding.command and (is_verbose or finding.saved is None):
        yield f"  to rerun its seed: {finding.command}"
    if finding.shrink_command:
        yield f"  it is not yet fully shrunk and measured; before you fix it, run: {finding.shrink_command}"
    if finding.run_dir is not None:
        yield f"  read more: {from_here(finding.run_dir) / PAGE}"


def deciding_failures(night: Night) -> list[Finding]:
    """Return the findings that have failed and are not accepted, the known ones last."""
    failures = [
        finding for finding in night.findings if finding.state in FAILING and finding.accepted is None
    ]
    return sorted(failures, key=lambda finding: finding.state == "known")


def _suite_lines(campaign: SuiteCampaign, *, is_verbose: bool) -> Iterator[str]:
    summary = campaign.tally.summary()
    yield f"suite {campaign.suite.name}: {summary.valid} in {counted(campaign.tally.seeds, 'new seed')}"
    yield from (f"  {line}" for line in summary.lines(is_verbose=is_verbose))
    yield from (f"  {line}" for line in (*campaign.stall_trend(), *campaign.caveats()))
    unknown = [group for group in campaign.tally.failures() if group.first.valid == "unknown"]
    for group in unknown[:WHY_LINES]:
        yield f"  no verdict in {counted(group.count, 'run')}: {truncate(group.first.reason, LINE_CHARS)}"
        yield from (f"    {truncate(line, LINE_CHARS)}" for line in group.first.further_reasons)
