"""Keeps the adapters of `harness/systems/servers` working with programs from release 0.9.0 or older."""

from __future__ import annotations

import copy
import functools
import shutil
from pathlib import Path

from splitbrain.harness.systems import adapters
from splitbrain.harness.systems.contract import System

_ADDED = ("digests", "delete", "scan", "atomic_scans", "survives", "per_node_options")
_MEMBERS = ("add_member", "remove_member", "voters", "transfer_leadership", "start_empty", "option_values")
#: By the module of its adapter: a text that only a newer program contains, and what an older one does not support.
_SERVERS = {
    f"{adapters.__name__}.hashicorp_raft": (b"RAFTKV_NON_VOTERS", _ADDED),
    f"{adapters.__name__}.nuraft": (b"NURAFTKV", (*_ADDED, *_MEMBERS)),
}


def as_compiled(system: System, binaries: str | None) -> System:
    """Return the adapter without the built-in members that its program does not support."""
    lineage = type(system).__mro__
    server = next((_SERVERS[base.__module__] for base in lineage if base.__module__ in _SERVERS), None)
    if server is None or not system.programs:
        return system
    (marker, added), program = server, Path(system.programs[0])
    program = Path((binaries and shutil.which(program.name, path=binaries)) or program)
    if not program.is_file() or not _lacks(program, program.stat().st_ctime_ns, marker):
        return system
    own = {name for base in lineage if not base.__module__.startswith("splitbrain.") for name in vars(base)}
    defaults = {name: getattr(System, name, None) for name in added if name not in own}
    identity = {"__module__": lineage[0].__module__, "name": system.name}
    older = copy.copy(system)
    older.__class__ = type(lineage[0].__name__, lineage[:1], defaults | identity)
    return older


@functools.lru_cache(maxsize=8)
def _lacks(program: Path, _changed_ns: int, marker: bytes) -> bool:
    content = program.read_bytes()
    return content.startswith(b"\x7fELF") and marker not in content
