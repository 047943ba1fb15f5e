"""Symmetry reduction for the model checker: renaming the nodes in a state of the cluster.

States that differ only by a permutation of the nodes' names behave alike, so the search visits only one of them.

A state has three parts: the nodes' states, the messages in flight, and the *world* (the history of leaders and
committed entries). Each value is *interned* as an integer: `table.number(value)` gives the integer, and
`table.values[number]` the value. A `Renaming` maps these integers, and caches its results. The messages in flight are a
flat tuple with `kept_per_link` slots for each *link*, which is an ordered pair of sender and recipient.
"""

from __future__ import annotations

from itertools import permutations
from typing import Any

import msgspec

from splitbrain.raft.core import AppendEntries, Config, Entry, EntryKind, HardState, Message
from splitbrain.raft.explore.model import NO_MESSAGE, Automaton, NodeState, Table
from splitbrain.raft.explore.properties import Committed


class Renaming:
    """A permutation of the nodes. `order[new]` is the position of the node that moves to `new`."""

    def __init__(
        self, automaton: Automaton, worlds: Table, order: tuple[int, ...], kept_per_link: int
    ) -> None:
        self._automaton = automaton
        self._world_table = worlds
        self._order = order
        self._new_names = {automaton.names[old]: automaton.names[new] for new, old in enumerate(order)}
        links = list(permutations(range(len(order)), 2))
        link_positions = [links.index((order[src], order[dst])) for src, dst in links]
        # For each message slot of the renamed state, the slot of the original state that moves there.
        self._slots = [
            link * kept_per_link + offset for link in link_positions for offset in range(kept_per_link)
        ]
        # Caches, from the number of a value to the number of the renamed value.
        self._nodes: dict[int, int] = {}
        self._messages: dict[int, int] = {NO_MESSAGE: NO_MESSAGE}
        self._worlds: dict[int, int] = {}

    def nodes(self, nodes: tuple[int, ...]) -> list[int]:
        """Return the renamed nodes, in the order of their new names."""
        cache = self._nodes
        try:
            return [cache[nodes[old]] for old in self._order]
        except KeyError:
            # A miss is rare: fill the cache, and try again.
            node_table = self._automaton.nodes
            for node in nodes:
                if node not in cache:
                    cache[node] = node_table.number(_rename_node(node_table.values[node], self._new_names))
            return self.nodes(nodes)

    def messages(self, in_flight: tuple[int, ...]) -> list[int]:
        """Return the renamed messages, in the order of the new links."""
        cache = self._messages
        try:
            return [cache[in_flight[slot]] for slot in self._slots]
        except KeyError:
            automaton = self._automaton
            for message in in_flight:
                if message not in cache:
                    renamed = _rename_message(automaton.messages.values[message], self._new_names)
                    cache[message] = automaton.number(renamed)
            return self.messages(in_flight)

    def world(self, world: int) -> int:
        """Return the number of the renamed world."""
        renamed = self._worlds.get(world)
        if renamed is None:
            value = self._world_table.values[world]
            entries = rename_entries(tuple(item.entry for item in value.committed), self._new_names)
            terms = [item.term for item in value.committed]
            committed = tuple(map(Committed, entries, terms))
            led = tuple(sorted((term, self._new_names[name]) for term, name in value.led))
            renamed = self._worlds[world] = self._world_table.number(
                value._replace(committed=committed, led=led)
            )
        return renamed


def _rename_node(state: NodeState, names: dict[str, str]) -> NodeState:
    hard_state, entries = state.durable
    return state._replace(
        # "" is no node's name, so a vote of None stays None.
        voted_for=names.get(state.voted_for or ""),
        entries=rename_entries(state.entries, names),
        granted=tuple(sorted(names[name] for name in state.granted)),
        progress=tuple(sorted((names[name], *rest) for name, *rest in state.progress)),
        configs=tuple((index, _rename_config(config, names)) for index, config in state.configs),
        durable=(
            HardState(hard_state.term, names.get(hard_state.voted_for or "")),
            rename_entries(entries, names),
        ),
    )


def _rename_message(message: Message, names: dict[str, str]) -> Message:
    changes: dict[str, Any] = {"src": names[message.src], "dst": names[message.dst]}
    if isinstance(message, AppendEntries):
        changes["entries"] = rename_entries(message.entries, names)
    return msgspec.structs.replace(message, **changes)


def rename_entries(entries: tuple[Entry, ...], names: dict[str, str]) -> tuple[Entry, ...]:
    """Rename the members in configuration entries."""
    if not any(entry.kind is EntryKind.CONFIG for entry in entries):
        return entries
    return tuple(
        msgspec.structs.replace(entry, data=_rename_data(entry.data, names))
        if entry.kind is EntryKind.CONFIG
        else entry
        for entry in entries
    )


def _rename_data(data: bytes, names: dict[str, str]) -> bytes:
    return msgspec.json.encode(_rename_config(msgspec.json.decode(data, type=Config), names))


def _rename_config(config: Config, names: dict[str, str]) -> Config:
    parts = (config.voters, config.outgoing, config.learners)
    voters, outgoing, learners = (tuple(sorted(names[name] for name in part)) for part in parts)
    goal = None if config.goal is None else _rename_config(config.goal, names)
    return Config(voters, outgoing, learners, goal=goal)
