"""The commands of an operator: `found`, `backup` and `restore`. They talk to running servers, on the clients' ports."""

from __future__ import annotations

import http.client
import os
import ssl
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.raft import backups, security
from splitbrain.raft.core import FirstConfig
from splitbrain.raft.founding import DataBody, FoundBody, MemberStatus, first_config_of, pending_founding
from splitbrain.raft.settings import Parser, Settings, SettingsError, load_for_command

_POLL_S = 0.05
_STATUS_TIMEOUT_S = 2.0
_TRANSFER_TIMEOUT_S = 600.0  # a server decodes a large state before it answers
_PART_BYTES = 2 << 20  # in Base64, it fits into a request
_DESCRIPTIONS = {
    "found": "Found a cluster of running servers with empty directories. An existing cluster is left alone.",
    "backup": "Save a consistent copy of a running cluster's data.",
    "restore": "Found a new cluster of running servers with empty directories, from a backup or a data directory.",
}
COMMANDS = tuple(_DESCRIPTIONS)


class CommandFailed(Exception):
    """The servers did not do what a command asked. The message has the remedy."""


class _NoAnswer(CommandFailed):
    """A server cannot answer now, and may later."""


def parser_of(command: str) -> Parser:
    """Return the parser of the flags that a command has beside those of a server."""
    parser = Parser(
        prog=f"python -m splitbrain.raft {command}",
        description=_DESCRIPTIONS[command],
        epilog="It also takes the settings of a server, and uses --member, the token and the clients' certificate.",
        allow_abbrev=False,
    )
    if command == "backup":
        parser.add_argument("--to", type=Path, required=True, metavar="FILE", help="the file to create")
    elif command == "restore":
        source_help = "a backup, or the data directory of a server that is stopped"
        parser.add_argument(
            "--from", dest="source", type=Path, required=True, metavar="PATH", help=source_help
        )
    parser.add_argument(
        "--ca", metavar="FILE", help="use TLS, and trust this authority (PEM) for the servers"
    )
    parser.add_argument(
        "--wait-s", type=float, default=30.0, help="how long to wait for servers (default 30)"
    )
    return parser


def run(command: str, argv: Sequence[str]) -> str:
    """Run a command, and return what it has done.

    Raises:
        SettingsError: an argument is invalid.
        CommandFailed: a server does not answer, or refuses.
    """
    args, server_flags = parser_of(command).parse_known_args(argv)
    if not 0 < args.wait_s <= 86_400:
        raise SettingsError(f"--wait-s is {args.wait_s}; it must be above 0, and at most 86400")
    servers = _Servers(load_for_command(server_flags), args.ca, args.wait_s)
    if command == "backup":
        return _backup(servers, args.to)
    return _restore(servers, args.source) if command == "restore" else _found(servers)


def _found(servers: _Servers) -> str:
    statuses = servers.statuses(suffices=lambda status: status.has_served)
    pending = pending_founding(statuses)
    if pending is None:
        member = next(status for status in statuses if status.has_served)
        waits = f"; it waits for {member.waits_for}" if member.waits_for else ""
        return f"{member.name} already belongs to a cluster, so nothing was changed{waits}"
    first = pending.first_config
    if first.data_sha256:
        raise CommandFailed(
            "a restore was interrupted; start the servers with empty directories, and repeat it"
        )
    return _found_with(servers, first, pending.names, b"")


def _restore(servers: _Servers, source: Path) -> str:
    try:
        machine = backups.state_in(source, servers.settings.options)
        old_revision, keys = machine.keys.revision, len(machine.keys.records)
        data = backups.first_snapshot(machine, time.time_ns() // 1000)
    except backups.BadBackup as error:
        raise SettingsError(f"cannot restore from {source}: {error}") from None
    del machine  # it may be large
    statuses = servers.statuses(suffices=lambda status: status.last_index > 0)
    if used := [status.name for status in statuses if status.last_index]:
        raise CommandFailed(
            f"nothing was restored, since there are data on {', '.join(used)}; stop all servers, move their "
            "directories aside, and start them again"
        )
    first = first_config_of({status.name: status.blank_id for status in statuses}, data)
    founded = _found_with(servers, first, first.voters, data)
    return f"{founded}, from revision {old_revision}; keys: {keys}"


def _found_with(servers: _Servers, first: FirstConfig, names: Sequence[str], data: bytes) -> str:
    """Give the first configuration to these servers, unless one would refuse it, and wait for a leader."""

    def prepare(name: str) -> None:
        servers.post(name, "/found", FoundBody(first, is_trial=True))
        for offset in range(0, len(data), _PART_BYTES):
            servers.post(name, "/found/data", DataBody(offset, data[offset : offset + _PART_BYTES]))

    with ThreadPoolExecutor() as pool:
        try:
            list(pool.map(prepare, names))
        except CommandFailed as error:
            raise CommandFailed(f"no cluster was founded: {error}") from None
        list(pool.map(lambda name: servers.post(name, "/found", FoundBody(first)), names))
    servers.wait(lambda: _require_leader(servers.statuses()))
    return f"founded the cluster {first.cluster_id} of {', '.join(first.voters)}"


def _require_leader(statuses: Sequence[MemberStatus]) -> None:
    if waiting := [status.name for status in statuses if not status.has_served or status.is_blank]:
        raise _NoAnswer(
            f"no leader has reached {', '.join(waiting)}; see the servers' logs, and check their addresses for peers"
        )


def _backup(servers: _Servers, file: Path) -> str:
    if file.exists():
        raise SettingsError(f"{file} exists; give another name, or remove it")
    try:
        with tempfile.NamedTemporaryFile(dir=file.parent, prefix=f".{file.name}.") as unfinished:
            backup = servers.wait(servers.backup)
            # One large sync would hold up the log of a server on the same disk, and cause an election.
            for offset in range(0, len(backup), _PART_BYTES):
                unfinished.write(backup[offset : offset + _PART_BYTES])
                unfinished.flush()
                os.fsync(unfinished.fileno())
            file.hardlink_to(unfinished.name)  # the name appears only with all data, and replaces no file
        directory = os.open(file.parent, os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
    except OSError as error:
        raise CommandFailed(f"cannot write {file}: {error.strerror or error}") from None
    return f"saved {len(backup)} bytes in {file}"


class _Servers:
    """The HTTP client of the members that the settings name."""

    def __init__(self, settings: Settings, authority: str | None, wait_s: float) -> None:
        self.settings = settings
        self._wait_s = wait_s
        self._tls = security.operator_context(settings.peer_tls, settings.client_tls, authority)

    def wait(self, attempt: Callable[[], Any]) -> Any:
        """Repeat an attempt until it gets its answers, and return its result."""
        deadline_s = time.monotonic() + self._wait_s
        while True:
            try:
                return attempt()
            except _NoAnswer as error:
                if time.monotonic() >= deadline_s:
                    raise CommandFailed(f"after {self._wait_s:g} s, {error}") from None
            time.sleep(_POLL_S)

    def statuses(self, suffices: Callable[[MemberStatus], bool] = lambda _: False) -> list[MemberStatus]:
        """Wait until all members answer, or until the status of one suffices."""

        def attempt() -> list[MemberStatus]:
            found, failures = [], []
            for member in self.settings.members:
                try:
                    found.append(self._status(member.name))
                except _NoAnswer as error:
                    failures.append(str(error))
            if failures and not any(map(suffices, found)):
                raise _NoAnswer(f"{'; '.join(failures)}. Every member must run")
            return found

        statuses: list[MemberStatus] = self.wait(attempt)
        return statuses

    def _status(self, name: str) -> MemberStatus:
        try:
            status = msgspec.json.decode(
                self._request(name, "/status", None, _STATUS_TIMEOUT_S), type=MemberStatus
            )
        except msgspec.DecodeError:
            raise CommandFailed(
                f"the address of {name} is no server of this store; correct --member"
            ) from None
        if status.name != name:
            raise CommandFailed(f"the address of {name} is that of {status.name}; correct --member")
        return status

    def post(self, name: str, path: str, body: msgspec.Struct) -> None:
        self._request(name, path, msgspec.json.encode(body), _TRANSFER_TIMEOUT_S)

    def backup(self) -> bytes:
        """Return an intact backup from the first member that can give one."""
        failures = []
        for member in self.settings.members:
            try:
                backup = self._request(member.name, "/backup", None, self._wait_s)
                backups.decoded(backup)
            except _NoAnswer as error:
                failures.append(str(error))
            except backups.BadBackup as error:
                failures.append(f"{member.name} sent an unusable backup: {error}")
            else:
                return backup
        raise _NoAnswer(f"{'; '.join(failures)}. The leader must be among the --member flags")

    def _request(self, name: str, path: str, body: bytes | None, timeout_s: float) -> bytes:
        member = self.settings.member(name)
        assert member is not None, "only members are asked"
        host, port = member.clients.host, member.clients.port
        connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
        if self._tls is not None:
            connection = http.client.HTTPSConnection(host, port, timeout=timeout_s, context=self._tls)
        headers = {"Authorization": f"Bearer {self.settings.token}"} if self.settings.token else {}
        try:
            with closing(connection):
                connection.request("GET" if body is None else "POST", path, body, headers)
                response = connection.getresponse()
                content = response.read()
        except ssl.SSLCertVerificationError as error:
            raise CommandFailed(
                f"the certificate of {name} is not trusted ({error.verify_message}); give --ca"
            ) from None
        except (OSError, http.client.HTTPException) as error:
            raise _NoAnswer(f"{name} does not answer at {host}:{port} ({error})") from None
        if response.status == 200:
            return content
        if response.status in (307, 503, 504):
            raise _NoAnswer(f"{name} does not lead")
        raise CommandFailed(f"{name} refuses: {_reason_in(content)}")


def _reason_in(content: bytes) -> str:
    try:
        return str(msgspec.json.decode(content, type=dict)["error"])
    except (msgspec.DecodeError, KeyError):
        return repr(content[:200])
