"""Finds the secrets of a Compose deployment, a running container or our environment, and registers them for masking.

Only the credential itself is registered, never the URL or the command around it. The names of services, images, users
and databases are declared public, because a development stack often reuses one of them as its password.

In variables, build arguments and labels, a value is secret if it has a secret's name, or has at least 16 characters and
a name that ends in `_KEY` or `_SALT`. Switches and paths are not. Commands, health checks and configs are searched for
credentials in URLs and SQL, and after flags such as `redis-cli -a`. Each line of a Compose secret counts, except for
certificates.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.container_spec import unescaped
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.definition.config.credentials.detection import embedded_secrets, is_secret_name

FILE_CHARS_MAX = 64 << 10
PIECE_CHARS_MAX = 1024  # a longer line of a secret file is masked in pieces
SCRIPT_DEPTH_MAX = 3  # of scripts that are quoted inside scripts
KEY_CHARS_MIN = 16  # `STRIPE_KEY` is told from `SORT_KEY` by the length of its value

_KEY_NAME = re.compile(r"(?i)(?<!gpg)(?<!public)(?<!routing)[_.-](?:key|salt|pepper)$")
_IDENTITY_NAME = re.compile(r"(?i)(?:user(?:_?name)?|(?:db|database)(?:_?name)?)$")
#: Names that mention a secret, but only configure its use.
_SETTING_NAME = re.compile(
    r"(?i)^(?:old)?pwd$|[_.-](?:algorithm|audience|domain|endpoint|host|port|issuer|plugin|policy|provider|"
    r"expiry|expiration|expires_in|lifetime|seconds|minutes|hours|days|user|username)$"
)
#: A switch, a shell variable, a path, or the next flag.
_NOT_A_SECRET = re.compile(
    r"(?i:true|false|none|null|enabled?|disabled?|required|optional)"
    r"|\$[A-Z_][A-Z0-9_]*|\$[({].*|(?:/[a-z0-9_.-]+){2,}|--[a-zA-Z_-]+(?:=.*)?"
)
#: Passwords in SQL, and in the configuration of Redis.
_STATEMENT = re.compile(
    r"""(?i)(?:password|identified by) +'([^']+)'|(?:requirepass|masterauth) +([^\s"';]+)"""
)
_ASSIGNMENT = re.compile(
    r"""(?m)^[ \t]*(?:export +)?([\w.-]+) *[=:] *(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|(.*?)(?: +#.*)?[ \t]*$)"""
)
_ESCAPE = re.compile(r'\\([nrt\\"$])')
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*|-----[A-Z ]+-----")
#: The short flag that takes a password, for the clients that health checks and setup jobs commonly run.
_PASSWORD_FLAGS = {
    **dict.fromkeys(("redis-cli", "valkey-cli", "keydb-cli"), "-a"),
    **dict.fromkeys(("mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin"), "-p"),
    **dict.fromkeys(("mongo", "mongosh", "cqlsh", "cypher-shell", "rabbitmqadmin", "sshpass"), "-p"),
    **dict.fromkeys(("sqlcmd", "mosquitto_pub", "mosquitto_sub"), "-P"),
    **dict.fromkeys(("ldapsearch", "ldapwhoami", "ldapadd"), "-w"),
}


def register_secrets(document: Mapping[str, Any], directory: Path) -> None:
    """Register the secrets in the output of `compose config`; `directory` is the project's."""
    services = document.get("services") or {}
    for name, service in services.items():
        _register_service(name, unescaped(service or {}), directory)
    for secret in filter(None, (document.get("secrets") or {}).values()):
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
                masking.register(piece)
    for config in filter(None, (document.get("configs") or {}).values()):
        content = (
            _read(directory / config["file"]) if "file" in config else unescaped(config.get("content", ""))
        )
        _register(secret for line in content.splitlines() for secret in _in_text(line))
    # An interpolated variable may end up where nothing marks it as a secret.
    texts = "\n".join(_strings(unescaped(document)))
    _register(secret for secret in _in_variables(_project_variables(directory)) if secret in texts)


def register_unresolved_secrets(file: Path) -> None:
    """Register the secrets in the text of a Compose file that Compose has rejected, since its error may quote them."""
    _register(secret for line in _read(file).splitlines() for secret in _in_text(line))
    _register(_in_variables(_read_variables(file.parent / ".env")))


def register_inherited_secrets() -> None:
    """Register the secrets in this process's environment, which adapters and some nodes inherit."""
    _register(_in_variables(os.environ))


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
        _register(_in_variables(_variables(table)))
    _register(_in_text(build.get("context", "")))
    hooks = (*(service.get("post_start") or ()), *(service.get("pre_stop") or ()))
    for command in (
        [service.get("entrypoint"), service.get("command")],
        (service.get("healthcheck") or {}).get("test"),
        *(hook.get("command") for hook in hooks),
    ):
        _register(_in_command(list(_strings(command))))


def _register(candidates: Iterable[str]) -> None:
    for candidate in candidates:
        if not _NOT_A_SECRET.fullmatch(candidate):
            masking.register(candidate)


def _in_variables(variables: Mapping[str, str]) -> Iterator[str]:
    for name, value in variables.items():
        is_key = _KEY_NAME.search(name) and len(value) >= KEY_CHARS_MIN
        if is_key or (is_secret_name(name) and not _SETTING_NAME.search(name)):
            yield value
            if name.lower().endswith(("auth", "credentials")):  # USER:PASSWORD or USER/PASSWORD
                yield re.split(r"[:/]", value, maxsplit=1)[-1]
        yield from _in_command([value])


def _in_command(words: Sequence[str], depth: int = 0) -> Iterator[str]:
    """Yield the secrets in a command line, each word of which may be a script.

    >>> sorted(set(_in_command(["sh", "-c", "redis-cli -p 6379 -a 'one two' ping; serve --token three"])))
    ['one two', 'three']
    """
    password_flag = None
    for word, following in zip(words, [*words[1:], ""], strict=False):
        if word in (";", "&&", "||", "|"):
            password_flag = None
        password_flag = _PASSWORD_FLAGS.get(word.rpartition("/")[2], password_flag)
        name, equals_sign, value = word.partition("=")
        if password_flag and word.startswith(password_flag):
            yield word.removeprefix(password_flag) or following
        elif name in ("-u", "--user"):
            password = (value or following).partition(":")[2]
            yield "" if password.isdigit() else password  # not UID:GID
        elif re.fullmatch(r"--?[\w.-]+", name) and is_secret_name(name) and not _SETTING_NAME.search(name):
            yield value if equals_sign else following
        yield from _in_text(word)
        if depth < SCRIPT_DEPTH_MAX and len(word.split()) > 1:
            yield from _in_command(_shell_words(word), depth + 1)


def _shell_words(script: str) -> list[str]:
    lexer = shlex.shlex(script.replace("\\\n", " "), posix=True, punctuation_chars=";&|")
    lexer.whitespace_split, lexer.commenters = True, ""
    try:
        return list(lexer)
    except ValueError:  # an unbalanced quote
        return script.split()


def _in_text(text: str) -> Iterator[str]:
    for secret in embedded_secrets(text):
        yield from (secret, secret.partition(",")[0])  # some connection strings are separated by commas
    yield from map("".join, _STATEMENT.findall(text))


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
    return variables | dict(os.environ)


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
