"""One interface for the harness's requests to running nodes, with two implementations.

`HttpAccess` speaks HTTP to the nodes itself. `AdapterAccess` passes each request to a user's adapter, which runs in a
subprocess (`real.clients`).
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real.clients import Clients, ClientsTransport
from splitbrain.harness.clusters.real.http import BadAnswer, Connection, HttpTransport, exchange, fetch
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.definition.drivers.base import (
    Call,
    Digests,
)
from splitbrain.harness.definition.drivers.member_methods import METHODS
from splitbrain.harness.definition.drivers.transport import Transport
from splitbrain.nemesis.target import (
    CustomStep,
    MemberAction,
    RequestOutcome,
)

REQUEST_TIMEOUT_S = 2.0
MEMBER_REQUEST_TIMEOUT_S = 20.0


class MemberResponse(NamedTuple):
    """How a request to change the members ended."""

    outcome: RequestOutcome
    error: str = ""


class NodeAccess(ABC):
    """The requests that the harness makes of nodes. Optional ones are made only if the `Service` declares them."""

    operator_error = ""  # of the last call of `recover_from_total_outage`

    def __init__(self, machines: Machines) -> None:
        self._machines, self._service = machines, machines.service

    @abstractmethod
    def transport(self) -> Transport:
        """Create the connections of one client."""

    @abstractmethod
    async def status(self, node: str) -> Any:
        """Return the node's view of itself, for `Service.leader_term`; None if it is not ready."""

    @abstractmethod
    def why_silent(self, nodes: Sequence[str]) -> str:
        """Return an error message about these nodes, for which `status` has returned None."""

    @abstractmethod
    async def digests(self, node: str) -> Digests | str | None:
        """Return digests of the node's data; an error message; or None without a response."""

    async def version(self, node: str) -> str | None:
        """Return the version that a node reports."""
        del node
        return None

    async def server_version(self) -> str:
        """Return the versions of all nodes, for the results."""
        return ""

    async def call(self, node: str, call: Call) -> bytes:
        """Make an administrative HTTP request and return the body of the response, or raise `RefusedError`."""
        raise NotImplementedError

    async def fault(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        """Perform a step of a fault that the system defines."""
        raise NotImplementedError

    async def change_member(self, action: MemberAction, node: str, via: str) -> MemberResponse:
        """Ask `via` to add or remove a node, or to hand over to it."""
        raise NotImplementedError

    async def voters(self, node: str) -> list[str] | str:
        """Return the voters according to a node, or an error message."""
        raise NotImplementedError

    async def recover_from_total_outage(self) -> bool:
        """Perform the operator's step; return whether it succeeded."""
        raise NotImplementedError

    @abstractmethod
    async def close(self) -> None:
        """Close all connections."""

    def abort(self) -> None:  # noqa: B027 - optional
        """Release whatever `close` has not released; this works without an event loop."""


class HttpAccess(NodeAccess):
    """Nodes to which the harness itself speaks HTTP."""

    def __init__(self, machines: Machines) -> None:
        super().__init__(machines)
        self._transports: set[HttpTransport] = set()

    def transport(self) -> HttpTransport:
        transport = HttpTransport(
            self._machines.dial, self._service, self._transports.discard, key_prefix=self._machines.key_prefix
        )
        self._transports.add(transport)
        return transport

    async def status(self, node: str) -> Any:
        answer = await fetch(
            self._machines.dial, node, self._service.status_path, self._service.status_timeout_s
        )
        if answer is None or answer.status != 200:
            return None
        try:
            return msgspec.json.decode(answer.body)
        except msgspec.DecodeError:
            return None

    def why_silent(self, nodes: Sequence[str]) -> str:
        return f"no answer from {', '.join(nodes)}"

    async def digests(self, node: str) -> Digests | str | None:
        try:
            return self._service.digests(await self.call(node, Call("GET", self._service.digest_path, b"")))
        except RefusedError:
            return None
        except ValueError as error:
            return str(error)

    async def call(self, node: str, call: Call) -> bytes:
        connection: Connection | None = None
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                connection = await self._machines.dial(node)
                answer = await exchange(connection, call, node)
        except (OSError, EOFError, BadAnswer, asyncio.LimitOverrunError) as error:
            raise RefusedError(f"{node} did not answer: {error}") from None
        finally:
            if connection is not None:
                connection.drop()
        if not 200 <= answer.status < 300:
            raise RefusedError(
                f"{node} answered {answer.status}: {answer.body[:200].decode(errors='replace')}"
            )
        return answer.body

    async def close(self) -> None:
        while self._transports:
            self._transports.pop().drop()


class AdapterAccess(NodeAccess):
    """Nodes that an adapter reaches, from a process in their network."""

    def __init__(self, machines: Machines) -> None:
        super().__init__(machines)
        self.clients = Clients(machines)

    def transport(self) -> ClientsTransport:
        return ClientsTransport(self.clients)

    async def status(self, node: str) -> Any:
        return await self.clients.status(node)

    def why_silent(self, nodes: Sequence[str]) -> str:
        # An empty error means that the status poll succeeded, so it must be the port check that failed.
        why = (
            self.clients.errors.get(nodes[0], "it was not asked")
            or f"TCP port {self._machines.client_port(nodes[0])} is closed"
        )
        if self.operator_error:
            why += f"; `recover_from_total_outage` failed: {self.operator_error}"
        return f"{nodes[0]} is not ready ({why})"

    async def digests(self, node: str) -> Digests | str:
        return await self.clients.digests(node)

    async def version(self, node: str) -> str | None:
        return await self.clients.version(node)

    async def server_version(self) -> str:
        return await self.clients.server_version()

    async def fault(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        return await self.clients.fault(name, step, node, arguments)

    async def change_member(self, action: MemberAction, node: str, via: str) -> MemberResponse:
        clients = self.clients
        try:
            async with asyncio.timeout(MEMBER_REQUEST_TIMEOUT_S):
                response = await clients.ask("member", METHODS[action], clients.node(node), clients.node(via))
        except TimeoutError:
            return MemberResponse("unknown", f"it did not return within {MEMBER_REQUEST_TIMEOUT_S:g} s")
        return MemberResponse(response.get("outcome", "unknown"), response.get("error", ""))

    async def voters(self, node: str) -> list[str] | str:
        return await self.clients.voters(node)

    async def recover_from_total_outage(self) -> bool:
        response = await self.clients.ask("recover", self.clients.node(next(iter(self._machines.nodes))))
        self.operator_error = response.get("error", "")
        return not self.operator_error

    async def close(self) -> None:
        await self.clients.close()

    def abort(self) -> None:
        self.clients.kill()


#: The implementation for each value of `Service.access`.
ACCESS: Mapping[str, Callable[[Machines], NodeAccess]] = {"http": HttpAccess, "adapter": AdapterAccess}
