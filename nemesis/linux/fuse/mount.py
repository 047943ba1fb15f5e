"""Mounts a FUSE device in the mount namespace of another process, and finds out whether that works here.

The node needs no privilege for this, and no other process of the machine sees the mount.
"""

from __future__ import annotations

import ctypes
import ctypes.util
import importlib.util
import os
import tempfile
from collections.abc import Callable

DEVICE = "/dev/fuse"
BINDING, LIBRARY = "mfusepy", "fuse3"
CLONE_NEWNS = 0x20000
MS_NOSUID_NODEV = 2 | 4


def mount(pid: int, path: str) -> int:
    """Mount a new file system on `path` as the process `pid` sees it, and return the device that serves it.

    The caller must have only one thread. Raises `OSError` if the kernel rejects a step.
    """
    device = os.open(DEVICE, os.O_RDWR)
    # rootmode is octal, and says that the root is a directory.
    options = f"fd={device},rootmode=40000,user_id={os.geteuid()},group_id={os.getegid()},allow_other"

    def enter_and_mount() -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        root = os.open(f"/proc/{pid}/root", os.O_PATH)
        _check(libc.setns(os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY), CLONE_NEWNS))
        os.fchdir(root)
        os.chroot(".")
        flags = ctypes.c_ulong(MS_NOSUID_NODEV)
        _check(libc.mount(b"splitbrain", os.fsencode(path), b"fuse.splitbrain", flags, options.encode()))

    if code := _in_child(enter_and_mount):
        os.close(device)
        raise OSError(code, f"cannot mount a FUSE file system on {path}: {os.strerror(code)}")
    return device


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), "")


def _in_child(call: Callable[[], None]) -> int:
    """Make a call in a child process, so that this one keeps its namespace; return its error number or 0."""
    if (child := os.fork()) == 0:
        code = 1
        try:
            call()
            code = 0
        except OSError as error:
            code = error.errno or 1
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def has_binding() -> bool:
    """Whether the Python binding is installed."""
    return importlib.util.find_spec(BINDING) is not None


def why_impossible() -> str:
    """Try a mount, and return what is missing or "". The caller must have a mount namespace of its own."""
    if ctypes.util.find_library(LIBRARY) is None:
        return "libfuse 3 is not installed; on Debian: apt-get install fuse3"
    if not os.path.exists(DEVICE):
        return f"{DEVICE} does not exist; run modprobe fuse, or start the container with --device {DEVICE}"
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        return f"this user may not open {DEVICE}; run as root, or chmod 666 {DEVICE}"
    try:
        os.close(mount(os.getpid(), tempfile.gettempdir()))
    except OSError as error:
        return f"the kernel rejects a FUSE mount ({os.strerror(error.errno or 0)}); run as root, outside a sandbox"
    return ""
