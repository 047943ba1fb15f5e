"""The membership driver and the episodes, on a model of a cluster that changes one member at a time."""

import asyncio
from random import Random

import pytest

from splitbrain.harness.run.faults.episodes import Episodes
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.live.member_steps import MemberSteps
from splitbrain.nemesis.live.membership import MembershipDriver
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.target import Members, MemberTraits

NODES = ("n1", "n2", "n3", "n4", "n5")


def run(coroutine):
    return sim_loop.run(coroutine, sim_loop.SimLoop())


class Cluster:
    """n1 leads. `views` has the voters of the nodes that differ from the committed ones."""

    nodes = NODES

    def __init__(self, *, must_wipe=False):
        self.committed, self.views, self.down, self.wiped = set(NODES), {}, set(), []
        self.outcome = lambda _action, _node: "accepted"
        self.in_flight = self.most_in_flight = 0
        self.steps = MemberSteps(
            self, MemberTraits(must_wipe=must_wipe), self.hold, self.release, lambda: False
        )
        self.driver = MembershipDriver(self, NODES, None, None, self.steps)

    async def hold(self, node):
        self.down.add(node)

    async def release(self, node):
        self.down.remove(node)

    async def voters(self, node):
        return tuple(sorted(self.views.get(node, self.committed)))

    async def members(self):
        return Members(await self.voters("n1"), leader="n1")

    async def request_change(self, action, node, _via):
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        await asyncio.sleep(0.1)
        self.in_flight -= 1
        if (outcome := self.outcome(action, node)) == "accepted":
            self.apply(action, node)
        return outcome

    def apply(self, action, node):
        (self.committed.add if action == "add" else self.committed.discard)(node)

    async def wipe(self, node):
        assert node in self.down - self.committed
        self.wiped.append(node)

    async def replace(self, *nodes, is_hasty=False):
        self.driver.set_desired(nodes, nodes, is_hasty=is_hasty)
        await asyncio.sleep(5)
        self.driver.set_desired((), ())
        assert await self.driver.settle() == ""


@pytest.mark.parametrize(("is_hasty", "most_in_flight"), [(False, 1), (True, 3)])
def test_nodes_are_replaced_and_only_hasty_requests_overlap(is_hasty, most_in_flight):
    cluster = Cluster()
    run(cluster.replace("n4", "n5", is_hasty=is_hasty))
    assert (sorted(cluster.wiped), cluster.committed, cluster.down) == (["n4", "n5"], set(NODES), set())
    assert cluster.most_in_flight == most_in_flight


@pytest.mark.parametrize("outcome", ["refused", "unknown"])
def test_an_uncommitted_removal_wipes_nothing_and_is_no_error(outcome):
    cluster = Cluster(must_wipe=True)
    cluster.outcome = lambda *_: outcome
    cluster.views = dict.fromkeys(NODES, NODES[:-1])
    run(cluster.replace("n5"))
    assert (cluster.wiped, cluster.down) == ([], set())


def test_no_node_is_wiped_while_another_counts_on_it():
    cluster = Cluster()
    cluster.views["n2"] = NODES
    run(cluster.replace("n5"))
    assert (cluster.wiped, cluster.down) == ([], {"n5"})


def test_a_node_returns_after_a_removal_that_took_effect_late():
    async def script():
        cluster.outcome = lambda *_: "unknown"
        cluster.steps.evict_others("n1")
        await cluster.driver.wait(timeout_s=60)
        cluster.outcome = lambda *_: "accepted"
        cluster.apply("remove", "n2")
        await cluster.driver.settle()

    cluster = Cluster(must_wipe=True)
    run(script())
    assert (cluster.wiped, cluster.committed, cluster.down) == (["n2"], set(NODES), set())


def test_a_system_may_refuse_to_add_a_node_until_it_runs():
    cluster = Cluster()
    cluster.outcome = lambda action, node: (
        "refused" if action == "add" and node in cluster.down else "accepted"
    )
    run(cluster.replace("n5"))
    assert (cluster.wiped, cluster.committed) == (["n5"], set(NODES))


@pytest.mark.parametrize("seed", range(20))
def test_all_nodes_return_whatever_becomes_of_single_requests(seed):
    def outcome(action, node):
        drawn = random.choice(["accepted", "accepted", "refused", "unknown"])
        if drawn == "unknown" and random.random() < 0.5:
            cluster.apply(action, node)
        return drawn

    random, cluster = Random(seed), Cluster(must_wipe=seed % 2 == 0)
    cluster.outcome = outcome
    run(cluster.replace("n4", "n5", is_hasty=seed % 4 < 2))
    assert (cluster.committed, cluster.down) == (set(NODES), set())


@pytest.mark.parametrize(("recovery_s", "starts_ms"), [(0, [1000, 2000]), (3, [1000, 4100]), (99, [1000])])
def test_an_episode_waits_for_the_recovery_from_the_previous_one(recovery_s, starts_ms):
    def now_ms():
        return 1000 * asyncio.get_running_loop().time()

    async def start(_record):
        started_ms.append(round(now_ms()))

    kill, started_ms = Kill(aim="named", nodes=("n1",)), []
    records = [
        FaultRecord(FaultEvent(id=str(n), start_ms=1000 * n, stop_ms=1000 * n + 100, fault=kill, episode=n))
        for n in (1, 2)
    ]
    episodes = Episodes(
        start=start,
        stop=lambda _record: asyncio.sleep(0),
        is_triggered=lambda _record: False,
        wait_for_members=lambda: asyncio.sleep(0),
        wait_for_recovery=lambda: asyncio.sleep(recovery_s),
        now_ms=now_ms,
        end_ms=10_000,
    )
    run(episodes.perform(records))
    assert (started_ms, records[1].is_late) == (starts_ms, len(starts_ms) == 1)
