"""SQLite on the disk of a simulated host.

Theory of operation
    SQLite does all I/O through a VFS, a table of C functions (https://sqlite.org/vfs.html). Each simulated process that
    connects gets its own VFS, made of the Python functions below by `ctypes`. So unsynced writes can be lost, journals
    are rolled back after a kill, and SQLite's clock and random numbers are the host's.

    A callback finds its process through the VFS, and not by asking which process is running, because Python may close
    the connection of a killed process at any time. A process is represented by its `Files`, the table of descriptors.
    Behind that, `files.tree` is the host's directory tree, and `files.tree.files` is its disk.

Rules of this module
    1. Locks belong to the host, and end with the process that holds them.
    2. No exception passes through C; it becomes an I/O error.
    3. When Python exits it frees the callbacks, and may close connections after that. So `_disable_callbacks` first
       replaces them by a function of the SQLite library that only returns an error.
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

from splitbrain.harness.addons.asyncio.sim.fs.open_files import Files, OpenFile
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

# Constants of sqlite3.h. Result codes:
OK, BUSY, IOERR, CANTOPEN, NOTFOUND = 0, 5, 10, 14, 12
SHORT_READ, DELETE_NOENT, FULL = IOERR | 2 << 8, IOERR | 23 << 8, 13
# Flags of xOpen. The first sync of a new journal or WAL file also makes its name durable, as in SQLite's own VFS.
READWRITE, CREATE, DELETE_ON_CLOSE, EXCLUSIVE = 2, 4, 8, 16
JOURNALS = 0x800 | 0x4000 | 0x80000  # MAIN_JOURNAL, SUPER_JOURNAL and WAL
NO_LOCK, SHARED_LOCK, RESERVED_LOCK, PENDING_LOCK, EXCLUSIVE_LOCK = 0, 1, 2, 3, 4  # levels of xLock
SHM_UNLOCK, SHM_SHARED = 1, 4  # flags of xShmLock
ACCESS_EXISTS, ACCESS_READWRITE = 0, 1  # questions of xAccess
POWERSAFE_OVERWRITE, SECTOR_BYTES, PATH_BYTES = 0x1000, 4096, 1024
UNIX_EPOCH_MS = 210_866_760_000_000  # 1970 as a Julian day number, in milliseconds

_numbers = itertools.count(1)  # for open files, temporary names and VFS names
_at_exit = atexit.register  # the original: during a run, it registers with the simulated process


class _CFile(Structure):
    """C's `sqlite3_file`, extended by the file's key in `_Registry.files`."""

    _fields_ = (("methods", c_void_p), ("number", c_int64))


class _SharedState:
    """The state that all connections to one database share."""

    def __init__(self) -> None:
        self.holders: dict[_SqliteFile, int] = {}  # the lock level of each connection
        self.regions: list[Any] = []  # the buffers of shared memory
        self.users: dict[_SqliteFile, None] = {}  # the connections that have mapped them
        # For each lock of the shared memory (a "slot"): its holders, and whether each holds it exclusively.
        self.slots: dict[int, dict[_SqliteFile, bool]] = {}

    def alive(self, holders: Any) -> list[_SqliteFile]:
        """Return the holders whose process is alive."""
        return [holder for holder in holders if holder.opened.files.process.alive]


class _SqliteFile:
    """One file that SQLite has opened: a database, a journal or a write-ahead log."""

    def __init__(self, opened: OpenFile, shared: _SharedState, flags: int, *, is_new: bool) -> None:
        self.opened = opened
        self.shared = shared
        self.flags = flags
        self.regions: list[Any] = []  # keeps the memory that C has mapped alive, even if `shared` replaces it
        self.syncs_names = is_new and bool(flags & JOURNALS)  # whether its next sync also syncs its directory


class _Registry:
    """The VFS of each process, and the files that are open through them."""

    files: dict[int, _SqliteFile] = {}  # noqa: RUF012 - global, like the library
    owners: dict[int, Any] = {}  # noqa: RUF012 - by the address of a VFS, a weak reference to its `Files`
    keep_alive: list[Any] = []  # noqa: RUF012 - never freed: C may use a VFS as long as there is a connection


def _returning_error_code(function: Callable[..., int]) -> Callable[..., int]:
    """Wrap a callback so that it returns an SQLite error code instead of raising."""

    def call(*args: Any) -> int:
        try:
            return function(*args)
        except OSError as error:
            return FULL if error.errno == errno.ENOSPC else IOERR
        except BaseException:  # noqa: BLE001 - rule 2
            return IOERR

    return call


def _sqlite_file_of(file: Any) -> _SqliteFile:
    return _Registry.files[ctypes.cast(file, POINTER(_CFile)).contents.number]


def _files_of(vfs: int) -> Files:
    """Return the open files of the process to which a VFS belongs; raise `OSError` if that is dead."""
    files = _Registry.owners[vfs]()
    if files is None or not files.process.alive:
        raise OSError("its process is gone")
    return files  # type: ignore[no-any-return]


# -- the methods of a file (`sqlite3_io_methods`); `into` is an output pointer ---------------------------------


def _close(file: Any) -> int:
    number = ctypes.cast(file, POINTER(_CFile)).contents.number
    sqlite_file = _Registry.files.pop(number)
    _unlock(sqlite_file, NO_LOCK)
    files = sqlite_file.opened.files
    sqlite_file.opened.close()
    if sqlite_file.flags & DELETE_ON_CLOSE and files.process.alive:
        files.unlink(files.tree.absolute_path(sqlite_file.opened.path))
    return OK


def _read(file: Any, into: int, count: int, offset: int) -> int:
    data = _sqlite_file_of(file).opened.read(count, offset)
    ctypes.memmove(into, data.ljust(count, b"\0"), count)
    return OK if len(data) == count else SHORT_READ


def _write(file: Any, source: int, count: int, offset: int) -> int:
    written = _sqlite_file_of(file).opened.write(ctypes.string_at(source, count), offset)
    return OK if written == count else FULL


def _truncate(file: Any, size: int) -> int:
    _sqlite_file_of(file).opened.resize(size)
    return OK


def _sync(file: Any, _flags: int) -> int:
    sqlite_file = _sqlite_file_of(file)
    sqlite_file.opened.sync()
    if sqlite_file.syncs_names and sqlite_file.opened.files.process.alive:
        sqlite_file.syncs_names = False
        sqlite_file.opened.files.tree.files.sync_names(posixpath.dirname(sqlite_file.opened.path))
    return OK


def _size(file: Any, into: Any) -> int:
    into[0] = _sqlite_file_of(file).opened.size
    return OK


def _lock(file: Any, wanted: int) -> int:
    """Raise the file's lock to the level `wanted`, by the rules of https://sqlite.org/lockingv3.html."""
    sqlite_file = _sqlite_file_of(file)
    holders = sqlite_file.shared.holders
    other_levels = [holders[other] for other in sqlite_file.shared.alive(holders) if other is not sqlite_file]
    if holders.get(sqlite_file, NO_LOCK) >= wanted:
        return OK
    if wanted == SHARED_LOCK:
        if any(other >= PENDING_LOCK for other in other_levels):
            return BUSY
    elif any(other >= RESERVED_LOCK for other in other_levels):  # there is another writer
        return BUSY
    elif wanted == EXCLUSIVE_LOCK and other_levels:  # there are still readers
        holders[sqlite_file] = PENDING_LOCK  # keeps new readers out
        return BUSY
    holders[sqlite_file] = wanted
    return OK


def _unlock_file(file: Any, wanted: int) -> int:
    _unlock(_sqlite_file_of(file), wanted)
    return OK


def _unlock(sqlite_file: _SqliteFile, wanted: int) -> None:
    """Lower the file's lock to the level `wanted`."""
    if wanted != NO_LOCK:
        sqlite_file.shared.holders[sqlite_file] = min(
            wanted, sqlite_file.shared.holders.get(sqlite_file, NO_LOCK)
        )
    else:
        sqlite_file.shared.holders.pop(sqlite_file, None)


def _is_reserved(file: Any, into: Any) -> int:
    shared = _sqlite_file_of(file).shared
    into[0] = any(shared.holders[holder] >= RESERVED_LOCK for holder in shared.alive(shared.holders))
    return OK


# -- shared memory for write-ahead logs ------------------------------------------------------------------------


def _map_shared_memory(file: Any, region: int, size: int, extend: int, into: Any) -> int:
    """Implement xShmMap. The memory starts empty again once none of its users is alive."""
    sqlite_file = _sqlite_file_of(file)
    shared = sqlite_file.shared
    if not shared.alive(shared.users):
        shared.regions, shared.users, shared.slots = [], {}, {}
    shared.users[sqlite_file] = None
    sqlite_file.regions = shared.regions
    while len(shared.regions) <= region:
        if not extend:
            into[0] = None
            return OK
        shared.regions.append(ctypes.create_string_buffer(size))
    into[0] = ctypes.addressof(shared.regions[region])
    return OK


def _lock_slots(file: Any, first: int, count: int, flags: int) -> int:
    """Implement xShmLock: take or release `count` locks of the shared memory, starting with number `first`."""
    sqlite_file = _sqlite_file_of(file)
    slots = [sqlite_file.shared.slots.setdefault(slot, {}) for slot in range(first, first + count)]
    if flags & SHM_UNLOCK:
        for slot in slots:
            slot.pop(sqlite_file, None)
        return OK
    exclusive = not flags & SHM_SHARED
    for slot in slots:
        others = [holder for holder in sqlite_file.shared.alive(slot) if holder is not sqlite_file]
        is_held_exclusively = any(slot[holder] for holder in others)
        if is_held_exclusively or (exclusive and others):
            return BUSY
    for slot in slots:
        slot[sqlite_file] = exclusive
    return OK


def _barrier(_file: Any) -> None:
    """Do nothing: one thread runs at a time."""


def _unmap_shared_memory(file: Any, _delete: int) -> int:
    sqlite_file = _sqlite_file_of(file)
    sqlite_file.shared.users.pop(sqlite_file, None)
    for slot in sqlite_file.shared.slots.values():
        slot.pop(sqlite_file, None)
    return OK


# -- the VFS ---------------------------------------------------------------------------------------------------


def _open(vfs: int, name: bytes | None, file: Any, flags: int, flags_out: Any) -> int:
    c_file = ctypes.cast(file, POINTER(_CFile)).contents
    c_file.methods = None  # until it is open, there is nothing to close
    files = _files_of(vfs)
    # Without a name SQLite wants a temporary file; "etilqs" is the prefix that it uses itself.
    path = os.fsdecode(name) if name else f"/tmp/etilqs_{next(_numbers)}"  # noqa: S108 - on a simulated disk
    is_new = not files.tree.exists(files.tree.name(path, files.cwd))
    os_flags = os.O_RDWR if flags & READWRITE else os.O_RDONLY
    os_flags |= (os.O_CREAT if flags & CREATE else 0) | (os.O_EXCL if flags & EXCLUSIVE else 0)
    try:
        fd = files.open(path, os_flags, 0o644)
    except OSError:
        return CANTOPEN
    if not files.knows(fd):  # a real descriptor: the path is a device or belongs to an installed package
        os.close(fd)
        return CANTOPEN
    opened = files.detach(fd)
    shared = files.tree.sqlite_state.setdefault(opened.path, _SharedState())
    c_file.number = next(_numbers)
    _Registry.files[c_file.number] = _SqliteFile(opened, shared, flags, is_new=is_new)
    c_file.methods = ctypes.addressof(_methods())
    if flags_out:
        flags_out[0] = flags
    return OK


def _delete(vfs: int, name: bytes, syncs_directory: int) -> int:
    files = _files_of(vfs)
    try:
        files.unlink(os.fsdecode(name))
    except FileNotFoundError:
        return DELETE_NOENT
    if syncs_directory:
        files.tree.files.sync_names(posixpath.dirname(files.tree.name(name, files.cwd)))
    return OK


def _access(vfs: int, name: bytes, flags: int, into: Any) -> int:
    """Implement xAccess. `flags` asks whether the file exists, is writable or is readable.

    As in SQLite's own VFS, an empty file counts as not existing.
    """
    files = _files_of(vfs)
    path = os.fsdecode(name)
    into[0] = files.access(path, os.W_OK if flags == ACCESS_READWRITE else 0) and (
        flags != ACCESS_EXISTS or files.stat(path).st_size > 0
    )
    return OK


def _full_path(vfs: int, name: bytes, size: int, into: int) -> int:
    path = os.fsencode(posixpath.normpath(posixpath.join(_files_of(vfs).cwd, os.fsdecode(name)))) + b"\0"
    if len(path) > size:
        return CANTOPEN
    ctypes.memmove(into, path, len(path))
    return OK


def _randomness(_vfs: int, size: int, into: int) -> int:
    ctypes.memmove(into, random.randbytes(size), size)  # patched: from the host's stream
    return size


def _sleep(_vfs: int, us: int) -> int:
    with contextlib.suppress(NotSimulated):  # raised if the sleep would block the event loop
        time.sleep(us / 1e6)
    return us


def _now_days(vfs: int, into: Any) -> int:
    into[0] = (UNIX_EPOCH_MS + _files_of(vfs).tree.now_ns() / 1e6) / 86_400_000
    return OK


def _now_ms(vfs: int, into: Any) -> int:
    into[0] = UNIX_EPOCH_MS + _files_of(vfs).tree.now_ns() // 10**6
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


# The callbacks in the order of their C structs, each as (function, result type, argument types...). The three lambdas
# are xFileControl, xSectorSize and xDeviceCharacteristics. The four `None` are the functions that load extensions.
# In the structs below, the function pointers are the fields f0, f1 and so on; f0 of a VFS is xOpen.
_I, _P, _L = c_int, c_void_p, c_int64  # int, pointer and long
_FILE_METHODS = (
    (_close, _I, _P), (_read, _I, _P, _P, _I, _L), (_write, _I, _P, _P, _I, _L), (_truncate, _I, _P, _L),
    (_sync, _I, _P, _I), (_size, _I, _P, POINTER(_L)), (_lock, _I, _P, _I), (_unlock_file, _I, _P, _I),
    (_is_reserved, _I, _P, POINTER(_I)), (lambda *_: NOTFOUND, _I, _P, _I, _P), (lambda *_: SECTOR_BYTES, _I, _P),
    (lambda *_: POWERSAFE_OVERWRITE, _I, _P), (_map_shared_memory, _I, _P, _I, _I, _I, POINTER(_P)),
    (_lock_slots, _I, _P, _I, _I, _I), (_barrier, None, _P), (_unmap_shared_memory, _I, _P, _I),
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
            callback, result_type, *argument_types = entry
            function = CFUNCTYPE(result_type, *argument_types)(
                callback if result_type is None else _returning_error_code(callback)
            )
            _Registry.keep_alive.append(function)
            pointers.append(ctypes.cast(function, c_void_p))
        else:
            pointers.append(None)
    return pointers


def _methods() -> _IoMethods:
    if "methods" not in _singletons:
        _singletons["methods"] = _IoMethods(2, *_c_callbacks(_FILE_METHODS))  # version 2 has shared memory
    return _singletons["methods"]  # type: ignore[no-any-return]


def vfs_of(files: Files) -> str:
    """Return the name of the process's VFS, registering it on first use."""
    if files.sqlite is None:
        if "vfs" not in _singletons:
            _singletons["vfs"] = _c_callbacks(_VFS_METHODS)
            _at_exit(_disable_callbacks)
        name = f"splitbrain{next(_numbers)}"
        vfs = _Vfs(2, ctypes.sizeof(_CFile), PATH_BYTES, None, name.encode(), None, *_singletons["vfs"])
        _Registry.keep_alive.append(vfs)
        _Registry.owners[ctypes.addressof(vfs)] = weakref.ref(files)
        register = _required_function("sqlite3_vfs_register", c_int, c_void_p, c_int)
        randomness = _required_function("sqlite3_randomness", None, c_int, c_void_p)
        default = _required_function("sqlite3_vfs_find", c_void_p, c_char_p)(None)
        # The library seeds its generator from the default VFS, so make this one the default while it reseeds.
        register(ctypes.addressof(vfs), 1)  # 1: as the default
        randomness(0, None)  # discards the generator's state
        randomness(1, ctypes.create_string_buffer(1))  # drawing a byte seeds it again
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
        ctypes.cast(file, POINTER(_CFile)).contents.methods = None
        NotSimulated(  # not raised, since it cannot pass through C; creating it reports it to the world
            "sqlite3.Connection, called as a class, would write to the real disk; use sqlite3.connect, which takes a "
            "class of your own as `factory`"
        )
        return CANTOPEN

    guarded_callback = signature(open_guarded)
    vfs.common.f0, vfs.common.name = ctypes.cast(guarded_callback, c_void_p).value, b"splitbrain-guard"
    _singletons["guard"] = vfs, guarded_callback, open_real
    register(ctypes.addressof(vfs), 1)


def _disable_callbacks() -> None:
    """Replace all callbacks by a C function, before Python frees them."""
    # It takes no arguments and returns 1, which is SQLITE_ERROR.
    failing = ctypes.cast(_find_function("sqlite3_threadsafe", c_int), c_void_p)
    tables = [
        obj for obj in (*_Registry.keep_alive, _singletons.get("methods")) if isinstance(obj, Structure)
    ]
    for table in tables:
        functions = _VFS_METHODS if isinstance(table, _Vfs) else _FILE_METHODS
        for name in (f"f{index}" for index in range(len(functions))):
            if getattr(table, name) is not None:
                setattr(table, name, failing)
    if "guard" in _singletons:
        vfs, _, open_real = _singletons["guard"]
        vfs.common.f0 = ctypes.cast(open_real, c_void_p)
    for obj in (_Registry.keep_alive, _Registry.files, _singletons):  # C still uses their contents
        cpython.leak(obj)


def connect(files: Files, real: Callable[..., Any], database: Any, *args: Any, **options: Any) -> Any:
    """Simulate `sqlite3.connect`: call the `real` one with a URI that selects the process's VFS."""
    uri_position = 6  # of `uri` among the arguments
    is_uri = args[uri_position] if len(args) > uri_position else options.pop("uri", False)
    uri = os.fsdecode(database)
    if not (is_uri and uri.startswith("file:")):
        uri = "file:" + urllib.parse.quote(uri)
    if "vfs=" not in uri:
        uri += f"{'&' if '?' in uri else '?'}vfs={vfs_of(files)}"
    if len(args) > uri_position:
        return real(uri, *args[:uri_position], True, *args[uri_position + 1 :], **options)
    return real(uri, *args, uri=True, **options)
