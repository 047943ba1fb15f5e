"""SQLite on the disks of simulated hosts.

Theory of operation
    `sqlite3` reads and writes through the C library's own layer for the operating system (https://sqlite.org/vfs.html).
    Each process that connects gets a layer of its own, made of the functions below, on its open files (`opened`). So
    what SQLite has not synced can be lost, journals are rolled back after a kill, and its clock and its random
    numbers are the host's.

    The layer knows its process, and not only who runs now: Python may close the connection of a killed process at any
    time, which must not touch another host's files.

Rules of this module
    1. Locks are those of the host. They end with the process that holds them.
    2. No exception passes through C: it becomes an error of the disk.
    3. When Python ends, it frees the functions below, and closes connections that are still open after that. So a
       function of the library that only reports an error takes their place before (`_let_go`).
    4. Whoever connects past `sqlite3.connect` gets the library's default layer, which would write to the real disk. For
       a simulated program it opens nothing (`guard_default_vfs`).
"""

from __future__ import annotations

import atexit
import ctypes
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

from splitbrain.harness.sim.fs.open_files import Files, Opened
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

OK, BUSY, IOERR, CANTOPEN, NOTFOUND = 0, 5, 10, 14, 12
SHORT_READ, DELETE_NOENT, FULL = IOERR | 2 << 8, IOERR | 23 << 8, 13
READWRITE, CREATE, DELETE_ON_CLOSE, EXCLUSIVE = 2, 4, 8, 16
JOURNALS = 0x800 | 0x4000 | 0x80000  # whose first sync makes their names durable, as SQLite's own layer does
SHARED_LOCK, RESERVED_LOCK, PENDING_LOCK, EXCLUSIVE_LOCK = 1, 2, 3, 4
UNLOCK, SHARED = 1, 4  # flags of the locks of shared memory
POWERSAFE_OVERWRITE, SECTOR_BYTES, PATH_BYTES = 0x1000, 4096, 1024
UNIX_EPOCH_MS = 210_866_760_000_000  # in the days of SQLite

_numbers = itertools.count(1)
_at_exit = atexit.register  # of Python: that of a program ends with its host


class _File(Structure):
    _fields_ = (("methods", c_void_p), ("number", c_int64))


class _Shared:
    """What all connections to one database share."""

    def __init__(self) -> None:
        self.holders: dict[Database, int] = {}  # and their locks
        self.regions: list[Any] = []
        self.users: dict[Database, None] = {}
        self.slots: dict[int, dict[Database, bool]] = {}  # exclusive or not

    def alive(self, holders: Any) -> list[Database]:
        """Those whose process lives."""
        return [one for one in holders if one.opened.files.process.alive]


class Database:
    """One file that SQLite has opened."""

    def __init__(self, opened: Opened, shared: _Shared, flags: int, *, is_new: bool) -> None:
        self.opened = opened
        self.shared = shared
        self.flags = flags
        self.regions: list[Any] = []  # that C looks at until it is closed, though others may have new ones
        self.syncs_names = is_new and bool(flags & JOURNALS)


class _Layer:
    """The processes' layers, and the files that are open through them."""

    files: dict[int, Database] = {}  # noqa: RUF012 - there is one library
    owners: dict[int, Any] = {}  # noqa: RUF012 - weak, by the address of the layer
    kept: list[Any] = []  # noqa: RUF012 - C may look at a layer as long as there is a connection


def _calling(function: Callable[..., int]) -> Callable[..., int]:
    def call(*args: Any) -> int:
        try:
            return function(*args)
        except OSError as error:
            return FULL if error.errno == 28 else IOERR
        except BaseException:  # noqa: BLE001 - rule 2
            return IOERR

    return call


def _of(file: Any) -> Database:
    return _Layer.files[ctypes.cast(file, POINTER(_File)).contents.number]


def _owner(layer: int) -> Files:
    found = _Layer.owners[layer]()
    if found is None or not found.process.alive:
        raise OSError("its process is gone")
    return found  # type: ignore[no-any-return]


# -- files -----------------------------------------------------------------------------------------------------


def _close(file: Any) -> int:
    number = ctypes.cast(file, POINTER(_File)).contents.number
    database = _Layer.files.pop(number)
    _unlock(database, 0)
    files = database.opened.files
    database.opened.close()
    if database.flags & DELETE_ON_CLOSE and files.process.alive:
        files.unlink(files.tree.real(database.opened.path))
    return OK


def _read(file: Any, into: int, count: int, at: int) -> int:
    data = _of(file).opened.read(count, at)
    ctypes.memmove(into, data.ljust(count, b"\0"), count)
    return OK if len(data) == count else SHORT_READ


def _write(file: Any, source: int, count: int, at: int) -> int:
    written = _of(file).opened.write(ctypes.string_at(source, count), at)
    return OK if written == count else FULL


def _truncate(file: Any, size: int) -> int:
    _of(file).opened.cut(size)
    return OK


def _sync(file: Any, _flags: int) -> int:
    database = _of(file)
    database.opened.sync()
    if database.syncs_names and database.opened.files.process.alive:
        database.syncs_names = False
        database.opened.files.tree.files.sync_names()
    return OK


def _size(file: Any, into: Any) -> int:
    into[0] = _of(file).opened.size
    return OK


def _lock(file: Any, wanted: int) -> int:
    database = _of(file)
    holders = database.shared.holders
    others = [holders[one] for one in database.shared.alive(holders) if one is not database]
    if holders.get(database, 0) >= wanted:
        return OK
    if wanted == SHARED_LOCK:
        if any(one >= PENDING_LOCK for one in others):
            return BUSY
    elif any(one >= RESERVED_LOCK for one in others):
        return BUSY
    elif wanted == EXCLUSIVE_LOCK and others:
        holders[database] = PENDING_LOCK  # no new reader comes
        return BUSY
    holders[database] = wanted
    return OK


def _unlock_file(file: Any, wanted: int) -> int:
    _unlock(_of(file), wanted)
    return OK


def _unlock(database: Database, wanted: int) -> None:
    if wanted:
        database.shared.holders[database] = min(wanted, database.shared.holders.get(database, 0))
    else:
        database.shared.holders.pop(database, None)


def _is_reserved(file: Any, into: Any) -> int:
    shared = _of(file).shared
    into[0] = any(shared.holders[one] >= RESERVED_LOCK for one in shared.alive(shared.holders))
    return OK


# -- shared memory, of write-ahead logs ------------------------------------------------------------------------


def _map(file: Any, region: int, size: int, extend: int, into: Any) -> int:
    database = _of(file)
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
    database = _of(file)
    slots = [database.shared.slots.setdefault(slot, {}) for slot in range(first, first + count)]
    if flags & UNLOCK:
        for slot in slots:
            slot.pop(database, None)
        return OK
    exclusive = not flags & SHARED
    for slot in slots:
        others = [slot[one] for one in database.shared.alive(slot) if one is not database]
        if any(others) or (exclusive and others):
            return BUSY
    for slot in slots:
        slot[database] = exclusive
    return OK


def _barrier(_file: Any) -> None:
    """One thread runs at a time."""


def _unmap(file: Any, _delete: int) -> int:
    database = _of(file)
    database.shared.users.pop(database, None)
    for slot in database.shared.slots.values():
        slot.pop(database, None)
    return OK


# -- the layer -------------------------------------------------------------------------------------------------


def _open(layer: int, name: bytes | None, file: Any, flags: int, flags_out: Any) -> int:
    made = ctypes.cast(file, POINTER(_File)).contents
    made.methods = None  # until it is open, there is nothing to close
    files = _owner(layer)
    path = os.fsdecode(name) if name else f"/tmp/etilqs_{next(_numbers)}"  # noqa: S108 - on a simulated disk
    is_new = not files.tree.exists(files.tree.name(path, files.cwd))
    how = os.O_RDWR if flags & READWRITE else os.O_RDONLY
    how |= (os.O_CREAT if flags & CREATE else 0) | (os.O_EXCL if flags & EXCLUSIVE else 0)
    try:
        number = files.open(path, how, 0o644)
    except OSError:
        return CANTOPEN
    if not files.knows(number):
        os.close(number)
        return CANTOPEN
    opened = files.take(number)
    key = opened.path
    shared = files.tree.shared.setdefault(key, _Shared())
    made.number = next(_numbers)
    _Layer.files[made.number] = Database(opened, shared, flags, is_new=is_new)
    made.methods = ctypes.addressof(_methods())
    if flags_out:
        flags_out[0] = flags
    return OK


def _delete(layer: int, name: bytes, syncs: int) -> int:
    files = _owner(layer)
    try:
        files.unlink(os.fsdecode(name))
    except FileNotFoundError:
        return DELETE_NOENT
    if syncs:
        files.tree.files.sync_names()
    return OK


def _access(layer: int, name: bytes, flags: int, into: Any) -> int:
    files = _owner(layer)
    path = os.fsdecode(name)
    into[0] = files.access(path, os.W_OK if flags == 1 else 0) and (
        flags != 0 or files.stat(path).st_size > 0
    )
    return OK


def _full_path(layer: int, name: bytes, size: int, into: int) -> int:
    path = os.fsencode(posixpath.normpath(posixpath.join(_owner(layer).cwd, os.fsdecode(name)))) + b"\0"
    if len(path) > size:
        return CANTOPEN
    ctypes.memmove(into, path, len(path))
    return OK


def _randomness(_layer: int, size: int, into: int) -> int:
    ctypes.memmove(into, random.randbytes(size), size)  # of the host
    return size


def _sleep(_layer: int, us: int) -> int:
    try:
        time.sleep(us / 1e6)
    except NotSimulated:
        return us
    return us


def _now_days(layer: int, into: Any) -> int:
    into[0] = (UNIX_EPOCH_MS + _owner(layer).tree.now_ns() / 1e6) / 86_400_000
    return OK


def _now_ms(layer: int, into: Any) -> int:
    into[0] = UNIX_EPOCH_MS + _owner(layer).tree.now_ns() // 10**6
    return OK


def _last_error(_layer: int, _size: int, _into: int) -> int:
    return OK


def _library(name: str, result: Any, *arguments: Any) -> Any:
    """A function of the library that `sqlite3` itself uses."""
    found = _function(name, result, *arguments)
    if found is None:
        raise NotSimulated(
            "SQLite is built into this Python in a way that hides it, and would write to the real disk; use a Python "
            "whose sqlite3 has the shared library, as that of Debian"
        )
    return found


def _function(name: str, result: Any, *arguments: Any) -> Any:
    """As above, or None."""
    import _sqlite3  # noqa: PLC0415 - few programs need it

    try:
        found = getattr(ctypes.PyDLL(getattr(_sqlite3, "__file__", None)), name)
    except (OSError, AttributeError):
        return None
    found.restype, found.argtypes = result, arguments
    return found


_I, _P, _L = c_int, c_void_p, c_int64
_METHODS = (
    (_close, _I, _P), (_read, _I, _P, _P, _I, _L), (_write, _I, _P, _P, _I, _L), (_truncate, _I, _P, _L),
    (_sync, _I, _P, _I), (_size, _I, _P, POINTER(_L)), (_lock, _I, _P, _I), (_unlock_file, _I, _P, _I),
    (_is_reserved, _I, _P, POINTER(_I)), (lambda *_: NOTFOUND, _I, _P, _I, _P), (lambda *_: SECTOR_BYTES, _I, _P),
    (lambda *_: POWERSAFE_OVERWRITE, _I, _P), (_map, _I, _P, _I, _I, _I, POINTER(_P)),
    (_lock_slots, _I, _P, _I, _I, _I), (_barrier, None, _P), (_unmap, _I, _P, _I),
)  # fmt: skip
_LAYER = (
    (_open, _I, _P, c_char_p, _P, _I, POINTER(_I)), (_delete, _I, _P, c_char_p, _I),
    (_access, _I, _P, c_char_p, _I, POINTER(_I)), (_full_path, _I, _P, c_char_p, _I, _P), None, None, None, None,
    (_randomness, _I, _P, _I, _P), (_sleep, _I, _P, _I), (_now_days, _I, _P, POINTER(c_double)),
    (_last_error, _I, _P, _I, _P), (_now_ms, _I, _P, POINTER(_L)),
)  # fmt: skip


class _Table(Structure):
    _fields_ = (("version", c_int), *((f"f{at}", c_void_p) for at in range(len(_METHODS))))


class _Vfs(Structure):
    _fields_ = (
        ("version", c_int), ("file_bytes", c_int), ("path_bytes", c_int), ("next", c_void_p), ("name", c_char_p),
        ("data", c_void_p), *((f"f{at}", c_void_p) for at in range(len(_LAYER))),
    )  # fmt: skip


class _Default(Structure):
    """The library's own layer, which has more functions."""

    _fields_ = (("common", _Vfs), *((f"f{at}", c_void_p) for at in range(3)))


_made: dict[str, Any] = {}


def _functions(table: Any) -> list[Any]:
    """For C; the same for ever."""
    found: list[Any] = []
    for entry in table:
        if entry is not None:
            function = CFUNCTYPE(*entry[1:])(entry[0] if entry[1] is None else _calling(entry[0]))
            _Layer.kept.append(function)
            found.append(ctypes.cast(function, c_void_p))
        else:
            found.append(None)
    return found


def _methods() -> _Table:
    if "methods" not in _made:
        _made["methods"] = _Table(2, *_functions(_METHODS))
    return _made["methods"]  # type: ignore[no-any-return]


def layer_of(files: Files) -> str:
    """The name of the layer of a process."""
    if files.sqlite is None:
        if "layer" not in _made:
            _made["layer"] = _functions(_LAYER)
            _at_exit(_let_go)
        name = f"splitbrain{next(_numbers)}"
        layer = _Vfs(2, ctypes.sizeof(_File), PATH_BYTES, None, name.encode(), None, *_made["layer"])
        _Layer.kept.append(layer)
        _Layer.owners[ctypes.addressof(layer)] = weakref.ref(files)
        register = _library("sqlite3_vfs_register", c_int, c_void_p, c_int)
        randomness = _library("sqlite3_randomness", None, c_int, c_void_p)
        default = _library("sqlite3_vfs_find", c_void_p, c_char_p)(None)
        # The library draws its random numbers from a seed that it takes from the default layer.
        register(ctypes.addressof(layer), 1)
        randomness(0, None)
        randomness(1, ctypes.create_string_buffer(1))
        register(default, 1)
        files.sqlite = name
    return files.sqlite


def guard_default_vfs(has_simulated_disk: Callable[[], bool]) -> None:
    """Stand before the default layer, for ever: for whatever runs outside of simulated programs it stays as it is."""
    find = _function("sqlite3_vfs_find", c_void_p, c_char_p)
    register = _function("sqlite3_vfs_register", c_int, c_void_p, c_int)
    real = find(None) if find is not None and register is not None else None
    if "guard" in _made or real is None or _Vfs.from_address(real).version < 3:
        return
    layer = _Default.from_buffer_copy(_Default.from_address(real))
    signature = CFUNCTYPE(_I, _P, _P, _P, _I, _P)
    open_real = signature(layer.common.f0)

    def open_guarded(_layer: int, name: int, file: int, flags: int, flags_out: int) -> int:
        if not has_simulated_disk():
            return int(open_real(real, name, file, flags, flags_out))
        ctypes.cast(file, POINTER(_File)).contents.methods = None
        NotSimulated(  # it cannot pass through C; the world remembers it
            "sqlite3.Connection, called as a class, would write to the real disk; use sqlite3.connect, which takes a "
            "class of your own as `factory`"
        )
        return CANTOPEN

    opens = signature(open_guarded)
    layer.common.f0, layer.common.name = ctypes.cast(opens, c_void_p).value, b"splitbrain-guard"
    _made["guard"] = layer, opens, open_real
    register(ctypes.addressof(layer), 1)


def _let_go() -> None:
    """See rule 3."""
    # It takes no arguments and returns 1, which is SQLITE_ERROR.
    refuses = ctypes.cast(_function("sqlite3_threadsafe", c_int), c_void_p)
    tables = [one for one in (*_Layer.kept, _made.get("methods")) if isinstance(one, Structure)]
    for table in tables:
        functions = _LAYER if isinstance(table, _Vfs) else _METHODS
        for name in (f"f{at}" for at in range(len(functions))):
            if getattr(table, name) is not None:
                setattr(table, name, refuses)
    if "guard" in _made:
        layer, _, open_real = _made["guard"]
        layer.common.f0 = ctypes.cast(open_real, c_void_p)
    for one in (_Layer.kept, _Layer.files, _made):  # C looks at what these hold
        cpython.leak(one)


def connect(files: Files, real: Callable[..., Any], database: Any, *args: Any, **options: Any) -> Any:
    """As `sqlite3.connect`."""
    place = 6  # of `uri` among the arguments
    is_uri = args[place] if len(args) > place else options.pop("uri", False)
    text = os.fsdecode(database)
    if not (is_uri and text.startswith("file:")):
        text = "file:" + urllib.parse.quote(text)
    if "vfs=" not in text:
        text += f"{'&' if '?' in text else '?'}vfs={layer_of(files)}"
    if len(args) > place:
        return real(text, *args[:place], True, *args[place + 1 :], **options)
    return real(text, *args, uri=True, **options)
