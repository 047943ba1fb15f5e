"""The lists of standard library names that need no simulation (harmless), or that raise `NotSimulated` (rejected).

Only code written in C can reach the real machine. A function or class written in Python needs no entry, because it is
simulated whenever the functions that it calls are. Constants, exceptions and result types such as `os.stat_result` need
none either. Every other name either has a patch in a sibling module, or is listed here.

A built-in function of the modules in `GUARDED` that is not listed at all, as a new Python may bring, is rejected too.
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
import types
from collections.abc import Collection, Iterator
from typing import Any, NoReturn

from splitbrain.harness.addons.asyncio.sim.patches.base import Patch, simulated_only
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

GUARDED = ("_thread", "fcntl", "os", "random", "resource", "select", "signal", "socket", "time", "uuid")

#: By the reason why they are harmless, then by module: the names, separated by whitespace.
HARMLESS = {
    "computes its result from its arguments": {
        "builtins": """
            abs aiter all anext any ascii bin bool bytearray bytes callable chr classmethod compile complex delattr dict
            dir divmod enumerate eval exec filter float format frozendict frozenset getattr globals hasattr hash hex id
            int isinstance issubclass iter len list locals map max memoryview min next object oct ord pow property range
            repr reversed round sentinel set setattr slice sorted staticmethod str sum super type vars zip
        """,
        "datetime": "time timedelta timezone tzinfo",
        "io": "BytesIO GenericAlias IncrementalNewlineDecoder StringIO text_encoding",
        "os": """
            GenericAlias WCOREDUMP WEXITSTATUS WIFCONTINUED WIFEXITED WIFSIGNALED WIFSTOPPED WSTOPSIG WTERMSIG fspath
            major makedev minor strerror waitstatus_to_exitcode
        """,
        "queue": "deque heappop heappush",
        "signal": "default_int_handler strsignal",
        "socket": "CMSG_LEN CMSG_SPACE htonl htons inet_aton inet_ntoa inet_ntop inet_pton ntohl ntohs partial",
        "sqlite3": "Binary Date PrepareProtocol Row Time Timestamp adapt complete_statement",
        "ssl": "MemoryBIO SSLSession",
        "time": "mktime strptime",
        "uuid": "bytes_ int_",
    },
    "returns a property of the machine or the user that does not change during a run": {
        "os": """
            confstr cpu_count ctermid getegid geteuid getgid getgrouplist getgroups getlogin getpriority getresgid
            getresuid getuid sched_get_priority_max sched_get_priority_min sched_getaffinity sched_getparam
            sched_getscheduler sched_rr_get_interval sysconf
        """,
        "resource": "getpagesize getrlimit",
        "ssl": "RAND_status get_sigalgs",
        "time": "clock_getres get_clock_info pthread_getcpuclockid",
    },
    "reads or changes only the interpreter's own bookkeeping": {
        "_thread": "daemon_threads_allowed exit exit_thread get_ident get_native_id set_name stack_size",
        "asyncio": """
            current_task future_add_to_awaited_by future_discard_from_awaited_by get_event_loop get_running_loop
        """,
        "builtins": "breakpoint",
        "os": "putenv register_at_fork sched_yield unsetenv",
        "sqlite3": "enable_callback_tracebacks register_adapter register_converter",
        "ssl": "RAND_add",
        "threading": "get_ident get_native_id local stack_size",
    },
    "works only through a stream, an event loop or a connection that is simulated": {
        "asyncio": "Future Task",
        "builtins": "input print",
        "io": "BufferedRWPair BufferedRandom BufferedReader BufferedWriter TextIOWrapper",
        "sqlite3": "Blob Cursor",
        "threading": "excepthook",
    },
    "is the class of objects that patched functions make, and is named for `isinstance`": {
        "_thread": "LockType lock",
        "os": "DirEntry",
    },
}
#: Classes in C that are not replaced as a whole, each with the way in which it is simulated. Only a test reads this.
PATCHED_INSIDE = {
    "datetime.date": "`today` reads the host's clock",
    "datetime.datetime": "`now`, `utcnow` and `today` read the host's clock",
    "sqlite3.Connection": "a node's call is rejected by the default VFS",
}
#: By module: names that would act on the real machine, or on the simulator's own process.
REJECTED = {
    "_interpreters": "create",
    "_socket": "getaddrinfo socketpair",
    "_thread": "interrupt_main start_joinable_thread",
    "os": """
        chroot closerange eventfd eventfd_read eventfd_write execv execve fpathconf grantpt initgroups lockf login_tty
        memfd_create nice openpty pathconf pidfd_open posix_openpt ptsname removexattr sched_setaffinity sched_setparam
        sched_setscheduler setegid seteuid setgid setgroups setns setpriority setregid setresgid setresuid setreuid
        setuid splice statx tcgetpgrp tcsetpgrp timerfd_create timerfd_gettime timerfd_gettime_ns timerfd_settime
        timerfd_settime_ns unlockpt unshare wait wait3 wait4 waitid waitpid
    """,
    "resource": "prlimit",
    "signal": "getitimer pidfd_send_signal",
    "socket": "SocketType sethostname",
    "time": "clock_settime clock_settime_ns",
}


def harmless_names(module: str) -> set[str]:
    """Return the names of a module that `HARMLESS` lists."""
    return {name for by_module in HARMLESS.values() for name in by_module.get(module, "").split()}


def rejections(patched: Collection[tuple[Any, str]]) -> Iterator[Patch]:
    """Yield the patches that reject calls, given the owners and names that have other patches."""
    for module_name in sorted({*GUARDED, *REJECTED}):
        if importlib.util.find_spec(module_name) is None:
            continue
        module = importlib.import_module(module_name)
        names = set(REJECTED.get(module_name, "").split()) & vars(module).keys()
        if module_name in GUARDED:
            builtins = {
                name for name, value in vars(module).items() if isinstance(value, types.BuiltinFunctionType)
            }
            names |= {name for name in builtins if name[0] != "_"} - harmless_names(module_name)
        for name in sorted(names):
            if (module, name) not in patched:
                yield simulated_only(module, name, functools.partial(_reject, f"{module_name}.{name}"))


def _reject(name: str, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"{name} is not simulated, and would act on the real machine; avoid it in the simulator"
    )
