"""The tracer: C code that controls the clocks of any program through seccomp and ptrace, on Linux on x86-64.

It needs no privileges, and has two uses. *Virtual time* runs a program in steps, on the simulator's clock. *Clock skew*
shifts the clock of Go and static programs on a real cluster, which the `LD_PRELOAD` shim cannot reach.

    virtual_time.h   the overview of the virtual-time executable, which most C files here make up
    control.py       the Python end of that executable's control socket
    backtrace.py     names the functions on a suspended thread's stack, using symbols.py and call_frames.py
    clock_skew.c     clock skew; it is compiled into the clock shim
    tracee.c         shared by both uses: attaching, hiding the vDSO, and answering a reading of the clock
"""

from __future__ import annotations

import platform
import sys
from pathlib import Path

from splitbrain.nemesis.linux.shim import CAN_TRACE, ShimError, compile_c, digest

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
    program = directory / f"virtual-time-{digest(files, *FLAGS, *flags)}"
    if not (program.exists() and preload_of(program).exists()):
        compile_c("virtual time", [PRELOAD], preload_of(program), "-shared", "-fPIC", "-nostdlib", *FLAGS)
        sources = [file for file in files if file.suffix == ".c" and file != PRELOAD]
        compile_c("virtual time", sources, program, *FLAGS, *flags)
    return program


def preload_of(program: Path) -> Path:
    """Return the `LD_PRELOAD` library that was built with a tracer."""
    return program.with_suffix(".so")
