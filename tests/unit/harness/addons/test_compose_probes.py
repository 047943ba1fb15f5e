"""A container's network rules end with its kill, so a probe that overlaps the kill must not refute a fault."""

import asyncio
import contextlib
from unittest import mock

import pytest

from splitbrain.harness.addons.compose import machines as compose
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.target import LinkProbe

ANSWER = LinkProbe(1, 1, (0.4,))


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    async def probe(*_):
        await asyncio.sleep(0)
        return ANSWER

    monkeypatch.setattr(compose.Machines, "__init__", lambda *_: None)
    monkeypatch.setattr(compose.Machines, "probe_link", probe)
    for name in ("connect_engine", "scratch", "RunContainers"):
        monkeypatch.setattr(compose, name, mock.Mock())
    made = compose.ComposeMachines(
        mock.Mock(config=mock.Mock(compose_files=())), mock.Mock(), tmp_path, mock.Mock()
    )
    made.network, made._deployed = mock.AsyncMock(), mock.Mock()
    made.network.leaving = lambda _node: contextlib.nullcontext()
    return made


def test_a_probe_that_overlaps_a_kill_is_discarded(cluster):
    async def probe_during_and_after_a_kill():
        during, _ = await asyncio.gather(
            cluster.probe_link("db1", "db2"), cluster.kill("db2"), return_exceptions=True
        )
        return during, await cluster.probe_link("db1", "db2")

    during, after = asyncio.run(probe_during_and_after_a_kill())
    assert isinstance(during, NetworkError)
    assert after == ANSWER
