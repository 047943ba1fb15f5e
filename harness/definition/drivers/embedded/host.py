"""The program of an embedded store's node.

    python -m splitbrain.harness.definition.drivers.embedded.host SYSTEM ADDRESS INDEX

Process number INDEX listens on the adapter's port plus INDEX. Several processes open the directory one after another,
the first one last, so the node is ready once the adapter's port is open.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.definition.drivers.contract import Aborted, ClientContext, Refused, current_client
from splitbrain.harness.definition.drivers.damaged_values import damaged_result, undecodable_text
from splitbrain.harness.definition.drivers.embedded.adapter import CANNOT_OPEN, FATAL_ERROR, Embedded
from splitbrain.harness.definition.drivers.embedded.connection import NO_STATE, StoreError, encode
from splitbrain.harness.definition.drivers.loading import load_adapter

POLL_S = 0.02
STATE_DEPTH_MAX = 32
DIRECTORY = "store"  # inside the node's own, which has files of the harness
_UNOPENED = object()


class _Session:
    """Serves one connection. Its first request starts the session, so that a readiness probe starts none.

    If the adapter's own mistake has kept the store from being opened, `mistake` is the response to every request.
    """

    def __init__(self, system: Embedded, store: Any, mistake: str = "") -> None:
        self._system, self._store, self._mistake = system, store, mistake
        self._db: Any = _UNOPENED
        self._client = ClientContext()
        self._sent_state = NO_STATE

    def serve(self, connection: socket.socket) -> None:
        current_client.set(self._client)
        with (
            contextlib.suppress(OSError),
            connection,
            connection.makefile("rb", buffering=1 << 16) as requests,
        ):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (line := requests.readline()).endswith(b"\n"):
                connection.sendall(self._respond_as_client(*json.loads(line)))
        if self._db is not _UNOPENED and self._db is not self._store:
            self._system.end_session(self._db)

    def _respond_as_client(self, time_left_s: float, state: str, *request: Any) -> bytes:
        client = self._client
        client.deadline_s = time.monotonic() + time_left_s
        if state != self._sent_state:
            import ast  # noqa: PLC0415 - each import delays every restart

            client.state = ast.literal_eval(state)
        response = self._respond(*request)
        self._sent_state = ascii(dict(filter(_is_literal, client.state.items())))
        return response + self._sent_state.encode() + b"\n"

    def _respond(self, method: str, *arguments: Any) -> bytes:
        if self._mistake:
            return encode([StoreError.__name__, self._mistake])
        try:
            if self._db is _UNOPENED:
                self._db = self._system.session(self._store)
            return encode(["ok", getattr(self._system, method)(self._db, *arguments)])
        except BaseException as error:  # noqa: BLE001 - a panic of a Rust library is no `Exception`
            # No message lies between the library and the adapter, so only the stored value can be at fault.
            text = undecodable_text(error) if self._db is not _UNOPENED else None
            if text is not None and (result := damaged_result(method, text)) is not None:
                return encode(["ok", result])
            if mistake := _mistake_in(error, self._system, "session" if self._db is _UNOPENED else method):
                kind = StoreError if adapter_errors.is_certain(mistake) else self._kind_of(error)
                return encode([kind.__name__, mistake])
            if not isinstance(error, Exception) or self._is_fatal(error):
                _exit_with(FATAL_ERROR, error)
            kind = self._kind_of(error)
            return encode(
                [kind.__name__, str(error) if type(error) is kind else f"{type(error).__name__}: {error}"]
            )

    def _is_fatal(self, error: Exception) -> bool:
        """The most specific declared class decides, since `fatal_errors` may be as broad as `Exception`."""
        system = self._system
        declared = (*system.fatal_errors, Aborted, Refused, *system.aborts, *system.refusals)
        return next((kind for kind in type(error).__mro__ if kind in declared), None) in system.fatal_errors

    def _kind_of(self, error: BaseException) -> type[Exception]:
        if isinstance(error, (Aborted, *self._system.aborts)):
            return Aborted
        return Refused if self._db is _UNOPENED or self._system.is_refusal(error) else StoreError


def _mistake_in(error: BaseException, system: Embedded, method: str) -> str:
    """Describe a programming error of the adapter; return "" for any other exception, such as one of the library."""
    is_mistake = adapter_errors.is_mistake(
        error, system, system.fatal_errors
    ) and adapter_errors.is_raised_by(error, system)
    return adapter_errors.describe(error, system, method) if is_mistake else ""


def _is_literal(value: Any, depth: int = 0) -> bool:
    """Whether `ast.literal_eval` can rebuild a value. Any other, such as a cursor, lasts as long as its session."""
    if type(value) in (dict, list, tuple, set):
        parts = value.items() if type(value) is dict else value
        return depth < STATE_DEPTH_MAX and all(_is_literal(part, depth + 1) for part in parts)
    return (
        value is None
        or type(value) in (bool, int, str, bytes)
        or (type(value) is float and math.isfinite(value))
    )


def _exit_with(headline: str, error: BaseException) -> NoReturn:
    """End the process without closing the store, as a crash would."""
    import traceback  # noqa: PLC0415 - each import delays every restart

    summary = f"{type(error).__name__}: {error}".partition("\n")[0]
    sys.stderr.write(f"{headline}: {summary}\n{''.join(traceback.format_exception(error))}")
    sys.stderr.flush()
    os._exit(1)


def _wait_for_port(address: str, port: int, timeout_s: float) -> None:
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        with contextlib.suppress(OSError), socket.create_connection((address, port), timeout_s):
            return
        time.sleep(POLL_S)


def _create_durably(directory: Path) -> Path:
    if not directory.exists():
        directory.mkdir()
        parent = os.open(directory.parent, os.O_RDONLY)
        os.fsync(parent)
        os.close(parent)
    return directory


def _secrets() -> dict[str, object]:
    from splitbrain.nemesis.linux.programs import secrets_in  # noqa: PLC0415 - slow to import, and seldom needed

    return secrets_in(os.environ)


def main(place: str, address: str, index: int) -> None:
    """Open the store, and serve each connection on a thread."""
    system = load_adapter(place, _secrets)
    assert isinstance(system, Embedded), "only such an adapter starts this program"
    if index + 1 < system.processes:
        _wait_for_port(address, system.port + index + 1, system.ready_timeout_s)
    is_restart, mistake = Path(DIRECTORY).exists(), ""
    os.chdir(_create_durably(Path(DIRECTORY).absolute()))
    try:
        store = system.open(Path.cwd())
    except BaseException as error:  # noqa: BLE001 - reported as the node's failure
        # At the first start, an exit is an error of the setup. After a fault, it would be the store's failure.
        store, mistake = None, _mistake_in(error, system, "open") if is_restart else ""
        if not mistake:
            _exit_with(CANNOT_OPEN, error)
    with socket.create_server((address, system.port + index)) as server:
        while True:
            connection, _ = server.accept()
            threading.Thread(
                target=_Session(system, store, mistake).serve, args=[connection], daemon=True
            ).start()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
