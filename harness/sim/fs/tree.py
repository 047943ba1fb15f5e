"""Which files a program of a simulated host finds under which path.

Rules of this module
    1. Each host has a disk of its own (`files.SimFiles`), which lies over the real one. A program finds the real files
       as they are, until it opens, renames or removes them; from then on its host has a copy, and the real one never
       changes. Sources, installed packages, and what is below ``/dev``, ``/proc`` and ``/sys`` are only read.
    2. On the disk, files of the working directory are named as the program names them (``data/log``), others by their
       whole path. So `host.files` and the faults of disks know them.
    3. A directory is an empty file whose name ends with a slash. As on a real disk, a new, renamed or removed name is
       durable when a directory was synced.
    4. A symbolic link is an empty file, and the tree knows where it leads. Those of the real disk are followed, too.
"""

from __future__ import annotations

import errno
import os
import posixpath
import stat
import weakref
from collections.abc import Callable
from typing import Any

from splitbrain.harness.sim.fs.disk import SimFiles
from splitbrain.harness.sim.fs.locks import Locks
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

# Those of `os` are replaced while a world runs.
_stat, _lstat, _listdir, _getcwd = os.stat, os.lstat, os.listdir, os.getcwd
_open_real, _readlink = open, os.readlink

REAL = ("/dev/", "/proc/", "/sys/")
MEMORY = "/dev/shm/"  # noqa: S108 - files like others
INSTALLED = ("/site-packages/", "/dist-packages/", posixpath.dirname(os.__file__) + "/")
COPY_BYTES_MAX = 256 * 1024 * 1024
COPIES_MAX = 10_000  # files of one directory that is renamed
NAME_BYTES_MAX = 255
RESOLVED_MAX = 10_000  # paths whose links are remembered
LINKS_MAX = 40  # on the way to a file, as on Linux
FILE_MODE, DIRECTORY_MODE = 0o644, 0o755


class Tree:
    """What one host sees; see the module.

    Attributes:
        files: its disk.
        home: the working directory with which its programs begin.
        shared: what `sqlite` keeps for each database.
    """

    def __init__(self, files: SimFiles, now_ns: Callable[[], int]) -> None:
        self.files = files
        self.home = _getcwd()
        self.shared: dict[str, Any] = {}
        self.locks = Locks()
        self.now_ns = now_ns
        self._readers: dict[str, weakref.WeakSet[Any]] = {}  # open files that are not copied
        self._resolved: dict[str, str] = {}
        self._copied: set[str] = set()  # of the real files, what the disk has or had
        self._modes: dict[int, int] = {}
        self._changed_ns: dict[int, int] = {}
        self._targets: dict[int, str] = {}  # of symbolic links

    # -- names ------------------------------------------------------------------------------------------------

    def name(self, path: Any, base: str, *, follows: bool = True) -> str:
        """How the disk calls it; the empty name is that of the working directory."""
        text = posixpath.normpath(posixpath.join(base, os.fsdecode(path)))
        if not _is_real(text):
            parent, last = posixpath.split(text)
            text = self._follow(text) if follows else posixpath.join(self._follow(parent), last)
        return self._short(text)

    def _follow(self, path: str, links_max: int = LINKS_MAX) -> str:
        """Where symbolic links lead, so that a file has one name here."""
        found = None if self._targets else self._resolved.get(path)  # a kill can undo a link
        if found is None:
            parent, last = posixpath.split(path)
            if parent == path:
                return path
            found = posixpath.join(self._follow(parent, links_max), last)
            target = self.target(self._short(found))
            if target is not None:
                if not links_max:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
                there = posixpath.normpath(posixpath.join(posixpath.dirname(found), target))
                return self._follow(there, links_max - 1)
            if not self._is_hidden(self._short(found)):
                try:
                    if stat.S_ISLNK(_lstat(found).st_mode) and _stat(found):  # it leads somewhere
                        found = self._follow(
                            posixpath.normpath(posixpath.join(posixpath.dirname(found), _readlink(found)))
                        )
                except OSError:
                    pass
            if len(self._resolved) >= RESOLVED_MAX:
                self._resolved.clear()
            if not self._targets:
                self._resolved[path] = found
        return found

    def target(self, name: str) -> str | None:
        """Where a symbolic link of the simulated disk leads; None where it is none."""
        inode = self.files.find(name) if self._targets else None
        return None if inode is None else self._targets.get(inode)

    def _short(self, text: str) -> str:
        if text == self.home:
            return ""
        return text[len(self.home) + 1 :] if text.startswith(self.home + "/") else text

    def real(self, name: str) -> str:
        """The path of a name."""
        return posixpath.join(self.home, name)

    def is_real(self, name: str) -> bool:
        """Whether nothing but the real file counts."""
        return _is_real(self.real(name))

    def _is_hidden(self, name: str) -> bool:
        """Whether the real file of that name, or a directory around it, has been copied, moved or removed."""
        while name and name != "/":
            if name in self._copied:
                return True
            name = posixpath.dirname(name)
        return False

    def find(self, name: str) -> int | None:
        """The file or directory on the disk."""
        found = self.files.find(name)
        return found if found is not None else self.files.find(name + "/")

    def real_stat(self, name: str) -> os.stat_result | None:
        """Of the real file, if the program still sees that one."""
        if self._is_hidden(name):
            return None
        try:
            return _stat(self.real(name))
        except OSError:
            return None

    def is_directory(self, name: str) -> bool:
        """Whether it is one."""
        if self.files.find(name) is not None:
            return False
        if self.files.find(name + "/") is not None:
            return True
        real = self.real_stat(name)
        return real is not None and stat.S_ISDIR(real.st_mode)

    def exists(self, name: str) -> bool:
        """Whether there is anything."""
        return self.find(name) is not None or self.real_stat(name) is not None

    def stat(self, name: str) -> os.stat_result:
        """As `os.stat`."""
        found = self.files.find(name)
        if found is not None:
            return self.stat_inode(found)
        found = self.files.find(name + "/")
        if found is not None:
            return self.stat_inode(found, is_directory=True)
        if self._is_hidden(name):
            raise missing(self.real(name))
        return _stat(self.real(name))

    def link_stat(self, name: str) -> os.stat_result:
        """As `os.lstat`."""
        if self.find(name) is None and not self._is_hidden(name):
            return _lstat(self.real(name))
        return self.stat(name)

    def stat_inode(self, inode: int, *, is_directory: bool = False) -> os.stat_result:
        """As `os.fstat`."""
        kind, mode = (stat.S_IFDIR, DIRECTORY_MODE) if is_directory else (stat.S_IFREG, FILE_MODE)
        size = len(self.files.content(inode))
        if inode in self._targets:
            kind, mode, size = stat.S_IFLNK, 0o777, len(os.fsencode(self._targets[inode]))
        at_ns = self._changed_ns.get(inode, 0)
        at_s = at_ns // 10**9
        mode = kind | self._modes.get(inode, mode)
        links = 2 if is_directory else self.files.links(inode)
        return os.stat_result(
            (mode, inode, 1, links, os.getuid(), os.getgid(), size, at_s, at_s, at_s)
            + (at_ns / 1e9,) * 3
            + (at_ns,) * 3
            + (4096, -(-size // 512), 0)
        )

    def set_mode(self, inode: int, mode: int) -> None:
        """As `os.chmod`."""
        self._modes[inode] = stat.S_IMODE(mode)

    def touch(self, inode: int, at_ns: int | None = None) -> None:
        """It was changed, now or then."""
        self._changed_ns[inode] = self.now_ns() if at_ns is None else at_ns

    def children(self, name: str) -> list[str]:
        """As `os.listdir`, sorted."""
        if not self.is_directory(name):
            raise _not_a_directory(self.real(name)) if self.exists(name) else missing(self.real(name))
        prefix = name + "/" if name else ""
        below = self.files.below(prefix)
        if not name:
            below = [one for one in below if not one.startswith("/")]
        found = {one[len(prefix) :].partition("/")[0] for one in below}
        if self.real_stat(name) is not None:
            found.update(one for one in _listdir(self.real(name)) if not self._is_hidden(prefix + one))
        return sorted(found - {""})

    # -- copies -----------------------------------------------------------------------------------------------

    def own(self, name: str) -> int:
        """The file or directory on the disk, where it is copied if need be.

        Raises:
            FileNotFoundError: there is none.
            NotSimulated: it is too large to be copied.
        """
        found = self.find(name)
        if found is not None:
            return found
        real = self.real_stat(name)
        if real is None:
            raise missing(self.real(name))
        if self.is_real(name):
            raise PermissionError(
                errno.EACCES, "Sources and installed packages are only read", self.real(name)
            )
        self._copy(name, real)
        found = self.find(name)
        assert found is not None, "copied"
        return found

    def read_real(self, name: str) -> bytes:
        """What a real file holds.

        Raises:
            NotSimulated: it is too large.
        """
        path = self.real(name)
        with _open_real(path, "rb") as file:
            data = file.read(COPY_BYTES_MAX + 1)
        if len(data) > COPY_BYTES_MAX:
            raise NotSimulated(
                f"{path} has more than {COPY_BYTES_MAX} bytes, too many for a simulated disk; let the program use a "
                "smaller one"
            )
        return data

    def reads(self, name: str, opened: Any) -> None:
        """Somebody reads a real file; `opened` is told when it is copied."""
        self._readers.setdefault(name, weakref.WeakSet()).add(opened)

    def _copy(self, name: str, real: os.stat_result) -> None:
        is_directory = stat.S_ISDIR(real.st_mode)
        if is_directory:
            self.files.provide(name + "/", b"")
        else:
            self.files.provide(name, self.read_real(name))
        self._copied.add(name)
        self._resolved.clear()
        inode = self.find(name)
        assert inode is not None, "just provided"
        for reader in self._readers.pop(name, ()):
            reader.copied(inode)
        self._modes[inode], self._changed_ns[inode] = stat.S_IMODE(real.st_mode), real.st_mtime_ns

    def _own_all(self, name: str) -> None:
        """Copy a directory and all that is in it."""
        left, count = [name], 0
        while left:
            one = left.pop()
            count += 1
            if count > COPIES_MAX:
                raise NotSimulated(
                    f"{self.real(name)} has more than {COPIES_MAX} files, too many to rename on a simulated disk; let "
                    "the program use a directory of its own"
                )
            if self.is_directory(one):
                left += [f"{one}/{child}" for child in self.children(one)]
            self.own(one)

    # -- changes of names -------------------------------------------------------------------------------------

    def check_parent(self, name: str) -> None:
        """Refuse to make something in a directory that is not there."""
        if not self.is_directory(posixpath.dirname(name)):
            raise self.absent(name)
        if len(os.fsencode(posixpath.basename(name))) > NAME_BYTES_MAX:
            raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG), self.real(name))

    def absent(self, name: str) -> OSError:
        """Why there is nothing of that name."""
        parent = posixpath.dirname(name)
        while parent not in ("", "/") and not self.exists(parent):
            parent = posixpath.dirname(parent)
        return missing(self.real(name)) if self.is_directory(parent) else _not_a_directory(self.real(name))

    def create(self, name: str, mode: int) -> int:
        """An empty file."""
        self.check_parent(name)
        inode = self.files.create(name)
        self.set_mode(inode, mode)
        self.touch(inode)
        return inode

    def make_directory(self, name: str, mode: int) -> None:
        """As `os.mkdir`."""
        if self.exists(name):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), self.real(name))
        self.check_parent(name)
        inode = self.files.create(name + "/")
        self.set_mode(inode, mode)
        self.touch(inode)

    def remove(self, name: str) -> None:
        """As `os.unlink`."""
        if self.find(name) is None and stat.S_ISLNK(self.link_stat(name).st_mode):
            self.files.provide(name, b"")
            self._copied.add(name)
            self._resolved.clear()
        if self.is_directory(name):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), self.real(name))
        self._drop(name, self.own(name))

    def remove_directory(self, name: str) -> None:
        """As `os.rmdir`."""
        if self.children(name):
            raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY), self.real(name))
        self._drop(name + "/", self.own(name))

    def _drop(self, name: str, inode: int) -> None:
        self.files.remove(name)
        if not self.files.links(inode):
            self._modes.pop(inode, None)
            self._changed_ns.pop(inode, None)
            self._targets.pop(inode, None)

    def rename(self, old: str, new: str) -> None:
        """As `os.replace`."""
        if not self.exists(old):
            raise missing(self.real(old))
        self.check_parent(new)
        if old == new:
            return
        if not self.is_directory(old):
            if self.is_directory(new):
                raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), self.real(new))
            self.own(old)
            if self.exists(new):
                self.own(new)
            self.files.rename(old, new)
            return
        if new.startswith(old + "/"):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), self.real(old))
        if self.exists(new):
            if not self.is_directory(new):
                raise _not_a_directory(self.real(new))
            self.remove_directory(new)
        self._own_all(old)
        self.files.move(old + "/", new + "/")

    def make_link(self, target: str, name: str) -> None:
        """As `os.symlink`."""
        if self.exists(name):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), target, None, self.real(name))
        inode = self.create(name, 0o777)
        self._targets[inode] = target

    def link(self, name: str, new: str) -> None:
        """As `os.link`."""
        if self.exists(new):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), self.real(new))
        self.check_parent(new)
        self.own(name)
        self.files.link(name, new)


def _is_real(path: str) -> bool:
    if path.startswith(MEMORY):
        return False
    return path.startswith(REAL) or any(one in path for one in INSTALLED)


def missing(path: str) -> FileNotFoundError:
    """There is no such file."""
    return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _not_a_directory(path: str) -> NotADirectoryError:
    return NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
