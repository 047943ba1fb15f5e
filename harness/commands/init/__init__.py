"""`splitbrain init NAME`: an adapter for a database of your own to fill in, its test, and a nightly job."""

from __future__ import annotations

import argparse
import keyword
import re
import sys
from importlib import resources
from pathlib import Path
from string import Template

from splitbrain._origin import requirement
from splitbrain.checkers.verdict.text import shell_command
from splitbrain.harness.errors import EXIT_VALID, ConfigError, SetupError

NAME_CHARS_MAX = 60  # it also names a nightly suite
_NAME = re.compile(rf"[A-Za-z][A-Za-z0-9_-]{{0,{NAME_CHARS_MAX - 1}}}")
#: NAME.py would be imported in the place of these, or NAME.toml be read by other tools.
_TAKEN = frozenset({"splitbrain", "msgspec", "networkx", "rich", "pytest", "pluggy", "conftest", "pyproject"})


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    parser.add_argument("name", metavar="NAME", help="the name of the database, such as mydb")
    parser.add_argument(
        "--directory",
        type=Path,
        default=Path(),
        metavar="DIR",
        help="where to write the files (default: the current directory)",
    )


def main(args: argparse.Namespace) -> int:
    """Write them; a file that is there is never written over."""
    name, klass = _names(args.name)
    files = {
        f"{name}.py": "adapter.txt",
        f"test_{name}.py": "test.txt",
        f"{name}.toml": "suites.txt",
        f".github/workflows/{name}-nightly.yml": "nightly.txt",
    }
    there = [file for file in files if (args.directory / file).exists()]
    if there:
        raise ConfigError(f"{args.directory / there[0]} already exists; remove it, or choose another name")
    source = requirement()
    fields = {"name": name, "klass": klass, "file": f"{name}.py", "requirement": shell_command(source)}
    for file, template in files.items():
        text = resources.files(__name__).joinpath(template).read_text(encoding="utf-8")
        _write(args.directory / file, Template(text).substitute(fields))
    if "file://" in source:
        sys.stdout.write(
            f"note: .github/workflows/{name}-nightly.yml installs {source!r}; in that file, replace the "
            "file:// URL with one that your CI can reach\n"
        )
    adapter = args.directory / f"{name}.py"
    sys.stdout.write(
        f"next, complete the adapter in {adapter}, then run: "
        f"{shell_command('splitbrain', 'verify', f'{adapter}:{klass}')}\n"
    )
    return EXIT_VALID


def _names(given: str) -> tuple[str, str]:
    """Derive the names of the module and of the class."""
    if not _NAME.fullmatch(given):
        raise ConfigError(
            f"name is {given!r}; give 1 to {NAME_CHARS_MAX} ASCII letters, digits, '_' and '-', beginning with a "
            "letter, such as mydb"
        )
    name = given.lower().replace("-", "_")
    klass = "".join(part.capitalize() for part in name.split("_"))
    if keyword.iskeyword(name) or keyword.iskeyword(klass) or name in sys.stdlib_module_names | _TAKEN:
        raise ConfigError(
            f"name is {given!r}, which Python or a package uses; give another, such as my_{name}"
        )
    return name, klass


def _write(path: Path, text: str) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise SetupError(f"{path}: {error.strerror}; choose another place with --directory DIR") from None
    sys.stdout.write(f"wrote {path}\n")
