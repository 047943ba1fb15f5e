"""The timeline of a failing scenario (an asyncio program in the simulator): its events, variables and operations."""

from __future__ import annotations

import traceback
from collections.abc import Iterator

from splitbrain.checkers.history import Op
from splitbrain.harness.addons.asyncio.scenario.divergence import Divergence
from splitbrain.harness.addons.asyncio.scenario.execute import Ran
from splitbrain.harness.addons.asyncio.scenario.observer import ASSERTION_FAILED, ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.variables import Location, WatchList, location_of
from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file
from splitbrain.harness.report.timeline.clues import mark_clues
from splitbrain.harness.report.timeline.operations import operation_events
from splitbrain.harness.store.events import NEMESIS, Event, Kind, merge


def events_of(run: Ran, observer: ScenarioObserver, divergence: Divergence | None = None) -> list[Event]:
    """Return the events up to the failure. If the history is not linearizable, only its failing key is shown."""
    observed = list(_with_values(observer, divergence))
    operations = operation_events(run.ops)
    if (violation := _first_violation(run)) is not None:
        observed = [event for event in observed if event.time_ns <= violation.time_ns]
        same_key = (op for op in run.ops[: violation.index + 1] if op.key == violation.key)
        operations = operation_events(same_key, {violation.index})
    elif run.crashed_at_us is not None:
        observed = [event for event in observed if event.time_ns <= run.crashed_at_us * 1000]
        operations = operation_events(op for op in run.ops if op.time_ns <= run.crashed_at_us * 1000)
    elif run.error is None:  # end the timeline at the first failed assertion, if there is one
        assertion_indexes = (
            index for index, event in enumerate(observed) if event.text.startswith(ASSERTION_FAILED)
        )
        del observed[next(assertion_indexes, len(observed)) + 1 :]
    message = "\n".join(run.lines) if run.error is None else str(run.error)
    # Mark as clues the events that share a rare word with the failure's message, or with a value at its location.
    values = [line.partition(" = ")[2] for line in failure_location(run).lines]
    observed = mark_clues(observed, "\n".join([message, *values]), observer.full_texts)
    # Among simultaneous events, faults come first.
    return merge(sorted(observed, key=lambda event: event.source != NEMESIS), operations)


def failure_location(run: Ran) -> Location:
    """Return the user's source lines that led to the failure."""
    if run.error is None:  # without an exception there is no traceback, but a location may be recorded
        return run.broken_at or Location((), WatchList())
    frames = traceback.walk_tb(run.error.__traceback__)
    return location_of([(frame, line) for frame, line in frames if is_user_file(frame.f_code.co_filename)])


def _with_values(observer: ScenarioObserver, divergence: Divergence | None) -> Iterator[Event]:
    """Yield the observed events, with the changes of watched variables between them.

    `change.after` is the number of events before a change. `divergence` marks the first change that passing runs lack.
    """
    recorder, position = observer.recorder, 0
    for index, change in enumerate(recorder.changes if recorder is not None else ()):
        yield from observer.events[position : change.after]
        position = change.after
        text = f"{f'{change.task}: ' if str(change.task) else ''}{change.text}  ({change.location})"
        if divergence is not None and divergence.change == index:
            yield Event(change.time_us * 1000, change.host, f"{text}   <== {divergence.note}")
        else:
            yield Event(change.time_us * 1000, change.host, text, Kind.VALUE)
    yield from observer.events[position:]
    if recorder is not None and recorder.changes and not recorder.is_complete:
        last = recorder.changes[-1]
        yield Event(last.time_us * 1000, last.host, "later values are not recorded")


def _first_violation(run: Ran) -> Op | None:
    """Return the completion that made the history impossible."""
    if run.model is None or run.valid != "invalid" or run.error is not None:
        return None
    from splitbrain.checkers.models import model_by_name  # noqa: PLC0415 - rare, and slow to import
    from splitbrain.harness.run.checks.failures import find_violations  # noqa: PLC0415 - as above

    violations = find_violations(run.ops, model_by_name(run.model))
    return run.ops[violations[0].index] if violations else None
