"""The life cycle of a cluster on real time, without nodes."""

import asyncio
import gc
import os
import subprocess

import pytest

from splitbrain.harness.clusters.local.machines import LocalMachines
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.errors import Interrupted
from splitbrain.nemesis.linux.backend import PROBES, Abilities, choose


def test_ctrl_c_during_the_cleanup_is_not_lost(tmp_path):
    plan = draw(Config(cluster="local", faults=(), time_limit_s=1), 1)
    machines = LocalMachines(plan, RaftService(), tmp_path, choose(Abilities(dict.fromkeys(PROBES))))
    cluster = RealCluster(machines)
    machines.remove = cluster.interrupt
    with pytest.raises(Interrupted):
        cluster.run(lambda: asyncio.sleep(0))


def test_a_write_to_a_child_that_a_signal_has_ended_prints_no_traceback(caplog):
    async def main():
        child = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        output = child._transport.get_pipe_transport(1).get_extra_info("pipe")
        child.terminate()
        # Wait for its end, but keep the loop from noticing that.
        os.set_blocking(output.fileno(), True)
        output.read()
        child.stdin.write(b"request")
        await child.wait()

    RunLoop().run(main, lambda: asyncio.sleep(0))
    gc.collect()
    assert not caplog.text


def test_an_error_of_a_task_is_still_logged(caplog):
    async def fail():
        raise BrokenPipeError

    async def main():
        await asyncio.wait([asyncio.create_task(fail())])

    RunLoop().run(main, lambda: asyncio.sleep(0))
    gc.collect()
    assert "BrokenPipeError" in caplog.text
