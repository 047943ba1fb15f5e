"""A fake Redis server for programs in the simulator: `fakeredis` executes the commands, behind simulated connections.

Each client gets its own fakeredis connection to one shared server. Its commands are forwarded in order. Responses are
encoded in Redis's wire protocol: RESP2, or RESP3 once the client has sent `HELLO 3`. The first byte of a value gives
its type: `+` simple string, `$` bulk string, `:` integer, `-` error, `*` array. RESP3 adds `_` null, `#` boolean,
`,` float, `%` map, `~` set and `>` push message. Sets and push messages are arrays with another first byte.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from splitbrain._origin import install_command
from splitbrain.harness.addons.asyncio.sim.world.host import Host
from splitbrain.harness.errors import ConfigError

PORT = 6379
PARTS_MAX = 1024 * 1024  # arguments of one command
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
#: The kinds of pub/sub message, which RESP3 sends as push messages.
PUSH_KINDS = frozenset(
    f"{prefix}{kind}".encode()
    for prefix in ("", "p", "s")
    for kind in ("message", "subscribe", "unsubscribe")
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
        if durable:  # `host.storage` is a dictionary that survives kills
            server.dbs = host.storage.setdefault("redis", server.dbs)

        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                with contextlib.suppress(OSError):
                    # fakeredis always speaks RESP2 here; `_Client` encodes its responses again for the client.
                    await _Client(reader, writer).serve(
                        fakeredis.FakeAsyncRedisConnection(server=server, protocol=2)
                    )
            finally:
                writer.close()

        async with await asyncio.start_server(on_client, port=port) as listener:
            await listener.serve_forever()

    return serve


class _Client:
    """The server's side of one client connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._protocol = 2
        self._has_subscribed = False

    async def serve(self, connection: Any) -> None:
        """Forward the client's commands to a fakeredis connection until the client disconnects."""
        await connection.connect()
        responder = asyncio.ensure_future(self._forward_responses(connection))
        try:
            while command := await self._read_command():
                name = command[0].upper()
                if name == b"INFO":  # fakeredis does not implement it
                    command = [b"ECHO", INFO]
                self._has_subscribed = self._has_subscribed or name.endswith(b"SUBSCRIBE")
                if name == b"HELLO" and len(command) > 1:
                    self._protocol = 3 if command[1] == b"3" else 2
                await connection.send_packed_command(
                    _array(map(_bulk, command), len(command)), check_health=False
                )
        except (ValueError, asyncio.IncompleteReadError):
            self._writer.write(b"-ERR Protocol error\r\n")
        finally:
            responder.cancel()
            await connection.disconnect()

    async def _read_command(self) -> list[bytes]:
        """Read one command, inline or as an array. Return an empty list at the end of the stream."""
        while (line := await self._reader.readline()) and not line.strip():
            pass
        if not line.startswith(b"*"):
            return line.split()
        parts = []
        for _ in range(_parse_length(line[1:], PARTS_MAX)):
            size = _parse_length((await self._reader.readline())[1:], BYTES_MAX)
            parts.append((await self._reader.readexactly(size + 2))[:-2])  # without the final CRLF
        return parts

    async def _forward_responses(self, connection: Any) -> None:
        """Forward the responses of fakeredis to the client."""
        while True:
            try:
                # Without `push_request`, fakeredis drops pub/sub messages.
                response = await connection.read_response(
                    disable_decoding=True, disconnect_on_error=False, push_request=True
                )
            except Exception as error:  # noqa: BLE001 - fakeredis raises the error response of a command
                if not connection.is_connected:
                    return
                response = error
            self._writer.write(self._encode_response(response))

    def _encode_response(self, value: Any) -> bytes:
        """Encode a whole response, which may be a push message or a simple string."""
        # A pub/sub message is a list whose first element names its kind.
        has_kind = isinstance(value, list | tuple) and value and isinstance(value[0], bytes)
        if has_kind and value[0] in PUSH_KINDS and self._has_subscribed and self._protocol == 3:
            array = _array(map(self._encode_value, value), len(value))
            return b">" + array[1:]  # replace the type byte
        if isinstance(value, bytes) and value in (b"OK", b"PONG", b"QUEUED"):
            return b"+" + value + b"\r\n"
        return self._encode_value(value)

    def _encode_value(self, value: Any) -> bytes:
        """Encode a value, or an element of one, in the client's protocol version."""
        is_resp3 = self._protocol == 3
        match value:
            case None:
                return b"_\r\n" if is_resp3 else b"$-1\r\n"
            case Exception():
                return f"-{_error_prefix(value)}{' '.join(str(value).split())}\r\n".encode()
            case bool() if is_resp3:
                return b"#t\r\n" if value else b"#f\r\n"
            case int():
                return b":%d\r\n" % value
            case float():
                return f",{value!r}\r\n".encode() if is_resp3 else _bulk(repr(value).encode())
            case dict():
                items = [part for pair in value.items() for part in pair]
                head = b"%%%d\r\n" % len(value) if is_resp3 else b"*%d\r\n" % len(items)
                return head + b"".join(map(self._encode_value, items))
            case set() | frozenset():
                array = _array(map(self._encode_value, sorted(value)), len(value))
                return (b"~" if is_resp3 else b"*") + array[1:]  # replace the type byte
            case list() | tuple():
                return _array(map(self._encode_value, value), len(value))
        return _bulk(value if isinstance(value, bytes) else str(value).encode())


def _error_prefix(error: Exception) -> str:
    """Return the error code to put before the message: redis-py strips it from errors that have their own class."""
    if str(error).partition(" ")[0].isupper():
        return ""
    from redis.connection import DefaultParser  # noqa: PLC0415 - an extra of the package

    codes = (code for code, kind in DefaultParser.EXCEPTION_CLASSES.items() if kind is type(error))
    return f"{next(codes, 'ERR')} "


def _bulk(data: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(data), data)


def _array(parts: Iterable[bytes], count: int) -> bytes:
    return b"*%d\r\n" % count + b"".join(parts)


def _parse_length(text: bytes, maximum: int) -> int:
    number = int(text)
    if not 0 <= number <= maximum:
        raise ValueError(number)
    return number
