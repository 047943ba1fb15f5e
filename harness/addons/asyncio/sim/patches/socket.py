"""Patches of `socket`, `select` and `selectors`, and of packages that list the network interfaces.

During a run, each replacement is called with the world (the running simulation) followed by the original arguments.
`world.current()` is the calling simulated process. `simulated_only` differs from `function_patch` in that threads
outside the simulation keep the real function.
"""

from __future__ import annotations

import functools
import os
import select
import selectors
import socket
import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, NoReturn

from splitbrain.harness.addons.asyncio.sim.net import resolver
from splitbrain.harness.addons.asyncio.sim.net.sockets import (
    SimPoll,
    SimSocket,
    grouped_errors,
    select_sockets,
)
from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Patch,
    PatchedWorld,
    function_patch,
    simulated_only,
)
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.ports import LOOPBACK, LOOPBACK6, address6

INTERFACES = {1: "lo", 2: "eth0"}
SERVICES = {"ftp": 21, "ssh": 22, "smtp": 25, "domain": 53, "http": 80, "ntp": 123, "imap": 143, "https": 443}


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    replacements: dict[str, Callable[..., Any]] = {
        "gethostname": _host_name,
        "getfqdn": _host_name,
        "getaddrinfo": resolver.getaddrinfo,
        "getnameinfo": resolver.getnameinfo,
        "gethostbyname": _gethostbyname,
        "gethostbyname_ex": lambda world, name: (name, [], [_gethostbyname(world, name)]),
        "gethostbyaddr": _gethostbyaddr,
        "getdefaulttimeout": lambda world: world.current().socket_timeout,
        "setdefaulttimeout": lambda world, timeout: setattr(world.current(), "socket_timeout", timeout),
        "socketpair": lambda world, *_args: world.loop.socketpair(),
        "create_connection": _create_connection,
        "fromfd": _reject_fromfd,
        "close": lambda _world, fd: os.close(fd),
        "dup": lambda _world, fd: os.dup(fd),
        "if_nameindex": lambda _world: [*INTERFACES.items()],
        "if_indextoname": lambda _world, index: _look_up(INTERFACES, index, "no interface with this index"),
        "if_nametoindex": lambda _world, name: _look_up(
            _inverse(INTERFACES), name, "no interface with this name"
        ),
        "getprotobyname": lambda _world, name: _look_up(
            vars(socket), f"IPPROTO_{name.upper()}", "protocol not found"
        ),
        "getservbyname": lambda _world, name, *_kind: _service(SERVICES, name),
        "getservbyport": lambda _world, port, *_kind: _service(_inverse(SERVICES), port),
    }
    yield from (function_patch(socket, name, simulate) for name, simulate in replacements.items())
    yield simulated_only(socket.socket, "__init__", _reject_real_socket)
    yield simulated_only(select, "select", lambda _world, *args: select_sockets(*args))
    if hasattr(select, "poll"):
        yield simulated_only(select, "poll", lambda _world: SimPoll())
    if hasattr(select, "epoll"):
        yield simulated_only(select, "epoll", functools.partial(_reject_selector, "select.epoll"))


def attributes() -> Iterator[Patch]:
    """Yield the patches of classes and methods."""
    yield Patch(socket, "socket", SimSocket)
    for name in ("SelectSelector", "_PollLikeSelector", "EpollSelector", "KqueueSelector"):
        if hasattr(selectors, name):
            yield simulated_only(
                getattr(selectors, name), "select", functools.partial(_reject_selector, "selectors")
            )


def ifaddr_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of `ifaddr`, with which a program would listen on an address of the real machine."""
    yield function_patch(module, "get_adapters", _ifaddr_adapters)


def psutil_patches(module: Any) -> Iterator[Patch]:
    """Like `ifaddr_patches`, for `psutil`."""
    yield function_patch(module, "net_if_addrs", _psutil_addresses)


def _host_name(world: PatchedWorld, name: str = "") -> str:
    return name or world.current().host.name


def _gethostbyname(world: PatchedWorld, name: str) -> str:
    return resolver.address_of(world, name)


def _gethostbyaddr(world: PatchedWorld, name: str) -> tuple[str, list[str], list[str]]:
    address = resolver.address_of(world, name)
    return resolver.getnameinfo(world, (address, 0))[0], [], [address]


def _create_connection(
    _world: PatchedWorld,
    address: Any,
    timeout: Any = None,
    source_address: Any = None,
    *,
    all_errors: bool = False,
) -> SimSocket:
    sock = SimSocket()
    # Callers may pass the standard library's sentinel object for "no timeout given".
    sock.settimeout(timeout if isinstance(timeout, int | float) else None)
    if source_address is not None:
        sock.bind(source_address)
    with grouped_errors(is_grouped=all_errors):
        sock.connect(address)
    return sock


def _inverse(table: dict[Any, Any]) -> dict[Any, Any]:
    return {value: key for key, value in table.items()}


def _look_up(table: dict[Any, Any], key: Any, error: str) -> Any:
    if key not in table:
        raise OSError(error)
    return table[key]


def _service(table: dict[Any, Any], key: Any) -> Any:
    if key not in table:
        raise NotSimulated(f"the simulator does not know the service {key!r}; use the number of its port")
    return table[key]


def _reject_real_socket(_world: PatchedWorld, sock: Any, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"{type(sock).__module__}.{type(sock).__qualname__} was taken or derived from socket.socket before the run, "
        "and would use the real network; call socket.socket, or use asyncio's streams"
    )


def _reject_fromfd(*_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        "socket.fromfd is not simulated; use asyncio.open_connection and asyncio.start_server in the simulator"
    )


def _reject_selector(name: str, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"{name} waits for real files, and would block the simulation; use asyncio.open_connection, "
        "asyncio.start_server or asyncio.sleep in the simulator"
    )


class _Interface(NamedTuple):
    name: str
    ipv4: str
    ipv4_prefix: int
    ipv6: str
    ipv6_prefix: int


class _PsutilAddress(NamedTuple):
    family: socket.AddressFamily
    address: str
    netmask: str | None = None
    broadcast: str | None = None
    ptp: str | None = None


def _interfaces(world: PatchedWorld) -> list[_Interface]:
    host_address = world.current().host.address
    return [
        _Interface("lo", LOOPBACK, 8, LOOPBACK6, 128),
        _Interface("eth0", host_address, 16, address6(host_address), 64),
    ]


def _ifaddr_adapters(world: PatchedWorld, *_args: Any, **_options: Any) -> list[Any]:
    ifaddr = sys.modules["ifaddr"]
    adapters = []
    for index, (name, ipv4, ipv4_prefix, ipv6, ipv6_prefix) in enumerate(_interfaces(world), 1):
        addresses = [ifaddr.IP((ipv6, 0, 0), ipv6_prefix, name), ifaddr.IP(ipv4, ipv4_prefix, name)]
        adapters.append(ifaddr.Adapter(name, name, addresses, index=index))
    return adapters


def _psutil_addresses(world: PatchedWorld) -> dict[str, list[_PsutilAddress]]:
    return {
        nic.name: [_PsutilAddress(socket.AF_INET, nic.ipv4), _PsutilAddress(socket.AF_INET6, nic.ipv6)]
        for nic in _interfaces(world)
    }
