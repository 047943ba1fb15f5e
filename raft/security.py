"""Authentication: TLS between servers, and TLS and a bearer token for clients.

Rules of this module
    1. TLS between servers is mutual or off. Each side presents a certificate from the authority that the other trusts,
       and the dialling side verifies the address. Unless `peer_identity` is "any", the certificate must also name the
       member, as a DNS name or the common name. Otherwise any certificate from that authority could impersonate every
       member.
    2. Clients must present a certificate if a client authority is configured, and the token if there is one. Both are
       checked before the request is processed.
    3. An unusable file is reported at startup.
"""

from __future__ import annotations

import hmac
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.raft.settings import SettingsError, TlsFiles


@dataclass(frozen=True, slots=True)
class Contexts:
    """The TLS contexts of a server; None where TLS is off."""

    accept_peers: ssl.SSLContext | None
    dial_peers: ssl.SSLContext | None
    accept_clients: ssl.SSLContext | None
    dial_clients: ssl.SSLContext | None  # for requests that are forwarded to the leader


def contexts(peers: TlsFiles, clients: TlsFiles) -> Contexts:
    """Build the TLS contexts from the certificates and keys.

    Raises:
        SettingsError: a file cannot be used.
    """
    return Contexts(
        accept_peers=_server_context(peers) if peers.cert else None,
        dial_peers=_client_context(peers, peers.ca) if peers.cert else None,
        accept_clients=_server_context(clients) if clients.cert else None,
        # To verify the leader, use the clients' authority, else the peers', else this server's own certificate.
        dial_clients=_client_context(clients, clients.ca or peers.ca or clients.cert)
        if clients.cert
        else None,
    )


def operator_context(peers: TlsFiles, clients: TlsFiles, authority: str | None) -> ssl.SSLContext | None:
    """Return the context of an operator's command, which has a server's settings or an authority; None without TLS."""
    context = contexts(peers, clients).dial_clients
    if authority is not None:
        context = context or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        _load_authority(context, Path(authority))
    return context


def reload(current: Contexts, peers: TlsFiles, clients: TlsFiles) -> None:
    """Reload the certificates for new connections."""
    for context, files in (
        (current.accept_peers, peers),
        (current.dial_peers, peers),
        (current.accept_clients, clients),
        (current.dial_clients, clients),
    ):
        if context is not None:
            _load_chain(context, files)


def token_matches(token: str, authorization: str) -> bool:
    """Whether an Authorization header carries the token, compared in constant time.

    >>> token_matches("secret", "Bearer secret"), token_matches("secret", "bearer  secre")
    (True, False)
    """
    scheme, _, given = authorization.partition(" ")
    return scheme.lower() == "bearer" and hmac.compare_digest(given.strip().encode(), token.encode())


def names_in(certificate: dict[str, Any]) -> set[str]:
    """Return the DNS names and common names of a certificate that `ssl` has decoded.

    >>> sorted(names_in({"subject": ((("commonName", "n1"),),), "subjectAltName": (("DNS", "n1.example"),)}))
    ['n1', 'n1.example']
    """
    alternatives = {name for kind, name in certificate.get("subjectAltName", ()) if kind == "DNS"}
    common = {name for part in certificate.get("subject", ()) for kind, name in part if kind == "commonName"}
    return alternatives | common


def wrong_identity(certificate: dict[str, Any] | None, name: str) -> str | None:
    """Return an error message if the certificate does not name this member, else None."""
    names = names_in(certificate or {})
    if name in names:
        return None
    shown = ", ".join(sorted(names)) or "nobody"
    return f"the certificate of {name} is for {shown}: name the member in it, or set peer_identity to any"


def _server_context(files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    _load_chain(context, files)
    if files.ca is not None:
        _load_authority(context, files.ca)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _client_context(files: TlsFiles, authority: Path | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    _load_chain(context, files)
    if authority is not None:
        _load_authority(context, authority)
    return context


def _load_chain(context: ssl.SSLContext, files: TlsFiles) -> None:
    try:
        context.load_cert_chain(str(files.cert), str(files.key))
    except (OSError, ssl.SSLError) as error:
        raise SettingsError(
            f"cannot use the certificate {files.cert} with the key {files.key}: {error}; both must be PEM files"
        ) from error


def _load_authority(context: ssl.SSLContext, path: Path) -> None:
    try:
        context.load_verify_locations(str(path))
    except (OSError, ssl.SSLError) as error:
        raise SettingsError(f"cannot use the authority {path}: {error}; it must be a PEM file") from error
