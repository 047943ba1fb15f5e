"""With `resume_ms`, connections that a partition has held up resume late, and keep their order."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import NetworkParams, SimNetwork
from splitbrain.harness.sim.pipe import Pipe
from splitbrain.nemesis.target import LinkRule, Ruleset

HEAL_S, SEGMENTS = 1.0, [b"%d" % number for number in range(8)]


def arrivals(resume_ms, seed):
    """Return when each segment arrives, in seconds after the heal."""
    loop, arrived = SimLoop(), {}
    network = SimNetwork(loop, Streams(seed), NetworkParams(loss=0.0))
    network.prompt_retry_us = 10_000
    sender = SimpleNamespace(host="a", timeout_us=10**9, delivered=lambda _count: None)
    receiver = SimpleNamespace(
        host="b", readable=True, receive=lambda item: arrived.update({item: loop.time() - HEAL_S})
    )
    pipe = Pipe(SimpleNamespace(loop=loop, network=network, emit=lambda *_: None), sender, receiver)
    network.set_rules(Ruleset({("a", "b"): LinkRule(blocked=True)}))
    for segment in SEGMENTS:
        pipe.push(segment)
    loop.call_later(HEAL_S, network.set_rules, Ruleset({("a", "b"): LinkRule(resume_ms=resume_ms)}))
    loop.run_forever()
    assert list(arrived) == SEGMENTS
    return list(arrived.values())


@pytest.mark.parametrize(("resume_ms", "is_late"), [(0, False), (1000, True)])
def test_some_connections_are_late_and_some_deliver_one_by_one(resume_ms, is_late):
    runs = [arrivals(resume_ms, seed) for seed in range(40)]
    assert any(times[0] > 0.1 for times in runs) == is_late
    assert any(times[-1] > times[0] + 0.1 for times in runs) == is_late
    assert any(times[-1] < 0.02 for times in runs)
    assert all(times[0] >= 0 and times[-1] < 2 for times in runs)
