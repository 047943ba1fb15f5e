"""Control of the clocks of any program, through seccomp and ptrace, without privileges, on Linux on x86-64.

tracee.c       what both uses share: attaching, hiding the vDSO, and answering a reading of the clock
virtual_time.h a program that runs another one in steps, on the simulator's clock
control.py     the other end of that program's control socket
backtrace.py   the functions in which a thread is held, from symbols.py and call_frames.py
clock_skew.c   the part of the clock shim that reaches Go and static programs on a real cluster
"""

from __future__ import annotations

import hashlib
import platform
import sys
from pathlib import Path

from splitbrain.nemesis.linux.shim import CAN_TRACE, ShimError, compile_c

DIRECTORY = Path(__file__).parent
PRELOAD = DIRECTORY / "random_device.c"
FLAGS = ("-fno-stack-protector",)  # the code of the vDSO must not call the C library


def build_virtual_time(directory: Path, *flags: str) -> Path:
    """Compile the program of `virtual_time.h` into a directory, unless this version is there; return its path.

    Raises:
        ShimError: this machine is not supported, or has no working C compiler.
    """
    if not CAN_TRACE:
        raise ShimError(
            f"virtual time needs Linux on x86-64, and this is {sys.platform} on {platform.machine()}"
        )
    files = sorted(set(DIRECTORY.glob("*.[ch]")) - {DIRECTORY / "clock_skew.c"})
    content = b"".join(file.read_bytes() for file in files) + " ".join(flags).encode()
    program = directory / f"virtual-time-{hashlib.sha256(content).hexdigest()[:12]}"
    if not program.exists():
        compile_c("virtual time", [PRELOAD], preload_of(program), "-shared", "-fPIC", "-nostdlib", *FLAGS)
        sources = [file for file in files if file.suffix == ".c" and file != PRELOAD]
        compile_c("virtual time", sources, program, *FLAGS, *flags)
    return program


def preload_of(program: Path) -> Path:
    """Return the `LD_PRELOAD` library that was built with a tracer."""
    return program.with_suffix(".so")
