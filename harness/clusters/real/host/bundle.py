"""Assembles what a node needs on a machine that has only Python: our code, its libraries, and the shims.

The code is copied from this installation, so that the nodes run the code that is under test. Libraries are supplied
from here too, since nodes often cannot reach a package index. They are copied as installed if the node has the same
Python and architecture; otherwise wheels for the node are downloaded and unpacked, which needs no pip there. The
*shims*, the `LD_PRELOAD` libraries for clock and disk faults, are compiled here for hosts of `ssh`.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib.metadata
import importlib.util
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from collections.abc import Iterable
from pathlib import Path

import splitbrain
from splitbrain import _open_files
from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import shim

PACKAGES = ("raft", "nemesis")
#: The modules directly in `splitbrain` that those packages import.
MODULES = (Path(splitbrain.__file__), Path(_open_files.__file__))
NEEDED = ("msgspec>=0.20,<1",)  # what a node imports beside our own packages
SHIMS = "shims"  # the subdirectory of the compiled shims
FETCH_TIMEOUT_S = 300
WHEEL_PLATFORMS = ("manylinux2014", "manylinux_2_28")  # the first is preferred
# What macOS, Docker and Windows call the architectures of wheels for Linux.
ARCHITECTURES = {"arm64": "aarch64", "amd64": "x86_64"}


def architecture(machine: str) -> str:
    """Return the name that Linux and its wheels use for an architecture.

    >>> architecture("arm64"), architecture("AMD64"), architecture("ppc64le")
    ('aarch64', 'x86_64', 'ppc64le')
    """
    return ARCHITECTURES.get(machine.lower(), machine)


def digest() -> str:
    """Return a digest of the code that nodes run, so that an image built from other code is never used."""
    hasher = hashlib.sha256()
    for module in MODULES:
        hasher.update(module.read_bytes())
    for package in PACKAGES:
        root = _package_directory(package)
        for path in sorted(root.rglob("*")):
            if path.suffix in (".py", ".c", ".h"):
                hasher.update(f"{package}/{path.relative_to(root)}\0".encode() + path.read_bytes())
    return hasher.hexdigest()


def _package_directory(package: str) -> Path:
    spec = importlib.util.find_spec(f"splitbrain.{package}")
    assert spec is not None, "our own packages are installed"
    assert spec.origin is not None, "and are no namespace packages"
    return Path(spec.origin).parent


def fill(directory: Path, python: str, machine: str, kinds: Iterable[str]) -> list[str]:
    """Put everything into a directory for the node's PYTHONPATH; return the kinds of shim that could be built.

    Args:
        directory: empty, or not created yet.
        python: the version of the node's Python, such as `3.11`.
        machine: the node's architecture, such as `x86_64`.
        kinds: the kinds of shim to build.

    Raises:
        SetupError: a wheel cannot be downloaded.
    """
    ours = directory / "splitbrain"
    ours.mkdir(parents=True)
    for module in MODULES:
        shutil.copy(module, ours)
    for package in PACKAGES:
        ignored = shutil.ignore_patterns("__pycache__", "*.so", "*.[ch]")
        shutil.copytree(_package_directory(package), ours / package, ignore=ignored)
    add_libraries(directory, NEEDED, python, machine)
    (directory / SHIMS).mkdir()
    if not _is_like_this_machine(machine):  # a shim that is compiled here would not run on the node
        return []
    built = []
    for kind in kinds:
        with contextlib.suppress(shim.ShimError):  # a plan that needs it is rejected later, with the reason
            shim.build(kind, directory / SHIMS, cache_directory())
            built.append(kind)
    return built


def _is_like_this_machine(machine: str) -> bool:
    return sys.platform == "linux" and architecture(platform.machine()) == architecture(machine)


def add_libraries(directory: Path, requirements: Iterable[str], python: str, machine: str) -> None:
    """Put libraries for that Python and architecture into a directory, without their dependencies."""
    can_run_our_binaries = (
        _is_like_this_machine(machine) and python == f"{sys.version_info[0]}.{sys.version_info[1]}"
    )
    missing = [
        requirement
        for requirement in requirements
        if not _copy_installed(directory, requirement, can_run_our_binaries=can_run_our_binaries)
    ]
    if missing:
        _fetch(directory, missing, python, machine)


def _copy_installed(directory: Path, requirement: str, *, can_run_our_binaries: bool) -> bool:
    """Copy a library as it is installed here; return False if that would not work on the node."""
    try:
        listed = importlib.metadata.files(re.split("[>=]", requirement)[0]) or []
    except importlib.metadata.PackageNotFoundError:
        return False
    # Leave out what is installed outside site-packages, such as scripts.
    files = [file for file in listed if file.parts[0] not in ("..", "/") and file.suffix != ".pyc"]
    files = [file for file in files if Path(file.locate()).is_file()]
    suffixes = {file.suffix for file in files}
    has_code, has_native_code = suffixes & {".py", ".so"}, suffixes & {".so", ".dylib"}
    if not has_code or (has_native_code and not can_run_our_binaries):
        return False
    for file in files:
        (directory / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file.locate(), directory / file)
    return True


def _fetch(directory: Path, requirements: Iterable[str], python: str, machine: str) -> None:
    """Download and unpack the wheels for that Python and architecture."""
    wheels = directory / "wheels"
    wheels.mkdir()
    platforms = [f"--platform={tag}_{architecture(machine)}" for tag in WHEEL_PLATFORMS]
    _pip(
        "download", "--no-deps", "--only-binary=:all:", "--python-version", python, "--implementation", "cp",
        *platforms, "--dest", str(wheels), *requirements,
    )  # fmt: skip
    for wheel in sorted(wheels.glob("*.whl")):
        with zipfile.ZipFile(wheel) as packed:
            packed.extractall(directory)
    shutil.rmtree(wheels)


def _pip_command() -> list[str]:
    """Return a way to run pip, which an environment made by uv lacks."""
    if importlib.util.find_spec("pip") is not None:
        return [sys.executable, "-m", "pip"]
    for wheel in Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled").glob("pip-*.whl"):
        return [sys.executable, str(wheel / "pip")]
    if uv := shutil.which("uv"):
        return [uv, "tool", "run", "--python", sys.executable, "pip"]
    raise SetupError(
        "libraries for the nodes' Python must be downloaded, but there is neither pip nor uv; install one"
    )


def _pip(*arguments: str) -> None:
    argv = [*_pip_command(), "--quiet", "--disable-pip-version-check", *arguments]
    try:
        result = subprocess.run(  # noqa: S603
            argv,
            capture_output=True,
            text=True,
            check=False,
            timeout=FETCH_TIMEOUT_S,
            env=shell.whole_environment(),
        )
    except subprocess.TimeoutExpired:
        raise SetupError(
            f"pip {arguments[0]} took more than {FETCH_TIMEOUT_S} s; check the package index"
        ) from None
    if result.returncode:
        last_line = result.stderr.strip().splitlines()[-1:] or ["no reason given"]
        raise SetupError(f"pip {arguments[0]} failed: {last_line[0]}; check that pip reaches a package index")
