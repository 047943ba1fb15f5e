"""`splitbrain init NAME`: an adapter for a database of your own to fill in, its test, and a nightly job."""

from __future__ import annotations

import argparse
import keyword
import shlex
import sys
from importlib import resources
from pathlib import Path
from string import Template

from splitbrain._origin import requirement
from splitbrain.harness.errors import EXIT_VALID, ConfigError, SetupError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    parser.add_argument("name", metavar="NAME", help="what the database is called, such as mydb")
    parser.add_argument(
        "--directory",
        type=Path,
        default=Path(),
        metavar="DIR",
        help="where the files are written (default here)",
    )


def main(args: argparse.Namespace) -> int:
    """Write them; a file that is there is never written over."""
    name = args.name.lower().replace("-", "_")
    if not name.isidentifier() or keyword.iskeyword(name):
        raise ConfigError(f"name is {args.name!r}; give letters, digits and '_', such as mydb")
    files = {
        f"{name}.py": "adapter.txt",
        f"test_{name}.py": "test.txt",
        f"{name}.toml": "suites.txt",
        f".github/workflows/{name}-nightly.yml": "nightly.txt",
    }
    there = [file for file in files if (args.directory / file).exists()]
    if there:
        raise ConfigError(f"{args.directory / there[0]} is there already; remove it, or take another name")
    klass = "".join(part.capitalize() for part in name.split("_"))
    source = requirement("fast")
    fields = {"name": name, "klass": klass, "file": f"{name}.py", "requirement": shlex.quote(source)}
    for file, template in files.items():
        text = resources.files(__name__).joinpath(template).read_text(encoding="utf-8")
        _write(args.directory / file, Template(text).substitute(fields))
    if "file://" in source:
        sys.stdout.write(
            f"note: the nightly job installs {source!r}; replace that by a URL that it can reach\n"
        )
    adapter = args.directory / f"{name}.py"
    sys.stdout.write(f"fill in {adapter}, then: splitbrain verify {shlex.quote(f'{adapter}:{klass}')}\n")
    return EXIT_VALID


def _write(path: Path, text: str) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise SetupError(f"{path}: {error.strerror}; choose another place with --directory DIR") from None
    sys.stdout.write(f"wrote {path}\n")
