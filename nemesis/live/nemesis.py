"""Injects and heals faults on a cluster, and knows at every moment which are in force.

Rules of this module
    1. The set of faults in force is the only state of intent. What the network, each process and the membership
       should be like follows from it; nothing is counted up and down, so nothing can be left over.
    2. The network is written whole, composed of all network faults in force.
    3. A node held by several faults is released when the last of them heals. Killed weighs more than paused:
       a paused node that is killed is dead, and one that is started while a pause still holds it is paused.
    4. Healing is idempotent. `heal_all` does not trust what was believed before: it heals the network,
       resumes and starts every node and sets its clock right, each whatever becomes of the others.
    5. A node whose disk failed, or that was to crash, may have stopped. When such a fault heals, its nodes are
       started once more.
    6. What a target could not do is a `NemesisError` with the fault named, returned and kept in `errors`.
       It never ends the run and never disappears. What the system under test refused (to hand over leadership while
       there is a partition) is no error: it stands in the details of the injection.
    7. One change at a time: concurrent injections and heals wait for each other. Changes of membership take as
       long as the system needs; they go on in the background (`nemesis.live.membership`), and `heal_all` waits for
       them. Nor do the methods of user-defined faults hold up other changes (`nemesis.live.custom`).

Theory of operation
    After each change of the set, `_settle` compares what every node should be with what it is known to be
    and asks the target for the difference, all nodes at once. After a failed verb the state of that node is
    not known, and the next change asks again.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.nemesis.live import aspects
from splitbrain.nemesis.live.aspects import Aspect
from splitbrain.nemesis.live.custom import CustomDriver
from splitbrain.nemesis.live.membership import MembershipDriver
from splitbrain.nemesis.plan.faults import FaultError, Partition, Stop, name_of, wants_leader, wants_members
from splitbrain.nemesis.plan.impacts import Impact, Now, resolve
from splitbrain.nemesis.plan.rules import compose
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.target import (
    HEALTHY,
    CustomTarget,
    DamageTarget,
    Members,
    MembershipTarget,
    PrimariesTarget,
    Ruleset,
    ServerTarget,
    Target,
    UpgradeTarget,
    Version,
)

State = Literal["running", "paused", "down", "unknown"]

# How to get from what a node is to what it should be. The way out of `unknown` assumes the worst.
_WAYS: Mapping[tuple[State, State], tuple[str, ...]] = {
    ("running", "paused"): ("pause",),
    ("running", "down"): ("kill",),
    ("paused", "running"): ("resume",),
    ("paused", "down"): ("kill",),
    ("down", "running"): ("start",),
    ("down", "paused"): ("start", "pause"),
    ("unknown", "running"): ("resume", "start"),
    ("unknown", "paused"): ("start", "pause"),
    ("unknown", "down"): ("kill",),
}
_UNKNOWN: Any = object()


class NemesisError(msgspec.Struct, frozen=True):
    """Something the nemesis was asked for and could not do.

    Attributes:
        event: id of the fault event, or `heal-all`.
        fault: name of the fault, empty for `heal-all`.
        verb: what was asked of the target: `kill`, `set_network`, `leader`, ...
        node: the node, where there is one.
        message: what came back.
    """

    event: str
    fault: str
    verb: str
    node: str | None
    message: str


class Injected(msgspec.Struct, frozen=True):
    """The record of one injection or heal.

    Attributes:
        event: id of the fault event.
        description: one line for people, with the nodes it hit.
        details: the same as JSON.
        errors: what could not be done.
        impact: what the fault came to; None for a heal, and where it could not be told.
    """

    event: str
    description: str
    details: Mapping[str, Any]
    errors: tuple[NemesisError, ...] = ()
    impact: Impact | None = None


class Nemesis:
    """Breaks and mends one target.

    Attributes:
        errors: everything that could not be done so far, in order.
    """

    def __init__(self, target: Target) -> None:
        self.errors: list[NemesisError] = []
        self._target = target
        self._in_force: dict[str, tuple[FaultEvent, Impact]] = {}
        self._states: dict[str, State] = dict.fromkeys(target.nodes, "running")
        self._known: dict[tuple[str, str], Any] = {
            (aspect.verb, node): aspect.healthy for aspect in aspects.ALL for node in target.nodes
        }
        self._network: Ruleset | None = HEALTHY
        self._composed: tuple[list[Ruleset], Ruleset] = [], HEALTHY  # kept, since each probe asks for it
        self._lock = asyncio.Lock()
        self._members: MembershipDriver | None = None
        if isinstance(target, MembershipTarget):
            self._members = MembershipDriver(target, target.nodes, self._make_anew, target.leader)
        self._unreported: list[NemesisError] = []  # from the background; `heal_all` returns them
        self._held: list[str] = []  # nodes that user-defined faults keep down
        self._custom = (
            CustomDriver(target, self._hold, self._release) if isinstance(target, CustomTarget) else None
        )

    @property
    def in_force(self) -> Mapping[str, str]:
        """Ids of the events in force, oldest first, each with its description."""
        return {name: impact.description for name, (_, impact) in self._in_force.items()}

    @property
    def members(self) -> frozenset[str]:
        """Who votes in the cluster now, as far as that was changed from here."""
        return self._members.voters if self._members else frozenset(self._target.nodes)

    @property
    def rules(self) -> Ruleset:
        """What the network should be like now."""
        parts = [impact.rules for _, impact in self._in_force.values() if impact.rules.links]
        if parts != self._composed[0]:
            self._composed = parts, compose(parts)
        return self._composed[1]

    @property
    def is_network_written(self) -> bool:
        """Whether the network is what it should be, as far as the target said so."""
        return self._network == self.rules

    def holds(self, node: str) -> bool:
        """Whether a fault wants the node's process down or paused now."""
        return wanted(node, self._impacts()) != "running"

    def wanted(self, aspect: Aspect, node: str) -> Any:
        """What this should be like on a node now."""
        return aspect.wanted(node, self._impacts())

    def _impacts(self) -> list[Impact]:
        held = [Impact("", killed=tuple(self._held))] if self._held else []
        return [impact for _, impact in self._in_force.values()] + held

    async def inject(self, event: FaultEvent, *, trigger: str | None = None) -> Injected:
        """Puts a fault in force. One that is in force already stays as it is.

        Args:
            event: the fault.
            trigger: the node whose doings set it off, for a reactive one.
        """
        first_error = len(self.errors)
        stopped = await self._shut_down(event, trigger) if isinstance(event.fault, Stop) else None
        stop_errors = tuple(error for error in self._errors(first_error) if error.event == event.id)
        async with self._lock:
            first_error = len(self.errors)
            is_new = event.id not in self._in_force
            try:
                impact = stopped or await self._resolve(event, trigger)
            except FaultError as error:
                self._note(event, "resolve", None, error)
                return Injected(
                    event.id, f"{name_of(event.fault)}: not injected", {}, self._errors(first_error)
                )
            self._in_force[event.id] = (event, impact)
            for node, version in impact.versions.items() if is_new else ():
                await self._ask(
                    event, "set_version", node, functools.partial(self._set_version, node, version)
                )
            await self._settle(event)
            details = dict(impact.details)
            if is_new:
                details |= await self._act(event, impact)
            errors = self._errors(first_error)
        if is_new and impact.custom and self._custom:
            details |= await self._custom.inject(event.id, impact)
        return Injected(event.id, impact.description, details, stop_errors + errors, impact)

    async def heal(self, event: FaultEvent) -> Injected:
        """Takes a fault out of force; where it is not in force, nothing happens."""
        async with self._lock:
            first_error = len(self.errors)
            there = self._in_force.get(event.id)
            impact = there[1] if there else None
            if impact:
                await self._end_processes(event, impact.dies_at_end)
                del self._in_force[event.id]
                self._states |= dict.fromkeys(impact.touched, "unknown")
            await self._settle(event)
            description = impact.description if impact else name_of(event.fault)
            errors = self._errors(first_error)
        if impact and impact.custom and self._custom:
            await self._custom.heal(event.id)
        return Injected(event.id, f"healed {description}", {}, errors)

    async def heal_all(self) -> tuple[NemesisError, ...]:
        """Leaves the cluster healthy: network whole, every process running, everybody a member.

        Returns what did not work.
        """
        async with self._lock:
            first_error = len(self.errors)
            self._in_force.clear()
            self._network = None
            self._states = dict.fromkeys(self._target.nodes, "unknown")
            for aspect in aspects.ALL:
                if isinstance(self._target, aspect.protocol):
                    self._known |= {(aspect.verb, node): _UNKNOWN for node in self._target.nodes}
            await self._settle(None)
        if self._members:
            error = await self._members.settle()
            if error:
                self._note(None, "change_members", None, FaultError(error))
        for node, message in await self._custom.settle() if self._custom else ():
            self._note(None, "undo", node, FaultError(message))
        unreported, self._unreported = self._unreported, []
        return (
            *(error for error in unreported if error not in self._errors(first_error)),
            *self._errors(first_error),
        )

    async def _shut_down(self, event: FaultEvent, trigger: str | None) -> Impact | None:
        """Ask the nodes of a graceful stop to exit. Other faults need not wait for the end of the grace period."""
        target = self._target
        try:
            impact = await self._resolve(event, trigger)
        except FaultError:
            return None  # the caller reports it
        if isinstance(target, ServerTarget):
            await asyncio.gather(
                *(
                    self._ask(event, "stop", node, functools.partial(target.shut_down, node))
                    for node in impact.stopped
                )
            )
        else:
            self._note(
                event, "stop", None, FaultError("this cluster has no graceful stop; use the fault 'kill'")
            )
        return impact

    async def _set_version(self, node: str, version: Version) -> None:
        if not isinstance(self._target, UpgradeTarget):
            raise FaultError("this cluster cannot change the version of a node; remove the fault")
        await self._target.set_version(node, version)

    async def _hold(self, node: str) -> None:
        async with self._lock:
            first_error = len(self.errors)
            self._held.append(node)
            await self._settle(None)
            self._unreported += self._errors(first_error)

    async def _release(self, node: str, wipes: bool) -> None:  # noqa: FBT001 - a callback
        async with self._lock:
            first_error, target = len(self.errors), self._target
            if wipes and isinstance(target, MembershipTarget):
                await self._ask(None, "wipe", node, lambda: target.wipe(node))
            if node in self._held:
                self._held.remove(node)
            await self._settle(None)
            self._unreported += self._errors(first_error)

    async def _resolve(self, event: FaultEvent, trigger: str | None) -> Impact:
        if event.id in self._in_force:
            return self._in_force[event.id][1]
        leader: str | None = None
        primaries: tuple[str, ...] = ()
        members: Members | None = None
        if wants_leader(event.fault):
            try:
                leader = await self._target.leader()
                if isinstance(self._target, PrimariesTarget):
                    primaries = tuple(await self._target.primaries())
                if wants_members(event.fault) and isinstance(self._target, MembershipTarget):
                    members = await self._target.members()
            except Exception as error:  # noqa: BLE001 - whatever it is, the drawn nodes stand in and it is told
                self._note(event, "leader", None, error)
        nodes = self._target.nodes
        if event.targets:
            leader = leader if leader in event.targets else None
            primaries = tuple(node for node in primaries if node in event.targets)
            if not isinstance(event.fault, Partition) and event.fault.aim == "others":
                nodes = event.targets
        keeps_clients = isinstance(event.fault, Partition) and event.fault.keeps_clients
        serving = (
            self._target.client_nodes if keeps_clients and isinstance(self._target, ServerTarget) else ()
        )
        return resolve(event.fault, nodes, Now(leader, primaries, trigger, members, tuple(serving)))

    async def _act(self, event: FaultEvent, impact: Impact) -> dict[str, Any]:
        """Does what happens once; what the system refused goes into the details."""
        details: dict[str, Any] = {}
        if impact.transfer_to is not None:
            details |= await self._transfer(event, impact.transfer_to)
        if impact.custom and not self._custom:
            self._note(event, "inject", None, FaultError("this cluster has no user-defined faults"))
        done: dict[str, str] = {}
        for node, damage in impact.damages.items():
            if not isinstance(self._target, DamageTarget):
                self._note(event, "damage_disk", node, FaultError("this cluster cannot damage disks"))
                break
            try:
                done[node] = await self._target.damage_disk(node, damage)
            except Exception as error:  # noqa: BLE001 - an empty disk, a missing file: told, and no reason to stop
                details.setdefault("refused", {})[node] = _words(error)
        return details | ({"damaged": done} if done else {})

    async def _transfer(self, event: FaultEvent, node: str) -> dict[str, Any]:
        if not isinstance(self._target, MembershipTarget):
            self._note(event, "transfer", node, FaultError("this cluster cannot transfer leadership"))
            return {}
        try:
            await self._target.transfer(node)
        except Exception as error:  # noqa: BLE001 - the system may refuse; that is its right
            return {"refused": {node: _words(error)}}
        return {}

    async def _end_processes(self, event: FaultEvent, nodes: Iterable[str]) -> None:
        for node in nodes:
            self._states[node] = "unknown"
            if await self._ask(event, "kill", node, self._verb("kill", node)):
                self._states[node] = "down"

    async def _make_anew(self, node: str) -> None:
        """A node that is out forgets its disk and comes back as a new one."""
        assert isinstance(self._target, MembershipTarget), "only such a target has a driver"
        target = self._target
        async with self._lock:
            await self._ask(None, "kill", node, self._verb("kill", node))
            await self._ask(None, "wipe", node, lambda: target.wipe(node))
            self._states[node] = "down"
            await self._settle(None)

    async def _settle(self, event: FaultEvent | None) -> None:
        """Asks the target for what differs between how things should be and how they are known to be."""
        impacts = self._impacts()
        for aspect in aspects.BEFORE_PROCESSES:
            await asyncio.gather(*self._steps(event, aspect, impacts))
        rules = self.rules
        steps = [self._settle_network(event, rules)] if self._network != rules else []
        steps += [
            self._settle_node(event, node, verbs, state)
            for node in self._target.nodes
            if (verbs := _WAYS.get((self._states[node], state := wanted(node, impacts)), ()))
        ]
        for aspect in aspects.WITH_PROCESSES:
            steps += self._steps(event, aspect, impacts)
        await asyncio.gather(*steps)
        self._settle_members(event, impacts)

    def _steps(
        self, event: FaultEvent | None, aspect: Aspect, impacts: Sequence[Impact]
    ) -> list[Coroutine[Any, Any, None]]:
        """What is to be done where this differs from how it should be."""
        return [
            self._settle_aspect(event, aspect, node, value)
            for node in self._target.nodes
            if self._known[aspect.verb, node] != (value := aspect.wanted(node, impacts))
        ]

    def _settle_members(self, event: FaultEvent | None, impacts: Sequence[Impact]) -> None:
        removed = {node for impact in impacts for node in impact.removed}
        if self._members:
            wiped = {node for impact in impacts for node in impact.wiped}
            self._members.want(removed, wiped, is_hasty=any(impact.is_hasty for impact in impacts))
        elif removed:
            error = FaultError(
                "this cluster does not support membership changes; remove the fault 'membership'"
            )
            self._note(event, "change_members", None, error)

    async def _settle_network(self, event: FaultEvent | None, rules: Ruleset) -> None:
        self._network = None
        if await self._ask(event, "set_network", None, lambda: self._target.set_network(rules)):
            self._network = rules

    async def _settle_node(
        self, event: FaultEvent | None, node: str, verbs: Sequence[str], state: State
    ) -> None:
        self._states[node] = "unknown"
        done = [await self._ask(event, verb, node, self._verb(verb, node)) for verb in verbs]
        if all(done):
            self._states[node] = state

    async def _settle_aspect(self, event: FaultEvent | None, aspect: Aspect, node: str, value: Any) -> None:
        place = (aspect.verb, node)
        self._known[place] = _UNKNOWN
        if await self._ask(event, aspect.verb, node, lambda: aspect.make(self._target, node, value)):
            self._known[place] = value

    def _verb(self, verb: str, node: str) -> Callable[[], Awaitable[None]]:
        verbs = {
            "kill": self._target.kill,
            "start": self._target.start,
            "pause": self._target.pause,
            "resume": self._target.resume,
        }
        return lambda: verbs[verb](node)

    async def _ask(
        self, event: FaultEvent | None, verb: str, node: str | None, call: Callable[[], Awaitable[None]]
    ) -> bool:
        try:
            await call()
        except Exception as error:  # noqa: BLE001 - a target may fail in any way; rule 6 says what becomes of it
            self._note(event, verb, node, error)
            return False
        return True

    def _note(self, event: FaultEvent | None, verb: str, node: str | None, error: Exception) -> None:
        self.errors.append(
            NemesisError(
                event=event.id if event else "heal-all",
                fault=name_of(event.fault) if event else "",
                verb=verb,
                node=node,
                message=_words(error),
            )
        )

    def _errors(self, first: int) -> tuple[NemesisError, ...]:
        return tuple(self.errors[first:])


def wanted(node: str, impacts: Sequence[Impact]) -> State:
    """What a node should be while these impacts are in force."""
    if any(node in impact.killed for impact in impacts):
        return "down"
    if any(node in impact.paused for impact in impacts):
        return "paused"
    return "running"


def _words(error: Exception) -> str:
    return str(error) or type(error).__name__
