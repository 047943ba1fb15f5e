"""Starts the programs of a node. Run `python -m splitbrain.nemesis.linux.programs ORDER` on the node's machine.

An `Order` specifies the programs, their files and their environment. A *shim* is one of our `LD_PRELOAD` libraries,
which inject clock and disk faults by intercepting calls to the C library.

1. Files are written and `prepare` commands are run only before the first start; a marker file records that. A failed
   command is retried, since what it needs may not be up yet.
2. A single program replaces this process. Several run as a group: when one exits, that is logged and all are killed.
3. A program that refuses to run as root sees itself as another user, in a user namespace. Root still owns its files.
4. Programs start with no signal ignored or blocked. Python ignores SIGPIPE, and a shell ignores SIGINT for its
   background jobs; a server that inherited this would survive what kills it in production.

>>> order_of(Order("/tmp/x", [["true"]]).encode()).commands
[['true']]
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import mmap
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from urllib.parse import quote, quote_plus

# These three environment variables are also defined in the modules `clock` and `disk`. They cannot be imported, because
# this file is run without the rest of its package.
FELT_VARIABLE = "SPLITBRAIN_CLOCK_FELT"  # makes the clock shim record reads of a faulty clock
CLOCK_VARIABLE = "SPLITBRAIN_CLOCK_FILE"  # set if the run has clock faults
DISK_VARIABLE = "SPLITBRAIN_DISK_DIR"  # set if the run has disk faults
GO_MARK = b"\xff Go buildinf:"  # occurs in every Go executable
ELF_HEAD_BYTES = 4096  # the name of the dynamic loader is within this many first bytes of an executable
SCRIPT_BYTES_MAX = 1 << 16
# As the name of a program, this stands for the Docker image's entry point; `nemesis.linux.launcher` fills it in.
ENTRY_POINT = "<entry point>"
SECRETS_VARIABLE = "SPLITBRAIN_SECRETS"  # a JSON object; other users can read a command line, but not this
MARK = "\0[^\0]*\0"  # the pattern of `mark_of`
ADDRESSES_VARIABLE = "SPLITBRAIN_ADDRESSES"  # of all nodes, separated by commas
#: The ends of the lines that say how a command of `prepare` has ended, once it has failed.
RETRIES, HAS_RECOVERED = "has failed, and is tried again", "has now succeeded"
PREPARED = ".splitbrain-prepared"  # the marker file of rule 1
PREPARE_TIMEOUT_S = 120.0
RETRY_PAUSE_S = 0.3
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
CLONE_NEWUSER = 0x10000000


@dataclass(frozen=True)
class Order:
    """The specification of a node's programs.

    Attributes:
        directory: the node's directory, which is created if necessary; by default the programs run in it.
        commands: the command lines of the programs.
        prepare: command lines that are run to completion before the first start.
        files: contents by path below the directory, written before the first start.
        environment: additional environment variables.
        user: the user that programs appear to be if they would run as root; empty to stay root.
        path: directories that are searched before the PATH.
        last_path: directories that are searched after the PATH.
        calls_kernel: whether some program makes system calls without the C library, although the executables in
            `commands` do not reveal that. An example is a script that starts a Go program without `exec`.
        working_directory: the directory of the commands, if it is not `directory`.
        remove_if_empty: files that are removed before each start, if they are empty.
        timeout_s: if not 0, the order is not a server but a one-off command on a running node, with this timeout.
        copies: the names of files on the search path, which are copied into `directory` before the first start.
    """

    directory: str
    commands: list[list[str]]
    prepare: list[list[str]] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    user: str = ""
    path: list[str] = field(default_factory=list)
    last_path: list[str] = field(default_factory=list)
    calls_kernel: bool = False
    working_directory: str = "."
    remove_if_empty: list[str] = field(default_factory=list)
    timeout_s: float = 0.0
    copies: list[str] = field(default_factory=list)

    def search_path(self) -> str:
        """Return the PATH of the programs on this machine."""
        inherited = self.environment.get("PATH") or os.environ.get("PATH", os.defpath)
        return os.pathsep.join([*self.path, inherited, *self.last_path])

    def with_texts(self, change: Callable[[str], str]) -> Order:
        """Return the order with this change to its arguments, to its files' contents, and to its variables' values."""
        return replace(
            self,
            commands=[[program, *map(change, arguments)] for program, *arguments in self.commands],
            prepare=[[program, *map(change, arguments)] for program, *arguments in self.prepare],
            files={name: change(text) for name, text in self.files.items()},
            environment={name: change(text) for name, text in self.environment.items()},
        )

    def concealed(self, secrets: Mapping[str, object]) -> Order:
        """Return the order with the names of these secrets in their place, so that it may be on a command line."""
        if not secrets:
            return self
        marks = {spelling: mark for mark, spelling in _spellings(secrets).items()}
        pattern = re.compile("|".join(map(re.escape, sorted(marks, key=len, reverse=True))))
        return self.with_texts(lambda text: pattern.sub(lambda found: marks[found[0]], text))

    def revealed(self, variables: Mapping[str, str]) -> Order:
        """Undo `concealed`, with the secrets in these environment variables."""
        spellings = _spellings(secrets_in(variables))
        return self.with_texts(
            lambda text: re.sub(MARK, lambda found: spellings.get(found[0], found[0]), text)
        )

    def encode(self) -> str:
        """Encode the order as one shell-safe argument."""
        return urlsafe_b64encode(json.dumps(asdict(self)).encode()).decode()


def secrets_in(variables: Mapping[str, str]) -> dict[str, object]:
    """Return the secrets in a node's environment variables, by name."""
    return dict(json.loads(variables.get(SECRETS_VARIABLE) or "{}"))


def mark_of(name: str, spell: Callable[[str], str] = str) -> str:
    """Return what stands for a secret in an order."""
    return f"\0{spell.__name__} {name}\0"


def _spellings(secrets: Mapping[str, object]) -> dict[str, str]:
    """Return the ways in which secrets are written, as they are and in a URL, each by the mark that stands for it."""
    return {
        mark_of(name, spell): spell(str(secret))
        for name, secret in secrets.items()
        for spell in (quote, quote_plus, str)
    }


def order_of(text: str) -> Order:
    """Decode the result of `Order.encode`."""
    return Order(**json.loads(urlsafe_b64decode(text)))


def run(order: Order) -> int:
    """Start the programs. A single one replaces this process; with several, return a nonzero code once one exits."""
    _reset_signals()
    order = order.revealed(os.environ)
    directory = Path(order.directory)
    directory.mkdir(parents=True, exist_ok=True)
    _enter(directory)
    os.environ.update({**order.environment, "PATH": order.search_path()})
    os.environ.update(proxy_exemptions(os.environ, os.environ.get(ADDRESSES_VARIABLE, "")))
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)  # orphans stay in the node's process tree
    if order.user and os.geteuid() == 0:
        _appear_as_user(order.user)
    if order.timeout_s:
        _exec_one_off(order.commands[0], order.timeout_s)  # does not return
    if not Path(PREPARED).exists():
        _prepare(order)
    remove_empty_files(map(Path, order.remove_if_empty))
    _enter(Path(order.working_directory))
    os.environ[FELT_VARIABLE] = "1"  # only now, so that the `prepare` commands do not count
    if CLOCK_VARIABLE in os.environ:
        _trace_clock(order)
    if len(order.commands) == 1:
        _exec(order.commands[0])
    return _run_group(order.commands)


def _enter(directory: Path) -> None:
    os.chdir(directory)
    if "PWD" in os.environ:  # some programs trust it
        os.environ["PWD"] = str(Path.cwd())


def proxy_exemptions(variables: Mapping[str, str], addresses: str) -> dict[str, str]:
    """Return the variables that keep a proxy from these addresses: its traffic would pass by our network faults.

    >>> proxy_exemptions({"HTTP_PROXY": "http://proxy", "no_proxy": ".corp"}, "10.0.0.1")["NO_PROXY"]
    '.corp,localhost,127.0.0.1,10.0.0.1'
    """
    exemptions = {}
    if addresses and any(name.lower().endswith("_proxy") for name in variables):
        for name in ("no_proxy", "NO_PROXY"):
            given = variables.get(name) or variables.get(name.swapcase(), "")
            extended = f"{given},localhost,127.0.0.1,{addresses}".lstrip(",")
            exemptions[name] = given if given == "*" else extended
    return exemptions


def remove_empty_files(files: Iterable[Path]) -> None:
    """Remove those of these files that exist and are empty."""
    for file in files:
        if file.is_file() and not file.stat().st_size:
            file.unlink()


def _exec_one_off(command: list[str], timeout_s: float) -> None:
    """Replace this process with a one-off command, which is killed after its timeout."""
    # The alarm survives exec, so the command ends even if the harness is gone.
    signal.alarm(int(timeout_s) + 1)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    _exec(command)


def _exec(command: list[str]) -> None:
    try:
        os.execvp(command[0], command)  # noqa: S606 - the adapter's own command line
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}")


def _reset_signals() -> None:
    for number in signal.valid_signals():
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def bypasses_libc(program: Path) -> bool:
    """Whether an executable makes system calls without the C library: it is written in Go, or linked statically."""
    try:
        with program.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            head = content[:ELF_HEAD_BYTES]
            is_dynamic = b"ld-linux" in head or b"ld-musl" in head
            return head.startswith(b"\x7fELF") and (not is_dynamic or content.find(GO_MARK) >= 0)
    except (OSError, ValueError):  # the latter for an empty file
        return False


def is_library(file: Path) -> bool:
    """Whether a file is a jar or a shared library, which may be marked as executable although it is no program."""
    return re.search(r"\.(?:jar|so(?:\.\d+)*)$", file.name) is not None


def executables_of(command: Sequence[str], path: str | None = None) -> list[Path]:
    """Return a command's program, and those by which it replaces itself if it is `env`, a shell or a script.

    >>> [[file.name for file in executables_of(line)] for line in (["env", "A=1", "ls"], ["sh", "-c", "cd; exec ls"])]
    [['env', 'ls'], ['sh', 'ls']]
    """
    program = Path(shutil.which(command[0], path=path) or command[0])
    script = " ".join(command[1:]) if program.name in ("sh", "bash") else ""
    with contextlib.suppress(OSError), program.open("rb") as file:
        if file.read(2) == b"#!":
            script = file.read(SCRIPT_BYTES_MAX).decode(errors="replace")
    names = re.findall(r"""(?m)^[^#\n]*\bexec +["']?([\w./-]+)""", script)
    if program.name == "env":
        names = [word for word in command[1:] if "=" not in word and not word.startswith("-")][:1]
    return [program, *(Path(file) for name in names if (file := shutil.which(name, path=path)))]


def _trace_clock(order: Order) -> None:
    """Switch to shifting the clock with ptrace, if a program bypasses the C library and so also the clock shim.

    The preloaded shim provides the function for that, on the machines that support it.
    """
    trace = getattr(ctypes.CDLL(None), "splitbrain_trace_clock", None)
    programs = (program for command in order.commands for program in executables_of(command))
    if trace is not None and (order.calls_kernel or any(map(bypasses_libc, programs))):
        trace()
        del os.environ[CLOCK_VARIABLE]  # or programs that use the shim would be shifted twice


def _prepare(order: Order) -> None:
    """Write the files, run the `prepare` commands, and then create the marker file (rule 1)."""
    for name in order.copies:
        if (source := shutil.which(name, os.R_OK)) is None:
            sys.exit(f"the file {name} of `programs` is not on this node")
        shutil.copyfile(source, name)
        if os.access(source, os.X_OK):  # Redis loads no module without that permission
            Path(name).chmod(0o755)
    for name, text in order.files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text, encoding="utf-8")
    deadline = time.monotonic() + PREPARE_TIMEOUT_S
    for command in order.prepare:
        has_failed = False
        while (code := _start(command).wait()) != 0:
            if time.monotonic() > deadline:
                sys.exit(
                    f"{' '.join(command)} still fails after {PREPARE_TIMEOUT_S:g} s, with exit code {code}"
                )
            sys.stderr.write(f"{command[0]} {RETRIES}\n")
            has_failed = True
            time.sleep(RETRY_PAUSE_S)
        if has_failed:
            sys.stderr.write(f"{command[0]} {HAS_RECOVERED}\n")
    # Sync the marker last, so that it cannot survive a power loss without the files.
    if DISK_VARIABLE in os.environ:
        _sync([Path(), *Path().rglob("*")])
    Path(PREPARED).touch()
    if DISK_VARIABLE in os.environ:
        _sync([Path(PREPARED), Path()])


def _sync(paths: list[Path]) -> None:
    """Make the installation durable: a power loss is to test the server, not the commands that prepared it."""
    for path in paths:
        if not path.is_symlink() and (path.is_file() or path.is_dir()):
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


def _run_group(commands: list[list[str]]) -> int:
    """Run several programs until one exits, then kill the others and return a nonzero exit code."""
    programs = {}
    for command in commands:
        program = _start(command)
        programs[program.pid] = command
    pid = 0
    while pid not in programs:  # their orphans are reparented to this process, and may exit freely
        pid, status = os.wait()
    code = os.waitstatus_to_exitcode(status)
    names = {known.value: known.name for known in signal.Signals}  # most real-time signals have none
    how = f"signal {names.get(-code, -code)}" if code < 0 else f"exit code {code}"
    sys.stderr.write(f"{programs.pop(pid)[0]} ended with {how}, and so does its node\n")
    for other in programs:
        with contextlib.suppress(ProcessLookupError):
            os.kill(other, signal.SIGKILL)
    return code if code > 0 else 1


def _start(command: list[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, preexec_fn=_die_with_parent)  # noqa: PLW1509, S603 - no threads here


def _die_with_parent() -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def _appear_as_user(user: str) -> None:
    """Enter a user namespace in which this process, though still root outside, appears to be `user`."""
    import pwd  # noqa: PLC0415 - Windows has none, and imports this module for `Order`

    try:
        entry = pwd.getpwnam(user)
    except KeyError:
        sys.exit(f"the user {user!r}, as whom this node's programs must run, does not exist")
    gid = os.getegid()
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER):
        sys.exit(f"cannot create a user namespace to run as {user!r}: {os.strerror(ctypes.get_errno())}")
    Path("/proc/self/setgroups").write_text("deny", encoding="ascii")
    Path("/proc/self/uid_map").write_text(f"{entry.pw_uid} 0 1", encoding="ascii")
    Path("/proc/self/gid_map").write_text(f"{entry.pw_gid} {gid} 1", encoding="ascii")
    _die_with_parent()  # the kernel clears this setting when credentials change


if __name__ == "__main__":
    # The order is the last argument, since a container's command line can only be extended.
    sys.exit(run(order_of(sys.argv[-1])))
