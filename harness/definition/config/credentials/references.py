"""References to secrets: `env:NAME` stands for the value of an environment variable.

A literal secret is stored and printed as `env:SPLITBRAIN_SECRET_NAME@ID`, and its value is saved as a *private copy* in
the user's state directory (`checkers.plugins.user_state`). If the variable is not set, the ID finds that copy, so the
run replays on the machine that made it. The ID is random: if it were a hash of the secret, anyone who reads the stored
run could test guesses against it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from typing import Any

from splitbrain.checkers.plugins import user_state
from splitbrain.harness.definition.config.credentials import masking, shell
from splitbrain.harness.definition.config.credentials.detection import is_secret, is_secret_name
from splitbrain.harness.definition.config.durations import in_unit_of
from splitbrain.harness.errors import ConfigError

_REFERENCE = re.compile(r"env:([A-Za-z_][A-Za-z0-9_]*)(?:@([0-9a-f]{12}))?")
_RECORDS = "secrets"  # the folder of the user's state that holds the private copies, each named by its ID


def is_reference(value: Any) -> bool:
    """Whether the value of a setting is a reference."""
    return isinstance(value, str) and _REFERENCE.fullmatch(value) is not None


def variable_of(value: Any) -> str | None:
    """Return the variable that the value of a setting refers to, if it is a reference."""
    match = _REFERENCE.fullmatch(value) if isinstance(value, str) else None
    return None if match is None else match[1]


def conceal(name: str, value: Any) -> Any:
    """Return the value of a setting as it may be stored or printed: a reference in place of a literal secret."""
    if is_reference(value) or not is_secret(name, value):
        return value
    reference = f"env:SPLITBRAIN_SECRET_{re.sub('[^A-Z0-9]+', '_', name.upper()).strip('_')}"
    content = os.fsencode(str(value))
    existing_ids = (
        record for record in user_state.names(_RECORDS) if user_state.read(_RECORDS, record) == content
    )
    copy_id = next(existing_ids, None) or os.urandom(6).hex()
    is_saved = user_state.write(_RECORDS, copy_id, content)
    return f"{reference}@{copy_id}" if is_saved else reference


def look_up(name: str, value: Any) -> Any:
    """Return the text that a reference stands for, or raise `ConfigError`; any other value is returned as it is."""
    if not isinstance(value, str) or (match := _REFERENCE.fullmatch(value)) is None:
        return value
    variable, copy_id = match.groups()
    text = shell.whole_environment().get(variable)
    if not text and copy_id and (content := user_state.read(_RECORDS, copy_id)):
        text = os.fsdecode(content)
    if not text:  # CI services give a missing secret as an empty variable
        raise ConfigError(
            f"{name} comes from the environment variable {variable}, which is "
            f"{'not set' if text is None else 'empty'}; set it to the value of {name}"
        )
    return text


def resolve(name: str, value: Any, default: Any = "") -> Any:
    """Return the value of a setting for use, and register it for masking if it is secret.

    Args:
        name: the name of the setting.
        value: a reference, or the value itself.
        default: the setting's default, which shows its type. If that is not a string, the variable's text is parsed as
            JSON, and a duration such as "2s" is converted to the setting's unit.

    Raises:
        ConfigError: the variable is not set, and this machine has no private copy.
    """
    if not is_reference(value):
        masking.register_secrets({name: value})
        return value if isinstance(default, str) else in_unit_of(name, value)
    value = look_up(name, value)
    if not isinstance(default, str):
        with contextlib.suppress(ValueError, RecursionError):  # the caller reports the wrong type
            value = json.loads(value)
        value = in_unit_of(name, value)
    if isinstance(value, str) or is_secret_name(name):
        masking.register(value, f"the option {name}")
    return value
