"""A Maelstrom node as a system under test, by the name ``maelstrom:COMMAND LINE``.

The command line has the program first and its arguments behind, quoted as in a shell. Its cluster is the simulator's
(`--cluster sim`), its workloads are those named ``maelstrom:NAME``.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness.config import Config
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.maelstrom import faults
from splitbrain.harness.maelstrom.client import MaelstromClient
from splitbrain.harness.maelstrom.cluster import MaelstromCluster
from splitbrain.harness.maelstrom.network import HOP_MEAN_US
from splitbrain.harness.own_code import MAELSTROM
from splitbrain.harness.plan import Plan
from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.harness.systems.base import ClientOptions
from splitbrain.harness.transport import Transport
from splitbrain.harness.workloads import settings_of
from splitbrain.nemesis.plan.schedule import FaultEvent

ABILITIES = (
    "blocked", "delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt", "distribution",
    "delay_correlation", "loss_correlation", "rate_kbit", "reset", "kill", "pause",
)  # fmt: skip


class _Unwatched:
    """Nobody knows the invariants of somebody's program."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.violated_us: int | None = None
        self.on_violated: Callable[[], None] | None = None
        self.opened_us = 0
        self.is_idle = False

    def committed(self, leader: Any) -> str:
        """It has no log that we know."""
        del leader
        return "a Maelstrom node tells nobody of its log"


class MaelstromSystem:
    """See the module, and `harness.systems.base.System`.

    Attributes:
        command: the program and its arguments.
    """

    bugs: Mapping[str, Any] = {}
    contracts: Mapping[str, Any] = {}
    service: Any = None
    abilities = ABILITIES

    def __init__(self, name: str) -> None:
        self.name = name
        try:
            self.command = shlex.split(name.removeprefix(MAELSTROM))
        except ValueError as error:
            raise ConfigError(f"system {name}: {error}; quote the command line as in a shell") from None
        if not self.command:
            raise ConfigError(f"system {name}: it names no program; give {MAELSTROM}PATH, or --bin PATH")
        program = self.command[0]
        if "/" not in program and not Path(program).exists():
            program = shutil.which(program) or program
        self.command[0] = str(Path(program).expanduser().absolute())

    def cluster(self, plan: Plan, run_dir: Path | None) -> MaelstromCluster:
        """Its cluster."""
        return MaelstromCluster(plan, self, run_dir)

    def node_names(self, config: Config) -> tuple[str, ...]:
        """As the user gave them, else n0, n1, ..., as Maelstrom counts."""
        return config.hosts or tuple(f"n{number}" for number in range(config.nodes))

    def network(self, config: Config) -> NetworkParams:
        """Delays come from `harness.maelstrom.network`."""
        settings = settings_of(config)
        return NetworkParams(
            delay_min_us=0, delay_mean_us=HOP_MEAN_US, loss=settings["loss"], duplicate=settings["duplicate"]
        )

    def faults(self, config: Config, nodes: tuple[str, ...], streams: Streams) -> tuple[FaultEvent, ...]:
        """In Maelstrom's rhythm."""
        return faults.draw(config, nodes, streams)

    def client(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> MaelstromClient:
        """A client bound to one node."""
        return MaelstromClient(transport, nodes, home, client_id, options)

    def watch(self, now_us: Callable[[], int]) -> _Unwatched:
        """Nobody looks into it."""
        del now_us
        return _Unwatched()

    def why_not(self, workload: str, operations: Iterable[str]) -> str:
        """Why it does not serve that workload."""
        del operations
        return (
            ""
            if workload.startswith(MAELSTROM)
            else f"Maelstrom's nodes serve the workloads named {MAELSTROM}NAME"
        )

    def sim_process(self, host: Any, nodes: tuple[str, ...], bug: str | None, watch: Any) -> NoReturn:
        """It has a cluster of its own."""
        del host, nodes, bug, watch
        raise NotImplementedError

    def whole_program(
        self, machine: Any, addresses: Mapping[str, str], bug: str | None, watch: Any
    ) -> NoReturn:
        """Likewise."""
        del machine, addresses, bug, watch
        raise ConfigError(f"the system {self.name} always runs whole; leave --depth out")
