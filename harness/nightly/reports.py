"""What came of a night, for those who look: a page of Markdown, JUnit for CI, JSON for programs.

    nightly/
        summary.md       the verdict, the findings with their stories, the suites; a CI job's page shows it
        junit.xml        one test case a finding and a suite; an unknown one is an error, never skipped
        nightly.json     the same as values
        nights/          nightly.json of each night, for `splitbrain serve` to tell how things went over time
        runs/            run directories of failures

Rules of this module
    1. Texts of users and of systems stay text: in Markdown they stand in code blocks and spans, in XML without the
       characters that it does not have. Control characters are escaped in both.
    2. The verdict comes first, then what to do about it.
    3. The page of a job on GitHub refuses more than 1 MiB, and what a database says may be long. So lines are cut, and
       where there is no room for a story the name of its failure stands alone.
    4. Files are replaced whole. A night that goes on has reports too, which say so.
    5. No report says "valid" unless this night is: where the disk has no room for a true report, there is none.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec

from splitbrain.checkers.verdict.text import one_line, printable, shell_command
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.config.paths import from_here
from splitbrain.harness.errors import JSON_VALID, SetupError, Valid
from splitbrain.harness.nightly.findings import FAILING, Finding, Night, SuiteCampaign
from splitbrain.harness.record.files import PAGE, STORY, write_whole
from splitbrain.harness.verdict.signature import describe

SUMMARY, JUNIT, VALUES, NIGHTS = "summary.md", "junit.xml", "nightly.json", "nights"
NIGHTS_MAX = 1_000
STORY_LINES = 30
WHY_LINES = 20
LINE_CHARS = 300
LISTED_MAX = 200  # findings of one state
PAGE_BYTES = 700_000  # of stories
_HEADLINES: dict[Valid, str] = {"valid": "Valid", "invalid": "Failures", "unknown": "No verdict"}
_STATES = {
    "new": "New failures", "back": "Fixed before, failing again", "known": "Known failures that still fail",
    "not-reproduced": "Not reproduced, but not yet shown to be fixed",
    "unclear": "Saved failures without a verdict", "fixed": "Fixed since the last nightly run",
    "passes": "Fixed earlier, and still passing",
}  # fmt: skip
_NO_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def write(night: Night, folder: Path) -> None:
    """All reports.

    Raises:
        SetupError: the folder cannot be written.
    """
    values = msgspec.json.format(msgspec.json.encode(to_json(night)), indent=2) + b"\n"
    name = f"{re.sub('[^0-9T]', '', night.started.partition('+')[0])}-seed{night.seed}.json"
    texts = {
        SUMMARY: markdown(night).encode("utf-8", "replace"),
        JUNIT: junit(night),
        VALUES: values,
        f"{NIGHTS}/{name}": values,
    }
    try:
        (folder / NIGHTS).mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            write_whole(folder / name, text)
        for old in sorted((folder / NIGHTS).glob("*.json"))[:-NIGHTS_MAX]:
            old.unlink(missing_ok=True)
    except OSError as error:
        for name in texts if night.ended and night.valid != "invalid" else ():  # rule 5
            with contextlib.suppress(OSError):
                (folder / name).unlink()
        raise unwritable(folder, error) from None


def prepare(folder: Path) -> None:
    """Remove the previous night's reports, whose record stays in `nights/`, and make the folder of runs.

    Raises:
        SetupError: the folder cannot be written.
    """
    try:
        for name in (SUMMARY, JUNIT, VALUES):
            (folder / name).unlink(missing_ok=True)
        (folder / "runs").mkdir(exist_ok=True)
    except OSError as error:
        raise unwritable(folder, error) from None


def unwritable(folder: Path, error: OSError) -> SetupError:
    """What to say where there can be no reports."""
    return SetupError(
        f"artifacts {folder}: cannot be written ({error.strerror}); free some space, or name another folder in "
        "the settings"
    )


# -- Markdown ----------------------------------------------------------------------------------------------------


def markdown(night: Night) -> str:
    """The page."""
    lines = [f"# {_HEADLINES[night.valid]}: nightly run of {night.day}", "", _headline(night), ""]
    if night.interrupted:
        lines += ["The nightly run was interrupted. Its findings so far are below.", ""]
    elif not night.ended:
        lines += ["The nightly run has not finished: it is still running, or was killed.", ""]
    for problem in night.problems:
        lines += [*_fenced([problem]), ""]
    lines += [line for note in night.notes for line in (note, "")]
    room = PAGE_BYTES
    for state, title in _STATES.items():
        found = [one for one in night.findings if one.state == state]
        if not found:
            continue
        lines += [f"## {title}", ""]
        for finding in found[:LISTED_MAX]:
            told = [f"- {_code(finding.name)}, found on {_plain(finding.since)}: {_status(finding)}"]
            if finding.valid != "valid" and room > 0:
                told = _told(finding)
            room -= sum(len(line.encode("utf-8", "replace")) for line in told)
            lines += told
        if len(found) > LISTED_MAX:
            lines.append(f"- and {len(found) - LISTED_MAX} more")
        lines.append("")
    lines += [
        "## Suites",
        "",
        "| suite | verdict of new seeds | runs | operations | faults | minutes |",
        "|---|---|---:|---:|---:|---:|",
    ]
    lines += [_row(campaign) for campaign in night.campaigns]
    if any(finding.accepted is not None for finding in night.findings):
        lines += ["", "Failures that the configuration lists under `[accept]` do not affect these verdicts."]
    lines += ["", *(line for campaign in night.campaigns for line in _coverage(campaign))]
    lines += [line for campaign in night.campaigns for line in _unclear(campaign)]
    again = shell_command("splitbrain", "nightly", *night.arguments, "--seed", str(night.seed))
    commit = f" The tested commit is {_code(night.commit)}." if night.commit else ""
    lines.append(f"{_code(again)} runs the same seeds again.{commit}")
    return "\n".join(lines) + "\n"


def _headline(night: Night) -> str:
    states = [finding.state for finding in night.findings]
    words = {
        "new": "new",
        "back": "failing again",
        "known": "known",
        "not-reproduced": "known but not reproduced this time",
        "fixed": "fixed",
    }
    counts = [f"{states.count(state)} {word}" for state, word in words.items() if state in states]
    if accepted := sum(one.accepted is not None and one.state in FAILING for one in night.findings):
        counts.append(f"{accepted} of them accepted")
    runs = sum(campaign.tally.seeds for campaign in night.campaigns)
    found = f"Failures: {', '.join(counts)}." if counts else "No failure."
    return f"{found} Tested {counted(runs, 'new random seed')}; the nightly run took {night.seconds:.0f} s."


def _told(finding: Finding) -> list[str]:
    """A finding with its story, and what to do next."""
    numbers = ", where # is any number" if "#" in finding.signature else ""
    found = f"First found on {_plain(finding.since)}, in suite {_code(finding.suite)}."
    if finding.count:
        found += f" This nightly run hit it {counted(finding.count, 'time')}, including replays."
    lines = [
        f"### {_code(finding.name)}",
        "",
        found,
        "",
        f"Failure: {_plain(describe(finding.signature))}. Status: {_status(finding)}.",
        f"Failures of this kind have the signature {_code(finding.signature)}{numbers}.",
    ]
    lines += ["", *_fenced(story)] if (story := _story(finding)) else []
    lines += [part for command, does in _next(finding) for part in ("", f"{_code(command)} {does}")]
    return [*lines, ""]


def _status(finding: Finding) -> str:
    return _plain(f"{finding.status} ({finding.versions})" if finding.versions else finding.status)


def _story(finding: Finding) -> list[str]:
    """Return tonight's timeline, or else what tonight's checks reported."""
    return in_short(finding.story.splitlines()) if finding.story else list(finding.why[:WHY_LINES])


def _next(finding: Finding) -> Iterator[tuple[str, str]]:
    """What to type or open, and what it does."""
    if finding.saved is not None:
        yield (
            shell_command("splitbrain", "replay", str(from_here(finding.saved.directory))),
            "replays the failure.",
        )
    if finding.command:
        yield finding.command, "reruns the seed that found the failure, and needs no saved files."
    if finding.run_dir is not None:
        yield str(from_here(finding.run_dir) / PAGE), "shows the failure in a browser."


def in_short(story: Sequence[str]) -> list[str]:
    """Return the start of a timeline, which goes from cause to symptom, and its end, which has the explanation."""
    if len(story) <= STORY_LINES:
        return list(story)
    head = STORY_LINES * 3 // 5
    return [
        *story[:head],
        "...",
        *story[head + 2 - STORY_LINES :],
        f"(an excerpt; {STORY} has all {len(story)} lines)",
    ]


def _fenced(texts: Sequence[str]) -> list[str]:
    """A block that no line of it can end."""
    lines = [printable(_cut(line)) for text in texts for line in text.splitlines() or [""]]
    longest = max((len(ticks) for line in lines for ticks in re.findall("`+", line)), default=0)
    fence = "`" * max(3, longest + 1)
    return [f"{fence}text", *lines, fence]


def _cut(line: str) -> str:
    return (
        line
        if len(line) <= LINE_CHARS
        else f"{line[:LINE_CHARS]}... ({len(line) - LINE_CHARS} more characters)"
    )


def _code(text: str) -> str:
    """Make a code span that the text cannot end."""
    ticks = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    space = " " if "`" in text else ""
    return f"{ticks}{space}{one_line(text)}{space}{ticks}"


def _plain(text: str) -> str:
    """Escape the characters that begin markup inside a line."""
    return re.sub(r"[\\`*_\[\]<>&~|#]", r"\\\g<0>", one_line(text))


def _row(campaign: SuiteCampaign) -> str:
    tally = campaign.tally
    counts = f"{tally.seeds} | {tally.ops} | {tally.faults} | {tally.wall_seconds / 60:.1f}"
    return f"| `{campaign.suite.name}` | {campaign.tally.valid} | {counts} |"


def _coverage(campaign: SuiteCampaign) -> list[str]:
    lines = campaign.tally.coverage()
    return [f"`{campaign.suite.name}`: {_plain('; '.join(lines))}", ""] if lines else []


def _unclear(campaign: SuiteCampaign) -> Iterator[str]:
    reasons = dict(campaign.unclear)
    if campaign.without_evidence:
        reasons = {campaign.without_evidence: 0, **reasons}
    if reasons:
        shown = [
            f"{why}{f' ({count} runs)' if count > 1 else ''}"
            for why, count in list(reasons.items())[:WHY_LINES]
        ]
        yield from (f"Some runs of suite `{campaign.suite.name}` have no verdict:", "", *_fenced(shown), "")


# -- JUnit -------------------------------------------------------------------------------------------------------


def junit(night: Night) -> bytes:
    """One suite a suite, with a case for its fresh seeds and one for each finding."""
    root = ET.Element("testsuites", name="splitbrain nightly", time=f"{night.seconds:.3f}")
    for campaign in night.campaigns:
        mine = [finding for finding in night.findings if finding.suite == campaign.suite.name]
        suite = ET.SubElement(root, "testsuite", name=campaign.suite.name)
        seeds = _case(suite, campaign.suite.name, "fresh seeds", campaign.tally.wall_seconds)
        if campaign.without_evidence or campaign.unclear:  # whatever else was found
            why = campaign.without_evidence or "runs without a verdict"
            _say(seeds, "error", why, [why, *list(campaign.unclear)[:WHY_LINES]])
        for finding in mine:
            case = _case(suite, campaign.suite.name, finding.name, finding.seconds)
            if finding.valid != "valid":
                kind = "failure" if finding.valid == "invalid" else "error"
                told = [
                    finding.status,
                    *_story(finding),
                    "",
                    *(f"{command}  {does}" for command, does in _next(finding)),
                ]
                _say(case, kind, finding.signature if finding.state in FAILING else finding.status, told)
            elif finding.accepted is not None and finding.state not in ("fixed", "passes"):
                _say(case, "skipped", finding.status, ())
        _count(suite)
    problems = list(night.problems)
    if night.interrupted or not night.ended:
        problems.append(
            "the nightly run was interrupted" if night.interrupted else "the nightly run has not finished"
        )
    if problems:
        suite = ET.SubElement(root, "testsuite", name="nightly")
        for problem in problems:
            _say(_case(suite, "nightly", "settings and failures", 0.0), "error", problem, ())
        _count(suite)
    _count(root)
    text: bytes = ET.tostring(root, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _case(suite: ET.Element, of: str, name: str, seconds: float) -> ET.Element:
    return ET.SubElement(suite, "testcase", classname=of, name=_xml(name), time=f"{seconds:.3f}")


def _say(case: ET.Element, kind: str, message: str, lines: Sequence[str]) -> None:
    """GitLab shows the text alone, so that the message is in it where there is nothing else."""
    text = "\n".join(map(_cut, lines or [message]))
    ET.SubElement(case, kind, message=_xml(_cut(message))).text = _xml(text)


def _count(element: ET.Element) -> None:
    for name, tag in (("tests", "testcase"), ("failures", "failure"), ("errors", "error")):
        element.set(name, str(sum(1 for _ in element.iter(tag))))


def _xml(text: str) -> str:
    return printable(_NO_XML.sub("\N{REPLACEMENT CHARACTER}", text))


# -- JSON --------------------------------------------------------------------------------------------------------


def to_json(night: Night) -> dict[str, Any]:
    """Everything as plain values."""
    return {
        "valid": JSON_VALID[night.valid],
        "seed": night.seed,
        "day": night.day,
        "started": night.started,
        "ended": night.ended,
        "seconds": round(night.seconds, 3),
        "interrupted": night.interrupted,
        "commit": night.commit,
        "problems": night.problems,
        "findings": [
            {
                "name": finding.name,
                "suite": finding.suite,
                "state": finding.state,
                "status": finding.status,
                "server_version": finding.server_version,
                "versions": finding.versions,
                "real_cluster": finding.real_cluster or None,
                "accepted": finding.accepted,
                "evidence": msgspec.to_builtins(finding.evidence) | {"needed": finding.needed},
                "command": finding.command,
                "signature": finding.signature,
                "since": finding.since,
                "runs": finding.count,
                "why": [_cut(line) for line in finding.why[:WHY_LINES]],
                "directory": str(from_here(finding.saved.directory)) if finding.saved is not None else None,
                "run_dir": finding.run_dir and str(from_here(finding.run_dir)),
            }
            for finding in night.findings
        ],
        "suites": [
            {
                "name": campaign.suite.name,
                "valid": JSON_VALID[campaign.tally.valid],
                "runs": campaign.tally.seeds,
                "ops": campaign.tally.ops,
                "faults": campaign.tally.faults,
                "seconds": round(campaign.tally.wall_seconds, 3),
                "first_failure_s": campaign.first_failure_s and round(campaign.first_failure_s, 3),
                "unclear": campaign.unclear,
                "without_evidence": campaign.without_evidence,
                "exercised": msgspec.to_builtins(campaign.tally.exercise),
                "server_versions": campaign.tally.server_versions,
            }
            for campaign in night.campaigns
        ],
    }
