"""Finds the secrets of a Compose deployment or a running container, and registers them for masking.

Variables, build arguments, labels, commands, health checks and configs are searched (`credentials.search`). Each line
of a Compose secret counts, except for certificates. The names of services, images, users and databases are declared
public, because a development stack often reuses one of them as its password.
"""

from __future__ import annotations

import contextlib
import os
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.container_spec import unescaped
from splitbrain.harness.definition.config.credentials import masking, search, shell
from splitbrain.harness.definition.config.credentials.detection import is_secret_name

FILE_CHARS_MAX = 64 << 10
PIECE_CHARS_MAX = 1024  # a longer line of a secret file is masked in pieces

_IDENTITY_NAME = re.compile(r"(?i)(?:user(?:_?name)?|(?:db|database)(?:_?name)?)$")
_ASSIGNMENT = re.compile(
    r"""(?m)^[ \t]*(?:export +)?([\w.-]+) *[=:] *(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|(.*?)(?: +#.*)?[ \t]*$)"""
)
_ESCAPE = re.compile(r'\\([nrt\\"$])')
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*|-----[A-Z ]+-----")


def register_secrets(document: Mapping[str, Any], directory: Path) -> None:
    """Register the secrets in the output of `compose config`; `directory` is the project's."""
    services = document.get("services") or {}
    for name, service in services.items():
        _register_service(name, unescaped(service or {}), directory)
    for name, secret in (document.get("secrets") or {}).items():
        if not secret:
            continue
        if "file" in secret:
            content = _read(directory / secret["file"])
        else:
            content = secret.get("content") or _project_variables(directory).get(
                secret.get("environment"), ""
            )
        for line in _CERTIFICATE.sub("", content).splitlines():
            for piece in textwrap.wrap(
                line.strip(), PIECE_CHARS_MAX, expand_tabs=False, replace_whitespace=False
            ):
                masking.register(piece, f"the Compose secret {name}")
    for name, config in (document.get("configs") or {}).items():
        if not config:
            continue
        content = (
            _read(directory / config["file"]) if "file" in config else unescaped(config.get("content", ""))
        )
        _register(search.in_lines(content), f"the Compose config {name}")
    # An interpolated variable may end up where nothing marks it as a secret.
    texts = "\n".join(_strings(unescaped(document)))
    for name, value in _project_variables(directory).items():
        _register(
            (secret for secret in search.in_variable(name, value) if secret in texts), f"the variable {name}"
        )


def register_unresolved_secrets(file: Path) -> None:
    """Register the secrets in the text of a Compose file that Compose has rejected, since its error may quote them."""
    _register(search.in_lines(_read(file)), file.name)
    for name, value in _read_variables(file.parent / ".env").items():
        _register(search.in_variable(name, value), f"the variable {name}")


def register_container_secrets(name: str, config: Mapping[str, Any]) -> None:
    """Register the secrets of a running container; `config` is the section "Config" of `docker inspect`."""
    service = {
        "image": config.get("Image"),
        "environment": config.get("Env"),
        "entrypoint": config.get("Entrypoint"),
        "command": config.get("Cmd"),
        "healthcheck": {"test": (config.get("Healthcheck") or {}).get("Test")},
        "labels": config.get("Labels"),
    }
    _register_service(name, service, Path())


def _register_service(name: str, service: Mapping[str, Any], directory: Path) -> None:
    variables: dict[str, str] = {}
    files = service.get("env_file") or ()  # most versions of Compose have merged these into `environment`
    for file in [files] if isinstance(files, str) else files:
        variables |= _read_variables(directory / (file if isinstance(file, str) else file["path"]))
    variables |= _variables(service.get("environment"))
    identities = (
        value
        for variable, value in variables.items()
        if _IDENTITY_NAME.search(variable) and not is_secret_name(variable) and re.fullmatch(r"[\w-]+", value)
    )
    names = [service.get(key) for key in ("image", "hostname", "container_name", "user")]
    masking.declare_public([name, *identities, *_strings(names)])
    build = service.get("build") or {}
    build = {"context": build} if isinstance(build, str) else build
    for table in (
        variables,
        build.get("args"),
        service.get("labels"),
        (service.get("logging") or {}).get("options"),
    ):
        for variable, value in _variables(table).items():
            _register(search.in_variable(variable, value), f"the variable {variable}")
    _register(search.in_lines(build.get("context", "")), f"the build context of {name}")
    hooks = (*(service.get("post_start") or ()), *(service.get("pre_stop") or ()))
    for command in (
        [service.get("entrypoint"), service.get("command")],
        (service.get("healthcheck") or {}).get("test"),
        *(hook.get("command") for hook in hooks),
    ):
        _register(search.in_command(list(_strings(command))), f"a command of {name}")


def _register(secrets: Iterable[str], source: str) -> None:
    for secret in secrets:
        masking.register(secret, source)


def _variables(table: Mapping[str, Any] | Sequence[str] | None) -> dict[str, str]:
    """Read a mapping, or a list of NAME=VALUE."""
    if isinstance(table, Mapping):
        return {str(name): str(value) for name, value in table.items() if value is not None}
    return dict(entry.split("=", 1) for entry in table or () if "=" in entry)


def _project_variables(directory: Path) -> dict[str, str]:
    """Return the variables that Compose interpolates."""
    variables: dict[str, str] = {}
    for file in (directory / ".env", *map(Path, os.environ.get("COMPOSE_ENV_FILES", "").split(","))):
        variables |= _read_variables(file)
    return variables | shell.whole_environment()


def _read_variables(file: Path) -> dict[str, str]:
    """Read a file such as `.env`, with the escapes that Compose allows in each kind of quotes."""
    return {
        name: _ESCAPE.sub(lambda found: _ESCAPES.get(found[1], found[1]), double)
        + single.replace("\\'", "'")
        + bare
        for name, double, single, bare in _ASSIGNMENT.findall(_read(file))
    }


def _read(file: Path) -> str:
    """Return the start of a text file; "" for any other. The cluster reports a file that it needs and cannot read."""
    with contextlib.suppress(OSError, UnicodeDecodeError):
        if file.is_file():
            with file.open(encoding="utf-8") as text:
                return text.read(FILE_CHARS_MAX)
    return ""


def _strings(value: Any) -> Iterator[str]:
    """Yield the scalars of a document as text."""
    if isinstance(value, Mapping | list):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _strings(item)
    elif value is not None:
        yield str(value)
