"""Injects and heals faults on a cluster (the "target") by reconciling it with the set of active faults.

A fault's `Impact` is its concrete effect: which nodes are down, which links are blocked, and so on. The impacts of all
active faults determine the desired state. After each injection or heal, `_reconcile` compares the desired state of
every node with its known state, and asks the target for the difference, on all nodes concurrently. After a failed
action (a "verb", such as `kill`) the node's state is unknown, and the next reconciliation tries again.

An *aspect* is a per-node setting besides the process state: disk, clock, speed or crash point (`nemesis.live.aspects`).
A parameter `event: FaultEvent | None` only labels the errors of an action. With None, they are labelled `heal-all`.

Invariants
    1. The desired state of the network, the processes and the membership is derived only from the set of active
       faults. There are no reference counts, so nothing can be left over.
    2. The network is always written as a whole, composed of all active network faults.
    3. A node that several faults keep down or paused runs again when the last of them heals. Kill takes precedence over
       pause: a paused node can be killed, and a node that restarts during a pause is paused again.
    4. Healing is idempotent. `heal_all` ignores the known state: it heals the network, and resumes, starts and resets
       every node, even if that fails on other nodes.
    5. A disk fault or a crash point may have stopped a node, so its nodes are started again when it heals.
    6. A failure of the target becomes a `NemesisError`, which is returned and kept in `errors`; it never ends the run.
       A request that the system under test rejects, such as a leadership transfer during a partition, is not an
       error. It is recorded in the details of the injection.
    7. Injections and heals are serialized by a lock. Membership changes (`nemesis.live.membership`) and the methods of
       user-defined faults (`nemesis.live.custom`) can take long, so they run outside it. `heal_all` waits for them.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.nemesis.live import aspects
from splitbrain.nemesis.live.aspects import Aspect
from splitbrain.nemesis.live.custom import CustomDriver
from splitbrain.nemesis.live.member_steps import MemberSteps
from splitbrain.nemesis.live.membership import MembershipDriver
from splitbrain.nemesis.plan.events import FaultEvent
from splitbrain.nemesis.plan.faults import FaultError, Partition, Stop, name_of, wants_leader, wants_members
from splitbrain.nemesis.plan.impacts import Impact, Now, resolve
from splitbrain.nemesis.plan.rules import compose
from splitbrain.nemesis.target import (
    HEALTHY,
    CustomTarget,
    DamageTarget,
    MemberRequestTarget,
    Members,
    MembershipTarget,
    PrimariesTarget,
    ProbeTarget,
    Ruleset,
    ServerTarget,
    Target,
    UpgradeTarget,
    Version,
)

State = Literal["running", "paused", "down", "unknown"]

# The actions that take a process from its known state to the desired one. From `unknown` they cover every case.
_TRANSITIONS: Mapping[tuple[State, State], tuple[str, ...]] = {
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
# Takes the place of an aspect's value. It differs from every desired value, so the aspect is set again.
_UNKNOWN: Any = object()


class NemesisError(msgspec.Struct, frozen=True):
    """An action that the target failed to perform.

    Attributes:
        event: the id of the fault event, or `heal-all`.
        fault: the name of the fault; empty for `heal-all`.
        verb: the action, such as `kill`, `set_network` or `leader`.
        node: the node concerned, if any.
        message: the text of the exception.
    """

    event: str
    fault: str
    verb: str
    node: str | None
    message: str


class Injected(msgspec.Struct, frozen=True):
    """The record of one injection or heal.

    Attributes:
        event: the id of the fault event.
        description: a one-line label that names the nodes hit.
        details: the same facts as JSON.
        errors: the actions that failed.
        impact: the resolved effect of the fault; None for a heal, or if the fault could not be resolved.
    """

    event: str
    description: str
    details: Mapping[str, Any]
    errors: tuple[NemesisError, ...] = ()
    impact: Impact | None = None


class Nemesis:
    """The injector and healer of faults on one target.

    Attributes:
        errors: all actions that have failed so far, in order.
    """

    def __init__(self, target: Target) -> None:
        self.errors: list[NemesisError] = []
        self._target = target
        self._active: dict[str, tuple[FaultEvent, Impact]] = {}
        self._states: dict[str, State] = dict.fromkeys(target.nodes, "running")
        self._aspect_values: dict[tuple[str, str], Any] = {
            (aspect.verb, node): aspect.healthy for aspect in aspects.ALL for node in target.nodes
        }
        self._network: Ruleset | None = HEALTHY  # the rules that the target has confirmed; None if unknown
        #: A cache for `rules`: the rulesets of the active faults, and their combination.
        self._composed: tuple[list[Ruleset], Ruleset] = [], HEALTHY
        self._lock = asyncio.Lock()
        self._member_steps: MemberSteps | None = None
        if isinstance(target, MemberRequestTarget) and target.member_traits is not None:
            release = functools.partial(self._release, wipes=False)
            self._member_steps = MemberSteps(
                target, target.member_traits, self._keep_down, release, self._is_fault_changing_members
            )
        self._membership_driver: MembershipDriver | None = None
        if isinstance(target, MembershipTarget):
            self._membership_driver = MembershipDriver(
                target, target.nodes, self._wipe_and_restart, target.leader, self._member_steps
            )
        self._unreported: list[NemesisError] = []  # errors of background tasks, which `heal_all` returns
        self._kept_down: list[str] = []  # by user-defined faults, or until they are wiped
        self._custom_driver = (
            CustomDriver(target, self._keep_down, self._release) if isinstance(target, CustomTarget) else None
        )

    @property
    def in_force(self) -> Mapping[str, str]:
        """The description of each active fault by event id, oldest first."""
        return {name: impact.description for name, (_, impact) in self._active.items()}

    @property
    def members(self) -> frozenset[str]:
        """The current voters, taking into account only the membership changes that the nemesis made."""
        return self._membership_driver.voters if self._membership_driver else frozenset(self._target.nodes)

    @property
    def rules(self) -> Ruleset:
        """The desired state of the network."""
        parts = [impact.rules for _, impact in self._active.values() if impact.rules != HEALTHY]
        if parts != self._composed[0]:
            self._composed = parts, compose(parts)
        return self._composed[1]

    @property
    def is_network_written(self) -> bool:
        """Whether the target has confirmed the desired state of the network."""
        return self._network == self.rules

    def holds(self, node: str) -> bool:
        """Whether an active fault keeps the node's process down or paused."""
        return desired_state(node, self._impacts()) != "running"

    def wanted(self, aspect: Aspect, node: str) -> Any:
        """Return the desired value of an aspect on a node."""
        return aspect.wanted(node, self._impacts())

    async def wait_for_members(self) -> None:
        """Wait until the members are those that the active faults ask for, which may never happen."""
        if self._membership_driver:
            await self._membership_driver.wait()

    def _is_fault_changing_members(self) -> bool:
        is_wiping = self._custom_driver is not None and self._custom_driver.is_wiping
        return is_wiping or any(impact.evicts_via for impact in self._impacts())

    def _impacts(self) -> list[Impact]:
        """Return the impacts of the active faults, plus one for the nodes that user-defined faults keep down."""
        custom_kills = [Impact("", killed=tuple(self._kept_down))] if self._kept_down else []
        return [impact for _, impact in self._active.values()] + custom_kills

    async def inject(self, event: FaultEvent, *, trigger: str | None = None) -> Injected:
        """Inject a fault. Injecting one that is already active changes nothing.

        Args:
            event: the fault.
            trigger: for a reactive fault, the node that triggered it.
        """
        errors_before = len(self.errors)
        # A graceful stop begins outside the lock, where other faults may record errors at the same time.
        stop_impact = await self._shut_down(event, trigger) if isinstance(event.fault, Stop) else None
        stop_errors = tuple(error for error in self._errors_since(errors_before) if error.event == event.id)
        async with self._lock:
            errors_before = len(self.errors)
            is_new = event.id not in self._active
            try:
                impact = stop_impact or await self._resolve(event, trigger)
            except FaultError as error:
                self._record_error(event, "resolve", None, error)
                return Injected(
                    event.id, f"{name_of(event.fault)}: not injected", {}, self._errors_since(errors_before)
                )
            self._active[event.id] = (event, impact)
            # An upgrade chooses the version now, and `_reconcile` then kills the node. The heal starts the new version.
            for node, version in impact.versions.items() if is_new else ():
                await self._attempt(
                    event, "set_version", node, functools.partial(self._set_version, node, version)
                )
            await self._reconcile(event)
            details = dict(impact.details)
            if is_new:
                details |= await self._act_once(event, impact)
            errors = self._errors_since(errors_before)
        if is_new and impact.custom and self._custom_driver:
            details |= await self._custom_driver.inject(event.id, impact)
        return Injected(event.id, impact.description, details, stop_errors + errors, impact)

    async def heal(self, event: FaultEvent) -> Injected:
        """Heal a fault, if it is active."""
        async with self._lock:
            errors_before = len(self.errors)
            _, impact = self._active.get(event.id, (None, None))
            if impact:
                await self._kill_nodes(event, impact.dies_at_end)  # a lying disk ends with a power loss
                del self._active[event.id]
                # The fault may have made these nodes exit (invariant 5), so they get a `start` in any case.
                self._states |= dict.fromkeys(impact.touched, "unknown")
            await self._reconcile(event)
            description = impact.description if impact else name_of(event.fault)
            errors = self._errors_since(errors_before)
        if impact and impact.custom and self._custom_driver:
            await self._custom_driver.heal(event.id)
        return Injected(event.id, f"healed {description}", {}, errors)

    async def restart(self, node: str) -> None:
        """Start a node if it is down, and no active fault keeps it so. `heal_all` returns any error."""
        try:
            if not isinstance(self._target, ProbeTarget) or await self._target.probe_process(node) != "down":
                return
        except Exception:  # noqa: BLE001 - such as a job that has finished, which must not start again
            return
        async with self._change_without_event():
            self._states[node] = "down"

    async def heal_all(self) -> tuple[NemesisError, ...]:
        """Restore the network, every process and the full membership, and return the actions that failed."""
        async with self._lock:
            errors_before = len(self.errors)
            self._active.clear()
            self._network = None
            self._states = dict.fromkeys(self._target.nodes, "unknown")
            for aspect in aspects.ALL:
                if isinstance(self._target, aspect.protocol):
                    self._aspect_values |= {(aspect.verb, node): _UNKNOWN for node in self._target.nodes}
            await self._reconcile(None)
        # Wait for the membership changes and user-defined faults that are still being undone (invariant 7).
        if self._membership_driver:
            error = await self._membership_driver.settle()
            if error:
                self._record_error(None, "change_members", None, FaultError(error))
        for node, message in await self._custom_driver.settle() if self._custom_driver else ():
            self._record_error(None, "undo", node, FaultError(message))
        unreported, self._unreported = self._unreported, []
        return (
            *(error for error in unreported if error not in self._errors_since(errors_before)),
            *self._errors_since(errors_before),
        )

    async def _shut_down(self, event: FaultEvent, trigger: str | None) -> Impact | None:
        """Ask the nodes of a graceful stop to exit, and return the fault's impact; None if it cannot be resolved.

        This runs outside the lock, so that other faults need not wait for the end of the grace period.
        """
        target = self._target
        try:
            impact = await self._resolve(event, trigger)
        except FaultError:
            return None  # the caller reports it
        if isinstance(target, ServerTarget):
            await asyncio.gather(
                *(
                    self._attempt(event, "stop", node, functools.partial(target.shut_down, node))
                    for node in impact.stopped
                )
            )
        else:
            self._record_error(
                event, "stop", None, FaultError("this cluster has no graceful stop; use the fault 'kill'")
            )
        return impact

    async def _set_version(self, node: str, version: Version) -> None:
        if not isinstance(self._target, UpgradeTarget):
            raise FaultError("this cluster cannot change the version of a node; remove the fault")
        await self._target.set_version(node, version)

    @contextlib.asynccontextmanager
    async def _change_without_event(self) -> AsyncIterator[None]:
        """Hold the lock during a change, and then reconcile. No event reports its errors, so `heal_all` does."""
        async with self._lock:
            errors_before = len(self.errors)
            yield
            await self._reconcile(None)
            self._unreported += self._errors_since(errors_before)

    async def _keep_down(self, node: str) -> None:
        """Kill a node for a user-defined fault or a wipe, and keep it down until `_release`."""
        async with self._change_without_event():
            self._kept_down.append(node)

    async def _release(self, node: str, wipes: bool) -> None:  # noqa: FBT001 - a callback
        """Let a node start again after `_keep_down`; with `wipes`, erase its disk first."""
        target = self._target
        async with self._change_without_event():
            if wipes and isinstance(target, MembershipTarget):
                await self._attempt(None, "wipe", node, lambda: target.wipe(node))
            if node in self._kept_down:
                self._kept_down.remove(node)

    async def _resolve(self, event: FaultEvent, trigger: str | None) -> Impact:
        """Query the cluster for the facts that the fault depends on, and return its impact."""
        if event.id in self._active:
            return self._active[event.id][1]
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
            except Exception as error:  # noqa: BLE001 - the error is recorded, and the drawn nodes are hit instead
                self._record_error(event, "leader", None, error)
        nodes = self._target.nodes
        # An event may be restricted to some nodes. A leader outside them is ignored, and the aim "others" (all but the
        # triggering node) chooses only among them.
        if event.targets:
            leader = leader if leader in event.targets else None
            primaries = tuple(node for node in primaries if node in event.targets)
            if not isinstance(event.fault, Partition) and event.fault.aim == "others":
                nodes = event.targets
        keeps_clients = isinstance(event.fault, Partition) and event.fault.keeps_clients
        client_nodes = (
            self._target.client_nodes if keeps_clients and isinstance(self._target, ServerTarget) else ()
        )
        return resolve(event.fault, nodes, Now(leader, primaries, trigger, members, tuple(client_nodes)))

    async def _act_once(self, event: FaultEvent, impact: Impact) -> dict[str, Any]:
        """Perform a fault's one-time actions, and return details that include any rejections."""
        details: dict[str, Any] = {}
        if impact.transfer_to is not None:
            details |= await self._transfer(event, impact.transfer_to)
        if impact.evicts_via and self._member_steps and self._membership_driver:
            self._member_steps.evict_others(impact.evicts_via)
            self._membership_driver.wake()
        if impact.custom and not self._custom_driver:
            self._record_error(event, "inject", None, FaultError("this cluster has no user-defined faults"))
        damaged: dict[str, str] = {}
        for node, damage in impact.damages.items():
            if not isinstance(self._target, DamageTarget):
                self._record_error(event, "damage_disk", node, FaultError("this cluster cannot damage disks"))
                break
            try:
                damaged[node] = await self._target.damage_disk(node, damage)
            except Exception as error:  # noqa: BLE001 - an empty disk or a missing file is recorded, and is not fatal
                details.setdefault("refused", {})[node] = _error_text(error)
        return details | ({"damaged": damaged} if damaged else {})

    async def _transfer(self, event: FaultEvent, node: str) -> dict[str, Any]:
        if not isinstance(self._target, MembershipTarget):
            self._record_error(event, "transfer", node, FaultError("this cluster cannot transfer leadership"))
            return {}
        try:
            if self._member_steps is None:
                await self._target.transfer(node)
            elif (leader := await self._target.leader()) in (None, node):
                return {"refused": {node: "it leads already" if leader else "there is no leader"}}
            else:  # an adapter's method may block, and other faults must be able to interrupt it
                self._member_steps.transfer(node, str(leader))
        except Exception as error:  # noqa: BLE001 - the system is allowed to reject a transfer
            return {"refused": {node: _error_text(error)}}
        return {}

    async def _kill_nodes(self, event: FaultEvent, nodes: Iterable[str]) -> None:
        for node in nodes:
            self._states[node] = "unknown"
            if await self._attempt(event, "kill", node, self._verb("kill", node)):
                self._states[node] = "down"

    async def _wipe_and_restart(self, node: str) -> None:
        """Kill a removed node, erase its disk, and restart it as a new node."""
        assert isinstance(self._target, MembershipTarget), "only such a target has a driver"
        target = self._target
        async with self._lock:
            await self._attempt(None, "kill", node, self._verb("kill", node))
            await self._attempt(None, "wipe", node, lambda: target.wipe(node))
            self._states[node] = "down"
            await self._reconcile(None)

    async def _reconcile(self, event: FaultEvent | None) -> None:
        """Ask the target for every difference between the desired state and the known state."""
        impacts = self._impacts()
        for aspect in aspects.BEFORE_PROCESSES:
            await asyncio.gather(*self._aspect_steps(event, aspect, impacts))
        rules = self.rules
        steps = [self._reconcile_network(event, rules)] if self._network != rules else []
        for node in self._target.nodes:
            state = desired_state(node, impacts)
            if verbs := _TRANSITIONS.get((self._states[node], state), ()):
                steps.append(self._reconcile_node(event, node, verbs, state))
        for aspect in aspects.WITH_PROCESSES:
            steps += self._aspect_steps(event, aspect, impacts)
        await asyncio.gather(*steps)
        self._reconcile_members(event, impacts)

    def _aspect_steps(
        self, event: FaultEvent | None, aspect: Aspect, impacts: Sequence[Impact]
    ) -> list[Coroutine[Any, Any, None]]:
        """Return a coroutine for each node on which the aspect differs from its desired value."""
        return [
            self._reconcile_aspect(event, aspect, node, value)
            for node in self._target.nodes
            if self._aspect_values[aspect.verb, node] != (value := aspect.wanted(node, impacts))
        ]

    def _reconcile_members(self, event: FaultEvent | None, impacts: Sequence[Impact]) -> None:
        removed = {node for impact in impacts for node in impact.removed}
        if self._membership_driver:
            wiped = {node for impact in impacts for node in impact.wiped}
            self._membership_driver.set_desired(
                removed, wiped, is_hasty=any(impact.is_hasty for impact in impacts)
            )
        elif removed:
            error = FaultError(
                "this cluster does not support membership changes; remove the fault 'membership'"
            )
            self._record_error(event, "change_members", None, error)

    async def _reconcile_network(self, event: FaultEvent | None, rules: Ruleset) -> None:
        self._network = None
        if await self._attempt(event, "set_network", None, lambda: self._target.set_network(rules)):
            self._network = rules

    async def _reconcile_node(
        self, event: FaultEvent | None, node: str, verbs: Sequence[str], state: State
    ) -> None:
        self._states[node] = "unknown"
        successes = [await self._attempt(event, verb, node, self._verb(verb, node)) for verb in verbs]
        if all(successes):
            self._states[node] = state

    async def _reconcile_aspect(
        self, event: FaultEvent | None, aspect: Aspect, node: str, value: Any
    ) -> None:
        key = (aspect.verb, node)
        self._aspect_values[key] = _UNKNOWN
        if await self._attempt(event, aspect.verb, node, lambda: aspect.apply(self._target, node, value)):
            self._aspect_values[key] = value

    def _verb(self, verb: str, node: str) -> Callable[[], Awaitable[None]]:
        """Return a function that performs the action with this name on a node."""
        verbs = {
            "kill": self._target.kill,
            "start": self._target.start,
            "pause": self._target.pause,
            "resume": self._target.resume,
        }
        return lambda: verbs[verb](node)

    async def _attempt(
        self, event: FaultEvent | None, verb: str, node: str | None, call: Callable[[], Awaitable[None]]
    ) -> bool:
        """Perform one action on the target and return whether it succeeded; record an exception as an error."""
        try:
            await call()
        except Exception as error:  # noqa: BLE001 - a target may fail in any way (invariant 6)
            self._record_error(event, verb, node, error)
            return False
        return True

    def _record_error(self, event: FaultEvent | None, verb: str, node: str | None, error: Exception) -> None:
        self.errors.append(
            NemesisError(
                event=event.id if event else "heal-all",
                fault=name_of(event.fault) if event else "",
                verb=verb,
                node=node,
                message=_error_text(error),
            )
        )

    def _errors_since(self, first: int) -> tuple[NemesisError, ...]:
        return tuple(self.errors[first:])


def desired_state(node: str, impacts: Sequence[Impact]) -> State:
    """Return the desired state of a node's process while these impacts are active."""
    if any(node in impact.killed for impact in impacts):
        return "down"
    if any(node in impact.paused for impact in impacts):
        return "paused"
    return "running"


def _error_text(error: Exception) -> str:
    return str(error) or type(error).__name__
