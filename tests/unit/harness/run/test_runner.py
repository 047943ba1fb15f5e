"""The runner: what a run may not leave out, whatever happens to it."""

import pytest

from splitbrain.harness import plan as plans
from splitbrain.harness import systems
from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.components import resolve
from splitbrain.harness.config import Config
from splitbrain.harness.run import runner
from splitbrain.harness.run.injector import Injector
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink.attempt import MemoryRecorder


def test_what_cannot_be_healed_does_not_keep_the_nodes_alive(monkeypatch):
    """A change of membership that was given up cancelled the second healing, and nobody closed the cluster."""
    plan = plans.draw(Config(time_limit_s=1.0), seed=1)
    system = systems.by_name("raft")
    cluster = make_cluster(plan, system)
    closed = []
    close = cluster.close

    async def close_and_tell():
        closed.append(True)
        await close()

    async def heal_all(_):
        raise RuntimeError("no way")

    monkeypatch.setattr(cluster, "close", close_and_tell)
    monkeypatch.setattr(Injector, "heal_all", heal_all)
    with pytest.raises(RuntimeError, match="no way"):
        runner.run(
            plan,
            cluster,
            resolve(plan.config),
            MemoryRecorder(cluster.now_ns),
            QuietProgress(),
        )
    assert closed == [True]


def test_a_system_alone_gives_the_same_history_as_resolved_components():
    """Both releases pass the system itself."""
    plan = plans.draw(Config(time_limit_s=1.0), seed=1)
    histories = []
    for system in (systems.by_name("raft"), resolve(plan.config)):
        cluster = make_cluster(plan, systems.by_name("raft"))
        recorder = MemoryRecorder(cluster.now_ns)
        runner.run(plan, cluster, system=system, recorder=recorder, progress=QuietProgress())
        histories.append(list(recorder.ops))
    assert histories[0] == histories[1] != []


def test_no_two_lines_have_one_time():
    """To a checker they would be concurrent, and a client could miss its own write."""
    times = iter([5, 5, 5, 6, 9])
    recorder = MemoryRecorder(lambda: next(times))
    told = [recorder.record(0, type_, "read").time_ns for type_ in ("invoke", "ok", "invoke", "ok", "invoke")]
    assert told == [5, 6, 7, 8, 9]
