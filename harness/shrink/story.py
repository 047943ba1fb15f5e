"""The shrunk run told on one page, in order of time: who led, which fault struck, what was lost, what clients saw.

Theory of operation
    The plan is run once more with observers on hosts and network (`trace`); a simulated run repeats itself, so this is
    the run that was stored. Of real nodes there is what was recorded: the history, who said that it leads, and messages
    where these went through us.

    The history gives the operations and the faults, the observers give what clients cannot see. What happens all the
    time is told where it matters:
        a lost message     once for each link and kind, until the next fault
        a request          where its client was not answered by the node that got it, since it may have done it
        asking for votes   how often, where nobody was elected by it
        answers            in the middle of a long story only how many there were
        the last phase     of a run that must show progress: the first operation without an answer, and how many more
    The completion with which the history went wrong is marked, and a broken invariant stands where it was broken. The
    end says why no correct system could have done this (`why`).

Rules of this module
    1. At most `words.LINES_MAX` lines of events; what is left out is counted.
    2. The reader has never seen this tool: no line needs another page to be understood.
"""

from __future__ import annotations

import re
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers import Op
from splitbrain.checkers.words import counted
from splitbrain.harness import systems
from splitbrain.harness.clusters.maelstrom.journal import between_nodes
from splitbrain.harness.components import resolve
from splitbrain.harness.config import Config
from splitbrain.harness.own_code import short as short_name
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.files import MESSAGES
from splitbrain.harness.shrink import edits, faults
from splitbrain.harness.shrink.attempt import INVARIANT, LIVENESS, Attempt, Violation, attempt
from splitbrain.harness.shrink.trace import (
    DOWN,
    Campaign,
    Done,
    Event,
    Gets,
    Leads,
    Line,
    Lost,
    Often,
    Tracer,
    leaders,
)
from splitbrain.harness.shrink.why import why
from splitbrain.harness.shrink.words import HEAD, LINES_MAX, WENT_WRONG, answer, call, on_a_page, row
from splitbrain.harness.verdict import judge

COUNTED_SHOWN = 3
FIRST_ROWS, LAST_ROWS = 12, 40  # of a long story, which are told in full
LEADERS_SHOWN = 3
LAST = 1 << 40  # the rank of what comes after all else of its moment
STATUS = "nodes/status.jsonl"
WIDTH = 110
_WHEN = re.compile(r" at [\d.]+ s(?= in )")  # by the machine's clock, which began before the run's


def tell(plan: Plan, wanted: str = "") -> str:
    """The story of the plan's run; the plan is run for it.

    Args:
        plan: what to run.
        wanted: `Violation.what` of the failure to tell, where it is not the first one.
    """
    tracer = Tracer(logs=wanted.startswith(INVARIANT))
    told = _first(attempt(plan, prepare=tracer.attach), wanted)
    if not wanted and told.violations and told.violations[0].inside:
        return tell(plan, told.violations[0].what)  # with what there is to say of logs
    said = [
        line
        for check in judge.check_workload(told.ops, resolve(plan.config))
        if check.valid == "invalid"
        for line in check.lines
    ]
    if told.record is not None:
        said += [_sentence(violated) for violated in told.record.violations or ()]
        said += told.record.liveness.lines() if told.record.liveness is not None else ()
    said += [_WHEN.sub("", death) for death in told.deaths[:COUNTED_SHOWN]]
    return _page(plan, told, tracer.events(), said)


def _first(told: Attempt, wanted: str) -> Attempt:
    """The same with the violation that is to be told in front."""
    violations = tuple(sorted(told.violations, key=lambda one: one.what != wanted))
    return replace(told, violations=violations)


def tell_recorded(
    plan: Plan, ops: Sequence[Op], violation: Violation, said: Sequence[str], run_dir: Path
) -> str:
    """The story of a run of real nodes, by what was recorded.

    Args:
        plan: of the run.
        ops: its history.
        violation: where it went wrong.
        said: why, in lines.
        run_dir: the run, which has what the nodes said of themselves.
    """
    tracer = Tracer()
    for message in between_nodes(run_dir / MESSAGES):
        tracer.hear(*message)
    return _page(plan, Attempt(ops, (violation,)), [*leaders(run_dir / STATUS), *tracer.events()], said)


def _page(plan: Plan, told: Attempt, found: Sequence[Event], said: Sequence[str]) -> str:
    recorded = _from_history(plan, told)
    end_ns = told.violations[0].time_ns if told.violations else recorded[-1].time_ns if recorded else 0
    recorded = [event for event in recorded if event.time_ns <= end_ns]
    # What nodes do at the very end of a run is that they are stopped.
    broken_ns, healed_ns = _broken_ns(told), _healed_ns(plan, told)
    seen = [
        event
        for event in found
        if event.time_ns < end_ns or (event.time_ns == broken_ns and event.often != DOWN)
    ]
    if healed_ns is not None:
        seen = _until_it_repeats(seen, healed_ns, end_ns)
    events = sorted([*recorded, *_that_matter(seen, told.ops)], key=lambda event: (event.time_ns, event.rank))
    lines = [*_headlines(plan, told), "", HEAD, *_rows(events), ""]
    lines += ["Where it went wrong:", *(f"  {line}" for line in said)]
    if told.violations:
        record = told.record
        reason = why(
            told.ops,
            told.violations[0],
            (record.violations if record is not None else None) or (),
            record.liveness if record is not None else None,
            said,
        )
        lines += ["", "Why no correct system could have done this:"]
        lines += _wrapped(reason, "  ")
    return "\n".join(lines) + "\n"


# -- the head -----------------------------------------------------------------------------------------------------


def _headlines(plan: Plan, told: Attempt) -> list[str]:
    config = plan.config
    operations = sum(1 for op in told.ops if op.type == "invoke" and isinstance(op.process, int))
    bug = f" with the seeded bug {config.bug}" if config.bug else ""
    size = (
        f"{counted(operations, 'operation')}, {counted(len(plan.faults), 'fault')}, {config.time_limit_s:g} s"
    )
    nodes = counted(len(plan.nodes), "node")
    lines = [f"{short_name(config.system)}{bug} on {nodes}, seed {plan.seed}: {size}"]
    known = systems.by_name(config.system).bugs.get(config.bug) if config.bug else None
    if known is not None:
        lines += _wrapped(f"the bug: {known.summary}")
    settings = [f"{name} {value}{_usually(config, name)}" for name, value in edits.unusual(config).items()]
    if settings:
        lines += _wrapped(f"not as usual: {', '.join(settings)}")
    return lines


def _usually(config: Config, name: str) -> str:
    """What the setting is where nobody says anything."""
    if name in edits.SETTINGS:
        return f" (usually {getattr(Config(), name)})"
    values = getattr(systems.by_name(config.system), "tunables", {}).get(name)
    return f" (usually {values[0]})" if values else ""


def _wrapped(text: str, indent: str = "") -> list[str]:
    return textwrap.wrap(text, WIDTH, initial_indent=indent, subsequent_indent=indent or "  ")


# -- the history's part -----------------------------------------------------------------------------------------


def _from_history(plan: Plan, told: Attempt) -> list[Event]:
    asked: dict[int, Any] = {}
    wrong = {violation.index for violation in told.violations if not violation.inside}
    healed_ns = _healed_ns(plan, told)
    events = _healthy(told, healed_ns) if healed_ns is not None else []
    late: list[Op] = []
    in_force: Counter[str] = Counter()
    for op in told.ops[: _end_of(told)]:
        if isinstance(op.process, int):
            if healed_ns is not None and op.time_ns >= healed_ns:
                late.append(op)
                continue
            who = f"client {op.process}"
            if op.type == "invoke":
                asked[op.process] = op.value
                often: Often | None = Done("")
                what = f"asks: {call(op, op.value)}"
            else:
                often = Done(op.f) if _is_answered(op) and op.index not in wrong else None
                what = answer(op, asked.pop(op.process, None)) + (WENT_WRONG if op.index in wrong else "")
        elif op.value and "description" in op.value:
            description = str(op.value["description"]).removeprefix("healed ")
            if op.f.startswith("start-"):
                in_force[description] += 1
                what = f"begins: {faults.begins(description)}"
            else:
                in_force[description] -= 1
                what = f"heals: {faults.heals(description, +in_force)}"
            who, often = "FAULT", None
        else:
            continue
        events.append(Event(op.time_ns, -1, who, what, often))
    events += _unanswered(late)
    broken_ns = _broken_ns(told)
    if broken_ns is not None and told.record is not None:
        if told.record.violations:
            said = _sentence(told.record.violations[0])
            events.append(Event(broken_ns, LAST, "INVARIANT", f"is broken: {said}"))
        elif told.deaths:
            said = _WHEN.sub("", told.deaths[0])
            events.append(Event(broken_ns, LAST, "DEATH", said))
    return sorted(events, key=lambda event: event.time_ns)


def _end_of(told: Attempt) -> int | None:
    """How many lines of the history there are up to the one that went wrong; None for all of them."""
    first = told.violations[0] if told.violations else None
    return None if first is None or first.inside or first.what == LIVENESS else first.index + 1


def _healed_ns(plan: Plan, told: Attempt) -> int | None:
    """Since when a healthy majority must make progress, where that is what went wrong."""
    if not told.violations or told.violations[0].what != LIVENESS:
        return None
    return round(plan.config.time_limit_s * 1e9)


def _healthy(told: Attempt, healed_ns: int) -> list[Event]:
    record = told.record.liveness if told.record is not None else None
    if record is None:
        return []
    outside = f"; outside: {'; '.join(map(faults.begins, record.outside))}" if record.outside else ""
    what = (
        f"from now on healthy: {' '.join(record.plan.core)}, which must answer within "
        f"{record.plan.bound_ms / 1000:g} s{outside}"
    )
    return [Event(healed_ns, LAST, "TEST", what)]


def _until_it_repeats(events: Sequence[Event], healed_ns: int, end_ns: int) -> list[Event]:
    """What nodes do, in the last phase only up to some new leaders: it is long, and the same over and over."""
    kept: list[Event] = []
    elected = 0
    for event in events:
        is_late = event.time_ns >= healed_ns
        elected += is_late and isinstance(event.often, Leads)
        if elected <= LEADERS_SHOWN and not (is_late and isinstance(event.often, Gets)):
            kept.append(event)
    if elected > LEADERS_SHOWN:
        more = counted(elected - LEADERS_SHOWN, "more leader")
        kept.append(Event(end_ns, LAST - 1, "nodes", f"up to here, have elected {more}"))
    return kept


def _unanswered(ops: Sequence[Op]) -> list[Event]:
    """The operations of the last phase: of each kind how many were answered, and the first that was not."""
    begun: dict[int, Op] = {}
    answered: Counter[str] = Counter()
    silent: dict[str, list[tuple[Op, Op]]] = {}
    for op in ops:
        assert isinstance(op.process, int), "its caller looked"
        first = begun.pop(op.process, None)
        if op.type == "invoke":
            begun[op.process] = op
        elif first is not None and _is_answered(op):
            answered[op.f] += 1
        elif first is not None:
            silent.setdefault(op.f, []).append((first, op))
    events = []
    for pairs in silent.values():
        first, last = pairs[0]
        who = f"client {first.process}"
        events.append(Event(first.time_ns, LAST, who, f"asks: {call(first, first.value)}"))
        events.append(Event(last.time_ns, LAST, who, answer(last, first.value)))
    end_ns = ops[-1].time_ns if ops else 0
    for f in {**answered, **silent}:
        tried = f"{f}: asked {counted(answered[f] + len(silent.get(f, ())), 'time')}, answered {answered[f]}"
        events.append(Event(end_ns, LAST, "clients", f"up to here, {tried}"))
    return events


def _is_answered(op: Op) -> bool:
    """Whether it was done, or there was a reason in the data not to do it."""
    return op.type == "ok" or op.error == "mismatch"


def _broken_ns(told: Attempt) -> int | None:
    return next((violation.time_ns for violation in told.violations if violation.inside), None)


def _sentence(violated: str) -> str:
    """What is broken, without what happened before: that is told in its place."""
    return violated.partition(", seen ")[0]


# -- the nodes' part --------------------------------------------------------------------------------------------


class _Call(NamedTuple):
    """An operation of a client: what it asked, when, and which node answered; none where none did."""

    begun_ns: int
    ended_ns: float
    text: str
    node: str | None


def _that_matter(events: Sequence[Event], ops: Sequence[Op]) -> Iterator[Event]:
    """Without requests that were answered by the node that got them, and the others in the client's words."""
    calls = _calls(ops)
    seen: Counter[Gets] = Counter()
    for event in events:
        if not isinstance(event.often, Gets):
            yield event
            continue
        mine = calls.get(event.often.client, ())
        at = next((one for one in reversed(mine) if one.begun_ns <= event.time_ns), None)
        if at is None:
            continue
        seen[event.often] += 1
        times = seen[event.often]
        is_late = event.time_ns > at.ended_ns
        if times <= 2 and (is_late or times == 2 or at.node != event.who):
            how = " again" if times == 2 else ""
            late = ", after the client gave up" if is_late else ""
            what = f"gets{how} from client {event.often.client.removeprefix('c')}: {at.text}{late}"
            yield msgspec.structs.replace(event, what=what, often=None)


def _calls(ops: Sequence[Op]) -> Mapping[str, Sequence[_Call]]:
    """Of each client, by the name that it has in its requests."""
    found: dict[str, list[_Call]] = {}
    begun: dict[int, Op] = {}
    for op in ops:
        if not isinstance(op.process, int):
            continue
        first = begun.pop(op.process, None)
        if op.type == "invoke":
            begun[op.process] = op
        elif first is not None:
            node = op.node if op.type != "info" else None
            one = _Call(first.time_ns, op.time_ns, call(first, first.value), node)
            found.setdefault(f"c{op.process}", []).append(one)
    for process, op in begun.items():
        found.setdefault(f"c{process}", []).append(_Call(op.time_ns, float("inf"), call(op, op.value), None))
    return found


# -- telling ----------------------------------------------------------------------------------------------------


def _rows(events: Sequence[Event]) -> list[str]:
    rows: list[str] = []
    counts: Counter[Often] = Counter()
    told: set[Often] = set()
    lines = sum(isinstance(event.often, Line) for event in events)
    middle: Sequence[int] = range(FIRST_ROWS, lines - LAST_ROWS) if lines > LINES_MAX else ()
    line = 0
    for event in events:
        often = event.often
        line += isinstance(often, Line)
        if not isinstance(often, Line) or (isinstance(often, Done) and line in middle):
            counts[often] += 1
            continue
        if event.time_ns < 0 and "starts again" in event.what:  # all of them do, before the first operation
            continue
        del counts[Campaign(event.who)]  # its own campaign ends with what it says next
        rows += _counted_rows(counts, told)
        counts.clear()
        if event.who == "FAULT":
            told.clear()
        rows.append(row(event.time_ns / 1e9, event.who, event.what))
    rows += _counted_rows(counts, told)
    return on_a_page(rows)


def _counted_rows(counts: Counter[Often], told: set[Often]) -> list[str]:
    lost = Counter(
        {
            f"{what.kind} {what.src}->{what.dst}": n
            for what, n in counts.items()
            if isinstance(what, Lost) and what not in told
        }
    )
    votes = Counter({what.node: n for what, n in counts.items() if isinstance(what, Campaign)})
    done = Counter({what.f: n for what, n in counts.items() if isinstance(what, Done) and what.f})
    told.update(what for what in counts if isinstance(what, Lost))
    rows = [("clients", "answered: ", done), ("network", "lost: ", lost), ("nodes", "ask for votes: ", votes)]
    return [f"{'':10}  {who:<9}  {head}{_most_common(counter)}" for who, head, counter in rows if counter]


def _most_common(counter: Counter[str]) -> str:
    shown = counter.most_common(COUNTED_SHOWN)
    more = sum(counter.values()) - sum(count for _, count in shown)
    return ", ".join(f"{count} {what}" for what, count in shown) + (f" and {more} more" if more else "")
