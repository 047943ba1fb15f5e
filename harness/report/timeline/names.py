"""The names under which a timeline shows nodes: their roles, if an adapter has declared any.

>>> names = NodeNames.of({"n1": "api", "n2": "api", "n3": "db"})
>>> names.in_text("n2 is cut off from n3")
'api-2 is cut off from db'
>>> names.legend()
'api-1 is n1, api-2 is n2, db is n3'
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from splitbrain.harness.store.events import NEMESIS, Event, Kind

DETECTION = "FAILURE"  # the source of a symptom that is no operation
_NUMBERED = re.compile(r"(?<![\w./-])n\d+\b")
_VIA = re.compile(r"(?<= \(via )n\d+\b")


class NodeNames(NamedTuple):
    """The name to show for each node that is only numbered. A node of a Compose file has its role in its name."""

    by_node: Mapping[str, str] = {}

    @classmethod
    def of(cls, roles: Mapping[str, str]) -> NodeNames:
        """Name the nodes by their roles, with a number if several share one."""
        totals, seen = Counter(roles.values()), Counter[str]()
        by_node = {}
        for node, role in roles.items():
            seen[role] += 1
            if _NUMBERED.fullmatch(node):
                by_node[node] = f"{role}-{seen[role]}" if totals[role] > 1 else role
        return cls(by_node)

    def in_text(self, text: str) -> str:
        """Rename the nodes in a text of splitbrain's own."""
        return _NUMBERED.sub(self._name, text)

    def in_event(self, event: Event) -> Event:
        """Rename the nodes in a row. Logs, messages, keys and values stay as they are."""
        text = event.text
        if event.source in (NEMESIS, DETECTION):
            text = self.in_text(text)
        elif event.kind is not Kind.MESSAGE:
            text = _VIA.sub(self._name, text)
        return event._replace(source=self.in_text(event.source), text=text)

    def legend(self) -> str:
        """Give the names that flags and files use; "" if they are the same."""
        return ", ".join(f"{name} is {node}" for node, name in self.by_node.items())

    def _name(self, match: re.Match[str]) -> str:
        return self.by_node.get(match[0], match[0])
