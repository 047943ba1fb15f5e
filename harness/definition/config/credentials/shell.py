"""Keep the secrets of the user's shell from all that a test runs, unless the test names them.

    $ GITHUB_TOKEN=... DB_PASSWORD=... splitbrain run --system db.py:Db --pass-env DB_PASSWORD

    the adapter, its clients and its nodes   see DB_PASSWORD, so their data and messages are withheld
    git, pip, Docker and Compose             see both, through `whole_environment`

A command *hides* the variables that look like secrets by removing them from `os.environ`, before it imports any code of
the user's. So no child process inherits one by oversight. Each is still masked, since a node may find it in a file.
A program that calls splitbrain keeps its environment, and all secrets in it count as given.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping

from splitbrain.harness.definition.config.credentials import masking, search

#: Their values may look like credentials, as `ssh://user@host` and `test_tokens.py::test_expiry` do.
_PUBLIC_VARIABLES = ("DOCKER_HOST", "PYTEST_CURRENT_TEST")

_secrets: dict[str, str] = {}  # the variables that are hidden, or given only to the current test


def hide_secrets(exceptions: Collection[str] = ()) -> None:
    """Hide the secret variables of this process, in which no code of the user's has run yet."""
    inherit({name: os.environ.pop(name) for name in set(_secret_variables()).difference(exceptions)})


def secrets() -> dict[str, str]:
    """Return the variables that `hide_secrets` has found."""
    return dict(_secrets)


def inherit(variables: Mapping[str, str]) -> None:
    """Take over hidden variables, such as the `secrets` of a parent, and mask their values."""
    _secrets.update(variables)
    for name, value in variables.items():
        _register(name, value, is_given=False)


def give(names: Collection[str]) -> None:
    """Put these of the secrets back into the environment, and hide the others."""
    for name, value in _secrets.items():
        if name in names:
            os.environ[name] = value
            _register(name, value)
        else:
            os.environ.pop(name, None)


def give_all() -> None:
    """Put all secrets back for good, since code that is about to be imported may keep them."""
    give(_secrets)
    _secrets.clear()


def register_visible_secrets() -> None:
    """Register the secrets that a child of this process inherits, for masking."""
    for name in _secret_variables():
        _register(name, os.environ[name])


def whole_environment() -> dict[str, str]:
    """Return the environment with its hidden variables, for the tools that splitbrain runs on the user's behalf."""
    return _secrets | dict(os.environ)


def advice() -> str:
    """Name the hidden variables, and say how to pass one on; "" if there are none."""
    hidden = sorted(_secrets.keys() - os.environ.keys())
    if not hidden:
        return ""
    return (
        f"secrets in your shell were hidden from the test: {', '.join(hidden)}; to pass one on, add "
        f'pass_env = ["{hidden[0]}"] to its settings, or give --pass-env {hidden[0]}'
    )


def with_advice(message: str) -> str:
    """Add the `advice` to the message of an error that a missing variable may have caused."""
    if not advice():
        return message
    first_line, newline, quoted = message.partition("\n")
    return f"{first_line} ({advice()}){newline}{quoted}"


def _secret_variables() -> Iterator[str]:
    for name, value in os.environ.items():
        if name not in _PUBLIC_VARIABLES and search.in_variable(name, value):
            yield name


def _register(name: str, value: str, *, is_given: bool = True) -> None:
    for secret in search.in_variable(name, value):
        masking.register(secret, f"the variable {name}" if is_given else "")
