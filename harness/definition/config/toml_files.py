"""Reading TOML files, and finding the line of a setting for error messages."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.config.spellings import name_of
from splitbrain.harness.errors import ConfigError

# A TOML string of any of the four kinds, or a comment. The closing quotes are optional: otherwise each unclosed string
# would be scanned to its end and then retried from the next quote, which takes quadratic time.
_STRING_OR_COMMENT = re.compile(
    r'"""(?:[^"\\]|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]|\\.)*+"?|'
    r"'''(?:[^']|'(?!''))*+'{0,5}|'[^'\n]*+'?|#[^\n]*+",
    re.DOTALL,
)


def read_toml(file: Path) -> dict[str, Any]:
    """Read a TOML file.

    Raises:
        ConfigError: it cannot be read, or is not TOML.
    """
    source = f"config file {file}"
    try:
        values = tomllib.loads(file.read_text(encoding="utf-8-sig"))
        name_with_nul = next((name for name, value in values.items() if _has_nul({name: value})), None)
    except OSError as error:
        raise ConfigError(f"{source}: {error.strerror}; give a readable file") from None
    except UnicodeDecodeError:
        raise ConfigError(f"{source} is not UTF-8: save the file as UTF-8") from None
    except ValueError as error:  # also an integer with more digits than Python reads
        raise ConfigError(f"{source}: not TOML: {error}; fix the file") from None
    except RecursionError:
        raise ConfigError(f"{source} is nested too deeply; flatten it") from None
    if name_with_nul is not None:
        raise ConfigError(
            f"{source}: {name_with_nul} has a NUL character, which no name or path can have"
            f"{line_of(file, name_with_nul)}"
        )
    return values


def _has_nul(value: Any) -> bool:
    """Whether a TOML value has a string with a NUL character, outside the tables of options."""
    if isinstance(value, dict):  # options are the data of a workload or a system, and may hold anything
        return any(
            _has_nul(member) for name, member in value.items() if not name_of(name).endswith("_options")
        )
    if isinstance(value, list):
        return any(map(_has_nul, value))
    return isinstance(value, str) and "\0" in value


def _newlines(match: re.Match[str]) -> str:
    """Return only the newlines of a match, so that replacing it preserves line numbers."""
    return "\n" * match[0].count("\n")


def line_of(file: Path, setting: str | None, table: str | None = None) -> str:
    """Name the line of a setting, as ` (line 3)`; empty if the file does not set it on a line of its own.

    Args:
        file: a file that `read_toml` has read.
        setting: its name; None for the header of the table.
        table: the last part of the name of its table; None for the top level.
    """
    if not file.is_file():  # a pipe cannot be read again
        return ""
    in_table = table is None
    text = file.read_text(encoding="utf-8-sig")
    # Blank out multi-line strings, whose lines may look like settings. Keep one-line strings: they may be quoted keys.
    text = _STRING_OR_COMMENT.sub(lambda match: _newlines(match) or match[0], text)
    for number, line in enumerate(text.split("\n"), 1):
        # Drop the comment, spaces and quotes, which leaves `[suites.pg]`, `name=value` or `name.key=value`.
        compact_line = re.sub(r"[\s\"']", "", line.partition("#")[0])
        if compact_line.startswith("["):
            in_table = table is not None and compact_line.endswith(f".{table}]")
            if in_table and setting is None:
                return f" (line {number})"
        elif (
            in_table
            and setting
            and (key := re.match(r"([^=.]+)[=.]", compact_line))
            and name_of(key[1]) == name_of(setting)
        ):
            return f" (line {number})"
    return ""
