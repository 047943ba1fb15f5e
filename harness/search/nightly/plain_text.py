"""The result of a nightly run or of `confirm` for a terminal. `reports` has the full forms."""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.report.summary import LINE_CHARS
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.rows import Line, Row, Section
from splitbrain.harness.run.checks.signature import describe
from splitbrain.harness.search.nightly.findings import FAILING, Finding, Night, SuiteCampaign
from splitbrain.harness.search.nightly.reports import WHY_LINES, short_story
from splitbrain.harness.search.sweep import summary
from splitbrain.harness.store.files import PAGE, command

TIMELINES_SHOWN, TIMELINE_LINES = 5, 16


def sections(night: Night, *, is_verbose: bool = False) -> Iterator[Section]:
    """Yield what precedes the last rows: the failures, the other findings, the suites and the problems."""
    failures = deciding_failures(night)
    for number, finding in enumerate(failures):
        shows_timeline = is_verbose or number < TIMELINES_SHOWN
        yield _failure(finding, shows_timeline=shows_timeline, is_verbose=is_verbose)

    for finding in night.findings:
        # That an old fix still holds is no news, unless nothing but the saved failures ran.
        is_routine = finding.state == "passes" and not finding.notes and bool(night.campaigns)
        if finding not in failures and (is_verbose or not is_routine):
            yield Section([finding.name], _status(finding, is_verbose=is_verbose))

    for campaign in night.campaigns:
        yield _suite(campaign, is_verbose=is_verbose)

    notes = [
        f'"{key}" in [accept] covered {counted(runs, "run")}'
        for key, runs in sorted(night.accepted_runs.items())
    ]
    notes += [*night.notes, *night.starvation_notes(), *night.problems]
    if night.interrupted:
        notes.append("interrupted; these are the results so far")
    if notes:
        yield Section(notes)


def _status(finding: Finding, *, is_verbose: bool) -> list[Line]:
    """Return a finding's state, and what the user should know or do. `summary.md` has the evidence."""
    status = finding.status_with_versions if is_verbose else finding.brief_status
    remarks = finding.coverage if is_verbose else finding.remarks
    return [Row("status", status), *(Row("", remark) for remark in remarks)]


def _failure(finding: Finding, *, shows_timeline: bool, is_verbose: bool) -> Section:
    prose = [f"{finding.name}: {describe(finding.signature)}"]
    if shows_timeline:
        prose += [truncate(line, LINE_CHARS) for line in short_story(finding, TIMELINE_LINES) if line]
    rows = _status(finding, is_verbose=is_verbose)
    if finding.report_dir is not None:
        rows.append(Row("report", str(from_here(finding.report_dir) / PAGE)))
    # A failure that was saved can be replayed from its folder, and needs no seed.
    if finding.command and (is_verbose or finding.saved is None):
        rows.append(Row("rerun", finding.command))
    if finding.saved is not None:
        rows.append(Row("replay", command("replay", from_here(finding.saved.directory))))
    if finding.shrink_command:
        rows.append(Row("shrink", f"before your fix: {finding.shrink_command}"))
        rows.append(Row("", finding.cost_without_shrinking))
    return Section(prose, rows)


def deciding_failures(night: Night) -> list[Finding]:
    """Return the findings that have failed and are not accepted, the known ones last."""
    failures = [
        finding for finding in night.findings if finding.state in FAILING and finding.accepted is None
    ]
    return sorted(failures, key=lambda finding: finding.state == "known")


def _suite(campaign: SuiteCampaign, *, is_verbose: bool) -> Section:
    rows = summary.rows(campaign.tally, is_verbose=is_verbose)
    rows += [f"unknown: {gap}" for gap in summary.unknowns(campaign.tally)]
    rows += [*campaign.stall_trend(), *campaign.caveats()]
    unknown = [group for group in campaign.tally.failures() if group.first.valid == "unknown"]
    for group in unknown[:WHY_LINES]:
        rows.append(
            f"no verdict in {counted(group.count, 'run')}: {truncate(group.first.reason, LINE_CHARS)}"
        )
        rows += [f"  {truncate(line, LINE_CHARS)}" for line in group.first.further_reasons]
    runs = counted(campaign.tally.seeds, "new seed")
    if checks := len(campaign.tally.checklist.results):
        runs += f" and {counted(checks, 'basic check')}"
    return Section([f"suite {campaign.suite.name}: {campaign.tally.valid} in {runs}"], rows)
