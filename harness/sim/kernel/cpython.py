"""Every use of CPython's internals by the simulator, and a self-test of the assumptions behind them.

A private name or an object layout can change with any Python. If the simulator did not notice, hosts could share state
or see the real clock, and a run would prove nothing. So each simulation (`World`) first calls `check_interpreter`,
which tries each function of this module on a small example. Importing this module works on any interpreter.

Several functions read the hidden state of C objects through `gc.get_referents`, which lists the objects that another
one refers to. "The collector sees" an object if it is in that list.
"""

# ruff: noqa: SLF001

from __future__ import annotations

import asyncio
import concurrent.futures.thread
import contextvars
import ctypes
import datetime as dt
import functools
import gc
import itertools
import logging
import operator
import os
import pkgutil
import platform
import sys
import threading
import types
from asyncio import base_subprocess, sslproto
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.harness.errors import SetupError

#: Private names that the simulator calls, patches or implements; `_private` adds those that it looks up.
PRIVATE_NAMES = [
    "asyncio:AbstractEventLoop._timer_handle_cancelled",
    "asyncio.base_subprocess:BaseSubprocessTransport._process_exited",
    "asyncio.base_subprocess:BaseSubprocessTransport._start",
    "concurrent.futures.thread:_threads_queues",
    "logging:Manager._clear_cache",
    "platform:_Processor.from_subprocess",
    "platform:_uname_cache",
    "random:_urandom",
    "importlib._bootstrap:_module_locks",
    "selectors:_PollLikeSelector",
    "socket:socket._decref_socketios",
    "socket:socket._io_refs",
    "tempfile:_name_sequence",
    "uuid:_generate_time_safe",
    "uuid:_last_timestamp",
    "uuid:_node",
]


def _resolve(name: str) -> Any:
    """Return the object with this `module:attribute` name, or `NotImplemented`."""
    try:
        return pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return NotImplemented


def _private(name: str) -> Any:
    """Look up a private name, and add it to those that the self-test requires."""
    PRIVATE_NAMES.append(name)
    return _resolve(name)


get_frame: Callable[[int], types.FrameType] = _private("sys:_getframe")
get_running_loop: Callable[[], Any] = _private("asyncio:_get_running_loop")
set_running_loop: Callable[[Any], None] = _private("asyncio:_set_running_loop")
run_handle: Callable[[asyncio.Handle], None] = _private("asyncio:Handle._run")
context_of: Callable[[asyncio.Handle], contextvars.Context] = operator.attrgetter("_context")
run_module_as_main: Callable[[str], None] = _private("runpy:_run_module_as_main")
SocketTransport = _private("asyncio.selector_events:_SelectorSocketTransport")
LruCache = _private("functools:_lru_cache_wrapper")
# Both are written in Python on top of `threading.Lock`, so they are simulated when that is.
PyRLock, PySimpleQueue = _private("threading:_PyRLock"), _private("queue:_PySimpleQueue")


# -- asyncio ---------------------------------------------------------------------------------------------------


def call_directly(handle: Any) -> None:
    """Call the callback of a handle in the current context, without its exception handling."""
    handle._callback(*handle._args)


def has_unreported_error(task: asyncio.Future[Any]) -> bool:
    """Whether asyncio will log the task's exception when it frees the task."""
    return task._log_traceback


def silence_pending(task: Any) -> None:
    """Suppress the warning "Task was destroyed but it is pending"."""
    task._log_destroy_pending = False


def unwrap_coroutine(awaited: Any) -> Any:
    """Return the coroutine behind the result of its `__await__`, or any other object unchanged."""
    return gc.get_referents(awaited)[0] if type(awaited).__name__ == "coroutine_wrapper" else awaited


def tls_layer(loop: Any, protocol: Any, context: Any, waiter: Any, **options: Any) -> tuple[Any, Any]:
    """Wrap a protocol in asyncio's TLS; return the protocol for the raw transport and the application's transport."""
    layer = sslproto.SSLProtocol(loop, protocol, context, waiter, **options)
    return layer, layer._app_transport


class SubprocessTransport(base_subprocess.BaseSubprocessTransport):
    """The transport of `asyncio.create_subprocess_exec`, for a subclass of `Popen` that has `add_done_callback`."""

    def _start(self, args: Any, *, popen: Any, **options: Any) -> None:  # type: ignore[override]
        self._proc = child = popen(args, **options)
        context = contextvars.copy_context()
        exited: Any = self._process_exited
        child.add_done_callback(lambda: self._loop.call_soon(exited, child.returncode, context=context))

    def __del__(self) -> None:
        """Do nothing: the simulation ends its processes itself."""


# -- threads and the process -----------------------------------------------------------------------------------


def is_started(thread: Any) -> bool:
    """Whether `Thread.start` has been called."""
    return bool(thread._started.is_set())


def register_thread(thread: Any, ident: int) -> None:
    """Do the bookkeeping of `Thread.start` for a thread that the simulator has started."""
    thread._ident = ident
    vars(threading)["_active"][ident] = thread
    thread._started.set()


def unregister_thread(ident: int) -> None:
    """Do the bookkeeping of a `Thread` that ends."""
    vars(threading)["_active"].pop(ident, None)


def register_main_thread() -> None:
    """Make `threading.current_thread` return the main thread in the calling one, until that is unregistered."""
    vars(threading)["_active"][threading.get_ident()] = threading.main_thread()


def thread_context(thread: Any) -> contextvars.Context | None:
    """Return the argument `context` of a `Thread`, which exists since Python 3.14."""
    return thread._context if sys.version_info[:2] >= (3, 14) else None


def pool_threads() -> Any:
    """Return the mapping whose keys are the executors' threads that Python joins when it exits."""
    return concurrent.futures.thread._threads_queues


def forget_import_lock(name: str) -> None:
    """Let other threads import a module of this name while the caller is still importing its own copy."""
    vars(sys.modules["importlib._bootstrap"])["_module_locks"].pop(name, None)


def environ_data() -> dict[bytes, bytes]:
    """Return the dictionary behind `os.environ`."""
    return os.environ._data  # type: ignore[attr-defined, no-any-return]


def set_environ_data(data: dict[bytes, bytes]) -> None:
    """Put another dictionary behind `os.environ`; the C library's environment does not change."""
    os.environ._data = os.environb._data = data  # type: ignore[attr-defined]


def clear_log_level_cache() -> None:
    """Make loggers notice a level that was assigned without `setLevel`."""
    logging.Logger.manager._clear_cache()  # type: ignore[attr-defined]


def is_numpy_probe() -> bool:
    """Whether NumPy is the caller's caller. It calls `fileno` to test if C code can read a file by its descriptor."""
    return get_frame(2).f_code.co_name == "isfileobj"


# -- the layout of objects -------------------------------------------------------------------------------------

#: Like `vars`, but runs no code of the module's class, which may load a lazy module or report an access.
module_dict: Callable[[Any], dict[str, Any]] = vars(types.ModuleType)["__dict__"].__get__
#: Assigns `__class__` without running any `__setattr__`.
set_class: Callable[[Any, Any], None] = vars(object)["__class__"].__set__
_ONE_REFERENCE = {0: object()}  # the baseline for `reference_count`


def leak(obj: object) -> None:
    """Keep an object from being freed, even when the interpreter shuts down."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(obj))


def reference_count(table: Mapping[int, Any], key: int) -> int:
    """Count the references to a value of a dictionary, that of the dictionary included."""
    return sys.getrefcount(table[key]) - sys.getrefcount(_ONE_REFERENCE[0]) + 1


def is_heap_type(cls: type) -> bool:
    """Whether a class was created at run time, as all classes written in Python are."""
    return bool(cls.__flags__ & 1 << 9)  # Py_TPFLAGS_HEAPTYPE


def class_dict(cls: type) -> dict[str, Any]:
    """Return the writable dictionary behind `vars(cls)`."""
    return gc.get_referents(vars(cls))[0]  # type: ignore[no-any-return]


def patch_builtin_type(cls: type, methods: Mapping[str, Any]) -> dict[str, Any]:
    """Monkeypatch an immutable type and return the old methods."""
    attributes, clear_method_cache = class_dict(cls), ctypes.pythonapi.PyType_Modified
    old = {name: attributes[name] for name in methods}
    attributes.update(methods)
    clear_method_cache(ctypes.py_object(cls))
    return old


def unbounded_cache_dict(cache: Any) -> dict[Any, Any]:
    """Return the dictionary in which a `functools.cache` keeps its results."""
    return next(part for part in gc.get_referents(cache) if type(part) is dict and part is not cache.__dict__)


def bounded_cache_results(cache: Any) -> Iterator[Any]:
    """Yield the results that a `functools.lru_cache` with a `maxsize` holds."""
    # The referents include, for each entry, its key, its result, and the class `_lru_list_elem`, in this order. So a
    # result is whatever precedes that class. The class occurs once more, after a marker that is a bare `object`.
    for result, following in itertools.pairwise(gc.get_referents(cache)):
        if getattr(following, "__name__", "") == "_lru_list_elem" and type(result) is not object:
            yield result


def thread_local_dicts(local: threading.local) -> list[dict[str, Any]]:
    """Return the attributes that each thread has in a `threading.local`."""
    tables = (table for table in gc.get_referents(local) if type(table) is dict)
    return [attributes for table in tables for attributes in table.values() if type(attributes) is dict]


def cycle_state(cycle: itertools.cycle[Any]) -> tuple[Any, list[Any]]:
    """Return the source of an `itertools.cycle`, None once that is exhausted, and the items saved from it."""
    *source, saved = (part for part in gc.get_referents(cycle) if part is not itertools.cycle)
    return (source[0] if source else None), saved


# -- functions that cannot be replaced by name -----------------------------------------------------------------

_POINTER_BYTES = ctypes.sizeof(ctypes.c_void_p)
# Calling conventions in `PyMethodDef.flags`.
_METH_VARARGS_KEYWORDS, _METH_NOARGS, _METH_CLASS, _METH_FASTCALL_KEYWORDS = 0x3, 0x4, 0x10, 0x82


class _MethodDef(ctypes.Structure):
    """C's `PyMethodDef`."""

    _fields_ = (
        ("name", ctypes.c_void_p), ("function", ctypes.c_void_p), ("flags", ctypes.c_int), ("doc", ctypes.c_void_p),
    )  # fmt: skip


def _c_fields(obj: object, count: int) -> Any:
    """Return the first `count` pointer-sized C fields of an object, after its header, as a writable array.

    The first field of a built-in function is the address of its `PyMethodDef`, and the second is its `__self__`.
    """
    return (ctypes.c_void_p * count).from_address(id(obj) + object.__basicsize__)


def _new_builtin(definition: int, owner: object, module: object) -> Any:
    """Create a built-in function, which is never freed, from the address of a `PyMethodDef`."""
    signature = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_void_p, ctypes.py_object, ctypes.py_object)
    function = signature(("PyCFunction_NewEx", ctypes.pythonapi))(definition, owner, module)
    leak(function)
    return function


def builtin_like(original: Any, target: Callable[..., Any]) -> Any:
    """Return a built-in function with the name and signature of `original` that calls `target`. It is never freed.

    The trick: CPython calls a built-in's C function as ``f(self, args, kwargs)``, which is also the signature of
    `PyObject_Call`. With that as its C function, the built-in calls its own `self`. That `self` is a module, as for
    any built-in function, but of a class whose `__call__` is `target`.
    """
    old = _MethodDef.from_address(_c_fields(original, 1)[0])
    call = ctypes.cast(ctypes.pythonapi.PyObject_Call, ctypes.c_void_p)
    definition = _MethodDef(old.name, call, _METH_VARARGS_KEYWORDS, old.doc)
    leak(definition)
    owner = type("module", (types.ModuleType,), {"__call__": staticmethod(target)})(str(original.__module__))
    return _new_builtin(ctypes.addressof(definition), owner, original.__module__)


class Redirection:
    """An in-place change of a built-in function or a bound method, so that every reference to it calls `target`.

    It overwrites the object's C fields with those of a donor object that calls `target`.

    Attributes:
        real: a copy that keeps the original behavior.
    """

    def __init__(self, function: Any, target: Callable[..., Any]) -> None:
        if isinstance(function, types.MethodType):  # its fields: function, self
            self.real: Any = types.MethodType(function.__func__, function.__self__)
            donor, self._field_count = types.MethodType(operator.call, target), 2
        else:  # its fields: definition, self, module, weak references, vectorcall
            self.real = _new_builtin(_c_fields(function, 1)[0], function.__self__, function.__module__)
            donor, self._field_count = builtin_like(function, target), 5
        leak((function, donor))  # each borrows references of the other
        self._fields = _c_fields(function, self._field_count)
        self._original, self._redirected = self._fields[:], _c_fields(donor, self._field_count)[:]

    def switch(self, *, is_on: bool) -> None:
        """Redirect the function, or restore it, in one step for other threads."""
        fields = self._redirected if is_on else self._original
        # Of a built-in's five fields, the third and fourth (its module and its weak references) are left as they are.
        self._fields[:] = fields if self._field_count == 2 else [*fields[:2], *self._fields[2:4], fields[4]]


class ClassMethodRedirection:
    """Like `Redirection`, for a class method written in C, such as `datetime.now`.

    Each access to such a method creates a new bound object, so this replaces the C function in the `PyMethodDef` that
    they all share, by a `ctypes` callback. An exception cannot pass through that callback, so the caller gets a
    `SystemError` in its place.
    """

    def __init__(self, method: Any, target: Callable[..., Any]) -> None:
        # C's vectorcall convention: `values` holds `count` positional arguments and then the keyword arguments, and
        # `names_at` is the address of a tuple of the keywords. The result is the address of a new reference.
        def call(cls: type, values: Any = None, count: int = 0, names_at: int | None = None) -> int | None:
            try:
                names = ctypes.cast(names_at, ctypes.py_object).value if names_at else ()
                keywords = {name: values[count + index] for index, name in enumerate(names)}
                result = target(cls, *(values[index] for index in range(count)), **keywords)
            except BaseException:  # noqa: BLE001 - see the class
                return None
            leak(result)  # the caller's reference
            return id(result)

        self._definition = _MethodDef.from_address(_c_fields(method, 1)[0])
        arguments: list[Any] = [ctypes.py_object, ctypes.POINTER(ctypes.py_object)]
        if self._definition.flags != _METH_NOARGS | _METH_CLASS:  # the fast calling convention, with keywords
            arguments += [ctypes.c_ssize_t, ctypes.c_void_p]
        self._callback = ctypes.PYFUNCTYPE(ctypes.c_void_p, *arguments)(call)
        self._original, self._redirected = (
            self._definition.function,
            ctypes.cast(self._callback, ctypes.c_void_p),
        )

    def switch(self, *, is_on: bool) -> None:
        """Redirect the method, or restore it."""
        self._definition.function = self._redirected if is_on else self._original


# -- the self-test ---------------------------------------------------------------------------------------------


def _check_handles() -> bool:
    calls: list[int] = []
    loop: Any = types.SimpleNamespace(get_debug=bool)  # a stub loop; `bool()` is False
    context = contextvars.Context()
    handle = asyncio.Handle(calls.append, (1,), loop, context)
    run_handle(handle)
    call_directly(handle)
    return calls == [1, 1] and context_of(handle) is context


def _check_tasks() -> bool:
    loop: Any = types.SimpleNamespace(get_debug=bool)
    future = asyncio.Future[None](loop=loop)
    future.set_exception(ValueError())
    was_unreported = has_unreported_error(future)
    future.exception()
    has_flag = hasattr(asyncio.Task, "_log_destroy_pending")
    return was_unreported and not has_unreported_error(future) and has_flag


def _check_coroutines() -> bool:
    coroutine = asyncio.sleep(0)
    coroutine.close()
    return unwrap_coroutine(coroutine.__await__()) is coroutine


def _check_tls() -> bool:
    return "_app_transport" in sslproto.SSLProtocol.__init__.__code__.co_names


def _check_threads() -> bool:
    thread = threading.Thread()
    register_thread(thread, -1)
    is_registered = is_started(thread) and thread.ident == -1 and thread in threading.enumerate()
    unregister_thread(-1)
    return is_registered and thread not in threading.enumerate() and thread_context(thread) is None


def _check_locks() -> bool:
    return "_allocate_lock" in PyRLock.__init__.__code__.co_names


def _check_environment() -> bool:
    real = environ_data()
    set_environ_data({b"key": b"value"})
    try:
        return dict(os.environ) == {"key": "value"} and dict(os.environb) == {b"key": b"value"}
    finally:
        set_environ_data(real)


def _check_reference_counts() -> bool:
    table = {0: object()}
    before = reference_count(table, 0)
    leak(table[0])
    return (before, reference_count(table, 0)) == (1, 2)


def _check_builtin_types() -> bool:
    old = patch_builtin_type(dt.datetime, {"utcnow": "patched"})
    try:
        return str(dt.datetime.utcnow) == "patched"
    finally:
        patch_builtin_type(dt.datetime, old)


def _check_redirections() -> bool:
    builtin: Any = [0].count
    method, now = threading.Event().is_set, dt.datetime.now
    has_layout = (
        type(builtin).__basicsize__ == object.__basicsize__ + 5 * _POINTER_BYTES
        and _c_fields(builtin, 2)[1] == id(builtin.__self__)
        and _c_fields(method, 2)[:] == [id(method.__func__), id(method.__self__)]  # type: ignore[attr-defined]
        and _MethodDef.from_address(_c_fields(now, 1)[0]).flags == _METH_FASTCALL_KEYWORDS | _METH_CLASS
    )
    if not has_layout:  # overwriting the fields could then crash the interpreter
        return False
    # Redirect one function of each kind to a target whose result is recognizable, call all three, and restore them.
    redirections = (
        Redirection(builtin, str),
        Redirection(method, str),
        ClassMethodRedirection(now, lambda _, tz: tz),
    )
    for redirection in redirections:
        redirection.switch(is_on=True)
    try:
        results: Any = builtin(0), method(), now(tz=dt.UTC)
    finally:
        for redirection in redirections:
            redirection.switch(is_on=False)
    return bool(results == ("0", "", dt.UTC)) and bool(builtin(0) == 1)


def _check_type_flags() -> bool:
    return is_heap_type(SubprocessTransport) and not is_heap_type(int)


def _check_caches() -> bool:
    bounded, unbounded = functools.lru_cache(8)(hex), functools.cache(hex)
    results = [bounded(1)], [unbounded(2)]
    return ([*bounded_cache_results(bounded)], [*unbounded_cache_dict(unbounded).values()]) == results


def _check_thread_locals() -> bool:
    local = threading.local()
    local.key = "value"
    return thread_local_dicts(local) == [{"key": "value"}]


def _check_cycles() -> bool:
    source = iter("ab")
    cycle = itertools.cycle(source)
    next(cycle)
    return cycle_state(cycle) == (source, ["a"])


def _check_context_variables() -> bool:
    default = frozenset("a")
    return default in gc.get_referents(contextvars.ContextVar("example", default=default))


ASSUMPTIONS: dict[str, Callable[[], bool]] = {
    "the interpreter is CPython": lambda: platform.python_implementation() == "CPython",
    "an asyncio handle keeps its callback and context in known attributes": _check_handles,
    "an asyncio task keeps what it will log in known attributes": _check_tasks,
    "the collector sees the coroutine behind its __await__": _check_coroutines,
    "asyncio's TLS protocol keeps the application's transport in a known attribute": _check_tls,
    "threading keeps started threads in known attributes": _check_threads,
    "a reentrant lock can be built on a patched lock": _check_locks,
    "os.environ keeps its variables in one dictionary": _check_environment,
    "reference counts can be read and raised": _check_reference_counts,
    "methods of datetime can be replaced": _check_builtin_types,
    "built-in functions and bound methods can be changed in place": _check_redirections,
    "a flag marks classes written in Python": _check_type_flags,
    "the collector sees the results of functools.lru_cache": _check_caches,
    "the collector sees the attributes of threading.local": _check_thread_locals,
    "the collector sees the state of itertools.cycle": _check_cycles,
    "the collector sees the default of a context variable": _check_context_variables,
}


def _holds(assumption: Callable[[], bool]) -> bool:
    try:
        return assumption()
    except Exception:  # noqa: BLE001 - changed internals can raise anything
        return False


@functools.cache
def check_interpreter() -> None:
    """Raise `SetupError` unless all assumptions hold on this interpreter."""
    broken = [f"{name} exists" for name in PRIVATE_NAMES if _resolve(name) is NotImplemented]
    broken += [text for text, assumption in ASSUMPTIONS.items() if not _holds(assumption)]
    if broken:
        raise SetupError(
            f"asyncio programs cannot be simulated on {platform.python_implementation()} {platform.python_version()}, "
            f"where these assumptions of the simulator do not hold: {'; '.join(broken)}. Use a version of CPython that "
            "docs/install.md lists, or update splitbrain"
        )
