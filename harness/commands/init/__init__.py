"""`splitbrain init NAME`: write templates for testing a user's database: an adapter, its test, and a nightly job.

With `--protocol`, the adapter is a subclass of that protocol's base class, and with `--image` the nodes run in Docker.
With `--compose FILE`, they are for an application, and with `--embedded` for a library. The templates are the `.txt`
files of this package.
"""

from __future__ import annotations

import argparse
import json
import keyword
import os
import re
import sys
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from string import Template

from splitbrain._origin import requirement
from splitbrain.checkers.verdict.text import shell_command
from splitbrain.harness import parts
from splitbrain.harness.commands.init.ignore_files import ignore_outputs, repository_of
from splitbrain.harness.definition.config import availability
from splitbrain.harness.errors import EXIT_VALID, ConfigError, SetupError

APPLICATION_NAME = "deployment"
#: Each protocol has a template of its name, and a default port.
PROTOCOL_PORTS = {"http": 8080, "redis": 6379, "sql": 5432, "command": 7878}
PORT = 7878  # without a protocol
NAME_CHARS_MAX = 60  # it also names a nightly suite
_NAME = re.compile(rf"[A-Za-z][A-Za-z0-9_-]{{0,{NAME_CHARS_MAX - 1}}}")
#: Reserved names: NAME.py would shadow these modules, or other tools would read NAME.toml.
_RESERVED = frozenset(
    {"splitbrain", "msgspec", "networkx", "rich", "pytest", "pluggy", "conftest", "pyproject"}
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("name", metavar="NAME", nargs="?", help="the name of the database, such as mydb")
    parser.add_argument("--image", metavar="NAME", help="run the nodes in this image, on the cluster docker")
    parser.add_argument(
        "--protocol", choices=PROTOCOL_PORTS,
        help="write a short adapter for a key-value API over HTTP, the Redis protocol, SQL, or a command-line client",
    )  # fmt: skip
    parser.add_argument(
        "--compose", type=Path, metavar="FILE", action="append",
        help="write a test of the application in this Compose file instead; repeat it to merge files. "
        f"NAME defaults to {APPLICATION_NAME}",
    )  # fmt: skip
    parser.add_argument(
        "--embedded", action="store_true", help="write a crash test of a library that has no server"
    )
    parser.add_argument(
        "--port", type=int, metavar="N",
        help="the port that clients use (default: a common one, or one that the Compose file declares)",
    )  # fmt: skip
    parser.add_argument(
        "--directory",
        type=Path,
        default=Path(),
        metavar="DIR",
        help="where to write the files (default: the current directory)",
    )


def main(args: argparse.Namespace) -> int:
    """Write the files, unless one of them already exists."""
    if args.compose is not None and args.embedded:
        raise ConfigError("--embedded is for a library, and --compose for an application; remove one of them")
    if (args.compose is not None or args.embedded) and (args.image is not None or args.protocol):
        raise ConfigError(
            "--image and --protocol are for a database server; remove them, or --compose and --embedded"
        )
    if args.port is not None and not 0 < args.port < 1 << 16:
        raise ConfigError(f"port is {args.port}; give a number from 1 to 65535")
    if args.image is not None and not re.fullmatch(r"[!-~]+", args.image):
        raise ConfigError(f"image is {args.image!r}; give a name such as mydb:1.4")
    if args.compose is not None:
        return int(parts.load("init --compose").main(args))
    if args.name is None:
        raise ConfigError("give a NAME for a database, or --compose FILE for an application")
    if args.embedded and args.port is not None:
        raise ConfigError(f"--port is {args.port}, but a library has no port; remove it")
    name, klass = derive_names(args.name)
    adapter = args.directory / f"{name}.py"
    fields = {"name": name, "klass": klass, "file": adapter.name}
    if args.embedded:
        files = {f"{name}.py": "embedded.txt", f"{name}.toml": "embedded_suites.txt"}
        fields["cluster"] = cluster = _cluster_for_library()
        command = ["sweep", "--cluster", cluster, "--system", f"{adapter}:{klass}", "--seeds", "10"]
    else:
        template = f"{args.protocol or 'adapter'}.txt"
        files = {f"{name}.py": template, f"test_{name}.py": "test.txt", f"{name}.toml": "suites.txt"}
        fields |= {
            "port": str(args.port or PROTOCOL_PORTS.get(args.protocol, PORT)),
            "cluster": f'"docker"\nimage = {json.dumps(args.image)}'
            if args.image
            else json.dumps(availability.default_cluster()),
            "verify_step": f"      - run: splitbrain verify {name}.toml\n",
        }
        command = ["verify", str(adapter.with_suffix(".toml"))]
    write_with_job(args.directory, files, fields)
    ignore_outputs(args.directory, ())
    sys.stdout.write(
        f"next, complete the adapter in {adapter}, then run: {shell_command('splitbrain', *command)}\n"
    )
    return EXIT_VALID


def _cluster_for_library() -> str:
    if clusters := availability.available("virtual", "local"):
        return clusters[0]
    sys.stdout.write(
        f"note: this machine cannot run the test of a library: {availability.why_unavailable('local')}\n"
    )
    return "local"


def write_with_job(directory: Path, templates: Mapping[str, str], fields: Mapping[str, str]) -> None:
    """Write the files, and the CI job that runs their suites every night."""
    # GitHub reads workflows only at the root of a repository.
    root = repository_of(directory.resolve()) or directory.resolve()
    subdirectory = directory.resolve().relative_to(root)
    job = (
        Path(os.path.relpath(root)) if subdirectory.parts else directory
    ) / f".github/workflows/{fields['name']}-nightly.yml"
    source = requirement()  # what to give pip to install this splitbrain
    job_fields = {
        "requirement": shell_command(source),
        "verify_step": "",
        "directory": json.dumps(subdirectory.as_posix(), ensure_ascii=False),
        "artifacts": json.dumps((subdirectory / "nightly").as_posix(), ensure_ascii=False),
        "nights": (subdirectory / "nightly/nights").as_posix(),
    }
    files = {directory / file: template for file, template in templates.items()}
    _write_all({**files, job: "nightly.txt"}, {**job_fields, **fields})
    if "file://" in source:
        sys.stdout.write(
            f"note: {job} installs {source!r}; in that file, replace the file:// URL with one that your CI can reach\n"
        )


def _write_all(templates: Mapping[Path, str], fields: Mapping[str, str]) -> None:
    """Fill in the templates, given by the file that each becomes. Write nothing if one of these files exists."""
    if existing := [file for file in templates if file.exists()]:
        raise ConfigError(f"{existing[0]} already exists; remove it, or choose another name")
    for file, template in templates.items():
        text = resources.files(__name__).joinpath(template).read_text(encoding="utf-8")
        _write(file, Template(text).substitute(fields))


def derive_names(given: str) -> tuple[str, str]:
    """Derive the names of the module and of the class."""
    if not _NAME.fullmatch(given):
        raise ConfigError(
            f"name is {given!r}; give 1 to {NAME_CHARS_MAX} ASCII letters, digits, '_' and '-', beginning with a "
            "letter, such as mydb"
        )
    name = given.lower().replace("-", "_")
    klass = "".join(part.capitalize() for part in name.split("_"))
    if keyword.iskeyword(name) or keyword.iskeyword(klass) or name in sys.stdlib_module_names | _RESERVED:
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
