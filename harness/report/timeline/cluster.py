"""The timeline of a cluster's run up to its violation, with a summary before it and an explanation after it.

The history gives operations and faults, and `harness.report.timeline.observer` gives what clients cannot see. Two
kinds of events would swamp the rest, and are reduced. The arrival of a request at a node is shown only if the history
does not imply it. The liveness phase, in which a healed majority must make progress after the load, is repetitive, so
only its first elections and its first unanswered operations are shown.
"""

from __future__ import annotations

import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.text import printable
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.credentials.settings import concealed
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.liveness import LivenessRecord
from splitbrain.harness.definition.plan.search import CLIENT_SETTINGS, nondefault_settings
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.report.timeline.explanation import explain
from splitbrain.harness.report.timeline.operations import describe_call, operation_events, paired
from splitbrain.harness.report.timeline.text import COUNTED, ROWS_MAX, render, table
from splitbrain.harness.run.checks.history.stale_reads import with_stale_read
from splitbrain.harness.run.checks.progress.liveness import check_liveness
from splitbrain.harness.store.events import Event, Kind, merge
from splitbrain.harness.store.failure import LIVENESS, Failure
from splitbrain.harness.store.fault_events import fault_events
from splitbrain.harness.store.node_events import NodeEvent

ELECTIONS_SHOWN = 3
CRASHES_SHOWN = 3
MESSAGES_SHOWN = 200
WIDTH = 100


@dataclass(frozen=True, slots=True)
class ClusterTimeline:
    """The recorded data of one run.

    Attributes:
        violations: the failures of the run, of any kind; the timeline ends at the first.
        observed: the events of nodes and network.
        evidence: the lines with which the checks of the history explain their verdicts.
        invariants: the details of each protocol invariant that the nodes broke.
        crashes: a message for each crashed node.
        liveness: the outcome of the liveness phase; None if the run had none.
        of_nodes: the nodes' events as the run records them.
        opening: the events from cause to symptom of a stored run. Otherwise they are selected from `ops`.
    """

    plan: Plan
    ops: Sequence[Op]
    violations: Sequence[Failure]
    observed: Sequence[Event]
    evidence: Sequence[str]
    invariants: Sequence[InvariantViolation] = ()
    crashes: Sequence[str] = ()
    liveness: LivenessRecord | None = None
    of_nodes: Sequence[NodeEvent] = ()
    opening: excerpt.Excerpt | None = None

    def text(self) -> str:
        """Return the content of story.txt."""
        evidence = [
            *self.evidence,
            *(violation.headline() for violation in self.invariants),
            *(check_liveness(self.liveness).lines if self.liveness is not None else ()),
            *self.crashes[:CRASHES_SHOWN],
        ]
        opening = self.opening or excerpt.Excerpt(())
        if self.opening is None and self.violations:
            opening = excerpt.select(self._failure(), self.ops, self.of_nodes, is_shrunk=self.plan.is_shrunk)
        details = render([*map(opening.names.in_event, self.events())])
        if not opening.is_trivial:
            details = [*opening.section(), "In detail:", *details]
        lines = [*self._summary(), "", *details, "", "Failed checks:"]
        lines += [f"  {line}" for line in evidence]
        if self.violations:
            reason = explain(self.violations[0], self.liveness)
            lines += ["", "Explanation:", *_wrap(reason, "  ")]
        if opening.messages:
            last = opening.messages[-MESSAGES_SHOWN:]
            share = f" (the last {len(last)})" if len(last) < len(opening.messages) else ""
            lines += ["", f"Messages between nodes{share}:", *table(last)]
        return printable("\n".join(lines) + "\n")

    def _failure(self) -> Failure:
        return with_stale_read(self.violations[0], self.ops)

    def events(self) -> list[Event]:
        """Return the events up to the violation, in order; all of them if the run has none."""
        if not self.violations:
            end_ns = self.ops[-1].time_ns if self.ops else 0
            ops = [op for op in self.ops if op.time_ns <= end_ns]
            operations = operation_events(filter(_is_of_client, ops), set(), ())
            return merge(fault_events(ops), operations, self._observed_before(end_ns, None))

        # The timeline ends at the failure, or at a later final read that belongs to its proof.
        failure = self._failure()
        last_index = _last_of_proof(failure, self.ops)
        if last_index > failure.index:
            end_ns = self.ops[last_index].time_ns
        else:
            end_ns = failure.time_ns
        # The time of the first failure inside the nodes, such as a broken invariant or a crash.
        node_failure_ns = None
        for violation in self.violations:
            if violation.inside:
                node_failure_ns = violation.time_ns
                break
        ops = [op for op in self.ops if op.time_ns <= end_ns]
        observed = self._observed_before(end_ns, node_failure_ns)

        closing_events: list[Event] = []
        if failure.what == LIVENESS:
            # Replace the clients' operations after the heal by a summary. Lines of the nemesis stay.
            healed_ns = round(self.plan.config.time_limit_s * 1e9)
            kept_ops = []
            liveness_ops = []
            for op in ops:
                if _is_of_client(op) and op.time_ns >= healed_ns:
                    liveness_ops.append(op)
                else:
                    kept_ops.append(op)
            ops = kept_ops
            observed = _first_elections(observed, healed_ns, end_ns)
            closing_events += self._liveness_start(healed_ns)
            closing_events += _first_unanswered(liveness_ops, end_ns)
        elif not failure.inside:
            ops = ops[: last_index + 1]  # later lines may have the same time

        # No operation shows a failure inside the nodes, so it gets a closing row.
        if node_failure_ns is not None and node_failure_ns <= end_ns:
            if self.invariants:
                closing_events.append(Event(node_failure_ns, "INVARIANT", self.invariants[0].headline()))
            elif self.crashes:
                closing_events.append(Event(node_failure_ns, "CRASH", self.crashes[0]))

        # The indexes of the wrong results in the history.
        marked = {violation.index for violation in self.violations if not violation.inside}
        if failure.stale_index is not None:  # the symptom is a later read that only exposes this one
            marked.discard(failure.index)
            marked.add(failure.stale_index)
        operations = operation_events(filter(_is_of_client, ops), marked, failure.operations)
        events = merge(fault_events(ops), operations, observed, closing_events)
        if failure.operations:
            return _from_cause(events, failure)
        return events

    def _observed_before(self, end_ns: int, node_failure_ns: int | None) -> list[Event]:
        """Return the events of nodes and network before `end_ns`, and at the moment of a failure inside the nodes."""
        observed = []
        for event in _with_unexpected_requests(self.observed, self.ops):
            if event.time_ns < 0 and event.text.startswith("restarts"):  # the first start of a node
                continue
            # The exits at that moment are caused by the end of the run.
            is_part_of_failure = event.time_ns == node_failure_ns and event.kind is not Kind.EXIT
            if event.time_ns < end_ns or is_part_of_failure:
                observed.append(event)
        return observed

    def _liveness_start(self, healed_ns: int) -> Iterator[Event]:
        if self.liveness is not None:
            plan, faults = self.liveness.plan, "; ".join(self.liveness.outside)
            text = (
                f"liveness check begins: {', '.join(plan.core)} are healthy from now on, and must respond within "
                f"{plan.bound_ms / 1000:g} s"
            )
            yield Event(
                healed_ns,
                "TEST",
                f"{text}; faults that stay active on the other nodes: {faults}" if faults else text,
            )

    def _summary(self) -> list[str]:
        plan, config = self.plan, self.plan.config
        system = drivers.by_name(config.system)
        operations = sum(op.type == "invoke" and isinstance(op.process, int) for op in self.ops)
        bug = f" with the seeded bug {config.bug}" if config.bug else ""
        nodes, faults = counted(len(plan.nodes), "node"), counted(len(plan.faults), "fault")
        size = f"{counted(operations, 'operation')}, {faults}, time limit {config.time_limit_s:g} s"
        lines = [f"{short(config.system)}{bug} on {nodes}, seed {plan.seed}: {size}"]
        if config.bug and config.bug in system.bugs:
            lines += _wrap(f"the seeded bug: {system.bugs[config.bug].summary}")
        # The first of a tunable option's values is its default.
        defaults = {name: values[0] for name, values in getattr(system, "tunables", {}).items()}
        defaults |= {name: getattr(Config(), name) for name in CLIENT_SETTINGS}
        given = nondefault_settings(config)
        # A secret is shown as its reference, and without its default, which may be a secret too.
        settings = [
            mask(
                f"{name} {value}"
                + (f" (default {defaults[name]})" if name in defaults and value == given[name] else "")
            )
            for name, value in nondefault_settings(concealed(config)).items()
            if name not in defaults or given[name] != defaults[name]  # a sweep may draw the default
        ]
        return [*lines, *_wrap(f"non-default settings: {', '.join(settings)}")] if settings else lines


def _is_of_client(op: Op) -> bool:
    """Return False for a line of the nemesis."""
    return isinstance(op.process, int)


def _last_of_proof(failure: Failure, ops: Sequence[Op]) -> int:
    """Return the index of the wrong result, or of a later final read that contradicts it."""
    ends = (
        end.index for start, end in paired(ops) if end and start.final and start.index in failure.operations
    )
    return max([failure.index, *ends])


def _from_cause(events: list[Event], failure: Failure) -> list[Event]:
    """Leave out what precedes the cause, if the timeline is too long for all its rows to be shown."""
    before_cause = sum(event.time_ns < failure.start_ns for event in events)
    # Events of the `COUNTED` kinds, such as lost messages, get no rows of their own.
    excess_rows = sum(event.kind not in COUNTED for event in events) - ROWS_MAX
    omitted = min(before_cause, excess_rows)
    if omitted <= 1:  # the row that replaces them would save nothing
        return events
    return [
        Event(events[omitted - 1].time_ns, "...", f"{omitted} earlier events are left out"),
        *events[omitted:],
    ]


def _wrap(text: str, indent: str = "") -> list[str]:
    return textwrap.wrap(text, WIDTH, initial_indent=indent, subsequent_indent="  ")


def _with_unexpected_requests(events: Sequence[Event], ops: Sequence[Op]) -> Iterator[Event]:
    """Keep a request only if it is a duplicate, arrives late, or reaches a node that did not send the response."""
    calls = defaultdict(list)
    for invocation, completion in paired(ops):
        calls[f"c{invocation.process}"].append((invocation, completion))
    deliveries: Counter[tuple[str, str]] = Counter()
    for event in events:
        if event.kind is not Kind.REQUEST:
            yield event
            continue
        client = event.text.split()[0]  # the text of a request is its client and its sequence number
        # The request belongs to the last operation that its client invoked before it arrived.
        earlier = (call for call in reversed(calls[client]) if call[0].time_ns <= event.time_ns)
        if (call := next(earlier, None)) is None:
            continue
        invocation, completion = call
        deliveries[event.source, event.text] += 1
        count = deliveries[event.source, event.text]
        is_late = completion is not None and event.time_ns > completion.time_ns
        has_responded = (
            completion is not None and completion.type != "info" and completion.node == event.source
        )
        if count == 2 or (count == 1 and (is_late or not has_responded)):  # further copies are not shown
            text = (
                f"receives {'a second copy of the request of' if count == 2 else 'the request of'} process "
                f"{invocation.process}: "
            )
            text += describe_call(invocation, invocation.value) + (
                ", after the client gave up" if is_late else ""
            )
            yield event._replace(text=text)


def _first_elections(events: Sequence[Event], healed_ns: int, end_ns: int) -> list[Event]:
    """Cut the liveness phase, which begins at `healed_ns`, after its first elections, and drop its requests."""
    kept: list[Event] = []
    elections = 0
    for event in events:
        is_after_heal = event.time_ns >= healed_ns
        elections += is_after_heal and event.kind is Kind.ELECTION
        if elections <= ELECTIONS_SHOWN and not (is_after_heal and event.kind is Kind.REQUEST):
            kept.append(event)
    if elections > ELECTIONS_SHOWN:
        kept.append(Event(end_ns, "nodes", f"elected {counted(elections - ELECTIONS_SHOWN, 'more leader')}"))
    return kept


def _first_unanswered(ops: Sequence[Op], end_ns: int) -> Iterator[Event]:
    """For each kind of operation, yield the first one without a definite response, and the totals."""
    calls = defaultdict(list)
    for invocation, completion in paired(ops):
        if completion is not None:
            calls[invocation.f].append((invocation, completion))
    for kind, pairs in calls.items():
        # A "mismatch" is a definite response: a condition, as of a `cas`, did not hold.
        unanswered = [(start, end) for start, end in pairs if end.type != "ok" and end.error != "mismatch"]
        yield from operation_events(unanswered[0] if unanswered else ())
        answered = len(pairs) - len(unanswered)
        yield Event(
            end_ns,
            "clients",
            f"{answered} of {counted(len(pairs), f'{kind} request')} answered during the liveness check",
        )
