"""The subjects that a run on real servers can test, and the reasons why it does not.

A *subject* is something like partitions, deletes or power losses; `SUBJECTS` lists them. A run that passes names those
that it has left out, so that the user can tell how much the pass is worth, and what to change.

The code that decides against a test returns an `Obstacle`: a reason, and perhaps advice. The advice is often to extend
the *adapter*, the class that connects the harness to a system. Or it is to run another *sweep*: a series of runs, one
for each seed, that chooses its own faults and load from a set of recipes, the *kinds of run*.

>>> str(lack("the adapter has no `digests`", "def digests(self, node)"))
'the adapter has no `digests` (add `def digests(self, node)`)'
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

import msgspec

from splitbrain.checkers.verdict.words import listed
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS


class Cause(StrEnum):
    """Where an obstacle lies."""

    SEEDS = "seeds"  # too few runs: a sweep with the default settings gets past it in time
    SETTING = "setting"  # a flag or a setting of the user
    ADAPTER = "adapter"  # the adapter's class, or the design of its system
    CLUSTER = "cluster"  # the kind of cluster


class Obstacle(msgspec.Struct, frozen=True, omit_defaults=True):
    """A reason for not testing something. If it has neither a remedy nor lines, the user cannot remove it.

    Attributes:
        reason: why it is not tested.
        remedy: an instruction to the user. Following it must not make a sweep test less, unless it asks for a separate
            sweep. For example, it never says to add `--fault`, which would replace the sweep's own faults.
        lines: code to add to the adapter's class. The lines of two obstacles never contradict each other.
        condition: when the advice applies, as a clause that begins with "if".
        subject: the key in `SUBJECTS` of what is missing; set if other tests depend on that subject.
        gives, omits: the remedy as a change of a sweep's command: the words to add, and the flags to leave out.
    """

    cause: Cause
    reason: str = ""
    remedy: str = ""
    lines: tuple[str, ...] = ()
    condition: str = ""
    subject: str = ""
    gives: tuple[str, ...] = ()
    omits: tuple[str, ...] = ()

    @property
    def instruction(self) -> str:
        """The remedy, or else the lines; "" if there is nothing to do."""
        if self.remedy:
            return self.remedy
        if self.lines:
            quoted = [f"`{line}`" for line in self.lines]
            return f"add {listed(quoted)}"
        return ""

    def without_advice(self) -> Obstacle:
        """Return a copy without the remedy, the lines and their condition."""
        return Obstacle(self.cause, self.reason, subject=self.subject)

    def together_with(self, other: Obstacle | None) -> Obstacle:
        """Return a copy whose next step also has the flags or the lines that get past another obstacle."""
        if other is None or not self.gives:
            return self
        return msgspec.structs.replace(
            self, gives=self.gives + other.gives, lines=other.lines, condition=other.condition
        )

    def about(self, subject: str) -> Obstacle:
        """Return a copy with this subject."""
        return msgspec.structs.replace(self, subject=subject)

    def __str__(self) -> str:
        """Return "REASON (CONDITION, INSTRUCTION)", without the parts that are empty."""
        advice = ", ".join(part for part in (self.condition, self.instruction) if part)
        if self.reason and advice:
            return f"{self.reason} ({advice})"
        return self.reason or advice


def lack(reason: str, *lines: str, condition: str = "") -> Obstacle:
    """Return an obstacle in the adapter, or in the design of its system."""
    return Obstacle(Cause.ADAPTER, reason, lines=lines, condition=condition)


def setting(reason: str, change: str) -> Obstacle:
    """Return an obstacle that is a setting of the user. It may be deliberate, so advise `change` for another sweep."""
    return Obstacle(Cause.SETTING, reason, f"{change} in a separate sweep")


def give(reason: str, *words: str) -> Obstacle:
    """Return the obstacle of a setting that these words of a command change."""
    return msgspec.structs.replace(setting(reason, f"give {' '.join(words)}"), gives=words)


def omit(reason: str, *flags: str) -> Obstacle:
    """Return the obstacle of flags that the user has given."""
    return msgspec.structs.replace(setting(reason, f"omit {listed(flags)}"), omits=flags)


def other_cluster(reason: str, name: str = "virtual") -> Obstacle:
    """Return an obstacle that the named cluster does not have. It has a remedy only if that cluster works here."""
    if not availability.why_unavailable(name):
        return msgspec.structs.replace(give(reason, "--cluster", name), cause=Cause.CLUSTER)
    # "the cluster virtual could help, but it needs Linux ..."
    why_no_remedy = availability.advice_for(name, advice="")
    return Obstacle(Cause.CLUSTER, "; ".join(part for part in (reason, why_no_remedy) if part))


def no_failpoints() -> Obstacle:
    """Return the obstacle to *failpoints*: crashes of a node between two chosen system calls."""
    return other_cluster("failpoints need --cluster virtual")


def by_sweep(flag: str = "") -> Obstacle:
    """Return the obstacle to something that a sweep tests by itself, but a single run only if given `flag`."""
    remedy = "sweep this system"
    if flag:
        remedy += f"; a single run takes {flag}"
    return Obstacle(Cause.SEEDS, remedy=remedy)


TOO_FEW_SEEDS = Obstacle(Cause.SEEDS, "too few seeds ran")
IF_SURVIVED = "if the system must survive them"  # the `condition` of advice to add faults
#: A correct system may rely on clocks that are nearly right, so no sweep changes clocks unless it is asked to.
NO_CLOCK_FAULTS = Obstacle(
    Cause.SETTING, remedy=f"give --add-fault {CLOCK}", condition=IF_SURVIVED, gives=("--add-fault", CLOCK)
)

#: A key of `SUBJECTS` is a kind of fault, such as "kill"; or a `Situation`, a state that faults bring about; or one of
#: these names. `SUBJECTS` below says what each means.
FAILPOINTS, PAYLOADS, REWRITES = "failpoints", "payloads", "rewritten-files"
DIGESTS, LEADS, TERMS, QUORUMS = "digests", "leads", "terms", "quorums"
DELETES, SCANS, ATOMIC_SCANS, WATCHED_DELETES = "deletes", "scans", "atomic-scans", "watched-deletes"
WIPES, WORKLOADS, SILENT_REPLICAS = "wiped-members", "workloads", "silent-replicas"
#: The subjects that need no built-in fault.
WITHOUT_FAULTS = frozenset(
    {SILENT_REPLICAS, DIGESTS, TERMS, DELETES, SCANS, ATOMIC_SCANS, PAYLOADS, REWRITES, WORKLOADS}
)


class Subject(NamedTuple):
    """Something to test: its name for users, the message for its absence, and the kinds of run that aim at it."""

    title: str
    description: str
    kinds: tuple[str, ...] = ()


#: First come the subjects on which most rules of a replicated store depend.
SUBJECTS: dict[str, Subject] = {
    SILENT_REPLICAS: Subject(
        "replication to silent nodes", "a replica that never answered a client may not receive the data"
    ),
    LEADS: Subject("faults of a leader", "no fault was aimed at a leader"),
    "partition": Subject("partitions", "no partition was injected"),
    "kill": Subject("kills", "no node was killed"),
    Situation.DEPOSED_LEADER: Subject(
        "replaced leaders", "no leader was replaced while it was alive", ("leader-changes",)
    ),
    FAILPOINTS: Subject(
        "crashes between system calls",
        "no node was crashed between two system calls",
        ("crashes", "rare-crashes"),
    ),
    Situation.FULL_RESTART: Subject("restarts of all nodes", "the nodes were never all restarted at once"),
    DIGESTS: Subject("equal replicas", "replicas were not compared, so a node may diverge or stay behind"),
    POWER_LOSS: Subject("power losses", "no node lost its unsynced data", ("power-losses",)),
    REWRITES: Subject(
        "compactions",
        "no file was truncated, renamed or removed under load, as in a checkpoint or compaction",
    ),
    "pause": Subject("pauses", "no node was paused"),
    TERMS: Subject("one leader for each term", "two leaders of one term would not be noticed"),
    Situation.BARE_MAJORITIES: Subject(
        "service by each smallest majority",
        "not every node had to serve while the cluster was down to its smallest majority",
    ),
    DELETES: Subject("deletes", "deletes were not tested"),
    PAYLOADS: Subject("large values", "all values were small integers"),
    DISK_ERROR: Subject("disk errors", "no write or sync failed", ("disk-errors",)),
    Situation.MEMBER_REMOVED: Subject(
        "changes of members",
        "no change of members succeeded (`splitbrain verify` shows any refusal)",
        ("member-changes",),
    ),
    Situation.SNAPSHOT_INTERRUPTED: Subject(
        "interrupted snapshots", "no transfer of a snapshot was interrupted", ("interrupted-snapshots",)
    ),
    Situation.LONG_PARTITION: Subject(
        "long partitions",
        "no partition lasted 10 s, so failure detectors may not have fired",
        ("long-partitions",),
    ),
    "latency": Subject("delays", "no message was delayed"),
    SCANS: Subject("scans", "scans were not tested"),
    Situation.MEMBER_ADDED: Subject("returning members", "no removed node became a voter again", ("joins",)),
    WIPES: Subject("members with empty disks", "no node joined with an empty disk"),
    Situation.LEADER_TRANSFER: Subject(
        "transfers of leadership",
        "no transfer of leadership succeeded (`splitbrain verify` shows any refusal)",
        ("transfers",),
    ),
    Situation.LEADER_CLOCK: Subject(
        "steps of a leader's clock",
        "the clock of a cut-off leader was never set back, so leases may rely on it",
    ),
    CLOCK: Subject("clock faults", "no clock was changed"),
    ATOMIC_SCANS: Subject("atomic scans", "a scan did not have to see all keys at one instant"),
    WATCHED_DELETES: Subject("deletes in watches", "no watched key was deleted"),
    QUORUMS: Subject("service by any majority", "a majority had to serve only if it had served before"),
    WORKLOADS: Subject("more workloads", "supported workloads that did not run"),
}


def label_of(kind: str) -> str:
    """Return what reports call a kind of run, whose name in stored data may not explain itself."""
    return {"full-runs": "long outages", "rare-crashes": "crashes at rare system calls"}.get(kind, kind)
