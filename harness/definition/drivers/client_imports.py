"""Finds the code and the environment variables that an adapter's clients use, so that they can run elsewhere.

`python -m splitbrain.harness.definition.drivers.client_imports SYSTEM FILE` imports the adapter in a fresh process, and
writes an `Imports` as JSON. The user's own modules are also parsed, for imports inside functions and for names of
variables.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import importlib.metadata
import importlib.util
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

IMPORT_TIMEOUT_S = 120
INSTALL_DIRECTORIES = {"site-packages", "dist-packages"}
#: Top-level modules that exist wherever the clients run, and so need not be copied or installed.
PROVIDED = {
    *sys.stdlib_module_names,
    "splitbrain",
    "_splitbrain_kernels",
    "msgspec",
    "__main__",
    "__mp_main__",
}
#: Environment variables that describe this machine, and must not be passed on to another.
MACHINE_VARIABLES = re.compile(r"PATH|HOME|PWD|TMPDIR|HOSTNAME|_|PYTHON.*|LD_.*")


class Imports(msgspec.Struct):
    """The code that clients use, besides the standard library and splitbrain.

    Attributes:
        requirements: installed distributions with their versions, and all that those depend on.
        files: the user's own modules.
        path: the directories from which those are imported.
        variables: the environment variables that are set here and whose names occur in those modules.
    """

    requirements: list[str]
    files: list[str]
    path: list[str]
    variables: list[str]


def find_in_subprocess(place: str, file: Path) -> Imports:
    """Call `find` in a fresh process, which returns its result through `file`. Raises `subprocess.SubprocessError`."""
    argv = [sys.executable, "-m", __name__, place, str(file)]
    subprocess.run(argv, capture_output=True, errors="replace", check=True, timeout=IMPORT_TIMEOUT_S)  # noqa: S603
    return msgspec.json.decode(file.read_bytes(), type=Imports)


def find(place: str) -> Imports:
    """Import the adapter with the import spec `place`, such as FILE.py:CLASS, and examine the modules that it loads."""
    known_modules = set(sys.modules)
    importlib.import_module("splitbrain.harness.definition.drivers.serving").load_adapter(place)
    packages, string_constants = set[str](), set[str]()
    files, import_roots = set[Path](), set[Path]()

    if (adapter := Path(place.rpartition(":")[0])).suffix == ".py" and adapter.is_file():
        files.add(adapter.absolute())
        string_constants |= _examine(adapter, None)
    # `_examine` imports further modules, so repeat until no new ones appear.
    while added := sorted(sys.modules.keys() - known_modules):
        known_modules.update(added)
        for name in added:
            module, top_level = sys.modules.get(name), name.partition(".")[0]
            if top_level in PROVIDED or not (file := getattr(module, "__file__", None)):
                continue
            if INSTALL_DIRECTORIES & set(Path(file).parts):
                packages.add(top_level)
            elif Path(file).is_file() and not Path(file).is_relative_to(Path(os.__file__).parent):
                # It is neither installed nor in the standard library's directory, so it is the user's own.
                files.add(Path(file).absolute())
                string_constants |= _examine(Path(file), getattr(module, "__package__", None))
                # The number of directories below the import root: 1 for a/b.py, and 2 for a/b/__init__.py.
                package_depth = name.count(".") + (1 if Path(file).stem == "__init__" else 0)
                import_roots.add(Path(file).absolute().parents[package_depth])
    distributions_by_package = importlib.metadata.packages_distributions() if packages else {}
    return Imports(
        _with_dependencies(
            distribution for package in packages for distribution in distributions_by_package.get(package, ())
        ),
        sorted(map(str, files)),
        sorted(map(str, import_roots)),
        sorted(
            constant
            for constant in string_constants & os.environ.keys()
            if not MACHINE_VARIABLES.fullmatch(constant)
        ),
    )


def _examine(file: Path, package: str | None) -> set[str]:
    """Import every module that this file imports anywhere, even inside functions, and return its string constants.

    The constants are candidates for names of environment variables. `package` resolves the file's relative imports.
    """
    nodes = list(ast.walk(ast.parse(file.read_bytes()))) if file.suffix == ".py" else []
    for name in (name for node in nodes for name in _imported_by(node)):
        with contextlib.suppress(Exception, SystemExit):  # it is optional, or not a module
            importlib.import_module(name, package)
    return {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)}


def _imported_by(node: ast.AST) -> Iterator[str]:
    """Yield the modules that a statement may import."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        prefix = "." * node.level + (f"{node.module}." if node.module else "")
        yield from (prefix + alias.name for alias in node.names)


def _with_dependencies(names: Iterable[str]) -> list[str]:
    """Return `name==version` for these installed distributions and all that they require, except for extras."""
    versions: dict[str, str] = {}
    pending = list(names)
    while pending:
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):  # it is for another platform
            distribution = importlib.metadata.distribution(pending.pop())
            if distribution.name not in versions and distribution.name not in ("splitbrain", "msgspec"):
                versions[distribution.name] = distribution.version
                pending += [
                    re.split(r"[^\w.-]", line)[0]  # the name in a line such as "idna>=2.5"
                    for line in distribution.requires or ()
                    if "extra ==" not in line
                ]
    return sorted(f"{name}=={version}" for name, version in versions.items())


if __name__ == "__main__":
    Path(sys.argv[2]).write_bytes(msgspec.json.encode(find(sys.argv[1])))
    os._exit(0)  # a driver may have started threads
