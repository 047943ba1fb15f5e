"""Lists the excuses that a run has used, for its results, its report and its screen."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store import files
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.results import UsedExcuse
from splitbrain.nemesis.excuses import EXCUSES, NEVER_NS, Grant


def used_excuses(checks: Sequence[Check], record: RunRecord) -> tuple[UsedExcuse, ...]:
    """Return an entry for each row that was used, in the order of the table."""
    grants = [*record.excuses, *_of_nodes(record), *(grant for check in checks for grant in check.excuses)]
    used = []
    for name, excuse in EXCUSES.items():
        if own := [grant for grant in grants if grant.excuse is excuse]:
            timed = [grant for grant in own if grant.until_ns != NEVER_NS]
            used.append(
                UsedExcuse(
                    name=name,
                    nodes=tuple(sorted({node for grant in own for node in grant.nodes})),
                    from_s=min((round(grant.from_ns / 1e9, 3) for grant in timed), default=None),
                    to_s=max((round(grant.until_ns / 1e9, 3) for grant in timed), default=None),
                )
            )
    return tuple(used)


def _of_nodes(record: RunRecord) -> Iterator[Grant]:
    for node_exit in record.exits:
        if node_exit.excuse is not None:
            yield Grant(EXCUSES[node_exit.excuse], (node_exit.node,), node_exit.at_ns, node_exit.at_ns)
    if not isinstance(record.log_matches, str):
        for match in record.log_matches or ():
            if match.excuse is not None:
                yield Grant(EXCUSES[match.excuse], (match.node,))


def rows(used: Sequence[UsedExcuse]) -> list[Line]:
    """Return the row of a screen; none if no excuse was used."""
    if not used:
        return []
    return [Row("excused", f"{', '.join(excuse.name for excuse in used)}; see {files.REPORT}")]


def lines(used: Sequence[UsedExcuse]) -> list[str]:
    r"""Return the list of a report.

    >>> print(*lines([UsedExcuse(name="no-majority", from_s=3, to_s=18.5)]), sep="\n")
    excuses that this run used (splitbrain docs exemptions):
      no-majority, from 3.0 s to 18.5 s: no majority was up and connected
    """
    entries = []
    for excuse in used:
        label = excuse.name
        if excuse.nodes:
            label += f" for {', '.join(excuse.nodes)}"
        if excuse.from_s is not None and excuse.from_s == excuse.to_s:
            label += f", at {excuse.from_s:.1f} s"
        elif excuse.from_s is not None:
            label += f", from {excuse.from_s:.1f} s to {excuse.to_s:.1f} s"
        entries.append(f"  {label}: {EXCUSES[excuse.name].because}")
    return ["excuses that this run used (splitbrain docs exemptions):", *entries] if entries else []
