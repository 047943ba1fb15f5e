"""`real_disk.py FAULT STORE` prints a store's verdict under a fault of the real kernel.

Run it as root, in an empty directory and a new mount namespace, whose end releases the mounts and the loop devices.
"""

import contextlib
import ctypes
import fcntl
import os
import shutil
import struct
import subprocess
import sys
from pathlib import Path

import stores

FIBMAP = 1
SMALL = Path("small").absolute()
IMAGE, FILLING = SMALL / "image", SMALL / "filling"


def enter_mount(directory, *arguments):
    directory.mkdir()
    subprocess.run(["mount", *arguments, directory], check=True)
    os.chdir(directory)


def fill():
    with contextlib.suppress(OSError), FILLING.open("wb", buffering=0) as file:
        while file.write(bytes(1 << 20)):
            pass


def add(store, count):
    for _ in range(count):
        item = [len(store.items)]
        store.add(item)
        store.items.append(item)


def on_full_tmpfs(kind):
    store = kind()
    add(store, 3)
    fill()
    with contextlib.suppress(stores.Rejected):
        add(store, 1000)
    FILLING.unlink()
    add(store, 3)
    return store


def on_ext4(kind, *, fails_sync):
    """Add items on a loop device, and then enter a copy of the device, which is what a power loss leaves."""
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", IMAGE, "16M"], check=True, capture_output=True)
    image = os.open(IMAGE, os.O_RDWR)
    os.posix_fallocate(image, 0, IMAGE.stat().st_size)
    enter_mount(SMALL / "before", "-o", "loop,commit=600,noinit_itable", IMAGE)
    store = kind()
    add(store, 3)
    if fails_sync:  # the device cannot store the next page, until the store waits
        (block,) = struct.unpack("i", fcntl.ioctl(store.log, FIBMAP, struct.pack("i", len(store.items))))
        stores.libc(
            "fallocate", image, stores.PUNCH_HOLE, *map(ctypes.c_int64, (block * stores.PAGE, stores.PAGE))
        )
        fill()
        store.wait = FILLING.unlink
    add(store, 3)
    assert not FILLING.exists(), "no sync has failed"
    enter_mount(SMALL / "after", "-o", "loop", shutil.copy(IMAGE, SMALL / "copy"))
    return store


def main(fault, name):
    kind = getattr(stores, name)
    enter_mount(SMALL, "-t", "tmpfs", "-o", "size=40m", "none")
    store = on_full_tmpfs(kind) if fault == "full" else on_ext4(kind, fails_sync=fault == "failed-sync")
    print("valid" if kind().items == store.items else "invalid")


main(*sys.argv[1:])
