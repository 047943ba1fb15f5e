"""The faults, as plain values. `nemesis.plan.impacts` computes their effect on a given cluster.

1. A fault is immutable and round-trips through JSON, so a plan can be saved, edited by hand and replayed. Its tag is
   the field `fault`.
2. A fault contains all its random choices: `nodes` was drawn together with the plan.
3. The leader, and the node that triggers a reactive fault, are known only at injection. If a fault aims at such a
   node, that node replaces the first of `nodes`, unless it is already among them or there is no such node. So the
   fault hits the same number of nodes with and without a leader.

>>> encode(Partition(topology="leader", nodes=("n2",)))
'{"fault":"partition","topology":"leader","nodes":["n2"]}'
"""

from __future__ import annotations

from typing import Any, Literal, TypeAlias, get_args

import msgspec

from splitbrain.nemesis.plan.fault_base import (
    Aim,
    Aimed,
    AnyFault,
    FaultError,
    name_of,
    require_above_zero,
    require_nodes,
    require_not_negative,
    require_number,
    require_probability,
)
from splitbrain.nemesis.target import (
    HEALTHY_DISK,
    ClockRule,
    CrashPoint,
    Damage,
    DamageKind,
    DiskRule,
    Distribution,
    LinkRule,
    Version,
)

__all__ = ["FAULT_TYPES", "Aim", "Fault", "FaultError", "LinkFault", "encode", "name_of", "wants_leader"]

Topology = Literal[
    "halves", "one", "minority-third", "majorities-ring", "bridge", "leader", "leader-in-minority",
    "leader-in-majority", "leader-unheard", "leader-with-new", "leader-with-strangers", "primaries", "trigger",
    "custom",
]  # fmt: skip
Hearing = Literal["none", "deaf", "mute"]
Direction = Literal["both", "in", "out"]
Change = Literal["remove", "replace", "transfer"]

GROUP_TOPOLOGIES = (
    "halves", "one", "minority-third", "leader", "leader-in-minority", "leader-in-majority", "trigger",
)  # fmt: skip
LEADER_TOPOLOGIES = (
    "leader", "leader-in-minority", "leader-in-majority", "leader-unheard", "leader-with-new", "leader-with-strangers",
)  # fmt: skip
#: The topologies that depend on the membership, which is known only at injection.
MEMBER_TOPOLOGIES = ("leader-with-new", "leader-with-strangers")
DRIFT_PPM_MAX = 1_000_000_000


class Partition(AnyFault, frozen=True, kw_only=True, tag_field="fault", tag="partition"):
    """A network partition, which blocks the links between some nodes.

    Attributes:
        topology: the shape of the partition.
            `halves`, `one`, `minority-third`, `leader`, `leader-in-minority`, `leader-in-majority` and `trigger` cut
            `nodes` off from the rest. The name records how `nodes` was chosen; the current leader or the triggering
            node is among them if the name says so.
            `primaries` isolates each node that claims to be leader.
            `majorities-ring` arranges all nodes in a ring, so that each reaches a different majority.
            `bridge` lets the first of `nodes` reach both sides; the rest of `nodes` form one side.
            `leader-unheard` drops only the messages from the leader (or the first of `nodes`) to the rest of `nodes`.
            `leader-with-new` cuts off the leader and enough others for a majority of the voters after a membership
            change, new voters first; `leader-with-strangers` cuts off the leader and all non-voters after that change.
            `custom` blocks the links in `grudge`.
        nodes: the names of the chosen nodes.
        hearing: `none` blocks both directions between `nodes` and the rest; `deaf` blocks only the traffic to `nodes`,
            and `mute` only the traffic from them.
        grudge: for `custom`, a mapping from each node to the nodes whose messages it drops.
        keeps_clients: if none of `nodes` serves clients, the nodes that do still reach both sides.
    """

    topology: Topology
    nodes: tuple[str, ...] = ()
    hearing: Hearing = "none"
    grudge: dict[str, tuple[str, ...]] | None = None
    keeps_clients: bool = False

    def __post_init__(self) -> None:
        if (self.topology == "custom") != (self.grudge is not None):
            raise FaultError(
                f"partition {self.topology}: a grudge is required for the topology 'custom', and allowed only there; "
                "set topology to 'custom' or remove the grudge"
            )
        for node, lost in (self.grudge or {}).items():
            if node in lost:
                raise FaultError(
                    f"partition custom: {node!r} is listed as blocking {node!r}, but a node cannot block "
                    "itself; remove it from its own list"
                )
        if self.topology != "custom":
            require_nodes(f"partition {self.topology}", self.nodes)
        if self.hearing != "none" and self.topology not in GROUP_TOPOLOGIES:
            raise FaultError(
                f"partition {self.topology}: hearing {self.hearing!r} needs one group cut off from the rest; "
                f"remove it or take one of the topologies {', '.join(GROUP_TOPOLOGIES)}"
            )


class Kill(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="kill"):
    """A fault that kills the processes (SIGKILL). They are restarted when the fault heals."""


class Stop(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="stop"):
    """A graceful stop: SIGTERM, then SIGKILL after a grace period. The processes are restarted when the fault heals."""


class Pause(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="pause"):
    """A fault that suspends the processes without warning (SIGSTOP). They resume when the fault heals."""


class Hold(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="hold"):
    """A fault that keeps one thread before a system call, while the others run. It needs a trigger on a site."""


class Slow(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="slow"):
    """A fault that makes the processes `factor` times slower."""

    factor: float

    def __post_init__(self) -> None:
        super().__post_init__()
        if not 1 < self.factor < float("inf"):
            raise FaultError(f"slow: factor is {self.factor:g}; it must be a number above 1")


class Crash(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="crash"):
    """A fault that kills each process when it next reaches `point`. The process is restarted when the fault heals."""

    point: CrashPoint


class Degrading(Aimed, frozen=True, kw_only=True):
    """A fault that degrades the links of the nodes, in one or both directions.

    Attributes:
        direction: `in` for what the nodes receive from others, `out` for what they send, or `both`.
        is_between: whether the links among `nodes` stay healthy, as if those nodes were in one region.
        peers: the other ends of the links, which may include `clients`; empty for all nodes.
    """

    direction: Direction = "both"
    is_between: bool = False
    peers: tuple[str, ...] = ()

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        raise NotImplementedError


class Latency(Degrading, frozen=True, kw_only=True, tag_field="fault", tag="latency"):
    """A fault that delays each message by `delay_ms` (one way) plus random jitter.

    Attributes:
        jitter_ms, distribution: `uniform` jitter ranges from 0 to `jitter_ms`. The other distributions have the mean
            `jitter_ms` / 2 and the standard deviation `jitter_ms` / 4.
        correlation: the correlation between the jitter of consecutive messages, from 0 to 1.
    """

    delay_ms: float
    jitter_ms: float = 0.0
    distribution: Distribution = "uniform"
    correlation: float = 0.0

    def __post_init__(self) -> None:
        super().__post_init__()
        require_not_negative("latency", "delay_ms", self.delay_ms)
        require_not_negative("latency", "jitter_ms", self.jitter_ms)
        require_probability("latency", self.correlation, "correlation")

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(
            delay_ms=self.delay_ms,
            jitter_ms=self.jitter_ms,
            distribution=self.distribution,
            delay_correlation=self.correlation,
        )


class Chance(Degrading, frozen=True, kw_only=True):
    """A link fault that affects each message with the same probability."""

    probability: float

    def __post_init__(self) -> None:
        super().__post_init__()
        require_probability(name_of(self), self.probability)


class Loss(Chance, frozen=True, kw_only=True, tag_field="fault", tag="loss"):
    """A fault that drops messages. `correlation` groups the losses into bursts without changing the loss rate."""

    correlation: float = 0.0

    def __post_init__(self) -> None:
        super().__post_init__()
        require_probability("loss", self.correlation, "correlation")

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(loss=self.probability, loss_correlation=self.correlation)


class Duplicate(Chance, frozen=True, kw_only=True, tag_field="fault", tag="duplicate"):
    """A fault that delivers messages twice."""

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(duplicate=self.probability)


class Reorder(Chance, frozen=True, kw_only=True, tag_field="fault", tag="reorder"):
    """A fault that delays messages by `delay_ms`; with `probability`, one skips the delay and overtakes others."""

    delay_ms: float = 20.0

    def __post_init__(self) -> None:
        super().__post_init__()
        require_above_zero("reorder", "delay_ms", self.delay_ms)
        require_not_negative("reorder", "delay_ms", self.delay_ms)

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(delay_ms=self.delay_ms, reorder=self.probability)


class Corrupt(Chance, frozen=True, kw_only=True, tag_field="fault", tag="corrupt"):
    """A fault that flips a bit in messages. Over TCP or UDP, such a packet fails its checksum and is dropped."""

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(corrupt=self.probability)


class Reset(Chance, frozen=True, kw_only=True, tag_field="fault", tag="reset"):
    """A fault that resets the connection that carries a message, with `probability` for each message."""

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(reset=self.probability)


class Rate(Degrading, frozen=True, kw_only=True, tag_field="fault", tag="rate"):
    """A fault that limits each link's bandwidth to `rate_kbit` kilobits per second."""

    rate_kbit: float

    def __post_init__(self) -> None:
        super().__post_init__()
        require_above_zero("rate", "rate_kbit", self.rate_kbit)

    def rule(self) -> LinkRule:
        """Return the rule to apply to each affected link."""
        return LinkRule(rate_kbit=self.rate_kbit)


class ClockFault(Aimed, frozen=True, kw_only=True):
    """A fault of the nodes' clocks."""

    def rule(self) -> ClockRule:
        """Return the rule to apply to the clocks of each affected node."""
        raise NotImplementedError


class ClockSkew(ClockFault, frozen=True, kw_only=True, tag_field="fault", tag="clock"):
    """A fault that shifts the nodes' wall clocks by `offset_ms` until it heals."""

    offset_ms: float

    def __post_init__(self) -> None:
        super().__post_init__()
        require_number("clock", "offset_ms", self.offset_ms)

    def rule(self) -> ClockRule:
        """Return the rule to apply to the clocks of each affected node."""
        return ClockRule(offset_ms=self.offset_ms)


class ClockStrobe(ClockFault, frozen=True, kw_only=True, tag_field="fault", tag="clock-strobe"):
    """A fault that shifts the wall clocks by `delta_ms` and back, with one jump every `period_ms`."""

    delta_ms: float
    period_ms: float

    def __post_init__(self) -> None:
        super().__post_init__()
        require_number("clock-strobe", "delta_ms", self.delta_ms)
        require_above_zero("clock-strobe", "period_ms", self.period_ms)
        require_not_negative("clock-strobe", "period_ms", self.period_ms)

    def rule(self) -> ClockRule:
        """Return the rule to apply to the clocks of each affected node."""
        return ClockRule(strobe_ms=self.delta_ms, strobe_period_ms=self.period_ms)


class ClockDrift(ClockFault, frozen=True, kw_only=True, tag_field="fault", tag="clock-drift"):
    """A fault that speeds up the wall clocks by `drift_ppm`, or slows them if negative; with `timers`, timeouts too."""

    drift_ppm: float
    timers: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        if not -1_000_000 < self.drift_ppm <= DRIFT_PPM_MAX:
            raise FaultError(
                f"clock-drift: drift_ppm is {self.drift_ppm:g}; it must be a number above -1000000, where the clock "
                f"would stand still, and at most {DRIFT_PPM_MAX}, a thousand times its speed"
            )

    def rule(self) -> ClockRule:
        """Return the rule to apply to the clocks of each affected node."""
        return ClockRule(drift_ppm=self.drift_ppm, timer_drift_ppm=self.drift_ppm if self.timers else 0.0)


class Disk(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="disk"):
    """A fault that delays or fails syncs, fails writes as on a full disk, stalls the disk, or misdirects writes.

    A node may exit when its disk fails, which is correct behavior. It is restarted when the fault heals.
    """

    sync_delay_ms: float = 0.0
    sync_error: float = 0.0
    write_error: float = 0.0
    stalled: bool = False
    misdirect: float = 0.0

    def __post_init__(self) -> None:
        super().__post_init__()
        require_not_negative("disk", "sync_delay_ms", self.sync_delay_ms)
        require_probability("disk", self.sync_error, "sync_error")
        require_probability("disk", self.write_error, "write_error")
        require_probability("disk", self.misdirect, "misdirect")
        if self.rule() == HEALTHY_DISK:
            raise FaultError(
                "disk: no effect is set; give sync_delay_ms, sync_error, write_error, stalled or misdirect"
            )

    def rule(self) -> DiskRule:
        """Return the rule to apply to each affected disk."""
        return DiskRule(self.sync_delay_ms, self.sync_error, self.write_error, self.stalled, self.misdirect)


class PowerLoss(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="power-loss"):
    """A power failure, which kills the nodes and discards unsynced data. They are restarted when the fault heals.

    Attributes:
        torn_write: the probability that the beginning of the first lost write survives.
        before_sync: if n > 0, the power fails just before the nth sync from now.
        path: a file name pattern; `before_sync` counts only syncs of matching files.
    """

    torn_write: float = 0.0
    before_sync: int = 0
    path: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        require_probability("power-loss", self.torn_write, "torn_write")
        if self.before_sync < 0 or (self.path and not self.before_sync):
            raise FaultError(
                f"power-loss: before_sync is {self.before_sync}; give the number of a sync, from 1, or remove it "
                "together with path"
            )

    def rule(self) -> DiskRule:
        """Return the rule to apply to each affected disk."""
        return DiskRule(
            lose_unsynced=True, torn_write=self.torn_write, before_sync=self.before_sync, sync_path=self.path
        )


class LyingDisk(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="lying-disk"):
    """A fault that makes syncs report success without persisting data. When it heals, the nodes lose power and restart.

    No system that relies on its disks survives this on enough nodes; the fault shows what a system relies on.
    """

    probability: float = 1.0

    def __post_init__(self) -> None:
        super().__post_init__()
        require_probability("lying-disk", self.probability)

    def rule(self) -> DiskRule:
        """Return the rule to apply to each affected disk."""
        return DiskRule(lying_sync=self.probability, lose_unsynced=True)


class DiskDamage(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="disk-damage"):
    """A fault that kills the processes and damages their files. They are restarted when the fault heals.

    Attributes:
        damage: `bit-flip` inverts bits; `truncate` removes the end of a file.
        amount: the number of bits to flip, or of bytes to remove.
        places: for `bit-flip`, the position of each bit, as a fraction (0 to 1) of the total size of the files.
        path: a file name pattern, such as `*.wal`; empty for all files.
    """

    damage: DamageKind
    amount: int
    places: tuple[float, ...] = ()
    path: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        require_above_zero("disk-damage", "amount", self.amount)
        for place in self.places:
            require_probability("disk-damage", place, "a place")
        if self.damage == "bit-flip" and len(self.places) != self.amount:
            raise FaultError(
                f"disk-damage: {self.amount} bits and {len(self.places)} places; give one place for each bit"
            )

    def what(self) -> Damage:
        """Return the damage to apply to each affected disk."""
        return Damage(self.damage, self.amount, self.places, self.path)


class Membership(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="membership"):
    """A change of the membership or leadership of a running cluster.

    Attributes:
        change: `remove` removes the nodes, and adds them again when the fault heals; `replace` also wipes their disks
            in between, so that they return as new nodes; `transfer` transfers leadership to the first of `nodes`, once.
        is_hasty: whether to request a second change while the first is pending. A correct system rejects it.
    """

    change: Change
    is_hasty: bool = False


class Upgrade(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="upgrade"):
    """A fault that shuts the nodes down. When it heals, they restart with the `new` or `old` version, and keep it."""

    to: Version = "new"


class Custom(Aimed, frozen=True, kw_only=True, tag_field="fault", tag="custom"):
    """A fault defined by the system's adapter. It is injected on each of `nodes`, and undone when it heals.

    Attributes:
        name: the name of the fault, as in `--fault`.
        arguments: the arguments of the adapter's method that follow the node.
    """

    name: str
    arguments: dict[str, Any] | None = None


LinkFault: TypeAlias = Latency | Loss | Duplicate | Reorder | Corrupt | Reset | Rate
AnyClockFault: TypeAlias = ClockSkew | ClockStrobe | ClockDrift
DiskFault: TypeAlias = Disk | PowerLoss | LyingDisk
Fault: TypeAlias = (
    Partition
    | LinkFault
    | Kill
    | Pause
    | Hold
    | Slow
    | Crash
    | AnyClockFault
    | DiskFault
    | DiskDamage
    | Membership
    | Upgrade
    | Custom
    | Stop
)
FAULT_TYPES: tuple[type[AnyFault], ...] = get_args(Fault)


def wants_members(fault: Fault) -> bool:
    """Whether the fault's impact depends on the current membership."""
    return isinstance(fault, Partition) and fault.topology in MEMBER_TOPOLOGIES


def wants_leader(fault: Fault) -> bool:
    """Whether the fault's impact depends on the current leader."""
    if isinstance(fault, Partition):
        return fault.topology in (*LEADER_TOPOLOGIES, "primaries")
    return fault.aim in ("leader", "primaries")


def encode(fault: Fault) -> str:
    """Return the fault as JSON."""
    return msgspec.json.encode(fault).decode()
