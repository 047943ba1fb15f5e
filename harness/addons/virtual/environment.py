"""The command line and the environment variables of a host (a simulated machine) in a virtual cluster.

A seed must give the same run in every shell. But a program copies its variables, so their sizes shift its later
allocations, and with them its garbage collections. The variables that come from the user's shell are therefore padded
with slashes to a fixed size, and an unset one is replaced by a placeholder of that size.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import splitbrain
from splitbrain.harness.addons.virtual.file_view import DATA, PRIVATE, TEMPORARY, FileView
from splitbrain.harness.clusters.real.host.confinement import inherited
from splitbrain.nemesis.linux import programs

#: The size of each variable that a node inherits. Its adapter sets any others.
SEARCH_PATHS = {"PATH": 3072, "PYTHONPATH": 1024, "LD_LIBRARY_PATH": 1024, "CLASSPATH": 1024}
DIRECTORIES = {"PYTHONHOME": 256, "PYTHONUSERBASE": 256, "JAVA_HOME": 256}
UNUSED_ENTRY = PRIVATE / "none"  # a nonexistent last entry of a search path, which takes the padding
#: Keep the JVM from sharing a statistics file, and from reading the real machine's control groups.
JAVA_OPTIONS = "-XX:-UsePerfData -XX:-UseContainerSupport"

_FIXED_VARIABLES = {
    "TMPDIR": str(TEMPORARY),
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "PYTHONHASHSEED": "random",  # the tracer supplies the random bytes, from the run's seed
    "JAVA_TOOL_OPTIONS": f"{JAVA_OPTIONS} -Djava.io.tmpdir={TEMPORARY}",
}


def fingerprints(files: Sequence[Path], project: Path | None) -> dict[str, str]:
    """Return a digest of each variable and path that hosts inherit, so that a replay can report which has changed."""
    # PATH has a fixed size, and matters only through the programs that it selects, which are among `files`.
    values = {f"the variable {name}": value for name, value in inherited().items() if name != "PATH"}
    values["the version of splitbrain"] = splitbrain.__version__
    for file in (*files, Path(sys.executable)):
        # The project is mounted at a fixed path, so moving it changes nothing for a file inside it.
        path = file.relative_to(project) if project is not None and project in file.parents else file
        values[f"the path of {file.name}"] = str(path)
    return {name: hashlib.sha256(os.fsencode(value)).hexdigest()[:8] for name, value in values.items()}


class NodeLaunch(NamedTuple):
    """The command line and the variables of a node's first process.

    Attributes:
        order: what that process does, if it is the launcher `nemesis.linux.programs`.
    """

    argv: list[str]
    variables: dict[str, str]
    order: programs.Order | None


def node_launch(argv: Sequence[str], secrets: Mapping[str, str], view: FileView) -> NodeLaunch:
    """Adapt a node's command line to its `view`, and make the files that it names visible there."""
    values, order = inherited(), None
    view.reveal_launch(argv, {**values, **secrets})
    # The module `programs` starts a user's servers; its last argument is an `Order`, which lists their commands.
    if programs.__name__ in argv:
        order = programs.order_of(argv[-1])
        values["PATH"], order = order.search_path(), _translate_order(order, view)
        # Without `site` and our packages, Python starts in half the time.
        argv = [argv[0], "-SP", programs.__file__, order.encode()]
    variables = dict(_padded(name, view.translate(value)) for name, value in values.items())
    return NodeLaunch(list(argv), variables | _FIXED_VARIABLES | {"HOME": str(DATA)}, order)


def translated_secrets(variables: Mapping[str, str], view: FileView) -> dict[str, str]:
    """Return a node's secret variables for its `view`. They may hold whole files of its order, which name paths."""
    secrets = {
        name: view.translate(text) if isinstance(text, str) else text
        for name, text in programs.secrets_in(variables).items()
    }
    return {programs.SECRETS_VARIABLE: json.dumps(secrets)} if secrets else {}


def needs_launcher(order: programs.Order, data: Path) -> bool:
    """Return whether a node with this real data directory needs more than the start of one program.

    Under the tracer, the launcher's Python costs ten times as much as the start of a small server.
    """
    needs_setup = (order.prepare or order.files or order.copies) and not (data / programs.PREPARED).exists()
    affects_tracer = any(name.startswith("LD_") for name in order.environment)
    return bool(needs_setup or affects_tracer or order.user or len(order.commands) > 1)


def _translate_order(order: programs.Order, view: FileView) -> programs.Order:
    """Return an order with its paths translated to those inside the node. The caller sets the PATH separately."""
    return dataclasses.replace(
        order,
        commands=[list(map(view.translate, command)) for command in order.commands],
        prepare=[list(map(view.translate, command)) for command in order.prepare],
        files={name: view.translate(text) for name, text in order.files.items()},
        environment={
            name: view.translate(value) for name, value in order.environment.items() if name != "PATH"
        },
        path=[],
        last_path=[],
    )


def _padded(name: str, value: str) -> tuple[str, str]:
    """Return the name and value of an equivalent variable of a fixed size. An unset variable gets a dummy name.

    >>> [(name, len(value)) for name, value in (_padded("JAVA_HOME", "/opt/java"), _padded("JAVA_HOME", ""))]
    [('JAVA_HOME', 256), ('_AVA_HOME', 256)]
    """
    size = (SEARCH_PATHS | DIRECTORIES)[name]
    if not value:
        return f"_{name[1:]}", "/" * size
    if name in SEARCH_PATHS:
        value += f"{os.pathsep}{UNUSED_ENTRY}"
    padding = -len(os.fsencode(value)) % size  # up to the next multiple of `size`
    return name, value + "/" * padding


def client_variables() -> dict[str, str]:
    """Return the environment of the clients' process, in which an adapter may read any variable."""
    return dict(os.environ) | _FIXED_VARIABLES
