"""Promises to clients: leases under leader churn, watches on lost servers, retries, and safety from web pages."""

import asyncio

import pytest

from splitbrain.raft.api import Done, Grant, LeaseInfo, Put, Refused, Request, Revoke, Watch
from splitbrain.raft.browsers import reject_web_page
from splitbrain.raft.core import Options
from splitbrain.raft.http1 import Refusal
from splitbrain.raft.settings import load
from tests.support.raft_in_memory import serving
from tests.support.raft_world import World


def cluster(size=3, **options):
    world = World(size, options=Options(**options))
    world.run(ms=1_000)
    return world


@pytest.mark.parametrize("term_ms", [200, 1_500])
@pytest.mark.parametrize("change", ["transfer", "crash"])
def test_a_lease_expires_although_leaders_keep_changing_and_never_early(change, term_ms):
    world = cluster()
    sent_us = world.now_us
    world.call(world.leader(), Grant(4_000, "l"))
    world.run(ms=100)
    led_ms = 0

    def has_expired():
        return any(node.applied_index > 1 and not node.machine.leases.leases for node in world.nodes.values())

    while not has_expired():
        assert led_ms < 6_000
        if change == "transfer":
            world.nodes[world.leader()].transfer()
        else:
            world.restart(world.leader())
            world.run(
                ms=2_000, until=lambda: any(node.status().role == "leader" for node in world.nodes.values())
            )
        world.run(ms=term_ms, until=has_expired)
        led_ms += term_ms
    assert world.now_us - sent_us >= 4_000_000


def test_the_first_lease_counts_down():
    world = cluster(1)
    world.call("n1", Grant(60_000, "l"))
    world.run(ms=20)
    assert world.call("n1", LeaseInfo("l")).value["left_ms"] <= 59_980


def test_an_idle_leader_logs_the_time_rarely_and_only_for_a_lease():
    world = cluster(1)
    world.run(ms=60_000)
    assert world.nodes["n1"].applied_index == 2
    world.call("n1", Grant(600_000, "l"))
    world.run(ms=60_000)
    assert 30 < world.nodes["n1"].applied_index < 80


@pytest.mark.parametrize("loss", ["removed", "isolated", "isolated leader"])
def test_a_watch_on_a_lost_server_ends(loss):
    world = cluster(check_quorum=loss != "isolated leader")
    leader = world.leader()
    name = leader if loss == "isolated leader" else next(name for name in world.names if name != leader)
    others = [other for other in world.names if other != name]
    answers = []
    world.nodes[name].on_request(Request("c", 0, Watch("x", wait_ms=60_000)), answers.append)
    world.run(ms=10_000)
    if loss == "removed":
        world.nodes[leader].change_config(others)
    else:
        world.partition(others)
    world.run(ms=2_000)
    assert answers == []
    world.run(ms=2_000)
    assert [type(answer) for answer in answers] == [Refused]
    assert isinstance(world.call(name, Watch("x")), Refused)
    if loss != "removed":
        world.heal()
        world.run(ms=1_000)
        assert isinstance(world.call(name, Watch("x")), Done)


def test_a_retry_after_a_full_table_is_applied_once():
    world = cluster(1, leases_max=1)
    world.call("n1", Grant(600_000, "other"))
    assert isinstance(world.call("n1", Grant(9_000), client="me", seq=1), Refused)
    world.call("n1", Revoke("other"))
    granted = world.call("n1", Grant(9_000), client="me", seq=1)
    assert isinstance(granted, Done)
    assert world.call("n1", Grant(9_000), client="me", seq=1) == granted


def test_the_limits_of_the_leader_apply_from_its_first_request():
    world = cluster(1, leases_max=1)
    world.call("n1", Grant(600_000, "l0"))
    world.call("n1", Grant(600_000, "l1"))
    world.call("n1", Put("x", "rejected", "l1"))
    world.restart("n1", world.flags["n1"]._replace(options=Options(leases_max=10)))
    world.run(ms=1_000)
    assert world.nodes["n1"].machine.value_of("x") is None
    assert isinstance(world.call("n1", Grant(600_000, "l1")), Done)


def test_a_post_from_another_origin_deletes_nothing():
    async def statuses():
        body = b'{"then": [{"delete": {"prefix": ""}}]}'
        head = b"POST /v1/txn HTTP/1.1\r\nOrigin: https://evil.example\r\nContent-Length: %d\r\n\r\n" % len(
            body
        )
        async with serving() as server:
            await server.exchange(b"PUT /v1/keys/x HTTP/1.1\r\nContent-Length: 1\r\n\r\n1")
            return await server.exchange(head + body), server.node.machine.value_of("x")

    response, value = asyncio.run(statuses())
    assert response.startswith(b"HTTP/1.1 403 ")
    assert value == 1


@pytest.mark.parametrize(
    ("address", "headers", "is_served"),
    [
        ("8001", {"origin": "null"}, False),
        ("8001", {"sec-fetch-site": "same-site"}, False),
        ("8001", {"host": "evil.example:8001"}, False),
        ("8001", {"host": "127.0.0.1.evil.example"}, False),
        ("8001", {"host": "localhost:8001", "sec-fetch-site": "none", "user-agent": "Mozilla/5.0"}, True),
        ("n1:8000", {"host": "evil.example", "user-agent": "Mozilla/5.0"}, False),  # behind a published port
        ("n1:8000", {"host": "balancer.example", "user-agent": "curl/8"}, True),
        ("n1.example:8000", {"host": "N1.example:8000", "user-agent": "Mozilla/5.0"}, True),
    ],
)
def test_which_requests_may_come_from_a_web_page(address, headers, is_served):
    settings = load(["--name=n1", "--data-dir=unused", f"--member=n1=7001,{address}"], {})
    if is_served:
        reject_web_page(headers, settings)
    else:
        with pytest.raises(Refusal, match="web page"):
            reject_web_page(headers, settings)
