"""Selects the few events that lead from the cause of a failure to its symptom. Reports open with this excerpt.

For example, a read returns 1 after a write of 2 has succeeded. With `rows_max=5`, four of these events are shown, and
the fifth row counts the other two:

    time    event                       result
    1.0 s   n1 is cut off from n2, n3   context: it was active during the proof, and hit the node that failed
    1.1 s   all links get slow          context: it was active during the proof. Its row ends with "until 1.700 s"
    1.4 s   n2 becomes leader           left out: an election before the proof ranks below those faults
    1.6 s   write 2 succeeds at n2      proof
    1.7 s   the slow links are healed   left out: heals come last
    2.0 s   read returns 1 at n1        proof, and the symptom

The operations that prove the failure (its proof) have the highest priority. If a check blames a node instead, the proof
is what happened to that node (`blamed_node`). The remaining rows go to context: first the crashes between those
operations, then the faults that were active during one of them or hit the node that failed, then other faults and
elections, and last the heals.

A shrunk run also shows its other operations (`scope`), and a virtual cluster what its nodes told each other about the
failure's key (`messages`) or item (`items`). Further lost or repeated items are shown by their `moments`, each with its
fault. These rows have bounds of their own.

"The interval" runs from the cause (`Failure.start_ns`) to the symptom, the event that reveals the failure
(`Failure.time_ns`). The process of a client is an int; other lines of the history belong to the nemesis.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.checkers.history import HistoryError, Op
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.report.timeline import blamed_node, messages
from splitbrain.harness.report.timeline.causes import arrivals_on_way, causes_of, item_messages, moment_rows
from splitbrain.harness.report.timeline.faults import TimedFault, faults_before, row_with_end
from splitbrain.harness.report.timeline.moments import MOMENTS_MAX
from splitbrain.harness.report.timeline.names import DETECTION, NodeNames
from splitbrain.harness.report.timeline.operations import (
    VIOLATION_MARK,
    describe_call,
    describe_completion,
    paired,
    process_name,
)
from splitbrain.harness.report.timeline.roles import STARTUP_S, NodeRoles, events_to_show
from splitbrain.harness.report.timeline.scope import (
    OPERATIONS_MAX,
    Scope,
    has_shrunk_plan,
    load_end_ns,
    scope_of,
)
from splitbrain.harness.report.timeline.text import table, truncate
from splitbrain.harness.store import contents, files, member_requests, node_events, node_logs
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.events import NEMESIS, Event, Kind
from splitbrain.harness.store.failure import CRASH, INVARIANT, Failure
from splitbrain.harness.store.fault_events import KILLS
from splitbrain.harness.store.node_events import Leadership
from splitbrain.harness.store.quorums import Suspect
from splitbrain.harness.store.results import read_results

TITLE = "From cause to symptom:"
ROWS_MAX = 10
CONTEXT_ROWS_MIN = 3  # for faults and leaders, however many operations there are
SHRUNK_CONTEXT_ROWS = 10  # the same in a shrunk run, whose faults could not be removed either
MESSAGE_ROWS, SHRUNK_MESSAGE_ROWS = 8, 36
VALUE_CHARS, REASON_CHARS = 60, 200
#: If no fault begins in the interval, one that ended this long before is shown: the nodes may still be recovering.
RECENT_NS = 250_000_000
INVARIANT_LEAD_NS = 2_000_000_000
#: A fault rises one rank above `_RANK_OTHER` if it was active during the proof, and one if it took out a suspect node.
#: For a violated invariant, it also rises if it deposed a leader.
_RANK_CRASH, _RANK_LAST_ELECTION, _RANK_OTHER, _RANK_HEAL = 0, 1, 3, 4
_OUTAGES = KILLS | {"partition", "pause", "hold", "disk"}
_WORD = re.compile(r"\w+")
_SPAN = re.compile(r"\[(\d+)\.\.(\d+)\]")
LOAD_ENDS = "the load ends: only the final reads begin after this"
BISECTION = "BISECT"  # the source of the rows that show the result of `splitbrain bisect`


class Excerpt(NamedTuple):
    """Selected events in order of time, and the number of those that were left out.

    Attributes:
        messages: all that are stored of the interval, of which `events` has those on the failure's key.
        by_moment: the rows of all lost or repeated items, and of their faults.
    """

    events: Sequence[Event]
    omitted: int = 0
    scope: Scope = Scope()
    names: NodeNames = NodeNames()
    messages: Sequence[Event] = ()
    by_moment: Sequence[Event] = ()

    def plus(self, events: Iterable[Event]) -> Excerpt:
        """Return it with further rows."""
        return self._replace(events=sorted([*self.events, *events], key=lambda event: event.time_ns))

    def lines(self) -> list[str]:
        """Return the events as a table."""
        lines = table(self.events)
        if self.omitted:
            lines.append(f"{'':12}... and {counted(self.omitted, 'more event')} in this interval")
        if self.by_moment:
            lines += [f"{'':12}{self.moments_title()}", *table(self.by_moment)[1:]]
        legends = (self.span_legend() if self.scope.is_shrunk else "", self.names.legend())
        return [*lines, *(f"{'':12}({legend})" for legend in legends if legend)]

    def moments_title(self) -> str:
        moments = self.scope.moments
        items = counted(sum(len(moment.adds) for moment in moments), "item")
        shown = f"; the largest {MOMENTS_MAX}" if len(moments) > MOMENTS_MAX else ""
        return f"this happened to {items}, at {counted(len(moments), 'moment')}{shown}, with their faults:"

    def span_legend(self) -> str:
        """Explain the indexes of operations by the first that has both; "" if none has."""
        for event in self.events:
            if event.kind is Kind.OPERATION and (span := _SPAN.match(event.text)):
                return f"{span[0]} begins at event {span[1]} of the history, and ends at event {span[2]}"
        return ""

    @property
    def is_trivial(self) -> bool:
        """Whether its only row would say that a check detected the failure."""
        return all(event.source == DETECTION for event in self.events)

    def section(self) -> list[str]:
        """Return the table as the opening of a longer text."""
        return [] if self.is_trivial else [TITLE, *self.lines(), ""]


class _Ranked(NamedTuple):
    """An event of the context; the lowest `rank` is shown first."""

    rank: int
    event: Event


def select(
    failure: Failure,
    ops: Iterable[Op],
    of_nodes: Sequence[node_events.NodeEvent],
    rows_max: int = ROWS_MAX,
    logs: Iterable[node_logs.LogLine] = (),
    suspects: Sequence[Suspect] = (),
    *,
    is_shrunk: bool = False,
    stored: Sequence[contents.Content] = (),
) -> Excerpt:
    """Choose the events of a failure.

    Args:
        failure: the failure.
        ops: the history, or at least its faults and the failure's operations.
        of_nodes: the nodes' events, which give their roles.
        rows_max: the limit for all rows, including the one that counts omitted events. Those on a blamed node or a last
            update may exceed it.
        logs: the output of real nodes.
        suspects: the operations without a majority behind them. The last one in the proof gets a row.
        is_shrunk: whether a shrinker has made the run. `ops` must then be the whole history.
        stored: the messages between the nodes.
    """
    history = list(ops)
    scope = scope_of(failure, history, is_shrunk=is_shrunk)
    faults = faults_before(failure.time_ns, history, of_nodes)
    leaderships = node_events.leaderships(of_nodes)

    proof, others = _operations(failure, scope, history, NodeRoles(history, of_nodes), leaderships)
    if not failure.operations or not proof:  # no operation shows the failure
        proof.append(_symptom(failure))
    proof_ns = [event.time_ns for event in proof]

    # The faults on an item's way are always shown. Any other hit of a request is unrelated to it.
    way, by_moment = item_messages(scope.item, stored), moment_rows(scope, faults, stored)
    causes: list[TimedFault] = []
    if scope.item is not None and not is_shrunk:
        causes = causes_of(scope.item, faults, way)
        others += map(row_with_end, causes)
        others += [hold.heals[0] for hold in arrivals_on_way(scope.item, faults, way)]
        faults = [fault for fault in faults if fault not in causes and not fault.link]

    context = list(_ranked(failure, scope, faults, history, proof_ns, leaderships))
    if len({event.node for event in of_nodes if event.event == "started"}) != 1:  # a lone node has no rival
        context += _leaders(failure, scope, leaderships)
    context += _suspect_in_proof(failure, suspects, history)
    context += _member_requests(failure, of_nodes, context)

    if failure.nodes:  # the check blames a node, so the proof begins with what happened to it
        blamed = failure.nodes[0]
        kills = [fault.injection for fault in faults if fault.name in KILLS and blamed in fault.nodes]
        proof = [*blamed_node.rows(failure, kills, of_nodes, logs), *proof]
        context = [ranked for ranked in context if ranked.event not in proof]
    if failure.nodes or failure.update is not None:  # such a proof is always shown in full
        rows_max = max(rows_max, len(proof) + CONTEXT_ROWS_MIN + 1)
    if causes:
        rows_max = min(rows_max, len(proof) + CONTEXT_ROWS_MIN + 1)
    if is_shrunk:
        rows_max = max(rows_max, min(len(proof), OPERATIONS_MAX) + SHRUNK_CONTEXT_ROWS + 1)

    total = len(proof) + len(context)
    event_rows = total if total <= rows_max else rows_max - 1  # one row is needed to count the omitted events
    reserved_for_context = min(len(context), CONTEXT_ROWS_MIN)
    proof = _shortened(proof, max(2, event_rows - reserved_for_context))
    shown = [*_most_relevant(context, proof_ns, event_rows - len(proof)), *proof]

    # A fault whose heal has no row would seem to last until the symptom. So its own row says when it ended.
    without_heal = {fault.injection: fault for fault in faults if fault.heals and fault.heals[0] not in shown}
    events = [
        row_with_end(without_heal[event]) if event in without_heal and event not in proof else event
        for event in shown
    ]
    excerpt = Excerpt(events, total - len(events) + scope.omitted, scope, by_moment=by_moment)
    return _with_messages(excerpt, stored, way).plus(others)


def _suspect_in_proof(failure: Failure, suspects: Sequence[Suspect], history: Sequence[Op]) -> list[_Ranked]:
    """Return a row for the last suspect among the failure's operations, if there is one."""
    # A suspect's node is inferred from the times of packets, so it counts only if the history does not contradict it.
    answering = {start.index: end.node for start, end in paired(history) if end is not None and end.node}
    for suspect in reversed(suspects):
        if suspect.index in failure.operations and answering.get(suspect.index, suspect.node) == suspect.node:
            return [
                _Ranked(_RANK_CRASH, Event(1000 * suspect.completed_us, suspect.node, suspect.describe()))
            ]
    return []


def _most_relevant(context: Sequence[_Ranked], proof_ns: Sequence[int], count: int) -> list[Event]:
    """Choose context by rank, then by its distance from an operation of the proof, or from the symptom."""

    def priority(ranked: _Ranked) -> tuple[int, int]:
        distance_ns = min(abs(ranked.event.time_ns - at_ns) for at_ns in proof_ns)
        return ranked.rank, distance_ns

    return [ranked.event for ranked in sorted(context, key=priority)[:count]]


def _shortened(proof: list[Event], rows_max: int) -> list[Event]:
    """Cut the middle out of a long proof. Keep its start, and more of its end, where operations overlap the symptom."""
    if len(proof) <= rows_max:
        return proof
    head_rows = max(1, rows_max // 3)
    tail_rows = rows_max - head_rows
    # The wrong result must stay, so it takes a row of the end.
    middle = proof[head_rows:-tail_rows]
    marked = [event for event in middle if event.text.endswith(VIOLATION_MARK)]
    tail_start = len(proof) - tail_rows + len(marked)
    return [*proof[:head_rows], *marked, *proof[tail_start:]]


def read(
    run_dir: Path, failure: Failure, rows_max: int = ROWS_MAX, inevitable_s: tuple[float, float] | None = None
) -> Excerpt:
    """Choose the events of a stored run's failure.

    `inevitable_s` is the interval in which `splitbrain bisect` saw the failure become certain. Each end gets a row.
    """
    is_shrunk, history, facts = has_shrunk_plan(run_dir), run_dir / files.HISTORY, _facts_of(run_dir)
    ops = list(_all_lines(history) if is_shrunk else _relevant_lines(history, failure))
    excerpt = select(
        failure,
        ops,
        events_to_show(run_dir),
        rows_max,
        node_logs.read(run_dir),
        facts.quorums.suspects,
        is_shrunk=is_shrunk,
        stored=contents.read(run_dir),
    )
    end_ns = load_end_ns(run_dir) if is_shrunk and failure.operations else None
    if end_ns and any(op.type == "invoke" and end_ns < op.time_ns <= failure.time_ns for op in ops):
        excerpt = excerpt.plus([Event(end_ns, "TEST", LOAD_ENDS)])
    if inevitable_s is not None:
        rare_ns, certain_ns = (round(at_s * 1e9) for at_s in inevitable_s)
        ends = [Event(rare_ns, BISECTION, "the failure is still rare")] if rare_ns else []
        excerpt = excerpt.plus([*ends, Event(certain_ns, BISECTION, "the failure is certain")])
    names = NodeNames.of(facts.roles)
    return excerpt._replace(
        events=[*map(names.in_event, excerpt.events)],
        by_moment=[*map(names.in_event, excerpt.by_moment)],
        names=names,
        messages=[*map(names.in_event, excerpt.messages)],
    )


def _with_messages(
    excerpt: Excerpt, stored: Sequence[contents.Content], way: Sequence[contents.Content]
) -> Excerpt:
    """Add the messages on the way of the failure's item, or else those on its keys."""
    scope = excerpt.scope
    in_interval = [one for one in stored if scope.start_ns <= 1000 * one.sent_us <= scope.end_ns]
    excerpt = excerpt._replace(messages=[*map(messages.event, in_interval)])
    if way and not scope.others:
        return excerpt.plus(map(messages.event, way))
    on_keys = [*map(messages.event, messages.on_keys(in_interval, scope.keys))]
    shown = _shortened(on_keys, SHRUNK_MESSAGE_ROWS) if scope.is_shrunk else on_keys[-MESSAGE_ROWS:]
    return excerpt.plus(shown)._replace(omitted=excerpt.omitted + len(on_keys) - len(shown))


def _facts_of(run_dir: Path) -> Facts:
    """Return those of a stored run; none if it has no results."""
    try:
        return read_results(run_dir).facts
    except ConfigError:
        return Facts()


def _all_lines(history: Path) -> Iterator[Op]:
    """Yield the events of a history, up to any damage."""
    with contextlib.suppress(OSError, ValueError, HistoryError, RecursionError), open_lines(history) as lines:
        for line in lines:
            if not line.startswith(b'{"splitbrain"'):
                yield msgspec.json.decode(line, type=Op)


def _relevant_lines(history: Path, failure: Failure) -> Iterator[Op]:
    """Yield the faults and the failure's operations without decoding the other lines, up to any damage."""
    proof = {*failure.operations, *failure.affected, failure.update}
    last = max((failure.index, *failure.operations, *failure.affected))
    pending: set[int | str] = set()  # the processes with an operation of the proof in flight
    with contextlib.suppress(OSError, ValueError, HistoryError, RecursionError), open_lines(history) as lines:
        for index, line in enumerate(line for line in lines if not line.startswith(b'{"splitbrain"')):
            if index > last and not pending:
                return
            if pending or index in proof or b'"process":"nemesis"' in line:
                op = msgspec.json.decode(line, type=Op)
                if index in proof or op.process in pending:
                    pending ^= {op.process}  # an invocation adds its process, and the completion removes it
                    yield op
                elif not isinstance(op.process, int):
                    yield op


def _symptom(failure: Failure) -> Event:
    """Return the last row of a failure that no operation shows."""
    if failure.nodes or check_kind(failure.check).follows_healing:
        text = truncate(failure.reason, REASON_CHARS)
    else:
        text = (
            "a node crashes"
            if failure.what == CRASH
            else f"the {short(failure.check)} check detects the failure"
        )
    return Event(failure.time_ns, DETECTION, text + VIOLATION_MARK)


def _operations(
    failure: Failure, scope: Scope, ops: Sequence[Op], roles: NodeRoles, leaderships: Sequence[Leadership]
) -> tuple[list[Event], list[Event]]:
    """Return the rows of the proof, and those of a shrunk run's other operations and starts.

    An operation's row is at its completion, or at its invocation if it is indeterminate.
    """
    in_proof = {*failure.operations, failure.update}
    shown = in_proof | scope.others
    calls = [(start, end or start) for start, end in paired(ops) if start.index in shown]
    proof: list[Event] = []
    others: list[Event] = []
    for invocation, completion in calls:
        start_s, end_s = invocation.time_ns / 1e9, completion.time_ns / 1e9
        shows_start = any(max(start_s, STARTUP_S) < period.start_s < end_s for period in leaderships)
        if scope.is_shrunk and len(calls) <= 2 * OPERATIONS_MAX and _overlaps(invocation, completion, calls):
            others.append(_start(invocation, completion))
            shows_start = False
        event = _operation(
            invocation, completion, failure, roles.describe(completion), shows_start=shows_start
        )
        (proof if invocation.index in in_proof else others).append(event)
    return sorted(proof, key=lambda event: event.time_ns), others


def _overlaps(invocation: Op, completion: Op, calls: Sequence[tuple[Op, Op]]) -> bool:
    """Whether an operation with a known outcome was in flight together with another."""
    return completion.type in ("ok", "fail") and any(
        start is not invocation and start.index < completion.index and invocation.index < end.index
        for start, end in calls
    )


def _start(invocation: Op, completion: Op) -> Event:
    call = truncate(describe_call(invocation, invocation.value), 2 * VALUE_CHARS)
    via = f" (via {completion.node})" if completion.node else ""
    text = f"[{invocation.index}..{completion.index}] begins: {call}{via}"
    return Event(invocation.time_ns, process_name(invocation.process), text, Kind.OPERATION)


def _operation(
    invocation: Op, completion: Op, failure: Failure, role: str = "", *, shows_start: bool = False
) -> Event:
    """Return the event of one operation. For one that never completed, `completion` is the invocation again."""
    is_known = completion.type in ("ok", "fail")
    text = describe_completion(completion, invocation.value, VALUE_CHARS, role)
    if shows_start and is_known:
        text += f"; invoked at {invocation.time_ns / 1e9:.3f} s"
    span = f"[{invocation.index}..{completion.index if is_known else ''}]"
    mark = VIOLATION_MARK if completion.index == failure.marked_index else ""
    if invocation.index == failure.update:
        mark = "; the last update of that key" if failure.nodes else "; the last update that succeeded"
        if not failure.nodes and completion.type != "ok":
            mark = "; the first with this error on its key"
    return Event(
        min(
            (completion if is_known else invocation).time_ns,
            failure.time_ns if failure.inside else sys.maxsize,
        ),
        process_name(invocation.process),
        f"{span} {text}{mark}",
        Kind.OPERATION,
    )


def _ranked(
    failure: Failure,
    scope: Scope,
    faults: Sequence[TimedFault],
    ops: Sequence[Op],
    proof_ns: Sequence[int],
    leaderships: Sequence[Leadership],
) -> Iterator[_Ranked]:
    """Yield the injections and heals of the faults that overlap the interval, each with its rank.

    `proof_ns` are the times of the proof's rows.
    """
    faults = [fault for fault in faults if _may_matter(fault, failure)]
    decisive_crashes = _decisive_crashes(failure, faults, proof_ns)
    earliest_ns = 0 if scope.is_shrunk else _earliest_ns(failure, faults)
    deposing = _deposing(faults, leaderships) if failure.what.startswith(INVARIANT) else []

    # The node that gave the wrong answer, or else those that the check blames or its reason names.
    suspect_nodes: set[str | None] = set()
    if failure.operations:
        suspect_nodes = {op.node for op in ops if op.index == failure.marked_index}
    if not suspect_nodes:
        suspect_nodes = {*failure.nodes, *_WORD.findall(failure.reason)}

    # A row shows when an operation completed, but a fault at its invocation counts too.
    invocations_ns = [op.time_ns for op in ops if op.index in failure.operations]
    moments_ns = [*proof_ns, *invocations_ns]

    for fault in faults:
        is_decisive = fault.injection in decisive_crashes
        stop_ns = fault.stop_ns(failure.time_ns)
        may_have_done_damage = is_decisive and check_kind(failure.check).follows_healing
        if stop_ns < earliest_ns and not may_have_done_damage:
            continue

        rank = _RANK_OTHER
        if any(fault.injection.time_ns <= at_ns <= stop_ns for at_ns in moments_ns):
            # Active during the proof.
            rank -= 1
        if fault.name in _OUTAGES and not suspect_nodes.isdisjoint(fault.nodes):
            rank -= 1
        if fault.injection in deposing:
            rank -= 1
        if is_decisive:
            yield _Ranked(_RANK_CRASH, fault.injection)
        else:
            yield _Ranked(max(rank, _RANK_LAST_ELECTION), fault.injection)

        if fault.name in KILLS and failure.nodes and failure.nodes[0] in fault.nodes:
            continue  # the rows on the blamed node show its restart already
        if fault.link:
            continue  # its one row says all
        for heal in fault.heals:
            yield _Ranked(_RANK_HEAL, heal)


def _decisive_crashes(failure: Failure, faults: Sequence[TimedFault], proof_ns: Sequence[int]) -> list[Event]:
    """Return the first crash after the last correct operation, and the last one before the symptom."""
    crashes = [fault.injection for fault in faults if fault.name in KILLS]
    before_symptom_ns = sorted(proof_ns)[:-1]
    last_correct_ns = max(before_symptom_ns, default=failure.start_ns)
    after_last_correct = [crash for crash in crashes if crash.time_ns >= last_correct_ns]
    decisive = [*after_last_correct[:1], *crashes[-1:]]
    if check_kind(failure.check).follows_healing and failure.update is not None:
        # The damage may precede its first sign, so the last crash before the interval counts too.
        before_interval = [crash for crash in crashes if crash.time_ns < failure.start_ns]
        decisive += before_interval[-1:]
    return decisive


def _deposing(faults: Sequence[TimedFault], leaderships: Sequence[Leadership]) -> list[Event]:
    """Return the first outage of each leader, and any under which its successor won: that is when logs diverge."""
    injections = []
    for period, successor in itertools.pairwise(leaderships):
        start_ns, end_ns = period.start_s * 1e9, successor.start_s * 1e9
        outages = [
            fault
            for fault in faults
            if fault.name in _OUTAGES
            and period.node in fault.nodes
            and start_ns <= fault.injection.time_ns <= end_ns
        ]
        lasting = (fault for fault in outages if not fault.heals or fault.heals[0].time_ns >= end_ns)
        injections += [fault.injection for fault in (*outages[:1], *lasting)]
    return injections


def _earliest_ns(failure: Failure, faults: Sequence[TimedFault]) -> int:
    """Return the time before which a fault must have ended to be left out."""
    has_new_fault = any(fault.injection.time_ns >= failure.start_ns for fault in faults)
    earliest_ns = failure.start_ns - (0 if has_new_fault else RECENT_NS)
    if failure.operations:
        return earliest_ns
    # Without operations, the cause is merely the last fault. So go back to the start of any fault that overlaps it.
    starts_ns = (fault.injection.time_ns for fault in faults if fault.stop_ns(earliest_ns) >= earliest_ns)
    # The logs of nodes may diverge some elections before that breaks an invariant.
    lead_ns = INVARIANT_LEAD_NS if failure.what.startswith(INVARIANT) else 0
    return min([earliest_ns, failure.time_ns - lead_ns, *starts_ns])


def _may_matter(fault: TimedFault, failure: Failure) -> bool:
    """If a node is blamed, leave out the held threads of other nodes, and their faults after it was broken."""
    if not failure.nodes or any(node in fault.nodes for node in failure.nodes):
        return True
    return fault.name != "hold" and (
        failure.update is not None or fault.injection.time_ns <= failure.start_ns
    )


def _member_requests(
    failure: Failure, of_nodes: Sequence[node_events.NodeEvent], context: Sequence[_Ranked]
) -> list[_Ranked]:
    """Return the outcomes of the requests to change members, since the first fault of the context."""
    start_ns = min([failure.start_ns, *(event.time_ns for _, event in context if event.source == NEMESIS)])
    outcomes = member_requests.timeline_events(
        event for event in of_nodes if event.event != member_requests.REQUEST
    )
    return [_Ranked(_RANK_OTHER, event) for event in outcomes if start_ns <= event.time_ns <= failure.time_ns]


def _leaders(failure: Failure, scope: Scope, leaderships: Sequence[Leadership]) -> Iterator[_Ranked]:
    """Yield the last election before the interval, and those in it; in a shrunk run, all up to the symptom."""
    leaders = (
        Event(
            round(period.start_s * 1e9),
            period.node,
            (
                "is seen as leader"
                if period.is_polled
                else "is leader"
                if period.start_s <= 0
                else "becomes leader"
            )
            + ("" if period.term is None else f" of term {period.term}"),
            Kind.ELECTION,
        )
        for period in leaderships
    )
    elections = [event for event in leaders if event.time_ns <= failure.time_ns]
    earlier = sum(event.time_ns <= failure.start_ns for event in elections)
    # Without the last election, the roles in the rows of operations would seem wrong.
    last_rank = _RANK_LAST_ELECTION if failure.operations and earlier < len(elections) else _RANK_OTHER
    first = 0 if scope.is_shrunk else max(0, earlier - 1)
    return (
        _Ranked(last_rank if event is elections[-1] else _RANK_OTHER, event) for event in elections[first:]
    )
