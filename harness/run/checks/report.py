"""Builds a run's `Results` (results.json) and its text report (report.txt): the verdict, the evidence, the figures.

A finding is the structured form of a problem that a check found. The signature is a short text that identifies a
failure across runs. `facts` are what the cluster reports about itself. An armed fault (`is_armed`) waits for a
trigger, such as an election; `set_off` counts how often that fired, and each injection is listed as a separate fault.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.verdict.text import one_message
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config import paths
from splitbrain.harness.definition.config.credentials.settings import concealed_system
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import JSON_VALID, Valid
from splitbrain.harness.process.workflow_commands import disarmed
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.base import Check, merged
from splitbrain.harness.run.checks.coverage import reach, used_excuses
from splitbrain.harness.run.checks.coverage.effect import Overlaps, stored_fault
from splitbrain.harness.run.checks.coverage.gaps import Coverage
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.run.checks.failures import failures_of
from splitbrain.harness.run.checks.progress import availability
from splitbrain.harness.run.checks.signature import anomaly_of, describe_and_quote, signature, unknown_code
from splitbrain.harness.run.checks.spans import Span, spans_of
from splitbrain.harness.store import files, left_behind
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.facts import BARE_MAJORITY, RunRecord
from splitbrain.harness.store.recorder import Recorder
from splitbrain.harness.store.results import FIGURES_KEY, Results, StoredFault
from splitbrain.nemesis.plan.descriptions import (
    describe_events,
    describe_proof,
    describe_trigger,
)
from splitbrain.nemesis.plan.kinds import KINDS
from splitbrain.nemesis.plan.schedule import reactive_id

FAULTS_LISTED = 60
STEPS_BESIDE_TIMELINE = 3  # of those before a violated invariant
#: How the report names each backend that injects latency.
_SHAPERS = {"netem": "tc netem", "nfqueue": "NFQUEUE (this kernel has no netem)"}


def results(
    plan: Plan,
    system: Driver | None,
    recorder: Recorder,
    record: RunRecord,
    checks: Sequence[Check],
    coverage: Coverage,
    run_dir: Path,
    wall_s: float,
) -> Results:
    """Gather the verdict and the figures of a run. A test that starts its own nodes has no `system`."""
    spans = spans_of(recorder.ops)
    overlaps = Overlaps(spans)
    failures = failures_of(checks, recorder.ops, record)
    details = {check.name: stored_check(check) for check in checks}
    if FIGURES_KEY in details:
        details[FIGURES_KEY] |= coverage.to_json()
    return Results(
        valid=JSON_VALID[merged(checks)],
        seed=plan.seed,
        signature=signature(checks, plan.config.system),
        code=unknown_code(checks),
        ops=len(spans),
        ok=recorder.count("ok"),
        fail=recorder.count("fail"),
        info=len(spans) - recorder.count("ok") - recorder.count("fail"),
        faults=record.injected_count,
        run_dir=str(run_dir),
        sim_seconds=round(record.end_ns / 1e9, 3),
        wall_seconds=round(wall_s, 3),
        history_sha256=recorder.sha256,
        system=paths.map_name(concealed_system(plan.config.system), paths.from_here),
        workload=plan.config.workload,
        cluster=plan.config.cluster,
        bug=plan.config.bug,
        skipped=record.skipped,
        interrupted=record.interrupted,
        by_f=_by_f(recorder),
        latency_ms=_latency(spans),
        availability=availability.details_in(checks),
        details=details,
        fault_events=tuple(stored_fault(fault, overlaps) for fault in record.faults),
        stored_facts=record.stored_facts,
        wrong_s=min((round(failure.time_ns / 1e9, 6) for failure in failures), default=None),
        failures=failures,
        reach=reach.to_json(coverage) or msgspec.UNSET,
        final_index=record.final_index,
        excuses=used_excuses.used_excuses(checks, record),
        design={} if system is None else design_of(system, plan.config, record)._asdict(),
    )


def stored_check(check: Check) -> dict[str, Any]:
    """Return a check's entry in the results. An invalid or unknown check without findings gets a generic one."""
    findings = msgspec.to_builtins(check.findings)
    if not findings and check.valid == "invalid":
        findings = [{"code": "anomaly", "name": anomaly_of(check)}]
    elif not findings and check.valid == "unknown":
        findings = [{"code": check.code}]
    return {
        "valid": JSON_VALID[check.valid],
        "lines": list(check.lines),
        "findings": findings,
        **check.details,
    }


def _by_f(recorder: Recorder) -> dict[str, dict[str, int]]:
    """Count the outcomes for each kind of operation (`f`, as in Jepsen), such as `read`."""
    table: dict[str, dict[str, int]] = {}
    for (f, type_), count in sorted(recorder.outcomes.items()):
        table.setdefault(f, {"ok": 0, "fail": 0, "info": 0})[type_] = count
    return table


def _latency(spans: Sequence[Span]) -> dict[str, float]:
    """Return the percentiles and the maximum of the latency of successful operations, in milliseconds."""
    times = sorted((span.completed_ns - span.invoked_ns) / 1e6 for span in spans if span.outcome == "ok")
    if not times:
        return {}
    return {f"p{q}": round(times[min(len(times) - 1, len(times) * q // 100)], 3) for q in (50, 90, 99)} | {
        "max": round(times[-1], 3)
    }


def check_lines(check: Check, *, has_timeline: bool = False) -> list[str]:
    """Return the lines of a check, beginning with its verdict.

    >>> check_lines(Check("liveness", "invalid", ("no progress", "healthy: n1, n2")))
    ['invalid: no progress', '  healthy: n1, n2']
    >>> check_lines(Check("faults", "valid", ("fault loss had no effect",)))
    ['note: fault loss had no effect']
    """
    # Escape the text for a terminal (`one_message`) and for a CI runner (`disarmed`), so that neither interprets it.
    lines = [disarmed(one_message(line)) for line in explanation(check, has_timeline=has_timeline)]
    if not lines or check.has_headline:
        return lines
    if check.valid == "valid":
        return [f"note: {line}" for line in lines]
    return [f"{check.valid}: {lines[0]}", *(f"  {line}" for line in lines[1:])]


def lines_in_run(check: Check, verdict: Valid) -> list[str]:
    """Like `check_lines`, but in an invalid run a check with another verdict is set apart from the run's verdict.

    >>> check = Check("counter", "valid", ("valid: counter check passed, 5 operations",), has_headline=True)
    >>> lines_in_run(check, "invalid")
    ['a separate check: counter check passed, 5 operations']
    >>> lines_in_run(check, "valid")
    ['valid: counter check passed, 5 operations']
    """
    lines, prefix = check_lines(check), f"{check.valid}: "
    if verdict == "invalid" and check.valid != "invalid" and lines and not _is_note(check):
        outcome = "" if check.valid == "valid" else f' ("{check.name}") was inconclusive'
        lines[0] = f"a separate check{outcome}: {lines[0].removeprefix(prefix)}"
    return lines


def _is_note(check: Check) -> bool:
    return check.valid == "valid" and not check.has_headline


def fault_count(result: Results, planned_count: int = 0) -> str:
    """Say how many faults were injected, and why any of the planned ones were not.

    The results of a run that ended early lack its later faults, so `planned_count` gives the number in the plan.
    """
    events = [event for event in result.fault_events if event.kind != BARE_MAJORITY]
    armed = {event.id for event in events if event.is_armed}
    triggered = {reactive_id(event.id) for event in events if event.start_s is not None}
    planned = [event for event in events if reactive_id(event.id) not in armed]
    reasons = Counter(
        "waited for an event that did not come" if event.is_armed else "did not fit into the run"
        for event in planned
        if (event.id not in triggered if event.is_armed else event.start_s is None)
    )
    total = max(planned_count, len(planned))
    reasons += Counter({"would have come after the run was stopped": total - len(planned)})
    if not reasons:
        return f"{result.faults} injected"
    injected = total - reasons.total()
    times = f", {result.faults} times in all" * (len(events) - len(planned) > len(armed & triggered))
    why = ", ".join(f"{count} {reason}" for reason, count in reasons.items())
    text = f"{injected} of {total} injected{times} ({why})"
    if 2 * injected < len(planned):  # a run that was stopped has a better reason
        text = f"less than half: {text}"
    return text


def fault_rows(result: Results, planned_count: int) -> list[Line]:
    """Say which faults were injected; on a real cluster also how many a probe proved, and what injects them."""
    injected = [event for event in result.fault_events if event.start_s is not None and not event.is_armed]
    injected = [event for event in injected if event.kind != BARE_MAJORITY]
    if not (planned_count or result.fault_events):
        return [Row("faults", "none")]
    text = fault_count(result, planned_count)
    if injected:
        text += f": {', '.join(sorted({event.kind for event in injected}))}"
    backend = result.facts.network_backend
    if backend is None or not injected:
        return [Row("faults", text)]

    proved = sum(event.proof == "proved" for event in injected)
    rows: list[Line] = [
        Row("faults", f"{text}; a probe confirmed {'all' if proved == len(injected) else proved}")
    ]
    kinds = (KINDS.get(event.kind.partition(":")[0]) for event in injected)
    has_network_fault = any(kind is None or kind.category == "network" for kind in kinds)
    if backend["blocked"] and backend["shapes"] and has_network_fault:
        means = (
            f"partitions are injected with {backend['blocked']}, latency with {_SHAPERS[backend['shapes']]}"
        )
        rows.append(Row("", means))
    if dropped := result.facts.packets_dropped_by_accident:
        rows.append(
            Row("", f"their queues had no room for {counted(dropped, 'packet')}, which no fault was to drop")
        )
    return rows


def coverage_lines(result: Results, coverage: Coverage) -> list[str]:
    """Return all lines on what was tested."""
    figures = coverage.figures
    roles = ", ".join(f"{node} {role}" for node, role in result.facts.roles.items())
    jobs = ", ".join(result.facts.finished_jobs)
    restarts = ", ".join(f"{node}={count}" for node, count in result.facts.restarts_by_policy.items())
    lines = [  # an entry that does not apply is falsy, and is dropped below
        *server_lines(result.facts),
        roles and f"roles: {roles}",
        jobs and f"finished as one-shot jobs: {jobs}",
        restarts and f"restarts by a restart policy: {restarts}",
        reach.statistics(figures),
        *(judge.pass_lines(figures) if result.valid is True else ()),
        *used_excuses.lines(result.excuses),
        *(reach.lines(coverage) if result.valid is not False else ()),
        *node_clock_lines(result.facts),
        *exactness(result.facts),
        result.valid is not True and result.facts.date_advice,
        *withheld_lines(result),
    ]
    return [one_message(str(line)) for line in lines if line]


def withheld_lines(result: Results) -> list[str]:
    """Return notes on what the run has not kept: evidence that may hold a secret, and changes to the user's files."""
    lines = []
    if result.valid is not True and (sources := ", ".join(result.facts.secrets)):
        lines.append(
            f"note: the nodes' data and messages are withheld, since they may hold a secret: {sources}"
        )
    if file := result.facts.discarded_file:
        lines.append(
            f"note: a node's changes to temporary folders are discarded, such as that to {file}; "
            "to keep them, see `splitbrain docs clusters`"
        )
    return lines


def server_lines(facts: Facts) -> list[Line]:
    """Return the versions of the servers, and the data that the run has left on them."""
    lines: list[Line] = []
    if facts.server_version:
        text = f"{facts.server_version}, of the system under test"
        lines.append(Row("version", text, title="server version", details=facts.server_version))
    # An entry at time 0 is no change during the run.
    changes = [f"{one.node} to {one.version} at {one.at_s:.1f} s" for one in facts.node_versions if one.at_s]
    if changes:
        lines.append(Row("upgrades", ", ".join(changes), title="version changes"))
    if facts.left_behind:
        lines.append(one_message(left_behind.describe(facts.left_behind, facts.removal)))
    return lines


def exactness(facts: Facts) -> list[Line]:
    """Return lines on whether a second run of the plan had the same history.

    Only a failure on a virtual cluster (real programs on virtual time) has this fact.
    """
    if facts.is_exact is None:
        return []
    if facts.is_exact:
        text = "two runs of this plan had the same history, byte for byte"
        if facts.cut is not None:
            end_s, same_s = facts.cut.end_ms / 1000, facts.cut.same_until_s
            second_run = f"a second run, which ended after {end_s:.1f} s,"
            text = f"{second_run} had the same failure, and the same history up to {same_s:.1f} s"
        lines: list[Line] = [Row("exact", text)]
        if facts.fails_on_ext4:
            lines.append("a rerun of this plan with --crash-model ext4 failed in the same way")
        elif facts.fails_on_ext4 is not None:
            lines.append("this plan fails only with --crash-model strict: a rerun with ext4 passed")
        return lines
    return [
        Row(
            "not exact",
            "a second run of this plan differed, so a replay may need several tries, as on real nodes",
        ),
        *(f"  {line}" for line in facts.divergence),
    ]


def node_clock_lines(facts: Facts) -> list[str]:
    """For Maelstrom nodes: return lines on their clock, and on what the seed controlled."""
    if facts.clock == "real":
        lines = [
            f"the nodes ran on real time, because {facts.clock_reason}",
            "  the seed controls operations, faults and the network",
            "  the seed does not control the nodes' timers, random numbers or threads",
        ]
        if facts.messages_per_op is None:  # the cluster withholds this figure if it is unreliable
            lines.append(
                f"warning: the nodes' timers ran {facts.timers_lost_s:.1f} s ahead of simulated time, "
                "which stops while a node computes; message counts and latencies are unreliable. Use "
                "virtual time, or a lower --rate"
            )
        return lines
    if facts.clock != "virtual":
        return []
    lines = [
        "the nodes ran on virtual time",
        "  the seed controls operations, faults, the network, and the nodes' clocks, timers and random numbers",
        "  a rerun with the same seed may differ if a node has data races between its threads",
    ]
    if nodes := facts.connected_nodes:
        lines.append(
            f"  {', '.join(nodes)} connected to a socket, and the seed does not control the other end"
        )
    if facts.preemptions:
        lines.append(
            f"  busy threads were preempted {facts.preemptions} times, at points that the seed does "
            "not control"
        )
    return lines


def explanation(check: Check, *, has_timeline: bool = False) -> list[str]:
    """Return the lines of a check, with what preceded a violated invariant or a panic; less of it beside a timeline."""
    steps = [
        f"  {step}"
        for finding in check.findings
        if isinstance(finding, InvariantViolation)
        for step in finding.preceding[-STEPS_BESIDE_TIMELINE if has_timeline else 0 :]
    ]
    heading = ["preceding events:"] if steps else []
    logged = [] if has_timeline else [f"| {line}" for line in check.details.get("preceding", ())]
    return [*check.lines[:1], *heading, *steps, *logged, *check.lines[1:]]


def text(result: Results, checks: Sequence[Check], coverage: Coverage, timeline: Sequence[str] = ()) -> str:
    """Return the content of report.txt."""
    lines = [f"verdict: {result.verdict.upper()}", "", *timeline]
    if result.valid is False and result.signature:
        lines.insert(1, f"failure: {describe_and_quote(result.signature)}")
    if result.code:
        lines.insert(1, f"code: {result.code}")
    for check in checks:
        if check_kind(check.name).is_about_leader and result.design.get("is_leaderless") and not check.lines:
            continue
        if check.lines:
            prefix = "note: " if _is_note(check) else ""
            shown = (f"{prefix}{line}" for line in explanation(check))
            lines += [f'check "{check.name}": {check.valid}', *(f"  {line}" for line in shown), ""]
        else:
            omitted = "; its details are in results.json" if check.valid != "valid" else ""
            lines.append(f'check "{check.name}": {check.valid}{_quoted_rule(check)}{omitted}')
    lines += ["", *(result.settings.lines() if result.settings else ())]
    lines += [*_figures(result), *coverage_lines(result, coverage), "", *_fault_lines(result.fault_events)]
    lines += [
        "",
        f"to replay the stored run: {files.command('replay', result.run_dir)}",
        *rerun_lines(result),
        f"this run used seed {result.seed}",
    ]
    return "\n".join(map(one_message, lines))


def _quoted_rule(check: Check) -> str:
    """Return the rule of a check in parentheses; "" if it has none.

    >>> _quoted_rule(Check("property", "valid"))
    ' (the rule: every assertion must hold)'
    """
    rule = check_kind(check.name).rule
    if not rule:
        return ""
    return f" (the rule: {rule[0].lower()}{rule[1:].removesuffix('.')})"


def rerun_lines(result: Results) -> list[str]:
    return [f"to rerun this seed: {result.rerun_command}"] if result.rerun_command else []


def _figures(result: Results) -> list[str]:
    lines = [
        (
            f"operations: {result.ops}, of which {result.ok} ok, {result.fail} fail, "
            f"{result.info} info (outcome unknown)"
        )
    ]
    width = max([8, *map(len, result.by_f)])
    lines += [
        f"  {f:<{width}} {counts['ok']:>7} ok {counts['fail']:>7} fail {counts['info']:>7} info"
        for f, counts in result.by_f.items()
    ]
    if result.skipped:
        lines.append(f"generated operations that had not started when the run ended: {result.skipped}")
    if result.latency_ms:
        latencies = "  ".join(f"{name} {value:g}" for name, value in result.latency_ms.items())
        lines.append(f"latency of successful operations, in ms: {latencies}")
    if measured := result.availability:
        recovery_s = measured["recovery_s"]
        responses = f"responses: {measured['share_ok']:.1%} of operations were answered"
        if outage_s := round(measured["longest_outage_s"], 2):
            responses += f"; the longest gap lasted {outage_s:.2f} s, from {measured['outage_from_s']:.2f} s"
        lines.append(responses)
        lines += [
            f"  {kind}s: {part['share_ok']:.1%} succeeded; the longest gap lasted {part['longest_outage_s']:.2f} s"
            for kind, part in measured.get("by_kind", {}).items()
        ]
        if recovery_s is not None:
            lines.append(
                f"recovery: whenever all faults were healed, a response came within {recovery_s:.2f} s"
            )
    lines.append(
        f"time: the run lasted {result.sim_seconds:g} s of cluster time (virtual time in the simulator); with the "
        f"checks, it took {result.wall_seconds:g} s of wall time"
    )
    lines.append(f"history sha256: {result.history_sha256}")
    return lines


def _fault_lines(events: Sequence[StoredFault]) -> list[str]:
    """List the faults: first totals of those that were armed or not injected, then the others one by one."""
    if not events:
        return ["faults: none"]
    lines = ["faults:"]
    trigger_counts: Counter[tuple[str, str | None]] = Counter()
    for event in events:
        if event.is_armed:
            trigger_counts[event.kind, event.trigger] += event.set_off or 0
    lines += [
        f"  {describe_trigger(kind, trigger, count)}" for (kind, trigger), count in trigger_counts.items()
    ]
    skipped = Counter(
        (event.kind, event.is_late) for event in events if not event.is_armed and event.start_s is None
    )
    for (kind, is_late), count in skipped.items():
        why = ", because its scheduled time had passed" if is_late else ""
        lines.append(f"  a planned {kind} fault was not injected{why}" + f" ({count} times)" * (count > 1))
    events = [event for event in events if not event.is_armed and event.start_s is not None]
    for event in events[:FAULTS_LISTED]:
        stop = f"{event.stop_s:.2f} s" if event.stop_s is not None else "the end"
        lines += [
            f"  {event.start_s:.2f} s to {stop}: {event.text}",
            (
                f"    {describe_proof(event.proof, event.evidence)}; "
                f"{counted(event.overlapped_ops, 'operation')} overlapped the fault"
            ),
        ]
        if event.caused:  # counts of cluster events, such as elections
            lines.append(
                f"    cluster events during and shortly after the fault: {describe_events(event.caused)}"
            )
    if len(events) > FAULTS_LISTED:
        lines.append(f"  and {len(events) - FAULTS_LISTED} more faults, which results.json lists")
    return lines
