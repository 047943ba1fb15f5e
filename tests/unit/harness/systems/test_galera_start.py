"""Galera's start script restarts a server that gives up a state transfer, and reports any other abort."""

import signal
import subprocess

import pytest

from splitbrain.harness.systems.adapters.galera import START

#: A server that runs the given commands at its first start, and exits with 0 at its second.
SERVER = """\
case "$*" in *--wsrep-recover*) touch recovery.log; exit ;; esac
echo >> starts
[ "$(wc -l < starts)" -eq 1 ] || exit 0
ulimit -c 0
{commands}
"""


@pytest.mark.parametrize("is_restart", [False, True])
@pytest.mark.parametrize(
    ("commands", "status"),
    [
        ("touch db/rsync_sst.conf; kill -ABRT $$", 0),
        ("touch db/rsync_sst.conf; kill -SEGV $$", -signal.SIGSEGV),
        ("kill -ABRT $$", -signal.SIGABRT),
        ("exit 3", 3),
    ],
)
def test_only_an_abort_during_a_state_transfer_is_followed_by_a_restart(
    tmp_path, is_restart, commands, status
):
    (tmp_path / "db").mkdir()
    (tmp_path / "db" / "rsync_sst.conf").touch()  # left by a transfer that a kill has ended
    if is_restart:
        (tmp_path / "started").touch()
    (tmp_path / "server.sh").write_text(SERVER.format(commands=commands))
    script = f"ulimit -c 0\n{START}"
    result = subprocess.run(
        ["sh", "-c", script, "sh", "sh", "server.sh"], cwd=tmp_path, timeout=30, check=False
    )
    assert result.returncode == status
