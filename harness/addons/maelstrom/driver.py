"""The driver for Maelstrom nodes, named ``maelstrom:COMMAND LINE``; `harness.addons.maelstrom` runs them.

A definite error code is ``fail``. An indefinite one or a timeout is ``info``, except for reads, where it is ``fail``.
"""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.maelstrom import MAELSTROM
from splitbrain.harness.addons.maelstrom.workloads.base import Workload
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, MistakeError, RpcError, format_body
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.settings import concealed_system
from splitbrain.harness.definition.drivers.base import ClientOptions, Driver, Outcome
from splitbrain.harness.definition.drivers.transport import NotSent, Transport
from splitbrain.harness.errors import ConfigError, CutShort


def by_name(name: str) -> MaelstromDriver:
    return MaelstromDriver(name)


class MaelstromDriver(Driver):
    """The `drivers.base.Driver` of a program that speaks Maelstrom's protocol, started by `command`."""

    command: list[str]

    def __init__(self, name: str) -> None:
        try:
            self.command = shlex.split(name.removeprefix(MAELSTROM))
        except ValueError as error:
            raise ConfigError(f"system {name}: {error}; quote the command line as in a shell") from None
        if not self.command:
            raise ConfigError(f"system {name}: it names no program; give {MAELSTROM}PATH, or --bin PATH")
        self.name = concealed_system(name)  # without any secrets in the command line
        program = self.command[0]
        if "/" not in program and not Path(program).exists():
            program = shutil.which(program) or program
        self.command[0] = str(Path(program).expanduser().absolute())

    def has_real_timers(self, config: Config) -> bool:
        from splitbrain.harness.addons.maelstrom.cluster import tracer_of  # noqa: PLC0415 - slow to load

        return isinstance(tracer_of(config), str)  # a string is the reason why the nodes cannot be traced

    def client(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> MaelstromClient:
        """Create a client that is bound to one node."""
        return MaelstromClient(transport, nodes, home, client_id, options)


class MaelstromClient:
    """Sends one request at a time to one node; a `harness.addons.maelstrom.workloads.base.Client`."""

    def __init__(
        self, transport: Any, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> None:
        self.node = home
        self.nodes = nodes
        self.settings = options.settings
        self.memory: dict[str, Any] = {}  # the workload's state between this client's operations
        self._name = client_id
        self._transport = transport
        self._timeout_s = options.op_timeout_ms / 1000
        workload = workloads.by_name(options.workload)
        assert isinstance(workload, Workload), "a plan with another one is refused"
        self._workload = workload

    async def rpc(self, body: Body) -> Body:
        """Send a request and return the response.

        Raises:
            RpcError: the node responded with an error.
            TimeoutError: the node did not respond.
            MistakeError: the response breaks the protocol.
        """
        response: Body = await self._transport.request(self.node, (self._name, body), self._timeout_s)
        expected_type = f"{body['type']}_ok"
        if response["type"] == "error":
            code = response.get("code")
            if type(code) is not int:
                raise MistakeError(
                    f'answered {format_body(response)}; the protocol requires a whole number as the "code" of an error'
                )
            raise RpcError(code, str(response.get("text", "")))
        if response["type"] != expected_type:
            raise MistakeError(
                f'answered the request {format_body(body)} with the type "{response["type"]}"; the protocol requires '
                f'"{expected_type}"'
            )
        return response

    async def invoke(self, f: str, key: Any, value: Any) -> Outcome:
        """Perform an operation and classify its outcome."""
        is_read = f in self._workload.reads
        try:
            result = await self._workload.invoke(self, f, key, value)
        except RpcError as error:
            definite = error.definite or is_read
            return Outcome("fail" if definite else "info", error=error.name, node=self.node)
        except NotSent:
            return Outcome("fail", error="node-is-down", node=self.node)
        except TimeoutError:
            return Outcome("fail" if is_read else "info", error="timeout", node=self.node)
        except MistakeError as error:
            # The node broke the protocol. `give_up` ends the whole run with this error.
            self._transport.give_up(CutShort(f"{self.node} {error}"))
            return Outcome("info", error="malformed-answer", node=self.node)
        return Outcome("ok", result, node=self.node)

    async def close(self) -> None:
        """Do nothing: the transport drops late responses by their message IDs."""
