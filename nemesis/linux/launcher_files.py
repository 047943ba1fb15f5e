"""Collects the files that `nemesis.linux.launcher` needs to run in any Docker image, even one without Python.

This runs as a step in the build of our node image. It copies a shell and its tools, Python with the modules that the
launcher imports, their shared libraries, and the dynamic loader. The launcher calls that loader explicitly, so it uses
no file of the user's image.
"""

from __future__ import annotations

import compileall
import re
import shutil
import subprocess
import sys
from pathlib import Path

from splitbrain.nemesis.linux.launcher import ROOT

TOOLS = ("sh", "cat", "mkfifo", "mv", "rm", "sleep")
LDD_TIMEOUT_S = 60


def _copy(source: str | Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def _copy_binary(source: str | Path, target: Path) -> None:
    """Copy a program or an extension module, with the libraries that it needs."""
    _copy(source, target)
    argv = ["ldd", str(source)]
    listing = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=LDD_TIMEOUT_S)  # noqa: S603
    for library in map(Path, re.findall(r"(/\S+) \(0x", listing.stdout)):
        _copy(library, ROOT / "ld.so" if library.name.startswith("ld-") else ROOT / "lib" / library.name)


def main() -> None:
    """Fill the launcher's directory."""
    for name in TOOLS:
        _copy_binary(shutil.which(name) or name, ROOT / "bin" / name)
    _copy_binary(sys.executable, ROOT / "bin" / "python3")
    library = ROOT / sys.platlibdir / f"python{sys.version_info[0]}.{sys.version_info[1]}"
    (library / "lib-dynload").mkdir(parents=True)
    # This module has imported the launcher, so `sys.modules` holds all that the launcher needs.
    for name, module in list(sys.modules.items()):
        file = Path(getattr(module, "__file__", None) or "")
        if file.suffix == ".so":
            _copy_binary(file, library / "lib-dynload" / file.name)
        elif file.suffix == ".py" and name == module.__name__:
            packages = name.split(".") if file.stem == "__init__" else name.split(".")[:-1]
            _copy(file, library.joinpath(*packages, file.name))
    compileall.compile_dir(library, quiet=1)


if __name__ == "__main__":
    main()
