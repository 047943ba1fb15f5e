"""Commands run without the modules and functions that Python lacks on Windows and macOS.

Names are only taken away, so a failure here is a failure there, and a pass does not prove that it works there.
"""

import json
import re
import subprocess
import sys

import pytest

from splitbrain.harness.commands import COMMANDS
from splitbrain.harness.process.platforms import PORTABLE_COMMANDS
from tests.tiers import STALE_READ

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="takes the names of Linux away")

LINUX_ONLY = {
    "os": """fdatasync sched_getaffinity sched_setaffinity getrandom pipe2 posix_fallocate posix_fadvise eventfd
        memfd_create pidfd_open getxattr setxattr listxattr removexattr copy_file_range splice setns unshare O_DIRECT
        O_TMPFILE O_PATH""",
    "select": "epoll",
    "signal": "sigwaitinfo sigtimedwait pidfd_send_signal SIGRTMIN SIGPWR",
    "socket": """TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_CORK SOCK_NONBLOCK SOCK_CLOEXEC SO_DOMAIN SO_PROTOCOL MSG_MORE
        AF_NETLINK AF_PACKET SO_MARK""",
    "time": "CLOCK_BOOTTIME",
}
UNIX_ONLY = {
    "os": """statvfs fstatvfs getuid geteuid getgid getegid getpgid getpgrp killpg setsid fork forkpty posix_spawn
        register_at_fork pread pwrite readv writev sendfile sync chown fchown fchmod fchdir mkfifo uname sysconf nice
        getloadavg wait wait4 waitid environb WNOHANG O_NONBLOCK O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_SYNC O_DSYNC""",
    "select": "poll POLLIN POLLOUT POLLERR POLLHUP PIPE_BUF",
    "signal": """SIGALRM SIGCHLD SIGURG SIGWINCH SIGCONT SIGKILL SIGSTOP SIGHUP SIGPIPE SIGQUIT SIGUSR1 SIGUSR2 SIGPROF
        SIGVTALRM ITIMER_PROF ITIMER_REAL ITIMER_VIRTUAL setitimer alarm pause pthread_kill pthread_sigmask sigwait""",
    "socket": "AF_UNIX SO_REUSEPORT MSG_DONTWAIT SCM_RIGHTS",
    "time": "tzset clock_gettime clock_gettime_ns CLOCK_REALTIME CLOCK_MONOTONIC",
}
UNIX_MODULES = (
    "fcntl",
    "grp",
    "pty",
    "pwd",
    "resource",
    "syslog",
    "termios",
    "tty",
    "uvloop",
    "_posixsubprocess",
)

# The standard library and rich choose their own implementations by platform, so they are loaded before the change.
PROLOGUE = """
import asyncio, concurrent.futures.process, ctypes.util, getpass, json, multiprocessing, os, shutil, ssl, subprocess
import sys, sysconfig, tempfile, urllib.request, uuid, zoneinfo, rich.console
sysconfig.get_config_vars()
from splitbrain import _origin
_origin.origin()  # runs git, by the subprocess module of Linux
for table in {tables}:
    for module, names in table.items():
        for name in names.split():
            vars(__import__(module)).pop(name, None)
sys.platform = {platform!r}
if sys.platform == "win32":
    sys.modules.update(dict.fromkeys({modules}))
    def open_no_directory(path, *args, real=os.open, **options):
        if os.path.isdir(path):
            raise PermissionError(13, "Permission denied", path)
        return real(path, *args, **options)
    os.open = open_no_directory
import splitbrain
from splitbrain.harness.cli import main
"""


def python_on(platform, program, cwd):
    tables = [LINUX_ONLY, UNIX_ONLY] if platform == "win32" else [LINUX_ONLY]
    source = PROLOGUE.format(tables=tables, platform=platform, modules=UNIX_MODULES) + program
    return subprocess.run(
        [sys.executable, "-c", source], cwd=cwd, capture_output=True, text=True, check=False
    )


@pytest.mark.integration
@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_the_default_run_and_a_check_of_its_history(platform, tmp_path):
    done = python_on(
        platform,
        "assert main(['run', '--time-limit', '1', '--seed', '1']) == 0\n"
        "sys.exit(main(['check', 'store/latest/history.jsonl', '--model', 'etcd-register']))",
        tmp_path,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert "checked  linearizable" in done.stdout
    assert "valid: linearizable" in done.stdout


@pytest.mark.long
def test_a_run_that_finds_a_bug_explains_it_on_windows(tmp_path):
    done = python_on(
        "win32",
        f"runs = (main(['run', *{STALE_READ}, '--seed', str(n)]) for n in range(30))\n"
        "sys.exit(next(filter(None, runs)))",
        tmp_path,
    )
    assert (done.returncode, done.stderr) == (1, "")
    assert "INVALID" in done.stdout
    assert (tmp_path / "store/latest/report.html").exists()


@pytest.mark.integration
def test_everything_else_gets_one_message_on_windows(tmp_path):
    commands = [[name] for name in COMMANDS if name not in PORTABLE_COMMANDS]
    commands += [["run", "--cluster", name] for name in ("local", "docker")] + [["run", "--depth", "whole"]]
    done = python_on("win32", f"print(json.dumps([main(argv) for argv in {commands}]))", tmp_path)
    assert json.loads(done.stdout) == [254] * len(commands), done.stderr
    messages = done.stderr.splitlines()
    assert len(messages) == len(commands)
    for argv, message in zip(commands, messages, strict=True):
        assert argv[-1] in message
        assert "needs Linux or macOS" in message
    assert list(tmp_path.iterdir()) == []


@pytest.mark.integration
def test_the_raft_server_gets_one_message_on_windows(tmp_path):
    done = python_on(
        "win32", "import runpy; runpy.run_module('splitbrain.raft', run_name='__main__')", tmp_path
    )
    assert (done.returncode, done.stderr) == (
        254,
        "raft: the server needs Linux or macOS; on Windows use WSL\n",
    )


@pytest.mark.integration
@pytest.mark.parametrize(("platform", "output"), [("darwin", "ran"), ("win32", "needs Linux or macOS")])
def test_a_simulated_test(platform, output, tmp_path):
    done = python_on(
        platform,
        "@splitbrain.simulate(seeds=1)\n"
        "async def test(sim): await asyncio.sleep(1)\n"
        "try: test()\n"
        "except splitbrain.SplitbrainError as error: print(error)\n"
        "else: print('ran')",
        tmp_path,
    )
    assert output in done.stdout, done.stderr


@pytest.mark.integration
def test_a_mac_gets_one_reason_and_only_clusters_that_it_has(tmp_path):
    commands = [
        ["init", "db"], ["doctor", "--cluster", "local"], ["run", "--system", "etcd", "--cluster", "local"],
        ["run", "--system", "etcd"], ["run", "--fault", "failpoint"],
    ]  # fmt: skip
    done = python_on("darwin", f"print([main(argv) for argv in {commands}])", tmp_path)
    assert done.stdout.endswith("[0, 255, 255, 254, 254]\n"), done.stderr
    assert 'cluster = "docker"' in (tmp_path / "db.toml").read_text()
    for output in (done.stdout, done.stderr):
        assert "it needs Linux, and this is macOS" in output
        assert not re.search("apt-get|--cluster (virtual|local)[^:]", output)
