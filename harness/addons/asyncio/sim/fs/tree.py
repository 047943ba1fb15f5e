"""The directory tree of a simulated host: its own disk as a copy-on-write overlay of the real one.

Rules of this module
    1. A program sees the real files until it writes, renames or removes one. That file is then copied to the host's
       disk ("copied up", as overlayfs says), which hides the real one. The real file never changes.
    2. Installed packages, ``/dev``, ``/proc`` and ``/sys`` are "always real": they are never copied.
    3. The disk is a flat table of names. The name of a file below the initial working directory is its relative path
       (``data/log``), and that of any other file is its absolute path. Tests (through `host.files`) and disk faults use
       these names, and so does every parameter called `name` here.
    4. A directory is an empty file whose name ends with a slash.
    5. A symbolic link is an empty file whose target the tree stores. Real links are followed too.
"""

from __future__ import annotations

import errno
import os
import posixpath
import stat
import weakref
from collections.abc import Callable
from typing import Any

from splitbrain.harness.addons.asyncio.sim.fs.locks import Locks
from splitbrain.harness.sim.disk import SimFiles
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

# The originals: these are patched during a simulation.
_stat, _lstat, _listdir, _getcwd = os.stat, os.lstat, os.listdir, os.getcwd
_open_real, _readlink = open, os.readlink

ALWAYS_REAL = ("/dev/", "/proc/", "/sys/")  # paths that always mean the real file
SHARED_MEMORY = "/dev/shm/"  # noqa: S108 - an exception to `ALWAYS_REAL`: it holds ordinary files
INSTALLED = ("/site-packages/", "/dist-packages/", posixpath.dirname(os.__file__) + "/")
COPY_BYTES_MAX = 256 * 1024 * 1024  # the largest real file that a program may read
COPIES_MAX = 10_000  # the most files that the rename of a directory may copy
NAME_BYTES_MAX = 255
RESOLVED_MAX = 10_000  # the size of the cache of resolved paths
LINKS_MAX = 40  # symbolic links in one lookup, as on Linux
FILE_MODE, DIRECTORY_MODE = 0o644, 0o755


class Tree:
    """The files that one host sees.

    Attributes:
        files: the host's simulated disk.
        home: the initial working directory of its programs.
        sqlite_state: the locks and shared memory of each SQLite database, by name.
    """

    def __init__(self, files: SimFiles, now_ns: Callable[[], int]) -> None:
        self.files = files
        self.home = _getcwd()
        self.sqlite_state: dict[str, Any] = {}
        self.locks = Locks()
        self.now_ns = now_ns
        # By name: the open files that still read the real file, because it has not been copied.
        self._readers: dict[str, weakref.WeakSet[Any]] = {}
        self._resolved: dict[str, str] = {}  # the cache of `_resolve_links`
        self._copied: set[str] = set()  # the real files that the disk has or had a copy of
        # By inode: permissions, modification times, and the targets of symbolic links.
        self._modes: dict[int, int] = {}
        self._modified_ns: dict[int, int] = {}
        self._link_targets: dict[int, str] = {}

    # -- names ------------------------------------------------------------------------------------------------

    def name(self, path: Any, base: str, *, follows: bool = True) -> str:
        """Convert a path, relative to the directory `base`, to its name on the disk. The name of `home` is empty.

        `follows` is whether to follow a symbolic link in the last component.
        """
        absolute = posixpath.normpath(posixpath.join(base, os.fsdecode(path)))
        if not _is_always_real(absolute):
            parent, last = posixpath.split(absolute)
            absolute = (
                self._resolve_links(absolute)
                if follows
                else posixpath.join(self._resolve_links(parent), last)
            )
        return self._name_of(absolute)

    def _resolve_links(self, path: str, links_max: int = LINKS_MAX) -> str:
        """Resolve symbolic links, so that each file has one name."""
        # The cache is not used while there are simulated links, because a kill can undo such a link.
        resolved = None if self._link_targets else self._resolved.get(path)
        if resolved is None:
            parent, last = posixpath.split(path)
            if parent == path:  # the root
                return path
            # Resolve the parent first. The last component may then be a simulated link, or else a real one.
            resolved = posixpath.join(self._resolve_links(parent, links_max), last)
            target = self.target(self._name_of(resolved))
            if target is not None:
                if not links_max:
                    raise os_error(errno.ELOOP, path)
                target_path = posixpath.normpath(posixpath.join(posixpath.dirname(resolved), target))
                return self._resolve_links(target_path, links_max - 1)
            if not self._is_hidden(self._name_of(resolved)):
                try:
                    # `_stat` raises if the link dangles; such a link is left unresolved.
                    if stat.S_ISLNK(_lstat(resolved).st_mode) and _stat(resolved):
                        real_target = posixpath.join(posixpath.dirname(resolved), _readlink(resolved))
                        resolved = self._resolve_links(posixpath.normpath(real_target))
                except OSError:
                    pass
            if len(self._resolved) >= RESOLVED_MAX:
                self._resolved.clear()
            if not self._link_targets:
                self._resolved[path] = resolved
        return resolved

    def target(self, name: str) -> str | None:
        """Return the target of a simulated symbolic link, or None if the name is not one."""
        inode = self.files.find(name) if self._link_targets else None
        return None if inode is None else self._link_targets.get(inode)

    def _name_of(self, path: str) -> str:
        """Convert an absolute path to a name."""
        if path == self.home:
            return ""
        return path[len(self.home) + 1 :] if path.startswith(self.home + "/") else path

    def absolute_path(self, name: str) -> str:
        """Return the absolute path of a name."""
        return posixpath.join(self.home, name)

    def is_always_real(self, name: str) -> bool:
        """Whether the name always means the real file."""
        return _is_always_real(self.absolute_path(name))

    def _is_hidden(self, name: str) -> bool:
        """Whether the real file is out of sight, because it or a parent directory was copied, moved or removed."""
        while name and name != "/":
            if name in self._copied:
                return True
            name = posixpath.dirname(name)
        return False

    def find(self, name: str) -> int | None:
        """Return the inode of a file or directory on the simulated disk."""
        inode = self.files.find(name)
        return inode if inode is not None else self.files.find(name + "/")

    def real_stat(self, name: str) -> os.stat_result | None:
        """Return the status of the real file, if the program still sees it."""
        if self._is_hidden(name):
            return None
        try:
            return _stat(self.absolute_path(name))
        except OSError:
            return None

    def is_directory(self, name: str) -> bool:
        """Whether the name is a simulated or a visible real directory."""
        if self.files.find(name) is not None:
            return False
        if self.files.find(name + "/") is not None:
            return True
        status = self.real_stat(name)
        return status is not None and stat.S_ISDIR(status.st_mode)

    def exists(self, name: str) -> bool:
        """Whether the name is a simulated or a visible real file or directory."""
        return self.find(name) is not None or self.real_stat(name) is not None

    def stat(self, name: str) -> os.stat_result:
        """Simulate `os.stat`."""
        inode = self.files.find(name)
        if inode is not None:
            return self.stat_inode(inode)
        inode = self.files.find(name + "/")
        if inode is not None:
            return self.stat_inode(inode, is_directory=True)
        if self._is_hidden(name):
            raise os_error(errno.ENOENT, self.absolute_path(name))
        return _stat(self.absolute_path(name))

    def link_stat(self, name: str) -> os.stat_result:
        """Simulate `os.lstat`."""
        if self.find(name) is None and not self._is_hidden(name):
            return _lstat(self.absolute_path(name))
        return self.stat(name)

    def stat_inode(self, inode: int, *, is_directory: bool = False) -> os.stat_result:
        """Simulate `os.fstat`."""
        kind, mode = (stat.S_IFDIR, DIRECTORY_MODE) if is_directory else (stat.S_IFREG, FILE_MODE)
        size = len(self.files.content(inode))
        if inode in self._link_targets:
            kind, mode, size = stat.S_IFLNK, 0o777, len(os.fsencode(self._link_targets[inode]))
        modified_ns = self._modified_ns.get(inode, 0)
        modified_s = modified_ns // 10**9
        mode = kind | self._modes.get(inode, mode)
        links = 2 if is_directory else self.files.links(inode)
        device = 1
        return os.stat_result(
            (mode, inode, device, links, os.getuid(), os.getgid(), size)
            + (modified_s,) * 3  # the times of access, modification and change, in whole seconds
            + (modified_ns / 1e9,) * 3  # the same as floats
            + (modified_ns,) * 3  # the same in nanoseconds
            + (4096, -(-size // 512), 0)  # st_blksize, st_blocks (rounded up) and st_rdev
        )

    def set_mode(self, inode: int, mode: int) -> None:
        """Simulate `os.chmod`."""
        self._modes[inode] = stat.S_IMODE(mode)

    def touch(self, inode: int, at_ns: int | None = None) -> None:
        """Set the time of modification, by default to now."""
        self._modified_ns[inode] = self.now_ns() if at_ns is None else at_ns

    def children(self, name: str) -> list[str]:
        """Simulate `os.listdir`, in sorted order."""
        if not self.is_directory(name):
            raise os_error(errno.ENOTDIR if self.exists(name) else errno.ENOENT, self.absolute_path(name))
        prefix = name + "/" if name else ""
        descendants = self.files.names_with_prefix(prefix)
        if not name:  # the empty prefix also matches absolute names, which are outside `home`
            descendants = [child for child in descendants if not child.startswith("/")]
        entries = {child[len(prefix) :].partition("/")[0] for child in descendants}
        if self.real_stat(name) is not None:
            entries.update(
                child for child in _listdir(self.absolute_path(name)) if not self._is_hidden(prefix + child)
            )
        return sorted(entries - {""})  # the empty entry comes from the directory's own name

    # -- copies -----------------------------------------------------------------------------------------------

    def copy_up(self, name: str) -> int:
        """Return the inode of a name, copying the real file to the simulated disk if necessary."""
        inode = self.find(name)
        if inode is not None:
            return inode
        status = self.real_stat(name)
        if status is None:
            raise os_error(errno.ENOENT, self.absolute_path(name))
        if self.is_always_real(name):
            raise PermissionError(
                errno.EACCES, "Sources and installed packages are read-only", self.absolute_path(name)
            )
        self._copy(name, status)
        inode = self.find(name)
        assert inode is not None, "copied"
        return inode

    def read_real(self, name: str) -> bytes:
        """Read a real file; raise `NotSimulated` if it is too large."""
        path = self.absolute_path(name)
        with _open_real(path, "rb") as file:
            data = file.read(COPY_BYTES_MAX + 1)
        if len(data) > COPY_BYTES_MAX:
            raise NotSimulated(
                f"{path} has more than {COPY_BYTES_MAX} bytes, too many for a simulated disk; let the program use a "
                "smaller one"
            )
        return data

    def add_reader(self, name: str, opened: Any) -> None:
        """Register an open file that reads the real file, so that it switches to the copy once there is one."""
        self._readers.setdefault(name, weakref.WeakSet()).add(opened)

    def _copy(self, name: str, status: os.stat_result) -> None:
        """Copy one real file, or a directory without its contents, to the simulated disk."""
        is_directory = stat.S_ISDIR(status.st_mode)
        if is_directory:
            self.files.add_durable_file(name + "/", b"")
        else:
            self.files.add_durable_file(name, self.read_real(name))
        self._copied.add(name)
        self._resolved.clear()
        inode = self.find(name)
        assert inode is not None, "just provided"
        for reader in self._readers.pop(name, ()):
            reader.switch_to_copy(inode)
        self._modes[inode], self._modified_ns[inode] = stat.S_IMODE(status.st_mode), status.st_mtime_ns

    def _copy_up_tree(self, name: str) -> None:
        """Copy a directory and its contents."""
        pending, count = [name], 0
        while pending:
            current = pending.pop()
            count += 1
            if count > COPIES_MAX:
                raise NotSimulated(
                    f"{self.absolute_path(name)} has more than {COPIES_MAX} files, too many to rename on a simulated "
                    "disk; let the program use a directory of its own"
                )
            if self.is_directory(current):
                pending += [f"{current}/{child}" for child in self.children(current)]
            self.copy_up(current)

    # -- changes of names -------------------------------------------------------------------------------------

    def check_parent(self, name: str) -> None:
        """Raise `OSError` unless a file of that name can be created."""
        if not self.is_directory(posixpath.dirname(name)):
            raise self.not_found_error(name)
        if len(os.fsencode(posixpath.basename(name))) > NAME_BYTES_MAX:
            raise os_error(errno.ENAMETOOLONG, self.absolute_path(name))

    def not_found_error(self, name: str) -> OSError:
        """Return the error for a name that does not exist."""
        parent = posixpath.dirname(name)
        while parent not in ("", "/") and not self.exists(parent):
            parent = posixpath.dirname(parent)
        return os_error(
            errno.ENOENT if self.is_directory(parent) else errno.ENOTDIR, self.absolute_path(name)
        )

    def create(self, name: str, mode: int) -> int:
        """Create an empty file, and return its inode."""
        self.check_parent(name)
        inode = self.files.create(name)
        self.set_mode(inode, mode)
        self.touch(inode)
        return inode

    def make_directory(self, name: str, mode: int) -> None:
        """Simulate `os.mkdir`."""
        if self.exists(name):
            raise os_error(errno.EEXIST, self.absolute_path(name))
        self.check_parent(name)
        inode = self.files.create(name + "/")
        self.set_mode(inode, mode)
        self.touch(inode)

    def remove(self, name: str) -> None:
        """Simulate `os.unlink`."""
        if self.find(name) is None and stat.S_ISLNK(self.link_stat(name).st_mode):
            # A real symbolic link: put an empty file in its place, so that the link is removed and not its target.
            self.files.add_durable_file(name, b"")
            self._copied.add(name)
            self._resolved.clear()
        if self.is_directory(name):
            raise os_error(errno.EISDIR, self.absolute_path(name))
        self._drop(name, self.copy_up(name))

    def remove_directory(self, name: str) -> None:
        """Simulate `os.rmdir`."""
        if self.children(name):
            raise os_error(errno.ENOTEMPTY, self.absolute_path(name))
        self._drop(name + "/", self.copy_up(name))

    def _drop(self, name: str, inode: int) -> None:
        """Remove a name, and forget the metadata of its inode if that was the last name."""
        self.files.remove(name)
        if not self.files.links(inode):
            self._modes.pop(inode, None)
            self._modified_ns.pop(inode, None)
            self._link_targets.pop(inode, None)

    def rename(self, old: str, new: str) -> None:
        """Simulate `os.replace`."""
        if not self.exists(old):
            raise os_error(errno.ENOENT, self.absolute_path(old))
        self.check_parent(new)
        if old == new:
            return
        if not self.is_directory(old):
            if self.is_directory(new):
                raise os_error(errno.EISDIR, self.absolute_path(new))
            self.copy_up(old)
            if self.exists(new):
                self.copy_up(new)  # hides the real file that is replaced
            self.files.rename(old, new)
            return
        if new.startswith(old + "/"):
            raise os_error(errno.EINVAL, self.absolute_path(old))
        if self.exists(new):
            if not self.is_directory(new):
                raise os_error(errno.ENOTDIR, self.absolute_path(new))
            self.remove_directory(new)
        self._copy_up_tree(old)
        self.files.move(old + "/", new + "/")

    def make_link(self, target: str, name: str) -> None:
        """Simulate `os.symlink`."""
        if self.exists(name):
            raise os_error(errno.EEXIST, target, None, self.absolute_path(name))
        inode = self.create(name, 0o777)
        self._link_targets[inode] = target

    def link(self, name: str, new: str) -> None:
        """Simulate `os.link`."""
        if self.exists(new):
            raise os_error(errno.EEXIST, self.absolute_path(new))
        self.check_parent(new)
        self.copy_up(name)
        self.files.link(name, new)


def _is_always_real(path: str) -> bool:
    if path.startswith(SHARED_MEMORY):
        return False
    return path.startswith(ALWAYS_REAL) or any(part in path for part in INSTALLED)
