"""A server that exits on purpose when clocks disagree."""

import asyncio
from unittest import mock

import pytest

from splitbrain.harness.clusters.deployment import ServiceSpec
from splitbrain.harness.clusters.real import supervisor
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition.drivers import by_name
from splitbrain.nemesis.node_exits import unexcused

MESSAGE = "F clock synchronization error: this node is more than 500ms away\n" + "goroutine\n" * 999


@pytest.mark.parametrize(
    ("is_skewed", "output", "is_killed", "is_excused", "is_restarted"),
    [
        (True, MESSAGE, False, True, True),
        (True, MESSAGE, True, True, False),
        (True, "out of memory\n", False, False, False),
        (False, MESSAGE, False, False, False),
    ],
    ids=["deliberate", "then killed", "another reason", "no fault"],
)
def test_the_exit_is_excused_only_by_a_clock_fault(
    tmp_path, monkeypatch, *, is_skewed, output, is_killed, is_excused, is_restarted
):
    monkeypatch.setattr(supervisor, "Disk", mock.create_autospec(supervisor.Disk))
    nodes, statuses = {name: RealNode(name, tmp_path / name) for name in ("n1", "n2")}, {}
    machines = mock.AsyncMock(nodes=nodes, service=by_name("cockroachdb").service, limits=mock.Mock(hint=str))
    machines.specs = {name: ServiceSpec(name) for name in nodes}
    machines.read_assertions.return_value = b""
    machines.exit_status.side_effect = lambda name: statuses.pop(name, None)
    machines.crash_of = lambda _node: None
    processes = supervisor.Supervisor(machines, mock.Mock(), int)

    async def main():
        nodes["n1"].log.write_text(MESSAGE)  # of an earlier incarnation
        for name in nodes:
            await processes.launch(name)
        await processes.note_clock("n2", is_skewed=is_skewed)
        nodes["n1"].log.write_text(MESSAGE + output)
        statuses["n1"] = "exit code 7"
        if is_killed:
            await processes.kill("n1")
        await processes.note_clock("n2", is_skewed=False)

    asyncio.run(main())
    assert (not unexcused(processes.exits), nodes["n1"].is_up) == (is_excused, is_restarted)
