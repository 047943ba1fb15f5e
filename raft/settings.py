"""The settings of a server process. Flags override the environment, which overrides a TOML file.

A setting has one name in all three: `--data-dir`, `RAFT_DATA_DIR`, `data_dir = `. Each member of the cluster is given
as `name=host:port,host:port`, with its address for peers and then its address for clients. A bare port means loopback.
A server listens on its own member's addresses, unless `listen_peers` or `listen_clients` override them (behind a port
mapping, or to listen on all interfaces).
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import ipaddress
import os
import re
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from splitbrain.raft.bugs.catalogue import BUGS
from splitbrain.raft.core import Options
from splitbrain.raft.node import DEFAULTS


class SettingsError(ValueError):
    """An invalid setting. The message gives its name, its value and the valid values."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Address:
    """A TCP address."""

    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One server of the cluster."""

    name: str
    peers: Address
    clients: Address

    @property
    def address(self) -> str:
        """Both addresses, in the form that `parse_member` takes after the name."""
        return f"{self.peers.host}:{self.peers.port},{self.clients.host}:{self.clients.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    """PEM files: a certificate, its key, and the authority that must have signed the other side's certificate."""

    cert: Path | None = None
    key: Path | None = None
    ca: Path | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The configuration of `python -m splitbrain.raft`."""

    name: str
    members: tuple[Member, ...]
    data_dir: Path
    cluster: str = "raft"  # a server talks to servers of the same cluster only
    unsafe_no_sync: bool = False  # never sync the disk: to measure what syncing costs
    join: bool = False  # wait to be made a member, and refuse to found a cluster
    # The names of deliberate defects to run with, for testing the checkers (`raft.bugs`).
    bugs: tuple[str, ...] = ()
    request_timeout_ms: int = 5_000
    listen_peers: Address | None = None
    listen_clients: Address | None = None
    peer_tls: TlsFiles = TlsFiles()
    client_tls: TlsFiles = TlsFiles()
    # "name": a peer's certificate must name its member. "any": every certificate from the authority is accepted.
    peer_identity: str = "name"
    token: str = field(default="", repr=False)  # the bearer token that clients must send; "" for none
    proxy: bool = False  # forward requests to the leader, instead of redirecting
    log_format: str = "text"
    log_level: str = "info"
    # The timeouts and limits of the Raft protocol (the *core*, `raft.core`) and of the state machine.
    options: Options = DEFAULTS

    @property
    def me(self) -> Member:
        """This server among the members."""
        return next(member for member in self.members if member.name == self.name)

    def member(self, name: str | None) -> Member | None:
        """Return the member of that name, or None."""
        return next((member for member in self.members if member.name == name), None)

    @property
    def serves_only_loopback(self) -> bool:
        """Whether only this machine can reach the clients' port."""
        return _is_loopback(self.listen_clients or self.me.clients)

    @property
    def exposed(self) -> list[str]:
        """Warnings about ports that other hosts can reach without authentication."""
        warnings = []
        if not self.peer_tls.cert and not _is_loopback(self.listen_peers or self.me.peers):
            warnings.append(
                "any host that reaches the peers' port can pose as a member: set peer_cert, peer_key, peer_ca"
            )
        if not (self.token or self.client_tls.ca) and not self.serves_only_loopback:
            warnings.append(
                "any host that reaches the clients' port can read and write: set a token or client_ca"
            )
        return warnings


#: Settings in milliseconds, and the options of the core, in microseconds, that they set.
_TIME_OPTIONS = {
    "election_timeout_ms_min": "election_timeout_us_min",
    "election_timeout_ms_max": "election_timeout_us_max",
    "heartbeat_ms": "heartbeat_us",
}
_OTHER_OPTIONS = tuple(
    field.name for field in fields(Options) if not field.name.endswith(("_us_min", "_us_max", "_us"))
)


def parse_member(text: str) -> Member:
    """Parse `name=host:port,host:port`.

    >>> parse_member("n1=127.0.0.1:7001,127.0.0.1:8001").clients.port
    8001
    """
    name, equals, addresses = text.partition("=")
    parts = addresses.split(",")
    if not (name and equals and len(parts) == 2):
        raise SettingsError(
            f"member {text!r} is not of the form name=host:port,host:port (peers, then clients)"
        )
    if not name.isprintable():  # it appears in logs and metrics
        raise SettingsError(f"member name {name!r} has characters that cannot be printed; leave them out")
    return Member(name=name, peers=_parse_address(parts[0]), clients=_parse_address(parts[1]))


def _is_loopback(address: Address) -> bool:
    if address.host == "localhost":
        return True
    try:
        return ipaddress.ip_address(address.host).is_loopback
    except ValueError:
        return False  # a host name, which may resolve to any address


def _parse_address(text: str) -> Address:
    text = text.strip()
    host, colon, port = (f"127.0.0.1:{text}" if text.isdigit() else text).rpartition(":")
    if not (host and colon and port.isascii() and port.isdigit() and len(port) < 6 and int(port) < 1 << 16):
        raise SettingsError(f"address {text!r} is not of the form host:port, or a port of loopback")
    return Address(host=host.strip("[]"), port=int(port))


def load(argv: Sequence[str], environment: Mapping[str, str] = os.environ) -> Settings:
    """Read the settings from the command line, the environment, and the file that either of them names."""
    return _build_settings(_values(argv, environment))


def load_for_command(argv: Sequence[str], environment: Mapping[str, str] = os.environ) -> Settings:
    """Like `load`, for an operator's command. It has no name or directory, so those are placeholders."""
    values = _values(argv, environment)
    first_member = next(iter(_strings("member", values.get("member", ()))), "-")
    return _build_settings({**values, "name": first_member.partition("=")[0] or "-", "data_dir": "."})


def _values(argv: Sequence[str], environment: Mapping[str, str]) -> dict[str, Any]:
    flags = {key: value for key, value in vars(_parser().parse_args(argv)).items() if value is not None}
    known = {action.dest for action in _parser()._actions} - {"help"}  # noqa: SLF001 - the one list of names
    from_environment: dict[str, Any] = {
        key: environment[f"RAFT_{key.upper()}"]
        for key in sorted(known)
        if f"RAFT_{key.upper()}" in environment
    }
    path = flags.get("config") or from_environment.get("config")
    return {**(_read_toml(Path(path), known) if path else {}), **from_environment, **flags}


# The cap on the options that set a message's size. It is half of the largest frame that a peer accepts, because a
# longer frame would be rejected and resent forever.
MESSAGE_BYTES_MAX = 32 << 20
SETTINGS_BYTES_MAX = 64 << 10
# Matches a TOML key with at least 100 dots, such as `a.b.c...`, whose parts may be quoted.
_LONG_DOTTED_KEY = re.compile(rb"""(?:\.[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+){100}""")


def _read_toml(path: Path, known: set[str]) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            data = file.read(SETTINGS_BYTES_MAX + 1)
        if len(data) > SETTINGS_BYTES_MAX:
            raise SettingsError(
                f"the file is longer than {SETTINGS_BYTES_MAX} bytes, which is the limit; shorten it"
            )
        if _LONG_DOTTED_KEY.search(data):  # tomllib needs quadratic memory for it
            raise RecursionError  # noqa: TRY301 - reported like deeply nested brackets, below
        values = tomllib.loads(data.decode("utf-8-sig"))
    except RecursionError:
        raise SettingsError(
            f"{path} is nested too deeply; a setting is a value or a list of values"
        ) from None
    except (OSError, ValueError) as error:
        raise SettingsError(f"cannot read the settings in {path}: {error}") from error
    unknown = sorted(set(values) - known)
    if unknown:
        raise SettingsError(f"{path} has unknown settings: {', '.join(unknown)}")
    return values


def _build_settings(values: Mapping[str, Any]) -> Settings:
    for needed in ("name", "member", "data_dir"):
        if not values.get(needed):
            raise SettingsError(
                f"{needed} is not set: use --{needed.replace('_', '-')}, RAFT_{needed.upper()} or a file"
            )
    members = tuple(parse_member(text) for text in _strings("member", values["member"]))
    names = [member.name for member in members]
    if values["name"] not in names or len(set(names)) != len(names):
        raise SettingsError(
            f"name {values['name']!r} must be one of the members, each named once: {', '.join(names)}"
        )
    listen = {
        key: _parse_address(str(values[key])) for key in ("listen_peers", "listen_clients") if key in values
    }
    return Settings(
        name=values["name"],
        members=members,
        data_dir=Path(_string("data_dir", values["data_dir"])),
        cluster=_string("cluster", values.get("cluster", "raft")),
        unsafe_no_sync=_boolean("unsafe_no_sync", values.get("unsafe_no_sync", False)),
        join=_boolean("join", values.get("join", False)),
        bugs=_bugs(values),
        request_timeout_ms=_request_timeout_ms(values),
        peer_tls=_tls_files("peer", values),
        client_tls=_tls_files("client", values),
        peer_identity=_choice("peer_identity", values.get("peer_identity", "name"), ("name", "any")),
        token=_token(values),
        proxy=_boolean("proxy", values.get("proxy", False)),
        log_format=_choice("log_format", values.get("log_format", "text"), ("text", "json")),
        log_level=_choice(
            "log_level", values.get("log_level", "info"), ("debug", "info", "warning", "error")
        ),
        options=options_of(values),
        **listen,
    )


def _tls_files(side: str, values: Mapping[str, Any]) -> TlsFiles:
    """Return the TLS files of one `side`, "peer" or "client", from settings such as `peer_cert`."""
    paths = {
        kind: Path(_string(f"{side}_{kind}", values[f"{side}_{kind}"]))
        for kind in ("cert", "key", "ca")
        if values.get(f"{side}_{kind}")
    }
    # Peers always verify each other; clients are verified only if an authority is given.
    needed = ("cert", "key", "ca") if side == "peer" else ("cert", "key")
    missing = [f"{side}_{kind}" for kind in needed if kind not in paths]
    if paths and missing:
        given = ", ".join(f"{side}_{kind}" for kind in paths)
        raise SettingsError(f"{given} without {', '.join(missing)}: TLS needs {', '.join(needed)}")
    for kind, path in paths.items():
        if not path.is_file():
            raise SettingsError(f"{side}_{kind} is {path}, but that file does not exist")
    return TlsFiles(**paths)


def _token(values: Mapping[str, Any]) -> str:
    path = values.get("token_file")
    if not path:
        return _string("token", values.get("token", ""))
    try:
        token = Path(_string("token_file", path)).read_text().strip()
    except (OSError, UnicodeDecodeError) as error:
        raise SettingsError(f"cannot read the token in {path}: {error}") from error
    if not token:
        raise SettingsError(
            f"token_file is {path}, which is empty; it must contain the token that clients send"
        )
    return token


def _bugs(values: Mapping[str, Any]) -> tuple[str, ...]:
    bugs = _strings("bug", values.get("bug") or ())
    unknown = [bug for bug in bugs if bug not in BUGS]
    if unknown:
        raise SettingsError(f"bug is {unknown[0]!r}; it must be one of {', '.join(BUGS)}")
    return bugs


def _request_timeout_ms(values: Mapping[str, Any]) -> int:
    timeout_ms = _integer("request_timeout_ms", values.get("request_timeout_ms", 5_000))
    if timeout_ms < 1:
        raise SettingsError(f"request_timeout_ms is {timeout_ms}; it must be at least 1")
    return timeout_ms


def _string(name: str, value: Any) -> str:
    if not isinstance(value, str):
        raise SettingsError(f"{name} is {value!r}; it must be text")
    return value


def _strings(name: str, value: Any) -> tuple[str, ...]:
    """Parse a list of strings, or one string of words separated by whitespace."""
    if isinstance(value, str):
        return tuple(value.split())
    if not isinstance(value, (list, tuple)):
        raise SettingsError(f"{name} is {value!r}; it must be text, or a list of texts")
    return tuple(_string(name, item) for item in value)


def _choice(name: str, value: Any, choices: tuple[str, ...]) -> str:
    if value not in choices:
        raise SettingsError(f"{name} is {value!r}; it must be one of {', '.join(choices)}")
    return str(value)


def options_of(values: Mapping[str, Any], base: Options = DEFAULTS) -> Options:
    """Return `base` with the core's options that `values` sets, under their names as settings."""
    given: dict[str, Any] = {}
    for name, option in _TIME_OPTIONS.items():
        if name in values:
            given[option] = 1000 * _integer(name, values[name])
    for name in _OTHER_OPTIONS:
        if name in values:
            kind = type(getattr(DEFAULTS, name))
            convert = {bool: _boolean, int: _integer}.get(kind, _number)
            given[name] = convert(name, values[name])
    for name in ("snapshot_chunk_bytes", "bytes_per_append_max"):
        if name in given:
            given[name] = min(given[name], MESSAGE_BYTES_MAX)
    try:
        return replace(base, **given)
    except ValueError as error:
        raise SettingsError(str(error)) from error


def _boolean(name: str, value: Any) -> bool:
    if isinstance(value, bool):
        return value
    if str(value).lower() in ("true", "1", "yes", "on", "false", "0", "no", "off"):
        return str(value).lower() in ("true", "1", "yes", "on")
    raise SettingsError(f"{name} is {value!r}; it must be true or false")


def _integer(name: str, value: Any) -> int:
    if type(value) is int:
        return int(value)
    # No sensible value has more digits, and Python rejects very long numbers.
    if isinstance(value, str) and len(value) <= 18:
        with contextlib.suppress(ValueError):
            return int(value)
    raise SettingsError(f"{name} is {value!r}; it must be a whole number")


def _number(name: str, value: Any) -> float:
    if isinstance(value, (int, float, str)) and not isinstance(value, bool):
        with contextlib.suppress(ValueError, OverflowError):
            return float(value)
    raise SettingsError(f"{name} is {value!r}; it must be a number")


_SETTING_HELP = {
    "listen_peers": "host:port to listen on for peers (default: the address of the member)",
    "listen_clients": "host:port to listen on for clients (default: the address of the member)",
    "peer_cert": "certificate (PEM) shown to other servers",
    "peer_key": "the private key of the certificate shown to other servers",
    "peer_ca": "authority (PEM) that must have signed the certificates of other servers",
    "peer_identity": "name: a server's certificate must name its member; any: every certificate of the CA is accepted",
    "client_cert": "certificate (PEM) shown to clients",
    "client_key": "the private key of the certificate shown to clients",
    "client_ca": "authority (PEM) that must have signed the certificates of clients",
    "token": "bearer token that clients must send; other users can see flags, so prefer a file or the environment",
    "token_file": "file that holds the bearer token",
    "log_format": "log format: text or json",
    "log_level": "log level: debug, info, warning or error",
}


_OPTION_HELP = {
    "election_timeout_ms_min": "shortest time without a leader after which a follower starts an election",
    "election_timeout_ms_max": (
        "longest time without a leader before an election; each timeout is random between the minimum "
        "and this"
    ),
    "heartbeat_ms": "time between two heartbeats of the leader",
    "pre_vote": "ask for pre-votes before starting an election in a new term",
    "check_quorum": "a leader without contact to a majority steps down; voters with a live leader reject candidates",
    "lease_reads": "answer reads from a leader's lease, which relies on clocks",
    "lease_drift_max": "how much faster one clock may run than another, as a fraction",
    "priority": "of two candidates with equal logs, the one with the higher priority gets the votes",
    "promotes_learners": "a learner becomes a voter once it has caught up",
    "follower_reads": "followers answer reads too, after asking the leader for its commit index",
    "snapshot_entries": "number of applied entries between two snapshots",
    "snapshot_log_bytes": "take a snapshot once new entries reach this size, and the size of the last snapshot",
    "snapshot_trailing": "entries kept in memory after a snapshot, for followers that lag a little",
    "snapshot_trailing_bytes": "maximum size in bytes of the entries kept after a snapshot",
    "snapshot_chunk_bytes": "bytes of a snapshot in one message",
    "entries_per_append_max": "maximum number of entries in one message",
    "bytes_per_append_max": "maximum bytes of entries in one message",
    "inflight_appends_max": "maximum number of in-flight messages to one peer",
    "inflight_bytes_max": "maximum in-flight bytes to one peer",
    "uncommitted_entries_max": "maximum number of uncommitted entries; further writes are rejected",
    "uncommitted_bytes_max": "maximum uncommitted bytes; further writes are rejected",
    "pending_reads_max": "maximum number of waiting reads",
    "committed_per_turn_max": "maximum number of entries applied at a time",
    "state_bytes_max": "quota on keys and values in bytes; the default is lowered to a twelfth of the memory",
    "sessions_max": "maximum number of client sessions",
    "leases_max": "maximum number of leases",
    "watches_max": "maximum number of watchers",
    "watch_events_max": "maximum number of changes kept for watches",
    "watch_events_bytes_max": "maximum size in bytes of the changes kept for watches",
}


def _default(name: str) -> Any:
    """Return the default of a core option, in the unit of its setting."""
    return (
        getattr(DEFAULTS, _TIME_OPTIONS[name]) // 1000 if name in _TIME_OPTIONS else getattr(DEFAULTS, name)
    )


class Parser(argparse.ArgumentParser):
    """A parser that raises `SettingsError`."""

    def error(self, message: str) -> Any:
        raise SettingsError(message)


@functools.cache  # a simulated cluster starts many servers
def _parser() -> argparse.ArgumentParser:
    parser = Parser(
        prog="python -m splitbrain.raft",
        description="One server of a Raft key-value store.",
        epilog="An operator's commands are found, backup and restore, as in: python -m splitbrain.raft found --help",
    )
    parser.add_argument("--config", help="TOML file with these settings, spelled with underscores")
    parser.add_argument("--name", help="the name of this server, one of the members")
    parser.add_argument(
        "--member",
        action="append",
        help="NAME=PEERS,CLIENTS: the two addresses of a server, this one included; for a new cluster, its voters",
    )
    parser.add_argument("--data-dir", help="directory for the log and snapshots of this server")
    parser.add_argument(
        "--cluster", help="name of the cluster; servers talk to servers of the same cluster only"
    )
    parser.add_argument(
        "--unsafe-no-sync",
        action="store_const",
        const=True,
        help="never sync the disk: fast, but a power cut loses acknowledged writes",
    )
    parser.add_argument(
        "--join",
        action="store_const",
        const=True,
        help="wait to be added to an existing cluster, and refuse to found one",
    )
    parser.add_argument("--bug", action="append", help="run with a seeded bug, see `splitbrain bugs`")
    parser.add_argument("--request-timeout-ms", help="time limit of a request")
    for name, text in _SETTING_HELP.items():
        parser.add_argument(f"--{name.replace('_', '-')}", help=text)
    parser.add_argument(
        "--proxy",
        action="store_const",
        const=True,
        help="forward requests to the leader, instead of redirecting clients",
    )
    for name in (*_TIME_OPTIONS, *_OTHER_OPTIONS):
        shown = str(_default(name)).lower()
        parser.add_argument(f"--{name.replace('_', '-')}", help=f"{_OPTION_HELP[name]} (default {shown})")
    return parser
