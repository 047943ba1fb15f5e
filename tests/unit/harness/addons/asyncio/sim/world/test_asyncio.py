"""Small programs that give the same on asyncio's own loop and in the simulator."""

import asyncio
import contextlib
import fcntl
import inspect
import os
import select
import signal
import socket
import ssl
import subprocess

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World

LOCAL = "127.0.0.1"
PATIENCE_S = 60
SOCKET_PATH = f"/tmp/splitbrain-test-{os.getpid()}.socket"


async def connected(**options):
    """A client's reader and writer, and the server's."""
    accepted = asyncio.get_running_loop().create_future()

    async def on_client(reader, writer):
        accepted.set_result((reader, writer))
        await asyncio.sleep(3000)

    server = await asyncio.start_server(on_client, LOCAL, 0, **options)
    client = await asyncio.open_connection(*server.sockets[0].getsockname())
    return *client, *await accepted


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110 - any condition
            await asyncio.sleep(0.001)


async def outcome(awaitable, within_s=PATIENCE_S):
    try:
        return await asyncio.wait_for(awaitable, within_s)
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - compared
        return type(error).__name__


def raised(call, *args):
    try:
        return call(*args)
    except Exception as error:  # noqa: BLE001 - compared
        return type(error).__name__, str(error)


class Noting(asyncio.BaseProtocol):
    """Derives from the base alone, and is called by what it can do."""

    def __init__(self, notes):
        self.notes = notes

    def data_received(self, data):
        self.notes.append(data)

    def eof_received(self):
        self.notes.append("eof")

    def connection_lost(self, error):
        self.notes.append(("lost", error))

    def datagram_received(self, data, source):
        self.notes.append((len(data), source[0]))

    def error_received(self, error):
        self.notes.append(type(error).__name__)


async def a_protocol_by_duck_typing_gets_its_bytes():
    notes = []
    server = await asyncio.get_running_loop().create_server(lambda: Noting(notes), LOCAL, 0)
    _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(b"x")
    await until(lambda: notes)
    writer.close()
    await until(lambda: ("lost", None) in notes)
    return notes


async def an_error_in_a_protocol_ends_its_connection_and_is_told():
    class Broken(asyncio.Protocol):
        def data_received(self, _data):
            raise ValueError("bad frame")

    told = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(
        lambda _loop, context: told.append((context["message"], str(context["exception"])))
    )
    server = await loop.create_server(Broken, LOCAL, 0)
    reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(b"x")
    return await outcome(reader.read()), told


async def abort_sends_what_the_kernel_has():
    _, writer, reader, _ = await connected()
    writer.write(b"last words")
    writer.transport.abort()
    return await outcome(reader.read())


async def an_exception_handler_is_called():
    loop, told = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _loop, context: told.append(type(context["exception"]).__name__))
    loop.call_soon(lambda: 1 / 0)
    await until(lambda: told)
    return told


async def serve_forever_is_cancelled_by_close_and_refused_after_it():
    server = await asyncio.start_server(print, LOCAL, 0)
    serving = asyncio.ensure_future(server.serve_forever())
    await asyncio.sleep(0)  # it has started
    twice = await outcome(server.serve_forever())
    server.close()
    return twice, await outcome(serving), await outcome(server.serve_forever())


async def a_server_serves_when_it_is_told_to():
    server = await asyncio.start_server(print, LOCAL, 0, start_serving=False)
    before = server.is_serving()
    await server.start_serving()
    return before, server.is_serving()


async def close_waits_until_what_is_written_has_left():
    _, writer, _, _ = await connected(limit=10)
    writer.write(b"x" * 20_000_000)
    writer.close()
    return await outcome(writer.wait_closed(), within_s=0.2)  # it never is: the server does not read


async def writing_is_checked():
    _, writer, _, _ = await connected()
    found = [raised(writer.write, "text"), raised(lambda: writer.transport.set_write_buffer_limits(1, 10))]
    writer.transport.set_write_buffer_limits(high=100, low=10)
    writer.write_eof()
    return found, writer.transport.get_write_buffer_limits(), raised(writer.write, b"late")


async def bytes_come_in_pieces_that_a_kernel_gives():
    notes = []
    server = await asyncio.get_running_loop().create_server(lambda: Noting(notes), LOCAL, 0)
    _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(b"x" * 3_000_000)
    await until(lambda: sum(map(len, notes)) >= 3_000_000)
    return max(map(len, notes)) <= 256 * 1024, sum(map(len, notes))


async def datagrams_tell_their_errors():
    notes, loop = [], asyncio.get_running_loop()
    one, _ = await loop.create_datagram_endpoint(lambda: Noting(notes), local_addr=(LOCAL, 0))
    here = one.get_extra_info("sockname")
    one.sendto(b"x" * 70_000, here)
    one.sendto(b"xy", here)
    await until(lambda: (2, LOCAL) in notes)
    one.close()
    await until(lambda: ("lost", None) in notes)
    two, _ = await loop.create_datagram_endpoint(lambda: Noting(notes), remote_addr=here)
    two.sendto(b"x")
    await until(lambda: "ConnectionRefusedError" in notes)
    return notes, raised(two.sendto, b"x", (LOCAL, 9))[0], raised(two.sendto, "text")


async def look_ups_answer_what_was_asked():
    loop = asyncio.get_running_loop()
    return (
        await loop.getaddrinfo(LOCAL, 80, type=socket.SOCK_DGRAM),
        socket.getaddrinfo("localhost", 80, socket.AF_INET, socket.SOCK_STREAM),
        socket.gethostbyname("localhost"),
    )


async def a_socket_of_ones_own_listens():
    with socket.socket() as sock:
        sock.set_inheritable(True)
        sock.bind((LOCAL, 0))
        sock.listen(5)
        server = await asyncio.start_server(lambda _reader, writer: writer.write(b"hi"), sock=sock)
        reader, _ = await asyncio.open_connection(*sock.getsockname())
        return await reader.read(2), server.is_serving(), sock.fileno() > 0


async def sockets_speak_through_the_loop():
    loop = asyncio.get_running_loop()
    with socket.socket() as listening, socket.socket() as client:
        for sock in (listening, client):
            sock.setblocking(False)
        listening.bind((LOCAL, 0))
        listening.listen()
        accepting = asyncio.ensure_future(loop.sock_accept(listening))
        await loop.sock_connect(client, listening.getsockname())
        server, address = await accepting
        await loop.sock_sendall(client, b"question")
        asked = await loop.sock_recv(server, 100)
        transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, server)
        transport.close()
        return asked, address == client.getsockname(), await loop.sock_recv(client, 100)


async def a_reader_is_called_while_there_is_something_to_read():
    loop, seen = asyncio.get_running_loop(), []
    left, right = socket.socketpair()
    left.setblocking(False)
    loop.add_reader(left, lambda: seen.append(left.recv(1)))
    right.send(b"abc")
    await until(lambda: len(seen) >= 3)
    removed = loop.remove_reader(left), loop.remove_reader(left)
    with pytest.raises(BlockingIOError):
        left.recv(1)
    left.close()
    right.close()
    return seen, removed


async def polling_tells_an_idle_connection_from_one_that_was_closed():
    """As httpcore asks before it uses a connection again."""
    _, writer, _, theirs = await connected()
    poll, sock = select.poll(), writer.get_extra_info("socket")
    poll.register(sock.fileno(), select.POLLIN)
    idle = poll.poll(0), select.select([sock], [], [], 0)[0]
    theirs.close()
    await until(lambda: poll.poll(0))
    return idle, [event for _, event in poll.poll(0)], len(select.select([sock], [sock], [], 0)[0])


async def blocking_sockets_work_in_threads():
    server = await asyncio.start_server(lambda _reader, writer: writer.write(b"a line\n"), LOCAL, 0)

    def ask():
        with (
            socket.create_connection(server.sockets[0].getsockname(), timeout=PATIENCE_S) as sock,
            sock.makefile("rb") as file,
        ):
            return file.readline()

    return await asyncio.to_thread(ask)


async def paths_are_addresses(path=SOCKET_PATH):
    server = await asyncio.start_unix_server(lambda _reader, writer: writer.write(b"x"), path)
    reader, _ = await asyncio.open_unix_connection(path)
    found = await reader.read(1)
    server.close()
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)  # noqa: PTH108 - no file of the simulator's
    return found


async def a_program_gets_the_signals_that_it_sends_itself():
    loop, seen = asyncio.get_running_loop(), []
    loop.add_signal_handler(signal.SIGUSR1, seen.append, 1)
    os.kill(os.getpid(), signal.SIGUSR1)
    await until(lambda: seen)
    return seen, loop.remove_signal_handler(signal.SIGUSR1)


async def a_generator_that_nobody_finishes_runs_its_end():
    seen = []

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(0)
            seen.append("closed")

    async for _ in numbers():
        break
    await until(lambda: seen)
    return seen


async def a_datagram_socket_connects_without_waiting():
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.connect((LOCAL, 9))
        return sock.getsockname()[0]


async def a_socket_has_the_flags_of_a_file():
    with socket.socket() as sock:
        before = fcntl.fcntl(sock, fcntl.F_GETFD)
        fcntl.fcntl(sock.fileno(), fcntl.F_SETFD, 0)
        sock.setblocking(False)
        return before, sock.get_inheritable(), fcntl.fcntl(sock, fcntl.F_GETFL) & os.O_NONBLOCK


async def a_thread_can_have_a_loop_of_its_own():
    async def five():
        return 5

    return await asyncio.to_thread(lambda: asyncio.run(five()))


# The programs leave their connections to the garbage collector.
pytestmark = [
    pytest.mark.usefixtures("unclosed_resources"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]


@pytest.fixture(autouse=True)
def _log_cleared(caplog):
    """Logged exceptions would keep the connections alive."""
    yield
    caplog.get_records("call").clear()


PROGRAMS = [
    value
    for name, value in list(globals().items())
    if inspect.iscoroutinefunction(value) and name not in ("connected", "outcome", "until")
]


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.__name__)
def test_as_on_a_real_machine(program):
    assert World(1, inline_executor=False).run(program) == asyncio.run(program())


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    directory = tmp_path_factory.mktemp("tls")
    names = ["-subj", "/CN=n1", "-addext", "subjectAltName=DNS:n1"]
    command = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "9999", *names]
    try:
        subprocess.run(
            [*command, "-keyout", "key", "-out", "cert"], cwd=directory, check=True, capture_output=True
        )
    except (OSError, subprocess.CalledProcessError):
        pytest.skip("openssl makes no certificate here")
    return directory


@pytest.mark.parametrize("upgrade", [False, True])
def test_tls_between_hosts(certificate, upgrade):
    theirs = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    theirs.load_cert_chain(certificate / "cert", certificate / "key")
    mine = ssl.create_default_context(cafile=certificate / "cert")

    async def server():
        async def on_client(reader, writer):
            if upgrade:
                await writer.start_tls(theirs)
            writer.write(b"hello " + await reader.readline())
            writer.close()

        await (
            await asyncio.start_server(on_client, port=443, ssl=None if upgrade else theirs)
        ).serve_forever()

    async def test():
        reader, writer = await asyncio.open_connection("n1", 443, ssl=None if upgrade else mine)
        if upgrade:
            await writer.start_tls(mine, server_hostname="n1")
        writer.write(b"world\n")
        answer = await reader.read()
        if not upgrade:
            with pytest.raises(ssl.SSLCertVerificationError):
                await asyncio.open_connection("n1", 443, ssl=ssl.create_default_context())
        return answer

    world = World(1)
    world.host("n1", server)
    assert world.run(test) == b"hello world\n"


def test_a_host_takes_signals():
    seen = []

    async def tidy():
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        await stop.wait()
        seen.append("tidied up")

    async def rude():
        await asyncio.sleep(100)

    world = World(1)
    hosts = [world.host("tidy", tidy), world.host("rude", rude)]

    async def test():
        await asyncio.sleep(1)
        for host in hosts:
            host.signal(signal.SIGTERM)
        await asyncio.sleep(1)

    world.run(test)
    assert seen == ["tidied up"]
    assert [host.exits for host in hosts] == [["exited"], ["ended by SIGTERM"]]


@pytest.mark.integration
def test_debug_mode_is_of_the_program_that_asks_for_it():
    async def program():
        loop = asyncio.get_running_loop()
        loop.set_debug(True)
        await asyncio.sleep(1)
        assert loop.get_debug()
        assert "created at" in repr(loop.call_soon(int))

    async def test():
        await asyncio.sleep(0.5)
        was_on = asyncio.get_running_loop().get_debug()
        await asyncio.sleep(1)
        return was_on

    world = World(1)
    host = world.host("n1", program)
    assert not world.run(test)
    assert host.exits == ["exited"]
