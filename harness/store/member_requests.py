"""The requests to change members or leaders, as events of the nodes that were asked, and as rows of a timeline."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from splitbrain.harness.store.events import Event
from splitbrain.harness.store.node_events import NodeEvent

#: Both have an `action` and its `member`. A response also has an `outcome` and an `error`.
REQUEST, RESPONSE = "member-request", "member-response"
#: Events of the member itself. It has left if its removal was accepted and a leader's voters lack it, and has joined
#: when they list it again.
LEFT, WIPED, JOINED = "left", "wiped", "joined"

_ACTIONS = {"add": "add", "remove": "remove", "transfer": "hand over to"}
_OUTCOMES = {"accepted": "accepts the request to", "refused": "refuses to"}
_STATES = {LEFT: "is no longer a voter", WIPED: "is wiped", JOINED: "is a voter again"}


def timeline_events(events: Iterable[NodeEvent]) -> Iterator[Event]:
    """Yield a row for each request, its outcome, and its consequences.

    >>> fields = {"action": "remove", "member": "n2", "outcome": "unknown", "error": "timed out"}
    >>> [row.text for row in timeline_events(NodeEvent(1, "n1", event, fields) for event in (REQUEST, RESPONSE))]
    ['is asked to remove n2', 'may or may not remove n2: timed out']
    """
    for at_s, node, event, fields in events:
        if event in _STATES:
            yield Event(round(at_s * 1e9), node, _STATES[event])
        elif event in (REQUEST, RESPONSE):
            change = f"{_ACTIONS.get(str(fields.get('action')))} {fields.get('member')}"
            outcome = _OUTCOMES.get(str(fields.get("outcome")), "may or may not")
            error = f": {fields['error']}" if fields.get("error") else ""
            text = f"is asked to {change}" if event == REQUEST else f"{outcome} {change}{error}"
            yield Event(round(at_s * 1e9), node, text)
