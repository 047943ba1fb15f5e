"""The command line and the variables of a host in a virtual cluster.

A program copies its variables, so their sizes move what it allocates later. Those that come from the user's shell are
therefore padded to a fixed size, and one that is not set has a placeholder.
"""

from __future__ import annotations

import dataclasses
import hashlib
import os
import site
import sys
from collections.abc import Sequence
from pathlib import Path

import splitbrain
from splitbrain.harness.clusters.virtual.file_view import DATA, PRIVATE, TEMPORARY, FileView
from splitbrain.nemesis.linux import programs

#: The variables that a node inherits, with their sizes. Its adapter sets any others.
SEARCH_PATHS = {"PATH": 3072, "PYTHONPATH": 1024, "LD_LIBRARY_PATH": 1024, "CLASSPATH": 1024}
DIRECTORIES = {"PYTHONHOME": 256, "PYTHONUSERBASE": 256, "JAVA_HOME": 256}
UNUSED_ENTRY = PRIVATE / "none"
JAVA_OPTIONS = "-XX:-UsePerfData -XX:-UseContainerSupport"

_VARIABLES = {
    "TMPDIR": str(TEMPORARY),
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "PYTHONHASHSEED": "random",  # which the tracer makes depend on the seed
    "JAVA_TOOL_OPTIONS": f"{JAVA_OPTIONS} -Djava.io.tmpdir={TEMPORARY}",
}


def inherited() -> dict[str, str]:
    """Return the user's values of the variables that nodes inherit; empty for one that is not set."""
    values = {name: os.environ.get(name, "") for name in (*SEARCH_PATHS, *DIRECTORIES)}
    # splitbrain may be installed below the real HOME.
    return values | {"PATH": values["PATH"] or os.defpath, "PYTHONUSERBASE": site.getuserbase()}


def fingerprints(files: Sequence[Path], project: Path | None) -> dict[str, str]:
    """Return a digest of each variable and path that hosts see of this machine, so that a replay can name a change."""
    values = {f"the variable {name}": value for name, value in inherited().items()}
    values["the version of splitbrain"] = splitbrain.__version__
    for file in (*files, Path(sys.executable)):
        values[f"the path of {file.name}"] = str(
            file.relative_to(project) if project in file.parents and project else file
        )
    return {name: hashlib.sha256(os.fsencode(value)).hexdigest()[:8] for name, value in values.items()}


def node_launch(argv: Sequence[str], view: FileView) -> tuple[list[str], dict[str, str]]:
    """Return the command line and the variables of a node, and add the files that they name to its view."""
    values = inherited()
    view.reveal([*argv, *values.values(), *sys.path, sys.base_prefix, programs.__file__])
    if programs.__name__ in argv:
        order = programs.order_of(argv[-1])
        values["PATH"] = order.search_path()
        # Without `site` and our packages, Python starts in half the time.
        argv = [argv[0], "-SP", programs.__file__, _as_seen(order, view).encode()]
    variables = dict(_padded(name, view.translate(value)) for name, value in values.items())
    return list(argv), variables | _VARIABLES | {"HOME": str(DATA)}


def _as_seen(order: programs.Order, view: FileView) -> programs.Order:
    """Return an order with the paths that the node sees, and without the parts of its PATH."""

    def seen(text: str) -> str:
        view.reveal([text])
        return view.translate(text)

    view.reveal([order.search_path()])
    return dataclasses.replace(
        order,
        commands=[list(map(seen, command)) for command in order.commands],
        prepare=[list(map(seen, command)) for command in order.prepare],
        files={name: seen(text) for name, text in order.files.items()},
        environment={name: seen(value) for name, value in order.environment.items() if name != "PATH"},
        path=[],
        last_path=[],
    )


def _padded(name: str, value: str) -> tuple[str, str]:
    """Return a variable of a fixed size with the same meaning.

    >>> [(name, len(value)) for name, value in (_padded("JAVA_HOME", "/opt/java"), _padded("JAVA_HOME", ""))]
    [('JAVA_HOME', 256), ('_AVA_HOME', 256)]
    """
    if not value:
        return f"_{name[1:]}", "/" * (SEARCH_PATHS | DIRECTORIES)[name]
    if name in SEARCH_PATHS:
        value += f"{os.pathsep}{UNUSED_ENTRY}"
    return name, value + "/" * (-len(os.fsencode(value)) % (SEARCH_PATHS | DIRECTORIES)[name])


def client_variables() -> dict[str, str]:
    """Return the environment of the clients' process, in which an adapter may read any variable."""
    return dict(os.environ) | _VARIABLES
