"""A Redis for programs in the simulator: the commands are `fakeredis`', the connections are the simulator's.

Theory of operation
    Each client has a connection of fakeredis to one server. What the client sends is handed on as it is, one command
    after the other; what comes back is written as RESP2, or as RESP3 once the client has asked for that (`HELLO 3`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from splitbrain._origin import install_command
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.world.host import Host

PORT = 6379
PARTS_MAX = 1024 * 1024
BYTES_MAX = 512 * 1024 * 1024  # of one argument, as in Redis
INFO = b"""# Server\r
redis_version:7.2.0\r
redis_mode:standalone\r
# Clients\r
connected_clients:1\r
# Memory\r
used_memory:1048576\r
used_memory_human:1.00M\r
# Replication\r
role:master\r
"""
PUSHED = frozenset(
    f"{how}{what}".encode() for how in ("", "p", "s") for what in ("message", "subscribe", "unsubscribe")
)


def redis(*, port: int = PORT, durable: bool = False) -> Callable[[Host], Coroutine[Any, Any, None]]:
    """Return a program for `Sim.node` that runs a Redis server.

    Args:
        port: the port to listen on.
        durable: whether acknowledged writes survive a kill, as with ``appendfsync always``. Otherwise all data is lost.

    Raises:
        ConfigError: fakeredis is not installed.
    """
    try:
        import fakeredis  # noqa: PLC0415 - an extra of the package
    except ImportError:
        raise ConfigError(
            f"splitbrain.services.redis needs the package fakeredis; {install_command('services')}"
        ) from None

    async def serve(host: Host) -> None:
        server = fakeredis.FakeServer()
        if durable:
            server.dbs = host.storage.setdefault("redis", server.dbs)

        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                with contextlib.suppress(OSError):
                    await _Client(reader, writer).serve(
                        fakeredis.FakeAsyncRedisConnection(server=server, protocol=2)
                    )
            finally:
                writer.close()

        async with await asyncio.start_server(on_client, port=port) as listening:
            await listening.serve_forever()

    return serve


class _Client:
    """One connection of a client."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._protocol = 2
        self._subscribes = False

    async def serve(self, connection: Any) -> None:
        """Hand commands on until the client goes."""
        await connection.connect()
        answers = asyncio.ensure_future(self._answer(connection))
        try:
            while command := await self._command():
                name = command[0].upper()
                if name == b"INFO":  # fakeredis does not know it
                    command = [b"ECHO", INFO]
                self._subscribes = self._subscribes or name.endswith(b"SUBSCRIBE")
                if name == b"HELLO" and len(command) > 1:
                    self._protocol = 3 if command[1] == b"3" else 2
                await connection.send_packed_command(
                    _array(map(_bulk, command), len(command)), check_health=False
                )
        except (ValueError, asyncio.IncompleteReadError):
            self._writer.write(b"-ERR Protocol error\r\n")
        finally:
            answers.cancel()
            await connection.disconnect()

    async def _command(self) -> list[bytes]:
        """The next one; empty at the end."""
        while (line := await self._reader.readline()) and not line.strip():
            pass
        if not line.startswith(b"*"):
            return line.split()
        parts = []
        for _ in range(_at_most(line[1:], PARTS_MAX)):
            size = _at_most((await self._reader.readline())[1:], BYTES_MAX)
            parts.append((await self._reader.readexactly(size + 2))[:-2])
        return parts

    async def _answer(self, connection: Any) -> None:
        while True:
            try:
                answer = await connection.read_response(disable_decoding=True, disconnect_on_error=False)
            except Exception as error:  # noqa: BLE001 - how fakeredis hands on what a command is refused with
                if not connection.is_connected:
                    return
                answer = error
            self._writer.write(self._encoded(answer))

    def _encoded(self, value: Any) -> bytes:
        is_list = isinstance(value, list | tuple) and value and isinstance(value[0], bytes)
        if is_list and value[0] in PUSHED and self._subscribes and self._protocol == 3:
            return b">" + _array(map(self._part, value), len(value))[1:]
        if isinstance(value, bytes) and value in (b"OK", b"PONG", b"QUEUED"):
            return b"+" + value + b"\r\n"
        return self._part(value)

    def _part(self, value: Any) -> bytes:  # noqa: PLR0911 - one for each type
        new = self._protocol == 3
        match value:
            case None:
                return b"_\r\n" if new else b"$-1\r\n"
            case Exception():
                return f"-{_code(value)}{' '.join(str(value).split())}\r\n".encode()
            case bool() if new:
                return b"#t\r\n" if value else b"#f\r\n"
            case int():
                return b":%d\r\n" % value
            case float():
                return f",{value!r}\r\n".encode() if new else _bulk(repr(value).encode())
            case dict():
                items = [part for pair in value.items() for part in pair]
                head = b"%%%d\r\n" % len(value) if new else b"*%d\r\n" % len(items)
                return head + b"".join(map(self._part, items))
            case set() | frozenset():
                return (b"~" if new else b"*") + _array(map(self._part, sorted(value)), len(value))[1:]
            case list() | tuple():
                return _array(map(self._part, value), len(value))
        return _bulk(value if isinstance(value, bytes) else str(value).encode())


def _code(error: Exception) -> str:
    """The first word of an error, which redis-py has taken away where it has a class for it."""
    if str(error).partition(" ")[0].isupper():
        return ""
    from redis.connection import DefaultParser  # noqa: PLC0415 - an extra of the package

    found = (code for code, kind in DefaultParser.EXCEPTION_CLASSES.items() if kind is type(error))
    return f"{next(found, 'ERR')} "


def _bulk(data: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(data), data)


def _array(parts: Iterable[bytes], count: int) -> bytes:
    return b"*%d\r\n" % count + b"".join(parts)


def _at_most(text: bytes, most: int) -> int:
    number = int(text)
    if not 0 <= number <= most:
        raise ValueError(number)
    return number
