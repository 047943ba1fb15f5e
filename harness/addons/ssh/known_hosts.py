"""Decides whether to trust a host's key, by the rules of OpenSSH for known_hosts files (see sshd(8)).

`ssh-keygen -F` finds a host's lines, since paramiko's own reader knows neither markers nor patterns.
"""

from __future__ import annotations

import base64
import contextlib
import re
import subprocess
import time
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from cryptography import exceptions
from cryptography.hazmat.primitives import serialization

from splitbrain.harness.addons.ssh.hosts import PORT, RESOLVE_TIMEOUT_S, Host

AUTHORITY, REVOKED = "@cert-authority", "@revoked"
_FOUND_LINE = re.compile(r"^# Host .* found: line (\d+).*\n(.+)", re.MULTILINE)
_CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"
#: The number of length-prefixed fields in a public key of each type, of which the first is the type.
_FIELD_COUNTS = {
    "ssh-ed25519": 2, "ssh-rsa": 3, "ssh-dss": 5, "ecdsa-sha2-nistp256": 3, "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3, "sk-ssh-ed25519@openssh.com": 3, "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}  # fmt: skip


class HostKeyError(Exception):
    """A host's key is not trusted. The message gives the reason and a remedy."""


class _Entry(NamedTuple):
    marker: str
    key_type: str
    key: bytes
    location: str


class KnownHosts:
    """The entries for one host. It serves as the host key policy of a paramiko client that has loaded no keys."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._bare_name = (host.key_alias or host.name).lower()
        has_port = host.port != PORT and not host.key_alias
        name = f"[{self._bare_name}]:{host.port}" if has_port else self._bare_name
        self._entries = list(_entries_for(name, host.known_hosts))
        self._own_keys = [entry for entry in self._entries if not entry.marker]
        if has_port and not self._own_keys:
            self._entries += _entries_for(self._bare_name, host.known_hosts)

    def preferred(self, algorithms: Iterable[str]) -> tuple[str, ...]:
        """Order host key algorithms so that a host with several keys presents one that can be verified."""
        has_authority = any(entry.marker == AUTHORITY for entry in self._entries)
        known_types = {entry.key_type for entry in self._entries if not entry.marker}

        def rank(algorithm: str) -> tuple[bool, bool]:
            is_certificate = algorithm.endswith(_CERTIFICATE_SUFFIX)
            is_verifiable = _key_type(algorithm) in known_types or (is_certificate and has_authority)
            return not is_verifiable, not is_certificate

        return tuple(sorted(algorithms, key=rank))

    def missing_host_key(self, _client: object, _name: str, key: Any) -> None:
        """Raise `HostKeyError` unless the key that the host has presented is trusted."""
        authority, defect = _examine(key.public_blob, self._bare_name) if key.public_blob else (b"", "")
        if revoked := self._find(REVOKED, key.asbytes()) or self._find(REVOKED, authority):
            raise HostKeyError(f"its host key is revoked by {revoked.location}; give the host a new key")
        has_authority = self._find(AUTHORITY, authority) is not None
        if (has_authority and not defect) or self._find("", key.asbytes()):
            return
        if self._own_keys:
            raise HostKeyError(
                f"its host key is not the one in known_hosts ({self._own_keys[0].location}): this is another "
                "machine, or it was reinstalled"
            )
        if self._host.accepts_new_key:
            return
        if has_authority:
            raise HostKeyError(f"its host certificate {defect}; sign its key again")
        port_option = f"-p {self._host.port} " if self._host.port != PORT else ""
        raise HostKeyError(
            "its host key is not in known_hosts; log in once with ssh, or verify the output of "
            f"`ssh-keyscan {port_option}{self._host.name}` and give it with --ssh-known-hosts FILE"
        )

    def _find(self, marker: str, key: bytes) -> _Entry | None:
        return next((entry for entry in self._entries if (entry.marker, entry.key) == (marker, key)), None)


def _entries_for(name: str, files: Iterable[str]) -> Iterator[_Entry]:
    """Yield the entries that match a name. As in ssh, unreadable files and lines are skipped."""
    for file in files:
        found = subprocess.run(  # noqa: S603 - it only reads the file
            ["ssh-keygen", "-F", name, "-f", file], capture_output=True, check=False, timeout=RESOLVE_TIMEOUT_S  # noqa: S607
        )  # fmt: skip
        for number, line in _FOUND_LINE.findall(found.stdout.decode(errors="replace")):
            words = line.split()
            marker = words.pop(0) if words[0] in (AUTHORITY, REVOKED) else ""
            with contextlib.suppress(ValueError):
                _patterns, algorithm, encoded = words[:3]
                key_type, key = _key_type(algorithm), base64.b64decode(encoded, validate=True)
                if _is_key(key, key_type):
                    yield _Entry(marker, key_type, key, f"{file}:{number}")


def _key_type(algorithm: str) -> str:
    return "ssh-rsa" if algorithm.startswith("rsa-sha2-") else algorithm.removesuffix(_CERTIFICATE_SUFFIX)


def _is_key(key: bytes, key_type: str) -> bool:
    """Whether the bytes are one whole public key of this type."""
    end = 0
    for _ in range(_FIELD_COUNTS.get(key_type, 0)):
        end += 4 + int.from_bytes(key[end : end + 4])
    return end == len(key) and key.startswith(key_type.encode(), 4)


def _examine(blob: Any, name: str) -> tuple[bytes, str]:
    """Return the key that signed a certificate, or b"" if none did, and why it is not valid for this host, or ""."""
    try:
        certificate = serialization.load_ssh_public_identity(
            blob.key_type.encode() + b" " + base64.b64encode(blob.key_blob)
        )
        assert isinstance(certificate, serialization.SSHCertificate)
        certificate.verify_cert_signature()
    except (ValueError, exceptions.InvalidSignature, exceptions.UnsupportedAlgorithm):
        return b"", ""
    signer = certificate.signature_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    authority = base64.b64decode(signer.split()[1])
    if certificate.type != serialization.SSHCertificateType.HOST or certificate.critical_options:
        return authority, "is for a user, or has critical options"
    if not certificate.valid_after <= time.time() < certificate.valid_before:
        return authority, "has expired, or is not yet valid"
    if certificate.valid_principals and name.encode() not in certificate.valid_principals:
        return authority, f"does not list the name {name}"
    return authority, ""
