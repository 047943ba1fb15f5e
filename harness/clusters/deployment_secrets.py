"""Finds the secrets of a Compose deployment or a running container, and registers them for masking.

Configs are searched (`credentials.search`), and so are the variables, build arguments, labels, commands and health
checks of all `compose_containers`. Each line of a Compose secret counts, except for certificates. The names of
services, images, users and databases are declared public, because a development stack often reuses one of them as its
password.
"""

from __future__ import annotations

import contextlib
import os
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.compose_containers import containers_in
from splitbrain.harness.clusters.container_spec import as_mapping, unescaped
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
    document = unescaped(document)
    project_variables = _project_variables(directory)
    for name, settings in containers_in(document):
        _register_container(name, settings, directory, project_variables)
    for name, secret in (document.get("secrets") or {}).items():
        content = _content(secret or {}, directory, project_variables)
        for line in _CERTIFICATE.sub("", content).splitlines():
            for piece in textwrap.wrap(
                line.strip(), PIECE_CHARS_MAX, expand_tabs=False, replace_whitespace=False
            ):
                masking.register(piece, f"the Compose secret {name}")
    texts = list(_strings(document))
    for name, config in (document.get("configs") or {}).items():
        content = _content(config or {}, directory, project_variables)
        _register(search.in_lines(content), f"the Compose config {name}")
        texts.append(content)
    # A variable may end up where nothing marks it as a secret.
    text = "\n".join(texts)
    for name, value in project_variables.items():
        _register(
            (secret for secret in search.in_variable(name, value) if secret in text), f"the variable {name}"
        )


def _content(entry: Mapping[str, Any], directory: Path, project_variables: Mapping[str, str]) -> str:
    """Return the text of a Compose secret or config."""
    if "file" in entry:
        return _read(directory / entry["file"])
    return entry.get("content") or project_variables.get(entry.get("environment", ""), "")


def register_unresolved_secrets(file: Path) -> None:
    """Register the secrets in the text of a Compose file that Compose has rejected, since its error may quote them."""
    _register(search.in_lines(_read(file)), file.name)
    for name, value in _read_variables(file.parent / ".env").items():
        _register(search.in_variable(name, value), f"the variable {name}")


def register_container_secrets(name: str, config: Mapping[str, Any]) -> None:
    """Register the secrets of a running container; `config` is the section "Config" of `docker inspect`."""
    settings = {
        "image": config.get("Image"),
        "environment": config.get("Env"),
        "entrypoint": config.get("Entrypoint"),
        "command": config.get("Cmd"),
        "healthcheck": {"test": (config.get("Healthcheck") or {}).get("Test")},
        "labels": config.get("Labels"),
    }
    _register_container(name, settings, Path(), {})


def _register_container(
    name: str, settings: Mapping[str, Any], directory: Path, project_variables: Mapping[str, str]
) -> None:
    variables = _environment(settings, directory, project_variables)
    masking.declare_public([name, *_public_names(settings, variables)])

    build = settings.get("build") or {}
    if isinstance(build, str):
        build = {"context": build}
    logging_options = (settings.get("logging") or {}).get("options")
    for table in (variables, build.get("args"), settings.get("labels"), logging_options):
        for variable, value in _variables(table, project_variables).items():
            _register(search.in_variable(variable, value), f"the variable {variable}")
    _register(search.in_lines(build.get("context", "")), f"the build context of {name}")
    for command in (
        [settings.get("entrypoint"), settings.get("command")],
        (settings.get("healthcheck") or {}).get("test"),
    ):
        _register(search.in_command(list(_strings(command))), f"a command of {name}")


def _environment(
    settings: Mapping[str, Any], directory: Path, project_variables: Mapping[str, str]
) -> dict[str, str]:
    """Return a container's variables."""
    files = settings.get("env_file") or ()  # most versions of Compose have merged these into `environment`
    if isinstance(files, str):
        files = [files]
    variables: dict[str, str] = {}
    for file in files:
        path = file if isinstance(file, str) else file["path"]
        variables |= _read_variables(directory / path)
    return variables | _variables(settings.get("environment"), project_variables)


def _public_names(settings: Mapping[str, Any], variables: Mapping[str, str]) -> Iterator[str]:
    """Yield the names of a container's users, databases, image and host."""
    for variable, value in variables.items():
        is_identity = _IDENTITY_NAME.search(variable) and not is_secret_name(variable)
        if is_identity and re.fullmatch(r"[\w-]+", value):
            yield value
    yield from _strings([settings.get(key) for key in ("image", "hostname", "container_name", "user")])


def _register(secrets: Iterable[str], source: str) -> None:
    for secret in secrets:
        masking.register(secret, source)


def _variables(
    table: Mapping[str, Any] | Sequence[str] | None, project_variables: Mapping[str, str]
) -> dict[str, str]:
    """Read a mapping, or a list of NAME=VALUE. A bare NAME, which Compose keeps in a hook, has the project's value."""
    variables = {}
    for name, value in as_mapping(table).items():
        if value is not None:
            variables[name] = str(value)
        elif name in project_variables:
            variables[name] = project_variables[name]
    return variables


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
