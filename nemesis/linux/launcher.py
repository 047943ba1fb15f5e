"""The launcher: it starts a node's programs inside a user's Docker image, with the image's environment and entry point.

    launcher ORDER                    runs the order, as `nemesis.linux.programs` does
    launcher --inspect ORDER...       prints, as JSON, what the image lacks for these orders and for faults

An *order* is the specification of a node's programs (`nemesis.linux.programs.Order`). A *shim* is one of our
`LD_PRELOAD` libraries for clock and disk faults. The image may hold nothing but the server, so this module runs on a
Python that is added to the container under `ROOT`; `nemesis.linux.launcher_files` collects it.

For example, an image has the entry point `/app/db` and the default command `--help`:

    the order's command       what runs
    ENTRY_POINT               /app/db --help
    ENTRY_POINT --port 1      /app/db --port 1
    server --port 1           /app/db --port 1, if the image has no program `server`
    sh -c ...                 sh -c ...
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from splitbrain.nemesis.linux import programs
from splitbrain.nemesis.linux.programs import ENTRY_POINT, Order

ROOT = Path("/opt/splitbrain/launcher")
IMAGE_CONFIG = ROOT / "image.json"  # the `Config` of `docker image inspect`
#: A command that starts with one of these is never replaced by the image's entry point.
INTERPRETERS = ("sh", "bash", "env", "python3", "java")
LOADER_TIMEOUT_S = 30
_PASSWD = Path("/etc/passwd")


def tool(name: str) -> list[str]:
    """Return the command line of a program that comes with the launcher."""
    return [f"{ROOT}/ld.so", "--library-path", f"{ROOT}/lib", f"{ROOT}/bin/{name}"]


COMMAND = (*tool("python3"), "-I", "-S", "-X", "utf8", "-m", "splitbrain.nemesis.linux.launcher")


def in_image(
    order: Order,
    image: Mapping[str, Any],
    is_file: Callable[[str], bool] = os.path.isfile,
    preloaded: str | None = None,
) -> Order:
    """Return the order, adjusted to the image's environment, working directory and entry point; see docs/docker.md.

    `image` is the content of `IMAGE_CONFIG`. A caller outside the container also passes `is_file`, which tests a path
    inside the image, and `preloaded`, the value that our own `LD_PRELOAD` has there.
    """
    # Take the variables from the image again: the shell that started this process drops names such as `node.name`.
    environment = {}
    for pair in image.get("Env") or ():
        name, _, value = pair.partition("=")
        environment[name] = value
    if libraries := environment.pop("LD_PRELOAD", ""):
        if preloaded is None:
            preloaded = os.environ.get("LD_PRELOAD", "")
        environment["LD_PRELOAD"] = f"{preloaded}:{libraries}".lstrip(":")
    # The order's own variables win. Its `user` is dropped, since the container decides who runs the programs.
    order = replace(order, environment=environment | order.environment, user="")

    directory = image.get("WorkingDir") or "/"
    entry_point = image.get("Entrypoint") or []
    default_command = image.get("Cmd") or []
    first_command, *other_commands = order.commands  # only the first can stand for the entry point
    program, *arguments = first_command
    if program == ENTRY_POINT:  # the order asks for the image's own command, as `docker run` would start it
        if not arguments:
            command = [*entry_point, *default_command]
        elif entry_point:  # the order's arguments replace the image's default arguments
            command = [*entry_point, *arguments]
        else:  # the image's program is the first word of its default command
            command = [*default_command[:1], *arguments]
        if not command:  # the image has no command of its own
            command = [program]
        elif "/" in command[0]:  # a relative path starts at the image's working directory
            command[0] = str(Path(directory, command[0]))
        return replace(order, commands=[command, *other_commands], working_directory=directory)

    # The order names its own program, and keeps its own working directory. So make the entry point's paths absolute.
    absolute_entry_point = []
    for word in entry_point:
        path = str(Path(directory, word))
        absolute_entry_point.append(path if is_file(path) else word)

    # If the image lacks a server's program under that name, assume that its entry point is that program. An order with
    # a timeout is a one-off command rather than a server.
    is_found = "/" in program or is_installed(program, order, is_file)
    is_server = program not in INTERPRETERS and not order.timeout_s
    if entry_point and is_server and not is_found:
        order = replace(order, commands=[[*absolute_entry_point, *arguments], *other_commands])

    # Programs may also lie beside the entry point, or in the image's working directory.
    image_programs = [*absolute_entry_point[:1], *default_command[:1]]
    entry_directories = [str(Path(directory, word).parent) for word in image_programs]
    return replace(order, last_path=[*order.last_path, *entry_directories, directory])


def is_installed(program: str, order: Order, is_file: Callable[[str], bool]) -> bool:
    """Return whether a program is on an order's PATH, or at its absolute path."""
    return any(is_file(str(Path(folder, program))) for folder in order.search_path().split(os.pathsep))


def inspect(orders: Sequence[Order]) -> dict[str, Any]:
    """Return the image's users, the missing programs, whether one bypasses libc, and why each shim cannot be loaded."""
    program_paths: dict[str, str | None] = {}  # None for a program that is missing
    for order in orders:
        for command in (*order.prepare, *order.commands):
            program = command[0]
            if "/" in program and Path(order.directory, program).is_relative_to(order.directory):
                continue  # a program inside the node's directory is created later
            program_paths[program] = shutil.which(program, path=order.search_path())
    found_paths = [path for path in program_paths.values() if path]

    return {
        "users": [line.partition(":")[0] for line in _read_passwd().splitlines()],
        "missing": [name for name, path in program_paths.items() if path is None],
        "bypasses_libc": _any_bypasses_libc(found_paths, orders),
        "shims": {
            library.stem.removeprefix("libsb"): _load_error(library)
            for library in ROOT.parent.glob("shims/*.so")
        },
    }


def _any_bypasses_libc(program_paths: Sequence[str], orders: Sequence[Order]) -> bool:
    """Return whether one of these programs bypasses libc, or a further executable of the orders' commands does."""
    for path in program_paths:
        if programs.bypasses_libc(Path(path)):
            return True
    for order in orders:
        for command in order.commands:
            for executable in programs.executables_of(command, order.search_path())[1:]:
                if programs.bypasses_libc(executable):
                    return True
    return False


def _read_passwd() -> str:
    return _PASSWD.read_text(encoding="utf-8", errors="replace") if os.access(_PASSWD, os.R_OK) else ""


def _load_error(library: Path) -> str:
    """Return the error of the image's dynamic loader for a library; "" if there is none."""
    if any(Path("/lib").glob("ld-musl-*")):
        return "the image uses musl"
    for loader in Path("/").glob("lib*/ld-linux-*"):
        done = subprocess.run(  # noqa: S603 - the image's own loader
            [loader, "--list", library], capture_output=True, text=True, check=False, timeout=LOADER_TIMEOUT_S
        )
        if done.returncode or "not found" in done.stdout + done.stderr:
            return "the image's glibc is older than that of splitbrain's base image"
    return ""


def main() -> int:
    """Run or inspect the orders of the command line."""
    image = json.loads(IMAGE_CONFIG.read_bytes())
    if sys.argv[1] != "--inspect":
        return programs.run(in_image(programs.order_of(sys.argv[-1]), image))
    json.dump(inspect([in_image(programs.order_of(word), image) for word in sys.argv[2:]]), sys.stdout)
    return 0


if __name__ == "__main__":
    sys.exit(main())
