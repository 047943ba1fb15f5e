"""`splitbrain serve`: start a web server for browsing stored runs."""

from __future__ import annotations

import argparse
import contextlib
import socket
import sys
from pathlib import Path

from splitbrain._origin import install_command
from splitbrain.harness.errors import EXIT_VALID, ConfigError, SetupError

PORT = 8420
LOOPBACK = ("127.0.0.1", "localhost", "::1")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "folders", type=Path, nargs="*", metavar="DIR",
        help="folders of runs, nightly results and saved failures (default: store, nightly and failures)",
    )  # fmt: skip
    add(
        "--host",
        default=LOOPBACK[0],
        metavar="ADDRESS",
        help=f"the address to listen on (default {LOOPBACK[0]}, which only this machine can reach)",
    )
    add(
        "--port",
        type=int,
        default=PORT,
        metavar="N",
        help=f"the port to listen on; 0 picks a free one (default {PORT})",
    )
    add(
        "--allow-host", action="append", default=[], metavar="NAME",
        help="an additional host name to accept, repeatable; needed for access from other machines",
    )  # fmt: skip


def main(args: argparse.Namespace) -> int:
    """Serve until Ctrl-C."""
    if not 0 <= args.port <= 65_535:
        raise ConfigError(f"--port is {args.port}; give one from 1 to 65535, or 0 for any free port")
    try:
        import uvicorn  # noqa: PLC0415 - an extra

        from splitbrain.harness.addons.serve.app import make_app  # noqa: PLC0415 - likewise
        from splitbrain.harness.addons.serve.site import Site  # noqa: PLC0415 - likewise
    except ModuleNotFoundError as error:
        if error.name not in ("uvicorn", "starlette", "jinja2"):
            raise
        raise SetupError(f"serve needs the package {error.name}; {install_command('serve')}") from None
    app = make_app(Site(args.folders), {args.host, *LOOPBACK, *args.allow_host})
    listener = _listen(args.host, args.port)
    port = listener.getsockname()[1]
    url_host = f"[{args.host}]" if ":" in args.host else args.host
    sys.stdout.write(
        f"http://{url_host}:{port}/ shows {', '.join(str(folder) for folder in args.folders) or 'what is here'}; "
        "press Ctrl-C to stop\n"
    )
    sys.stdout.flush()
    server = uvicorn.Server(
        uvicorn.Config(
            app,
            log_level="error",
            lifespan="off",
            limit_concurrency=100,
            timeout_graceful_shutdown=2,
            server_header=False,
        )
    )
    with listener, contextlib.suppress(KeyboardInterrupt):
        server.run(sockets=[listener])
    return EXIT_VALID


def _listen(host: str, port: int) -> socket.socket:
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family)
    except OSError as error:
        raise SetupError(
            f"{host} port {port}: cannot listen there ({error.strerror}); give another with --host or --port"
        ) from None
