"""Find the secrets in a variable, a command line or a line of configuration.

A variable's value is secret if it has a secret's name, or has at least 16 characters and a name that ends in `_KEY` or
`_SALT`. Switches and paths are not. Any text is searched for credentials in URLs and SQL, and a command also for those
after flags such as `redis-cli -a`. Only the credential itself is returned, never the URL or the command around it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence

from splitbrain.harness.definition.config.credentials.detection import embedded_secrets, is_secret_name

SCRIPT_DEPTH_MAX = 3  # of scripts that are quoted inside scripts
KEY_CHARS_MIN = 16  # `STRIPE_KEY` is told from `SORT_KEY` by the length of its value

_KEY_NAME = re.compile(r"(?i)(?<!gpg)(?<!public)(?<!routing)[_.-](?:key|salt|pepper)$")
#: Names that mention a secret, but only configure its use.
_SETTING_NAME = re.compile(
    r"(?i)^(?:old)?pwd$|[_.-](?:algorithm|audience|domain|endpoint|host|port|issuer|plugin|policy|provider|"
    r"expiry|expiration|expires_in|lifetime|seconds|minutes|hours|days|user|username)$"
)
#: A switch, a shell variable, a path, or the next flag.
_NOT_A_SECRET = re.compile(
    r"(?i:true|false|on|off|yes|no|0|1|none|null|enabled?|disabled?|required|optional)"
    r"|\$[A-Z_][A-Z0-9_]*|\$[({].*|(?:/[a-z0-9_.-]+){2,}|--[a-zA-Z_-]+(?:=.*)?"
)
#: Passwords in SQL, and in the configuration of Redis.
_STATEMENT = re.compile(
    r"""(?i)(?:password|identified by) +'([^']+)'|(?:requirepass|masterauth) +([^\s"';]+)"""
)
#: The short flag that takes a password, for the clients that health checks and setup jobs commonly run.
_PASSWORD_FLAGS = {
    **dict.fromkeys(("redis-cli", "valkey-cli", "keydb-cli"), "-a"),
    **dict.fromkeys(("mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin"), "-p"),
    **dict.fromkeys(("mongo", "mongosh", "cqlsh", "cypher-shell", "rabbitmqadmin", "sshpass"), "-p"),
    **dict.fromkeys(("sqlcmd", "mosquitto_pub", "mosquitto_sub"), "-P"),
    **dict.fromkeys(("ldapsearch", "ldapwhoami", "ldapadd"), "-w"),
}


def in_variable(name: str, value: str) -> list[str]:
    """Return the secrets in an environment variable, a build argument or a label.

    >>> in_variable("CI_JOB_TOKEN", "glcbt-1234"), in_variable("TOKEN_REQUIRED", "true")
    (['glcbt-1234'], [])
    """
    candidates = []
    is_key = _KEY_NAME.search(name) and len(value) >= KEY_CHARS_MIN
    if is_key or (is_secret_name(name) and not _SETTING_NAME.search(name)):
        candidates.append(value)
        if name.lower().endswith(("auth", "credentials")):  # USER:PASSWORD or USER/PASSWORD
            candidates.append(re.split(r"[:/]", value, maxsplit=1)[-1])
    return _plausible([*candidates, *_in_command([value])])


def in_command(words: Sequence[str]) -> list[str]:
    """Return the secrets in a command line, each word of which may be a script.

    >>> sorted(set(in_command(["sh", "-c", "redis-cli -p 6379 -a 'one two' ping; serve --token three"])))
    ['one two', 'three']
    """
    return _plausible(_in_command(words))


def in_lines(text: str) -> list[str]:
    """Return the secrets in the lines of a configuration file."""
    return _plausible(secret for line in text.splitlines() for secret in _in_text(line))


def _plausible(candidates: Iterable[str]) -> list[str]:
    return [candidate for candidate in candidates if candidate and not _NOT_A_SECRET.fullmatch(candidate)]


def _in_command(words: Sequence[str], depth: int = 0) -> Iterator[str]:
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
