"""The role that the node of an operation had when it answered, from the nodes' events and the history's partitions."""

from __future__ import annotations

import contextlib
import enum
import math
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from splitbrain.checkers.history import Op
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import files, node_events
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.fault_events import event_id
from splitbrain.harness.store.node_events import Leadership, NodeEvent
from splitbrain.harness.store.results import read_results

STARTUP_S = 0.05  # by then, the first poll has seen the first leader
POLL_LAG_S = 0.5  # a node may lead for this long before a poll shows it


class Role(enum.Enum):
    """A role, with its description."""

    LEADER = "was the leader"
    OLD_LEADER = "still claimed to lead"
    OTHER = "did not lead"


def events_to_show(run_dir: Path) -> list[NodeEvent]:
    """Return the nodes' events of a stored run, with polled terms only if each of them has one leader."""
    events = node_events.read(run_dir / files.EVENTS)
    with contextlib.suppress(ConfigError):
        if read_results(run_dir).design.get("has_unique_terms") is False:
            return _without_polled_terms(events)
    return events


def _without_polled_terms(events: Iterable[NodeEvent]) -> list[NodeEvent]:
    kept = []
    leaders: set[str] = set()
    for event in events:
        if event.event == "leader" and "is_polled" in event.fields:
            if event.node not in leaders:  # otherwise only its term is new
                kept.append(event._replace(fields={"is_polled": True}))
            leaders.add(event.node)
        else:
            kept.append(event)
            if event.event in node_events.ENDS_LEADERSHIP:
                leaders.discard(event.node)
    return kept


class NodeRoles:
    """The roles in one run. `ops` must have the history's faults, and the operations to be looked up."""

    def __init__(self, ops: Sequence[Op], events: Sequence[NodeEvent]) -> None:
        self._ops = ops
        self._nodes = {event.node for event in events}
        self._leaderships = node_events.leaderships(events) if len(self._nodes) > 1 else []

    def describe(self, completion: Op) -> str:
        """Return a clause such as "was cut off and still claimed to lead"; "" if nothing is known."""
        role = self.role_at(completion)
        text = role.value if role else ""
        if role and all(period.is_polled for period in self._leaderships):  # it may have changed since a poll
            text = "was not seen as leader" if role is Role.OTHER else "led at the last poll"
        return " and ".join(filter(None, ("was cut off" * self._is_cut_off(completion), text)))

    def of_failure(self, failure: Failure) -> Role | None:
        """Return the role of the node that gave the wrong answer. Data that is lost is so on every node."""
        if failure.inside or "lost" in failure.anomaly or not 0 <= failure.index < len(self._ops):
            return None
        return self.role_at(self._ops[failure.index])

    def with_role(self, failures: Iterable[Failure], role: Role | None) -> list[Failure]:
        """Leave out the failures whose node is known to have had another role."""
        return [failure for failure in failures if role is None or self.of_failure(failure) in (role, None)]

    def is_near_election(self, at_s: float) -> bool:
        """Whether a leadership began or ended so close to this time that polls may have missed another."""
        changes_s = (time_s for period in self._leaderships for time_s in (period.start_s, _end_s(period)))
        return any(time_s > STARTUP_S and abs(time_s - at_s) < POLL_LAG_S for time_s in changes_s)

    def role_at(self, completion: Op) -> Role | None:
        """Return the role of the node that completed an operation; None if that is not known."""
        if completion.node not in self._nodes or completion.type != "ok":
            return None
        # A leader may step down between its answer and the client's receipt of it. So the whole operation counts.
        invocation = completion  # in case the history lacks the invocation
        for op in reversed(self._ops):
            if op.process == completion.process and op.index < completion.index:
                invocation = op
                break
        start_s = invocation.time_ns / 1e9
        end_s = completion.time_ns / 1e9

        begun = [period for period in self._leaderships if period.start_s <= max(end_s, STARTUP_S)]
        overlapping = [period for period in begun if _end_s(period) >= start_s]
        own = [period for period in overlapping if period.node == completion.node]
        if own:
            newest = begun[-1]
            # The leaders that the first poll saw have not replaced each other.
            is_replaced = newest is not own[-1] and newest.start_s > STARTUP_S
            if is_replaced or self._is_cut_off(completion):
                return Role.OLD_LEADER
            return Role.LEADER

        for period in self._leaderships:
            is_seen_soon_after = period.is_polled and 0 < period.start_s - end_s < POLL_LAG_S
            if period.node == completion.node and is_seen_soon_after:
                return None  # it may have led already, before a poll showed that
        if not overlapping:
            return None  # no leader is known for that time
        return Role.OTHER

    def _is_cut_off(self, completion: Op) -> bool:
        """Whether partitions left the node without a majority with which it could exchange messages."""
        grudges = {
            event_id(op.value): op.value.get("grudge")
            for op in self._ops
            if op.index < completion.index and op.f.endswith("-partition") and event_id(op.value)
        }
        links = (
            {receiver, str(sender)}
            for grudge in grudges.values()
            if isinstance(grudge, Mapping)
            for receiver, senders in grudge.items()
            if isinstance(senders, list | tuple)
            for sender in senders
        )
        unreachable = {node for link in links if completion.node in link for node in link} - {completion.node}
        return 2 * len(unreachable & self._nodes) >= len(self._nodes) > 1


def _end_s(period: Leadership) -> float:
    return period.end.at_s if period.end else math.inf
