"""Every exit code of a node has a description, on every kind of cluster."""

import signal
import sys
from types import SimpleNamespace

import pytest

from splitbrain.harness.addons.ssh.site import Site
from splitbrain.harness.clusters.real.host.process import describe_exit

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the signal numbers are those of Linux")


def over_ssh(code):
    site = Site(SimpleNamespace(ask=lambda *_: f"{code}\n".encode()))
    site._watchdogs["n1"] = SimpleNamespace(beat=lambda: None, loss=None)
    return site.describe_exit("n1")


def in_docker(code):
    pytest.importorskip("docker", reason="no Docker SDK; install the extra docker")
    from splitbrain.harness.clusters.docker import node  # noqa: PLC0415 - needs the SDK

    containers = SimpleNamespace(is_running=lambda _: True, has_direct_access=False, run=lambda *_: str(code))
    return node.exit_status(containers, "n1")


@pytest.mark.parametrize("status_of", [over_ssh, in_docker])
def test_a_shell_exit_code_is_a_signal_only_if_there_is_such_a_signal(status_of):
    statuses = {code: status_of(code) for code in range(256)}
    for code in (*range(129), *range(193, 256)):
        assert statuses[code] == f"exit code {code}"
    assert statuses[137] == "signal SIGKILL"
    assert statuses[163] == "signal 35"


def test_a_signal_without_a_name_is_described_by_its_number():
    assert describe_exit(-signal.SIGKILL) == "signal SIGKILL"
    assert describe_exit(-35) == "signal 35"
