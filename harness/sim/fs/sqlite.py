"""SQLite on the disk of a simulated host.

Theory of operation
    SQLite does all I/O through a VFS, a table of C functions (https://sqlite.org/vfs.html). Each process that connects
    gets its own VFS, made of the functions below. So unsynced writes can be lost, journals are rolled back after a
    kill, and SQLite's clock and random numbers are the host's. A VFS is tied to its process, and not to the running
    one, because Python may close the connection of a killed process at any time.

Rules of this module
    1. Locks belong to the host, and end with the process that holds them.
    2. No exception passes through C; it becomes an I/O error.
    3. When Python exits it frees the callbacks, and may close connections after that. So `_disable_callbacks` first
       replaces them by a function of the library that only returns an error.
    4. A connection that bypasses `sqlite3.connect` gets the default VFS, which would write to the real disk.
       `guard_default_vfs` makes that fail for simulated programs.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import errno
import itertools
import os
import posixpath
import random
import time
import urllib.parse
import weakref
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, Structure, c_char_p, c_double, c_int, c_int64, c_void_p
from typing import Any

from splitbrain.harness.sim.fs.open_files import Files, OpenFile
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

# Constants of sqlite3.h. Result codes:
OK, BUSY, IOERR, CANTOPEN, NOTFOUND = 0, 5, 10, 14, 12
SHORT_READ, DELETE_NOENT, FULL = IOERR | 2 << 8, IOERR | 23 << 8, 13
# Flags of xOpen. The first sync of a new journal or WAL file also makes its name durable, as in SQLite's own VFS.
READWRITE, CREATE, DELETE_ON_CLOSE, EXCLUSIVE = 2, 4, 8, 16
JOURNALS = 0x800 | 0x4000 | 0x80000
SHARED_LOCK, RESERVED_LOCK, PENDING_LOCK, EXCLUSIVE_LOCK = 1, 2, 3, 4  # levels of xLock
UNLOCK, SHARED = 1, 4  # flags of xShmLock
POWERSAFE_OVERWRITE, SECTOR_BYTES, PATH_BYTES = 0x1000, 4096, 1024
UNIX_EPOCH_MS = 210_866_760_000_000  # 1970 as a Julian day number, in milliseconds

_numbers = itertools.count(1)  # for open files, temporary names and VFS names
_at_exit = atexit.register  # the original: during a run, it registers with the simulated process


class _File(Structure):
    """C's `sqlite3_file`, extended by the file's key in `_Registry.files`."""

    _fields_ = (("methods", c_void_p), ("number", c_int64))


class _Shared:
    """The state that all connections to one database share."""

    def __init__(self) -> None:
        self.holders: dict[Database, int] = {}  # the lock level of each connection
        self.regions: list[Any] = []  # the buffers of shared memory
        self.users: dict[Database, None] = {}  # the connections that have mapped them
        self.slots: dict[int, dict[Database, bool]] = {}  # by lock of shared memory: holder, is exclusive

    def alive(self, holders: Any) -> list[Database]:
        """Return the holders whose process is alive."""
        return [holder for holder in holders if holder.opened.files.process.alive]


class Database:
    """One file that SQLite has opened."""

    def __init__(self, opened: OpenFile, shared: _Shared, flags: int, *, is_new: bool) -> None:
        self.opened = opened
        self.shared = shared
        self.flags = flags
        self.regions: list[Any] = []  # keeps the memory that C has mapped alive, even if `shared` replaces it
        self.syncs_names = is_new and bool(flags & JOURNALS)


class _Registry:
    """The VFS of each process, and the files that are open through them."""

    files: dict[int, Database] = {}  # noqa: RUF012 - global, like the library
    owners: dict[int, Any] = {}  # noqa: RUF012 - by the address of a VFS, a weak reference to its `Files`
    kept: list[Any] = []  # noqa: RUF012 - never freed: C may use a VFS as long as there is a connection


def _catching(function: Callable[..., int]) -> Callable[..., int]:
    """Wrap a callback so that it returns an SQLite error code instead of raising."""

    def call(*args: Any) -> int:
        try:
            return function(*args)
        except OSError as error:
            return FULL if error.errno == errno.ENOSPC else IOERR
        except BaseException:  # noqa: BLE001 - rule 2
            return IOERR

    return call


def _database_of(file: Any) -> Database:
    return _Registry.files[ctypes.cast(file, POINTER(_File)).contents.number]


def _owner(vfs: int) -> Files:
    """Return the open files of the process to which a VFS belongs; raise `OSError` if that is dead."""
    files = _Registry.owners[vfs]()
    if files is None or not files.process.alive:
        raise OSError("its process is gone")
    return files  # type: ignore[no-any-return]


# -- the methods of a file (`sqlite3_io_methods`); `into` is an output pointer ---------------------------------


def _close(file: Any) -> int:
    number = ctypes.cast(file, POINTER(_File)).contents.number
    database = _Registry.files.pop(number)
    _unlock(database, 0)
    files = database.opened.files
    database.opened.close()
    if database.flags & DELETE_ON_CLOSE and files.process.alive:
        files.unlink(files.tree.real(database.opened.path))
    return OK


def _read(file: Any, into: int, count: int, offset: int) -> int:
    data = _database_of(file).opened.read(count, offset)
    ctypes.memmove(into, data.ljust(count, b"\0"), count)
    return OK if len(data) == count else SHORT_READ


def _write(file: Any, source: int, count: int, offset: int) -> int:
    written = _database_of(file).opened.write(ctypes.string_at(source, count), offset)
    return OK if written == count else FULL


def _truncate(file: Any, size: int) -> int:
    _database_of(file).opened.cut(size)
    return OK


def _sync(file: Any, _flags: int) -> int:
    database = _database_of(file)
    database.opened.sync()
    if database.syncs_names and database.opened.files.process.alive:
        database.syncs_names = False
        database.opened.files.tree.files.sync_names(posixpath.dirname(database.opened.path))
    return OK


def _size(file: Any, into: Any) -> int:
    into[0] = _database_of(file).opened.size
    return OK


def _lock(file: Any, wanted: int) -> int:
    """Raise the file's lock to the level `wanted`, by the rules of https://sqlite.org/lockingv3.html."""
    database = _database_of(file)
    holders = database.shared.holders
    others = [holders[other] for other in database.shared.alive(holders) if other is not database]
    if holders.get(database, 0) >= wanted:
        return OK
    if wanted == SHARED_LOCK:
        if any(other >= PENDING_LOCK for other in others):
            return BUSY
    elif any(other >= RESERVED_LOCK for other in others):
        return BUSY
    elif wanted == EXCLUSIVE_LOCK and others:
        holders[database] = PENDING_LOCK  # keeps new readers out
        return BUSY
    holders[database] = wanted
    return OK


def _unlock_file(file: Any, wanted: int) -> int:
    _unlock(_database_of(file), wanted)
    return OK


def _unlock(database: Database, wanted: int) -> None:
    if wanted:
        database.shared.holders[database] = min(wanted, database.shared.holders.get(database, 0))
    else:
        database.shared.holders.pop(database, None)


def _is_reserved(file: Any, into: Any) -> int:
    shared = _database_of(file).shared
    into[0] = any(shared.holders[holder] >= RESERVED_LOCK for holder in shared.alive(shared.holders))
    return OK


# -- shared memory for write-ahead logs ------------------------------------------------------------------------


def _map(file: Any, region: int, size: int, extend: int, into: Any) -> int:
    """Implement xShmMap. The memory starts empty again once none of its users is alive."""
    database = _database_of(file)
    shared = database.shared
    if not shared.alive(shared.users):
        shared.regions, shared.users, shared.slots = [], {}, {}
    shared.users[database] = None
    database.regions = shared.regions
    while len(shared.regions) <= region:
        if not extend:
            into[0] = None
            return OK
        shared.regions.append(ctypes.create_string_buffer(size))
    into[0] = ctypes.addressof(shared.regions[region])
    return OK


def _lock_slots(file: Any, first: int, count: int, flags: int) -> int:
    database = _database_of(file)
    slots = [database.shared.slots.setdefault(slot, {}) for slot in range(first, first + count)]
    if flags & UNLOCK:
        for slot in slots:
            slot.pop(database, None)
        return OK
    exclusive = not flags & SHARED
    for slot in slots:
        others = [slot[holder] for holder in database.shared.alive(slot) if holder is not database]
        if any(others) or (exclusive and others):
            return BUSY
    for slot in slots:
        slot[database] = exclusive
    return OK


def _barrier(_file: Any) -> None:
    """Do nothing: one thread runs at a time."""


def _unmap(file: Any, _delete: int) -> int:
    database = _database_of(file)
    database.shared.users.pop(database, None)
    for slot in database.shared.slots.values():
        slot.pop(database, None)
    return OK


# -- the VFS ---------------------------------------------------------------------------------------------------


def _open(vfs: int, name: bytes | None, file: Any, flags: int, flags_out: Any) -> int:
    c_file = ctypes.cast(file, POINTER(_File)).contents
    c_file.methods = None  # until it is open, there is nothing to close
    files = _owner(vfs)
    path = os.fsdecode(name) if name else f"/tmp/etilqs_{next(_numbers)}"  # noqa: S108 - on a simulated disk
    is_new = not files.tree.exists(files.tree.name(path, files.cwd))
    os_flags = os.O_RDWR if flags & READWRITE else os.O_RDONLY
    os_flags |= (os.O_CREAT if flags & CREATE else 0) | (os.O_EXCL if flags & EXCLUSIVE else 0)
    try:
        fd = files.open(path, os_flags, 0o644)
    except OSError:
        return CANTOPEN
    if not files.knows(fd):
        os.close(fd)
        return CANTOPEN
    opened = files.take(fd)
    shared = files.tree.shared.setdefault(opened.path, _Shared())
    c_file.number = next(_numbers)
    _Registry.files[c_file.number] = Database(opened, shared, flags, is_new=is_new)
    c_file.methods = ctypes.addressof(_methods())
    if flags_out:
        flags_out[0] = flags
    return OK


def _delete(vfs: int, name: bytes, syncs: int) -> int:
    files = _owner(vfs)
    try:
        files.unlink(os.fsdecode(name))
    except FileNotFoundError:
        return DELETE_NOENT
    if syncs:
        files.tree.files.sync_names(posixpath.dirname(files.tree.name(name, files.cwd)))
    return OK


def _access(vfs: int, name: bytes, flags: int, into: Any) -> int:
    """Implement xAccess. `flags` is 0 for "exists and is not empty", 1 for "writable" and 2 for "readable"."""
    files = _owner(vfs)
    path = os.fsdecode(name)
    into[0] = files.access(path, os.W_OK if flags == 1 else 0) and (
        flags != 0 or files.stat(path).st_size > 0
    )
    return OK


def _full_path(vfs: int, name: bytes, size: int, into: int) -> int:
    path = os.fsencode(posixpath.normpath(posixpath.join(_owner(vfs).cwd, os.fsdecode(name)))) + b"\0"
    if len(path) > size:
        return CANTOPEN
    ctypes.memmove(into, path, len(path))
    return OK


def _randomness(_vfs: int, size: int, into: int) -> int:
    ctypes.memmove(into, random.randbytes(size), size)  # patched: from the host's stream
    return size


def _sleep(_vfs: int, us: int) -> int:
    with contextlib.suppress(NotSimulated):
        time.sleep(us / 1e6)
    return us


def _now_days(vfs: int, into: Any) -> int:
    into[0] = (UNIX_EPOCH_MS + _owner(vfs).tree.now_ns() / 1e6) / 86_400_000
    return OK


def _now_ms(vfs: int, into: Any) -> int:
    into[0] = UNIX_EPOCH_MS + _owner(vfs).tree.now_ns() // 10**6
    return OK


def _last_error(_vfs: int, _size: int, _into: int) -> int:
    return OK


def _required_function(name: str, result: Any, *arguments: Any) -> Any:
    """Return a function of the library that `sqlite3` uses, or raise `NotSimulated`."""
    function = _find_function(name, result, *arguments)
    if function is None:
        raise NotSimulated(
            "SQLite is statically linked into this Python, and would write to the real disk; use a Python "
            "whose sqlite3 uses the shared library, such as Debian's"
        )
    return function


def _find_function(name: str, result: Any, *arguments: Any) -> Any:
    """Return a function of the library that `sqlite3` uses, or None."""
    import _sqlite3  # noqa: PLC0415 - few programs need it

    try:
        function = getattr(ctypes.PyDLL(getattr(_sqlite3, "__file__", None)), name)
    except (OSError, AttributeError):
        return None
    function.restype, function.argtypes = result, arguments
    return function


# The callbacks in the order of their C structs, each as (function, result type, argument types...).
_I, _P, _L = c_int, c_void_p, c_int64
_FILE_METHODS = (
    (_close, _I, _P), (_read, _I, _P, _P, _I, _L), (_write, _I, _P, _P, _I, _L), (_truncate, _I, _P, _L),
    (_sync, _I, _P, _I), (_size, _I, _P, POINTER(_L)), (_lock, _I, _P, _I), (_unlock_file, _I, _P, _I),
    (_is_reserved, _I, _P, POINTER(_I)), (lambda *_: NOTFOUND, _I, _P, _I, _P), (lambda *_: SECTOR_BYTES, _I, _P),
    (lambda *_: POWERSAFE_OVERWRITE, _I, _P), (_map, _I, _P, _I, _I, _I, POINTER(_P)),
    (_lock_slots, _I, _P, _I, _I, _I), (_barrier, None, _P), (_unmap, _I, _P, _I),
)  # fmt: skip
_VFS_METHODS = (
    (_open, _I, _P, c_char_p, _P, _I, POINTER(_I)), (_delete, _I, _P, c_char_p, _I),
    (_access, _I, _P, c_char_p, _I, POINTER(_I)), (_full_path, _I, _P, c_char_p, _I, _P), None, None, None, None,
    (_randomness, _I, _P, _I, _P), (_sleep, _I, _P, _I), (_now_days, _I, _P, POINTER(c_double)),
    (_last_error, _I, _P, _I, _P), (_now_ms, _I, _P, POINTER(_L)),
)  # fmt: skip


class _IoMethods(Structure):
    """C's `sqlite3_io_methods`."""

    _fields_ = (("version", c_int), *((f"f{index}", c_void_p) for index in range(len(_FILE_METHODS))))


class _Vfs(Structure):
    """C's `sqlite3_vfs`, version 2."""

    _fields_ = (
        ("version", c_int), ("file_bytes", c_int), ("path_bytes", c_int), ("next", c_void_p), ("name", c_char_p),
        ("data", c_void_p), *((f"f{index}", c_void_p) for index in range(len(_VFS_METHODS))),
    )  # fmt: skip


class _DefaultVfs(Structure):
    """The library's default VFS, which has more functions."""

    _fields_ = (("common", _Vfs), *((f"f{index}", c_void_p) for index in range(3)))


_singletons: dict[str, Any] = {}  # C objects that are created once: "methods", "vfs" and "guard"


def _c_callbacks(table: Any) -> list[Any]:
    """Wrap Python functions as C callbacks, which are kept alive for good."""
    pointers: list[Any] = []
    for entry in table:
        if entry is not None:
            function = CFUNCTYPE(*entry[1:])(entry[0] if entry[1] is None else _catching(entry[0]))
            _Registry.kept.append(function)
            pointers.append(ctypes.cast(function, c_void_p))
        else:
            pointers.append(None)
    return pointers


def _methods() -> _IoMethods:
    if "methods" not in _singletons:
        _singletons["methods"] = _IoMethods(2, *_c_callbacks(_FILE_METHODS))
    return _singletons["methods"]  # type: ignore[no-any-return]


def vfs_of(files: Files) -> str:
    """Return the name of the process's VFS, registering it on first use."""
    if files.sqlite is None:
        if "vfs" not in _singletons:
            _singletons["vfs"] = _c_callbacks(_VFS_METHODS)
            _at_exit(_disable_callbacks)
        name = f"splitbrain{next(_numbers)}"
        vfs = _Vfs(2, ctypes.sizeof(_File), PATH_BYTES, None, name.encode(), None, *_singletons["vfs"])
        _Registry.kept.append(vfs)
        _Registry.owners[ctypes.addressof(vfs)] = weakref.ref(files)
        register = _required_function("sqlite3_vfs_register", c_int, c_void_p, c_int)
        randomness = _required_function("sqlite3_randomness", None, c_int, c_void_p)
        default = _required_function("sqlite3_vfs_find", c_void_p, c_char_p)(None)
        # The library seeds its generator from the default VFS, so make this one the default while it reseeds.
        register(ctypes.addressof(vfs), 1)
        randomness(0, None)
        randomness(1, ctypes.create_string_buffer(1))
        register(default, 1)
        files.sqlite = name
    return files.sqlite


def guard_default_vfs(has_simulated_disk: Callable[[], bool]) -> None:
    """Wrap the default VFS for good, so that it opens nothing for simulated programs."""
    find = _find_function("sqlite3_vfs_find", c_void_p, c_char_p)
    register = _find_function("sqlite3_vfs_register", c_int, c_void_p, c_int)
    real = find(None) if find is not None and register is not None else None
    if "guard" in _singletons or real is None or _Vfs.from_address(real).version < 3:
        return
    vfs = _DefaultVfs.from_buffer_copy(_DefaultVfs.from_address(real))
    signature = CFUNCTYPE(_I, _P, _P, _P, _I, _P)
    open_real = signature(vfs.common.f0)

    def open_guarded(_vfs: int, name: int, file: int, flags: int, flags_out: int) -> int:
        if not has_simulated_disk():
            return int(open_real(real, name, file, flags, flags_out))
        ctypes.cast(file, POINTER(_File)).contents.methods = None
        NotSimulated(  # not raised, since it cannot pass through C; creating it reports it to the world
            "sqlite3.Connection, called as a class, would write to the real disk; use sqlite3.connect, which takes a "
            "class of your own as `factory`"
        )
        return CANTOPEN

    opens = signature(open_guarded)
    vfs.common.f0, vfs.common.name = ctypes.cast(opens, c_void_p).value, b"splitbrain-guard"
    _singletons["guard"] = vfs, opens, open_real
    register(ctypes.addressof(vfs), 1)


def _disable_callbacks() -> None:
    """Replace all callbacks by a C function, before Python frees them."""
    # It takes no arguments and returns 1, which is SQLITE_ERROR.
    failing = ctypes.cast(_find_function("sqlite3_threadsafe", c_int), c_void_p)
    tables = [obj for obj in (*_Registry.kept, _singletons.get("methods")) if isinstance(obj, Structure)]
    for table in tables:
        functions = _VFS_METHODS if isinstance(table, _Vfs) else _FILE_METHODS
        for name in (f"f{index}" for index in range(len(functions))):
            if getattr(table, name) is not None:
                setattr(table, name, failing)
    if "guard" in _singletons:
        vfs, _, open_real = _singletons["guard"]
        vfs.common.f0 = ctypes.cast(open_real, c_void_p)
    for obj in (_Registry.kept, _Registry.files, _singletons):  # C still uses their contents
        cpython.leak(obj)


def connect(files: Files, real: Callable[..., Any], database: Any, *args: Any, **options: Any) -> Any:
    """Simulate `sqlite3.connect`."""
    position = 6  # of `uri` among the arguments
    is_uri = args[position] if len(args) > position else options.pop("uri", False)
    text = os.fsdecode(database)
    if not (is_uri and text.startswith("file:")):
        text = "file:" + urllib.parse.quote(text)
    if "vfs=" not in text:
        text += f"{'&' if '?' in text else '?'}vfs={vfs_of(files)}"
    if len(args) > position:
        return real(text, *args[:position], True, *args[position + 1 :], **options)
    return real(text, *args, uri=True, **options)
