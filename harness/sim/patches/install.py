"""Time and chance, virtual for each node while a simulation runs; the real ones are put back after it.

Rules of this module
    1. While `virtual` is in force, the clocks of `time`, the functions of `random`, `os.urandom`, `uuid`, `secrets` and
       the name of the host answer from the simulation: clocks from virtual time (wall clocks with the node's skew),
       chance from the node's own stream.
    2. What was imported by name (`from random import random as dice`) is found in the loaded modules and replaced too,
       but not in this project's own. In the standard library it is replaced under its own name only: threads that are
       none of the simulation wait there by the real clock.
    3. Each replacement is one function for ever, which asks whose turn it is: a module that is loaded in the middle of
       a run, and keeps what it imported, has the real thing after it and the virtual one in the next.
    4. Threads are simulated, see `threads`. Processes, sleeps of the event loop, selects, look-ups, and what would end
       or interrupt the simulator itself are refused with a sentence that says what to do instead. Handlers of signals
       are taken and never called.
    5. `datetime.now` and `utcnow` are methods of a class that cannot be set like others: they are put into its
       dictionary, and so is `date.today` since Python 3.15 (before, it calls `time.time`). Local time is UTC.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import contextlib
import ctypes
import datetime as dt
import functools
import gc
import importlib.util
import io
import itertools
import os
import random
import select
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
import types
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NoReturn, Protocol

from splitbrain.harness.sim.fs import locks, open_files, sqlite
from splitbrain.harness.sim.isolation.modules import Bookmark, variables_of_module
from splitbrain.harness.sim.kernel.unsupported import OWN, NotSimulated
from splitbrain.harness.sim.net.sockets import SimPoll, SimSocket, grouped_errors, select_sockets
from splitbrain.harness.sim.patches import interfaces
from splitbrain.harness.sim.process import subprocesses, threads

if sys.platform != "win32":
    import fcntl

    _real_control = fcntl.fcntl

FIRST_PID = 1_000_000_000  # of no real process
EPOCH_S = 1_700_000_000  # what `time.time()` says at the start of a simulation
RANDOM_NAMES = (
    "random", "uniform", "triangular", "randint", "choice", "randrange", "sample", "shuffle", "choices",
    "normalvariate", "lognormvariate", "expovariate", "vonmisesvariate", "gammavariate", "gauss", "betavariate",
    "paretovariate", "weibullvariate", "getrandbits", "randbytes", "binomialvariate",
)  # fmt: skip
UUID_STATE = {
    "_last_timestamp_v6": None,
    "_last_timestamp_v7": None,
    "_last_counter_v7": 0,
}  # of a new process
#: Functions of newer Pythons that would act on the real machine.
UNSIMULATED = (
    ("os", "setns"), ("os", "statx"), ("os", "timerfd_create"), ("os", "unshare"), ("_interpreters", "create"),
    ("_thread", "start_joinable_thread"),
)  # fmt: skip


class Source(Protocol):
    """Where virtual time and chance come from: the world, for the node that runs now."""

    def monotonic_us(self) -> int:
        """Virtual time."""

    def wall_us(self) -> int:
        """Virtual time with the clock skew of the node."""

    def rng(self) -> random.Random:
        """The node's stream."""

    def host_name(self) -> str:
        """The node's name."""

    def handlers(self) -> dict[int, Any]:
        """The signal handlers of the process that runs now."""

    def refused(self, error: NotSimulated) -> None:
        """Something was refused to the program that runs now."""

    def files(self) -> open_files.Files | None:
        """The open files of the process that runs now, if it is a node's."""

    def signal(self, number: int, pid: int | None = None) -> None:
        """The program that runs now sends itself a signal, or a process that it has started."""

    def process(self) -> Any:
        """The process that runs now."""

    def standard(self, number: Any) -> Any:
        """The number of an open file; 0, 1 and 2 mean the standard files of the process."""

    def pid(self) -> int | None:
        """The number of the process that runs now, if it is a node's."""

    def look_up(self, *args: Any, **kwargs: Any) -> list[Any]:
        """As `socket.getaddrinfo`."""

    def socketpair(self) -> Any:
        """As `socket.socketpair`."""

    @property
    def loop(self) -> Any:
        """The loop of the world."""

    @property
    def sockets(self) -> dict[int, Any]:
        """Sockets of programs, by their numbers."""

    @property
    def threads(self) -> threads.Threads:
        """The simulated threads."""


class _Turn:
    """Whose time and chance it is now: a simulation's, or with None the real world's."""

    source: Source | None = None
    replaced: Sequence[list[tuple[Any, str, Any]]] = ()


def patched() -> Iterator[tuple[Any, str, Any]]:
    """Return the attributes that are replaced at the moment, each as (owner, name, original)."""
    return itertools.chain.from_iterable(_Turn.replaced)


@contextlib.contextmanager
def virtual(source: Source, unchanged: Bookmark | None = None) -> Iterator[None]:
    """Replace, run, put back.

    Args:
        source: of time and randomness.
        unchanged: if the last call had the same, the modules before it are not searched again for imported functions.
    """
    replaced: list[tuple[Any, str, Any]] = []
    imported: list[tuple[Any, str, Any]] = []
    state = random.getstate()
    dates = [(cls, _put_into(cls, methods)) for cls, methods in _date_clocks(source)]
    before, _Turn.source = _Turn.source, source
    replaced_before, _Turn.replaced = _Turn.replaced, (replaced, imported)
    told, NotSimulated.told = NotSimulated.told, source.refused
    threads_before = threads.running(source.threads)
    zone = _set_zone("UTC")
    try:
        table = (*_table(), *_databases())
        for owner, name, new in (*table, *_others(source)):
            old = getattr(owner, name)
            replaced.append((owner, name, old))
            setattr(owner, name, new)
        imported += _replace_imported(table, unchanged)
        yield
    finally:
        for module, name, old in imported:
            _variables(module)[name] = old
        for owner, name, old in reversed(replaced):
            setattr(owner, name, old)
        for cls, methods in dates:
            _put_into(cls, methods)
        _Turn.source, _Turn.replaced, NotSimulated.told = before, replaced_before, told
        threads.running(threads_before)
        _set_zone(zone)
        random.setstate(state)


@contextlib.contextmanager
def importing() -> Iterator[None]:
    """What is imported meanwhile may keep functions, as default arguments too: in a run they are virtual."""
    table = [(owner, name, new, getattr(owner, name)) for owner, name, new in _table()]
    for owner, name, new, _ in table:
        setattr(owner, name, new)
    try:
        yield
    finally:
        for owner, name, _, old in table:
            setattr(owner, name, old)


@functools.cache
def _table() -> tuple[tuple[Any, str, Callable[..., Any]], ...]:
    """Functions of modules, and what takes their place."""
    found = [*_clocks(), *_refused()]
    found += [(random, name, _of_node(name)) for name in RANDOM_NAMES if hasattr(random, name)]
    found.append((random, "_urandom", _randbytes))
    found += [(os, name, _randbytes) for name in ("urandom", "getrandom") if hasattr(os, name)]
    found += [(socket, name, _host_name) for name in ("gethostname", "getfqdn")]
    found += [(owner, "as_completed", _as_completed) for owner in (asyncio.tasks, asyncio)]
    found += [(owner, "new_event_loop", _refuse_loop) for owner in (asyncio.events, asyncio)]
    found += [
        (uuid, name, _of_process(getattr(uuid, name))) for name in ("uuid6", "uuid7") if hasattr(uuid, name)
    ]
    found += open_files.replaced()
    return tuple((owner, name, _by_turn(getattr(owner, name), new)) for owner, name, new in found)


def _databases() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    """`sqlite3.connect`, if it is loaded; when it is loaded later, it is wrapped for ever."""
    module: Any = sys.modules.get("_sqlite3")
    if module is None:
        if not any(isinstance(one, sqlite.Finder) for one in sys.meta_path):
            sys.meta_path.insert(0, sqlite.Finder(_wrap_databases))
    elif not hasattr(module.connect, "__wrapped__"):
        if module not in _connect_of:
            _connect_of[module] = _by_turn(module.connect, sqlite.wrapped(module.connect))
        yield module, "connect", _connect_of[module]


def _wrap_databases(module: Any) -> None:
    module.connect = _by_turn(module.connect, sqlite.wrapped(module.connect))


_connect_of: dict[Any, Callable[..., Any]] = {}


def _by_turn(real: Callable[..., Any], new: Callable[..., Any]) -> Callable[..., Any]:
    outside = getattr(new, "outside", real)

    @functools.wraps(real)
    def call(*args: Any, **kwargs: Any) -> Any:
        source = _Turn.source
        return outside(*args, **kwargs) if source is None else new(source, *args, **kwargs)

    return _class_like(real, call) if isinstance(real, type) else call


def _class_like(real: type, make: Callable[..., Any]) -> type:
    """Return a class that calls `make`: `threading.Lock` is used in `isinstance` and `|` since Python 3.13."""
    kinds = (real, threads.SimLock) if real is _thread.LockType else real

    class Replacement(type):
        def __call__(cls, *args: Any, **kwargs: Any) -> Any:
            return make(*args, **kwargs)

        def __instancecheck__(cls, instance: Any) -> bool:
            return isinstance(instance, kinds)

    return Replacement(real.__name__, (), {"__wrapped__": real, "__module__": real.__module__})


def _others(source: Source) -> Iterator[tuple[Any, str, Any]]:
    """What is no function of a module, or cannot be taken by name."""
    yield random.Random, "seed", _seeding(source)
    yield uuid, "_generate_time_safe", None
    yield uuid, "_node", 0x5B_00_00_00_00_01
    yield uuid, "_last_timestamp", None
    yield from ((uuid, name, value) for name, value in UUID_STATE.items() if hasattr(uuid, name))
    yield from threads.replaced()
    for module, name, new in interfaces.replaced():
        yield module, name, _by_turn(getattr(module, name), new)
    if "multiprocessing" in sys.modules:
        owner = sys.modules["multiprocessing"]
        for name in ("get_context", "Pool", "Manager", "Queue", "SimpleQueue", "JoinableQueue", "Pipe"):
            yield owner, name, _outside(getattr(owner, name), subprocesses.refuse_other)
    if "mmap" in sys.modules:
        yield sys.modules["mmap"], "mmap", open_files.replaced_map(sys.modules["mmap"], source.files)
    if "tempfile" in sys.modules:
        yield from _temporary(sys.modules["tempfile"])
    yield io, "FileIO", open_files.replaced_raw(source.files)
    yield subprocess, "Popen", subprocesses.Child
    yield socket, "socket", SimSocket
    for name in ("SelectSelector", "_PollLikeSelector", "EpollSelector", "KqueueSelector"):
        if hasattr(selectors, name):
            owner = getattr(selectors, name)
            yield owner, "select", _by_turn(owner.select, _selecting("selectors", owner.select))


def _outside(real: Callable[..., Any], new: Callable[..., Any]) -> Callable[..., Any]:
    """For the simulation the new function, for other threads the real one."""

    def call(*args: Any, **kwargs: Any) -> Any:
        return (real if threads.simulated() is None else new)(*args, **kwargs)

    return call


def _temporary(tempfile: Any) -> Iterator[tuple[Any, str, Any]]:
    yield tempfile, "_name_sequence", None  # it is seeded once
    unlink, new = next((new.__wrapped__, new) for owner, name, new in _table() if name == "unlink")  # type: ignore[attr-defined]
    for function in vars(tempfile._TemporaryFileCloser).values():  # noqa: SLF001 - it keeps `os.unlink`
        defaults = getattr(function, "__defaults__", None) or ()
        if unlink in defaults:
            yield function, "__defaults__", tuple(new if one is unlink else one for one in defaults)


# -- time ------------------------------------------------------------------------------------------------------


def _clocks() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        yield time, name, lambda source: source.monotonic_us() / 1e6
        yield time, f"{name}_ns", lambda source: source.monotonic_us() * 1000
    yield time, "time", _wall_s
    yield time, "time_ns", _wall_ns
    if hasattr(time, "clock_gettime"):
        yield time, "clock_gettime", lambda source, clock: _clock_ns(source, clock) / 1e9
        yield time, "clock_gettime_ns", _clock_ns
    for name in ("gmtime", "localtime"):
        yield time, name, _broken_down
    yield time, "ctime", lambda source, seconds=None: _asctime(_broken_down(source, seconds))
    yield time, "asctime", lambda source, at=None: _asctime(_broken_down(source) if at is None else at)
    yield (
        time,
        "strftime",
        lambda source, text, at=None: _strftime(text, _broken_down(source) if at is None else at),
    )
    yield time, "sleep", _sleep


_gmtime, _asctime, _strftime, _real_sleep = time.gmtime, time.asctime, time.strftime, time.sleep


def _wall_s(source: Source) -> float:
    return EPOCH_S + source.wall_us() / 1e6


def _wall_ns(source: Source) -> int:
    return EPOCH_S * 10**9 + source.wall_us() * 1000


def _clock_ns(source: Source, clock: int) -> int:
    return _wall_ns(source) if clock == time.CLOCK_REALTIME else source.monotonic_us() * 1000


def _broken_down(source: Source, seconds: float | None = None) -> time.struct_time:
    return _gmtime(_wall_s(source) if seconds is None else seconds)


def _date_clocks(source: Source) -> Iterator[tuple[type, dict[str, Any]]]:
    def now(cls: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
        at = cls.fromtimestamp(_wall_s(source), tz or dt.UTC)
        return at if tz is not None else at.replace(tzinfo=None)

    yield dt.datetime, {"now": classmethod(now), "utcnow": classmethod(now)}
    if sys.version_info >= (3, 15):
        yield dt.date, {"today": classmethod(lambda cls: cls.fromtimestamp(_wall_s(source)))}


def _set_zone(zone: str | None) -> str | None:
    """Methods of dates written in C ask the C library for the local time; the zone that was set before."""
    before = os.environ.get("TZ")
    if zone != before:
        if zone is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = zone
        time.tzset()
    return before


def _put_into(owner: type, new: Mapping[str, Any]) -> dict[str, Any]:
    """Replace methods of a class written in C; what was there before."""
    names = gc.get_referents(owner.__dict__)[0]  # the dictionary behind the read-only view
    old = {name: names[name] for name in new}
    names.update(new)
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))  # forget what was looked up before
    return old


# -- names that were imported ----------------------------------------------------------------------------------


def _replace_imported(
    table: tuple[tuple[Any, str, Callable[..., Any]], ...], unchanged: Bookmark | None
) -> list[tuple[Any, str, Any]]:
    """Replace functions where they were imported by name; return each as (module, name, original)."""
    new_of = {id(new.__wrapped__): (name, new) for _, name, new in table}  # type: ignore[attr-defined]
    new_of[id(_real_socket)] = ("socket", SimSocket)
    new_of[id(_real_popen)] = ("Popen", subprocesses.Child)
    new_of[id(threads.REAL_SIMPLE_QUEUE)] = ("SimpleQueue", threads.SimpleQueue)
    replaced: list[tuple[Any, str, Any]] = []
    for module, here, alias in _alias_index.update(new_of, unchanged):
        if id(here.get(alias)) in new_of:
            replaced.append((module, alias, here[alias]))
            here[alias] = new_of[id(here[alias])][1]
    return replaced


_Alias = tuple[Any, dict[str, Any], str]  # a module, its variables, and the name of one


class _AliasIndex:
    """The variables of loaded modules that hold a function which is to be replaced."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[Any, int, list[_Alias]]] = {}
        self._mark: Bookmark | None = None
        self._before_mark: list[_Alias] = []

    def update(self, new_of: Mapping[int, tuple[str, Any]], mark: Bookmark | None) -> list[_Alias]:
        """Return them all; those before the mark are known if the last call had the same mark."""
        later = mark.after() if mark is not None else None
        if mark is None or later is None:
            return self._search([*sys.modules], new_of)
        if mark is not self._mark:
            self._mark, self._before_mark = mark, self._search([*sys.modules][: mark.count], new_of)
        return self._before_mark + self._search(later, new_of)

    def _search(self, names: list[str], new_of: Mapping[int, tuple[str, Any]]) -> list[_Alias]:
        aliases: list[_Alias] = []
        for name in names:
            module = sys.modules.get(name)
            here, known = _variables(module), self._known.get(name)
            if (
                known is None or known[0] is not module or known[1] != len(here)
            ):  # as many names are the same names
                known = self._known[name] = (
                    module,
                    len(here),
                    [(module, here, alias) for alias in _aliases(here, new_of)],
                )
            aliases += known[2]
        return aliases


def _variables(module: Any) -> dict[str, Any]:
    here = (
        variables_of_module(module)
        if issubclass(type(module), types.ModuleType)
        else getattr(module, "__dict__", None)
    )
    return here if type(here) is dict else {}


def _aliases(here: Mapping[str, Any], new_of: Mapping[int, tuple[str, Any]]) -> Iterator[str]:
    """The names under which a module has functions that are to be replaced."""
    top = str(here.get("__name__")).partition(".")[0]  # ours may also be loaded under their old names
    if top not in OWN and top not in REAL_MODULES and not new_of.keys().isdisjoint(map(id, [*here.values()])):
        is_standard = top in sys.stdlib_module_names
        for alias, value in list(here.items()):
            name = new_of[id(value)][0] if id(value) in new_of else None
            if name is not None and (alias == name or not is_standard or name == "open"):
                yield alias


REAL_MODULES = ("importlib", "posix", "_io")  # with these Python itself loads modules
_alias_index = _AliasIndex()
_real_socket, _real_popen, _real_pid = socket.socket, subprocess.Popen, os.getpid


# -- chance ----------------------------------------------------------------------------------------------------


def _of_node(name: str) -> Callable[..., Any]:
    def call(source: Source, *args: Any, **kwargs: Any) -> Any:
        return getattr(source.rng(), name)(*args, **kwargs)

    return call


def _of_process(real: Callable[..., uuid.UUID]) -> Callable[..., uuid.UUID]:
    """Wrap a function of `uuid` whose results are ordered within a process."""

    def call(source: Source, *args: Any, **kwargs: Any) -> uuid.UUID:
        own, variables = source.process().uuid_state, vars(uuid)
        shared = {name: variables[name] for name in UUID_STATE}
        variables.update(own or UUID_STATE)
        try:
            return real(*args, **kwargs)
        finally:
            own.update((name, variables[name]) for name in UUID_STATE)
            variables.update(shared)

    return call


_real_as_completed = asyncio.as_completed


def _as_completed(_source: Source, fs: Any, **kwargs: Any) -> Any:
    """Makes tasks of coroutines in the order given; asyncio does so in that of their addresses."""
    if not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):
        fs = [asyncio.ensure_future(one) for one in dict.fromkeys(fs)]
    return _real_as_completed(fs, **kwargs)


def _randbytes(source: Source, count: int, flags: int = 0) -> bytes:
    del flags
    return source.rng().randbytes(count)


def _seeding(source: Source) -> Callable[..., None]:
    original = random.Random.seed

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        """`random.Random()` without a seed takes one from the node's stream instead of the real world."""
        original(self, a if a is not None else source.rng().getrandbits(64), version)

    return seed


# -- what is refused -------------------------------------------------------------------------------------------


def _refused() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    yield _thread, "start_new_thread", lambda _source, *args: threads.start_new_thread(*args)
    yield threading, "Lock", lambda _source, *_self: threads.make_lock()
    yield threading, "_allocate_lock", lambda _source, *_self: threads.make_lock()
    yield threading, "RLock", lambda _source, *_self: threads.make_rlock()
    for name in ("fork", "forkpty", "posix_spawn", "posix_spawnp", "system"):
        if hasattr(os, name):
            yield os, name, subprocesses.refuse_other
    with contextlib.suppress(ImportError):  # with this, `multiprocessing` starts processes
        import _posixsubprocess  # noqa: PLC0415 - not on every system

        yield _posixsubprocess, "fork_exec", subprocesses.refuse_other
    yield os, "getpid", lambda source: source.pid() or _real_pid()
    yield os, "kill", _signal_self
    yield signal, "raise_signal", lambda source, number: source.signal(number)
    for name in ("_exit", "abort", "killpg"):
        yield os, name, functools.partial(_refuse_end, f"os.{name}")
    for name in (
        "pthread_kill",
        "alarm",
        "setitimer",
        "pause",
        "sigwait",
        "sigwaitinfo",
        "sigtimedwait",
    ):
        if hasattr(signal, name):
            yield signal, name, functools.partial(_refuse_end, f"signal.{name}")
    yield select, "select", _select
    if hasattr(select, "poll"):
        yield select, "poll", lambda _source: _real_poll() if threads.simulated() is None else SimPoll()
    if hasattr(select, "epoll"):
        yield select, "epoll", _selecting("select.epoll", select.epoll)
    yield from _of_host()
    yield from _of_newer_pythons()


def _of_newer_pythons() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    for module_name, name in UNSIMULATED:
        module = importlib.import_module(module_name) if importlib.util.find_spec(module_name) else None
        if hasattr(module, name):
            yield (
                module,
                name,
                functools.partial(_refuse_unsimulated, f"{module_name}.{name}", getattr(module, name)),
            )
    if hasattr(os, "reload_environ"):  # the real environment has what other hosts have set
        yield os, "reload_environ", lambda _source: None


def _refuse_unsimulated(
    name: str, real: Callable[..., Any], _source: Source, *args: Any, **kwargs: Any
) -> Any:
    if threads.simulated() is None:
        return real(*args, **kwargs)
    raise NotSimulated(
        f"{name} is not simulated, and would act on the real machine; avoid it in the simulator"
    )


def _of_host() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    """What a program gets from its own host: signals, sockets and addresses."""
    yield signal, "signal", _take_handler
    yield signal, "getsignal", lambda source, number: source.handlers().get(number, signal.SIG_DFL)
    yield socket, "socketpair", lambda source, *_args: source.socketpair()
    yield socket, "fromfd", functools.partial(_refuse_socket, "fromfd")
    yield socket, "getaddrinfo", _look_up
    yield socket, "gethostbyname", _address
    yield socket, "create_connection", _create_connection
    if sys.platform != "win32":
        yield fcntl, "fcntl", _control
    yield socket, "gethostbyname_ex", lambda source, name: (name, [], [_address(source, name)])
    yield socket, "gethostbyaddr", _names
    yield socket, "getnameinfo", lambda source, *args: source.loop.name_of(*args)
    yield socket, "getdefaulttimeout", lambda source: source.process().socket_timeout
    yield (
        socket,
        "setdefaulttimeout",
        lambda source, timeout: setattr(source.process(), "socket_timeout", timeout),
    )
    yield atexit, "register", _at_exit
    for owner in (asyncio.runners, asyncio):
        yield owner, "run", _run_main


def _at_exit(source: Source, function: Any, *args: Any, **kwargs: Any) -> Any:
    """At the end of the program, unless it is killed; what the test registers is Python's own."""
    if source.files() is None:
        return _real_at_exit(function, *args, **kwargs)
    source.process().at_exit.append(functools.partial(function, *args, **kwargs))
    return function


def _host_name(source: Source, name: str = "") -> str:
    return name or source.host_name()


def _sleep(_source: Source, seconds: float) -> None:
    simulated = threads.simulated()
    if simulated is None:
        _real_sleep(seconds)
    elif seconds < 0:
        raise ValueError("sleep length must be non-negative")
    elif not simulated.sleep(seconds):
        raise NotSimulated(
            f"time.sleep({seconds:g}) in the event loop would stop the whole program; use await "
            f"asyncio.sleep({seconds:g}), or sleep in a thread"
        )


def _refuse_loop(*_args: Any) -> NoReturn:
    raise NotSimulated("a second event loop cannot be made in the simulator; use the one that runs")


def _refuse_end(name: str, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"{name} would strike the simulator itself; end a program with sys.exit, or let the test kill its host"
    )


def _take_handler(source: Source, number: int, handler: Any) -> Any:
    if not callable(handler) and handler not in (signal.SIG_DFL, signal.SIG_IGN):
        raise TypeError("signal handler must be signal.SIG_IGN, signal.SIG_DFL, or a callable object")
    handlers = source.handlers()
    before, handlers[number] = handlers.get(number, signal.SIG_DFL), handler
    return before


_real_select, _real_poll = select.select, getattr(select, "poll", SimPoll)


def _select(_source: Source, *args: Any) -> Any:
    return (_real_select if threads.simulated() is None else select_sockets)(*args)


def _selecting(name: str, real: Callable[..., Any]) -> Callable[..., Any]:
    """Refused to the simulation; other threads wait for their files as ever."""

    def call(_source: Source, *args: Any, **kwargs: Any) -> Any:
        if threads.simulated() is None:
            return real(*args, **kwargs)
        raise NotSimulated(
            f"{name} waits for files of the real world, and would stop the simulated one; use asyncio.open_connection, "
            "asyncio.start_server or asyncio.sleep in the simulator"
        )

    return call


def _refuse_socket(name: str, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"socket.{name} is not simulated; use asyncio.open_connection and asyncio.start_server in the simulator"
    )


def _look_up(source: Source, *args: Any, **kwargs: Any) -> Any:
    return source.look_up(*args, **kwargs)


def _control(source: Source, file: Any, command: int, *args: Any) -> Any:
    """Programs ask the kernel about sockets that it does not know."""
    number = file if isinstance(file, int) else file.fileno()
    found, files = source.sockets.get(number), source.files()
    if found is not None:
        return found.control(command, *args)
    if files is not None and files.knows(number):
        return locks.control(files.at(number), command)
    return _real_control(file, command, *args)


def _address(source: Source, name: str) -> str:
    return str(source.look_up(name)[0][4][0])


def _names(source: Source, address: str) -> tuple[str, list[str], list[str]]:
    found = _address(source, address)
    return source.loop.name_of((found, 0))[0], [], [found]


def _create_connection(
    _source: Source,
    address: Any,
    timeout: Any = None,
    source_address: Any = None,
    *,
    all_errors: bool = False,
) -> SimSocket:
    """As `socket.create_connection`, whose sockets are those of the standard library."""
    sock = SimSocket()
    sock.settimeout(timeout if isinstance(timeout, int | float) else None)
    if source_address is not None:
        sock.bind(source_address)
    with grouped_errors(is_grouped=all_errors):
        sock.connect(address)
    return sock


def _signal_self(source: Source, process: int, number: int) -> None:
    if process == _real_pid():  # asked for before the run
        source.signal(number)
    elif process < FIRST_PID:
        _refuse_end("os.kill")
    else:
        source.signal(number, process)


def _run_main(source: Source, main: Any, **options: Any) -> Any:
    """`asyncio.run` in a thread is the entry of a program, or a loop of its own: both run on the world's."""
    simulated = threads.simulated()
    if simulated is None or simulated.current() is None:
        return _real_run(main, **options)
    return asyncio.run_coroutine_threadsafe(main, source.loop).result()


_real_run, _real_at_exit = asyncio.run, atexit.register
