"""Keeps the *tree* of one node in its desired state: our tc qdiscs, with a *leaf* for each peer (`nemesis.linux.tc`).

Each request to the node's `tc` ends with a listing of all qdiscs. So the tree is known after each change, and each
leaf's counters are read at the moment when its fault begins.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence

from splitbrain.nemesis.linux import tc
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.plan.rules import rule_of
from splitbrain.nemesis.target import HEALTHY, OVERFLOW, Meter, Ruleset


class Tree:
    """The tree of one node, in one network namespace.

    Args:
        ask: sends commands to the node's `tc -batch`, and returns their output.

    Attributes:
        rules: those in the tree; None if they are unknown.
        counts: the packets of its faulty links, which the caller takes out.
    """

    def __init__(self, node: str, ask: Callable[[str], Awaitable[str]], open_ports: Sequence[int]) -> None:
        self.rules: Ruleset | None = HEALTHY
        self.counts: Counter[Meter] = Counter()
        self._node, self._ask, self._open_ports = node, ask, open_ports
        self._qdiscs: Sequence[tc.Qdisc] = ()  # the latest listing
        self._peers: Mapping[
            str, Sequence[str | int]
        ] = {}  # as its filters have them; empty before the first write

    def own_qdisc(self, devices: Sequence[str]) -> str:
        """Name a qdisc that the node itself has set up on one of these devices; "" if there is none."""
        return tc.own_qdisc(self._qdiscs, devices)

    def has(self, rules: Ruleset, peers: Mapping[str, Sequence[str | int]]) -> bool:
        """Whether nothing needs to be written."""
        return rules == self.rules and (not self._peers or peers == self._peers)

    async def read(self) -> None:
        """List the qdiscs, and count the packets since the previous listing."""
        before, rules = self._leaves(), self.rules or HEALTHY
        await self._run("")
        for key, leaf in self._leaves().items():
            link, earlier = (self._node, key.peer), before.get(key)
            if link not in rules.links or earlier is None or earlier.handle != leaf.handle:
                continue
            drops = leaf.drops - earlier.drops
            self.counts[Meter(*link)] += leaf.packets - earlier.packets + drops
            rule = rules.links[link]
            if rule.loss:
                self.counts[Meter(*link, effect="loss")] += drops
            elif not (rule.blocked or rule.rate_kbit):
                self.counts[Meter(*link, effect=OVERFLOW)] += drops

    async def write(
        self, rules: Ruleset, peers: Mapping[str, Sequence[str | int]], devices: Sequence[str]
    ) -> None:
        """Bring the devices from their state in the latest listing to these rules."""
        batch = "".join(self._batch(rules, peers, device) for device in devices)
        before = self._leaves()
        self.rules = None
        await self._run(batch)
        self.rules, self._peers = rules, peers
        for key, leaf in self._leaves().items():
            was_replaced = key in before and before[key].handle != leaf.handle
            if was_replaced and not rule_of(rules, self._node, key.peer).blocked:
                self.counts[Meter(self._node, key.peer, effect=OVERFLOW)] += before[key].qlen

    async def remove(self, devices: Sequence[str]) -> None:
        """Remove the tree from those of the devices that have it in the latest listing."""
        self.rules = None
        await self._run(tc.removal(self._qdiscs, devices))
        self.rules, self._peers = HEALTHY, {}

    def _batch(self, rules: Ruleset, peers: tc.Peers, device: str) -> str:
        node, netems = self._node, tc.netem_handles(self._qdiscs, device)
        has_root = tc.has_root(self._qdiscs, device)
        if has_root and self.rules is not None and peers == self._peers:
            return tc.changed_leaves(self.rules, rules, node, peers, device, netems)
        root = "" if has_root else tc.root(device)
        leaves = tc.leaves(rules, node, peers, device, netems)
        return root + leaves + tc.filters(node, peers, device, self._open_ports)

    def _leaves(self) -> dict[tc.LeafKey, tc.Qdisc]:
        return tc.leaves_in(self._qdiscs, self._node, self._peers)

    async def _run(self, batch: str) -> None:
        output = await self._ask(batch + tc.LISTING)
        try:
            self._qdiscs = tc.parse_listing(output)
        except ValueError:
            raise NetworkError(f"the qdiscs of {self._node} cannot be read from {output[:200]!r}") from None
