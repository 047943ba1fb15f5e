"""The control files of the *shims*: the two `LD_PRELOAD` libraries that inject clock and disk faults into a node.

Each node has a file for its clock and one for its disk, which hold the current fault rule. The harness changes a file
in place. The shim has it memory-mapped, and obeys the new rule from the node's next call on.

A shim is loaded only if the plan has a fault of its kind. A FUSE disk replaces the disk shim, and obeys the same file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.definition.plan import Plan
from splitbrain.nemesis.linux import clock, disk, power
from splitbrain.nemesis.linux.shim import Writes
from splitbrain.nemesis.target import HEALTHY_DISK, ClockRule, CrashPoint, DiskRule

KINDS = ("clock", "disk")
#: For each kind of shim, the prefixes of the capabilities (`nemesis.abilities`) that need it.
PREFIXES: Mapping[str, tuple[str, ...]] = {"clock": ("clock",), "disk": fuse_disks.PREFIXES}
POWER_LOSS = "disk-lose-unsynced"
SYNCED = "synced"  # the suffix of the file in which the disk shim records what was synced


def needed(plan: Plan) -> tuple[str, ...]:
    """Return the kinds of shim that the plan's faults need."""
    capabilities = fuse_disks.capabilities_of(plan)
    kinds = [kind for kind in KINDS if kind != "disk" or not fuse_disks.is_used(plan)]
    return tuple(kind for kind in kinds if any(name.startswith(PREFIXES[kind]) for name in capabilities))


def loses_power(plan: Plan) -> bool:
    """Whether the plan has a power loss without a FUSE disk, so that the shim must record what was synced."""
    return POWER_LOSS in fuse_disks.capabilities_of(plan) and not fuse_disks.is_used(plan)


def file_of(node: str, kind: str) -> str:
    return f"{node}.{kind}"


#: Runs a script in the directory from which a node's shims map their files, and returns its output.
Shell = Callable[[str, str], Awaitable[str]]


class ShimFiles:
    """The control files of all nodes, which start out without faults.

    Args:
        directory: a directory of this machine for the files.
        nodes: the names of the nodes.
    """

    def __init__(self, directory: Path, nodes: Sequence[str]) -> None:
        self.directory = directory
        self._nodes = nodes
        self._shells: dict[str, Shell] = {}  # for each kind of file that has copies elsewhere
        for node in nodes:
            clock.write_offset(directory / file_of(node, "clock"), 0)
            disk.write_rule(directory / file_of(node, "disk"), HEALTHY_DISK)
            # The shims write back which faults took effect, and the node may run as any user.
            for kind in KINDS:
                (directory / file_of(node, kind)).chmod(0o666)
            self.synced(node).touch()
            self.synced(node).chmod(0o666)

    def synced(self, node: str) -> Path:
        """Return the file in which a node on this machine records what it has synced."""
        return self.directory / file_of(node, SYNCED)

    def disk_rule(self, node: str) -> Path:
        """Return the file that the node's disk follows."""
        return self.directory / file_of(node, "disk")

    async def mirror(self, kinds: Sequence[str], shell: Shell) -> None:
        """Copy these kinds of file to nodes that cannot see ours, and from now on repeat each write there."""
        self._shells = dict.fromkeys(kinds, shell)

        async def copy(node: str) -> None:
            names = [file_of(node, kind) for kind in (*kinds, SYNCED)]
            commands = (f"{_print_command((self.directory / name).read_bytes())} >{name}" for name in names)
            await shell(node, f"(umask 0 && {' && '.join(commands)})")

        await asyncio.gather(*map(copy, self._nodes))

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        await self._repeat(node, "clock", clock.write_rule(self.directory / file_of(node, "clock"), rule))

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        await self._repeat(node, "disk", disk.write_rule(self.disk_rule(node), rule))

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        """Make the node crash when it next reaches this point; None disarms it."""
        await self._repeat(node, "disk", disk.write_crash_point(self.disk_rule(node), point))

    async def has_read_clock(self, node: str) -> bool:
        """Whether the node's server has read its clock since the last `set_clock`."""
        return clock.is_felt(await self._fetch(node, "clock"))

    async def disk_fault_counts(self, node: str) -> Mapping[str, int]:
        """Return how many calls each disk fault has affected."""
        return disk.read_struck(await self._fetch(node, "disk"))

    async def _repeat(self, node: str, kind: str, writes: Writes) -> None:
        if shell := self._shells.get(kind):
            write = f"dd of={file_of(node, kind)} conv=notrunc"
            commands = (
                f"{_print_command(data)} | {write} bs={len(data)} seek={offset // len(data)}"
                for offset, data in writes
            )
            await shell(node, " && ".join(commands))

    async def _fetch(self, node: str, kind: str) -> Path:
        """Return the local file, with all that the shim has written."""
        file = self.directory / file_of(node, kind)
        if shell := self._shells.get(kind):
            file.write_bytes(bytes.fromhex(await shell(node, f"od -An -v -tx1 {file.name}")))
        return file


def _print_command(data: bytes) -> str:
    return "printf '" + "".join(f"\\{byte:03o}" for byte in data) + "'"


def environment(
    kinds: Sequence[str],
    libraries: Mapping[str, PurePosixPath],
    files: PurePosixPath,
    node: str,
    data: Path,
    *,
    notes_synced: bool = False,
) -> dict[str, str]:
    """Return the variables that make a node load its shims. All paths are those on the node's machine.

    Args:
        kinds: the kinds of shim to load.
        libraries: the path of each.
        files: the directory of the control files.
        node: the node's name.
        data: its data directory, to which disk faults apply.
        notes_synced: whether the disk shim must record what was synced.
    """
    if not kinds:
        return {}
    variables = {"LD_PRELOAD": ":".join(str(libraries[kind]) for kind in kinds)}
    if "clock" in kinds:
        variables |= clock.environment(Path(files / file_of(node, "clock")))
    if "disk" in kinds:
        variables |= disk.environment(Path(files / file_of(node, "disk")), data)
    if notes_synced:
        variables |= power.environment(Path(files / file_of(node, SYNCED)))
    return variables
