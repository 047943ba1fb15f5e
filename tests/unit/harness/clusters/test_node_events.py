"""What nodes tell of themselves reaches the nemesis, from observers in the simulator and from logs elsewhere."""

import asyncio
import json

from splitbrain.harness.clusters.node_events import NodeEvents
from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.run_loop import RunLoop, cancel
from splitbrain.harness.definition.drivers.raft.service import RaftService


def kinds(events, *said):
    return [told.kind for one in said for told in events.translate(one, {})]


def test_a_leader_that_stops_leading_is_deposed_once():
    events = NodeEvents("n1", lambda: 0)
    assert kinds(events, "started", "leader", "follower", "follower") == ["started", "leader", "deposed"]
    assert kinds(events, "leader", "killed", "started") == ["leader", "deposed", "started"]


def test_a_node_that_restores_its_own_snapshot_has_not_got_one_from_a_leader():
    events = NodeEvents("n1", lambda: 0)
    assert kinds(events, "restored", "started", "restored") == ["started", "snapshot-installed"]
    assert kinds(events, "killed", "restored", "started") == ["started"]


def test_changes_of_membership_have_a_beginning_and_an_end():
    events = NodeEvents("n1", lambda: 2_000_000)
    (joint,) = events.translate("configured", {"outgoing": ["n1"]})
    (settled,) = events.translate("configured", {"outgoing": []})
    assert (joint.kind, joint.at_ms, joint.details) == ("joint", 2.0, {"outgoing": ["n1"]})
    assert settled.kind == "configured"


def test_logs_are_read_while_they_are_written(tmp_path):
    """Half a line waits for its end, and a process that was killed did not log that."""
    log, told, changing = tmp_path / "n1.log", asyncio.Queue(), []

    async def on_configured(node):
        changing.append((node, told.qsize()))

    def say(*events):
        with log.open("a") as file:
            file.writelines(json.dumps({"mono_ns": 1, "event": event}) + "\n" for event in events)

    async def watch():
        stream = EventStream(RaftService(), {"n1": RealNode("n1", log)}, RunLoop())
        stream.listeners.append(lambda event: told.put_nowait(event.kind))
        task = asyncio.create_task(stream.follow_logs(on_configured))
        say("started")
        assert await told.get() == "started"
        say("configured")
        assert await told.get() == "configured"
        stream.starting("n1")
        say("restored")
        with log.open("a") as file:
            file.write('{"mono_ns": 2, "eve')
        await asyncio.sleep(0.05)
        with log.open("a") as file:
            file.write('nt": "started"}\n')
        assert await told.get() == "started"
        await cancel(task)

    asyncio.run(watch())
    assert changing == [("n1", 0)], "asked before anybody was told"
