"""The outage of a single key counts only while clients ask for that key, and others are served."""

import splitbrain
from splitbrain import Config, Op
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.run.checks.progress.liveness import Progress
from splitbrain.harness.store.facts import RunRecord


class Leaderless(splitbrain.System):
    port = 7000

    def start(self, node):
        return ["db"]

    def connect(self, node, timeout_s): ...
    def read(self, db, key): ...
    def write(self, db, key, value): ...


def longest_outage(rare_fails_at_s, busy_fails_at_s=()):
    """The key "busy" is read each second for 100 s. The key "rare" is read only when that fails."""
    reads = [(at_s, "rare", "fail") for at_s in rare_fails_at_s]
    reads += [(at_s + 0.1, "busy", "fail" if at_s in busy_fails_at_s else "ok") for at_s in range(100)]
    ops = []
    for at_s, key, outcome in sorted(reads):
        ops.append(Op(len(ops), round(at_s * 1e9), 0, "invoke", "read", key))
        ops.append(Op(len(ops), round(at_s * 1e9) + 1, 0, outcome, "read", key, node="n1"))
    config = Config(system=f"{__file__}:Leaderless", cluster="virtual", nodes=3, time_limit_s=100)
    record = RunRecord(nodes=("n1", "n2", "n3"), end_ns=100 * 10**9)
    return Progress(ops, system_of(config), config, record).longest_outage()


def test_a_key_that_keeps_failing_has_an_outage():
    found = longest_outage(range(10, 41, 3))
    assert found.key == "rare"
    assert round(found.seconds) == 30
    assert "other keys were served" in found.no_bound


def test_the_time_in_which_nobody_asks_for_a_key_is_no_outage():
    found = longest_outage([10, 11, 50, 51, 52, 90])
    assert (found.from_s, found.to_s) == (50, 52)


def test_a_key_does_not_hide_an_outage_of_all_keys():
    found = longest_outage(range(9, 41), busy_fails_at_s=range(10, 40))
    assert found.key == ""
    assert round(found.seconds) == 30


def test_an_outage_of_all_keys_does_not_hide_a_much_longer_one_of_a_key():
    found = longest_outage(range(10, 61), busy_fails_at_s=range(10, 40))
    assert found.key == "rare"
    assert round(found.seconds) == 50
