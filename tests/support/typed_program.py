"""Typed uses of the manual's API. A type checker must reject exactly the lines that are marked as wrong."""

from collections.abc import Iterator, Mapping
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Any, Literal, assert_type

import splitbrain
from splitbrain import services
from splitbrain.adapters import time_left_s
from splitbrain.faults import FaultEvent, Partition
from splitbrain.generators import Generator, ask, limit, mix, quick, repeat


class MaxRegister:
    name = "max-register"

    def initial(self) -> int:
        return 0

    def step(self, state: int, operation: splitbrain.Operation) -> int | splitbrain.Inconsistent:
        if operation.f == "write":
            return max(state, int(operation.argument))
        return state if operation.result == state else splitbrain.Inconsistent(f"the maximum is {state}")


class Hot(splitbrain.Workload):
    contract = "register"
    model = "etcd-register"
    final = "read"

    def operations(self, settings: Mapping[str, Any], random: Random) -> Iterator[Generator]:
        yield ask("write", "x", random.randrange(3))


class MyDb(splitbrain.System):
    port = 7878
    refusals = (ConnectionRefusedError,)

    def start(self, node: splitbrain.Node) -> list[str]:
        return ["mydb-server", f"--listen={node.address}", *node.nodes.values()]

    def leads(self, node: splitbrain.Node) -> bool:
        return node.number == 1

    def connect(self, node: splitbrain.Node, timeout_s: float) -> HTTPConnection:
        return HTTPConnection(node.address, self.port, timeout=time_left_s())

    @splitbrain.fault(aim="leader")
    def freeze(self, node: splitbrain.Node) -> None:
        assert_type(node.run("mydb-admin", "freeze"), str)

    @freeze.undo
    def thaw(self, node: splitbrain.Node) -> None:
        node.run("mydb-admin", "thaw")


async def serve(host: splitbrain.Host) -> None:
    host.storage["started"] = True
    splitbrain.always(not splitbrain.buggify("rare"), "the usual path")


@splitbrain.simulate(seeds=50, faults=["kill"])
async def simulated(sim: splitbrain.Sim) -> None:
    sim.node("n1", serve)
    sim.node("payments", services.http({"POST /charges": {"id": 7}}))
    sim.model = "etcd-register"
    with sim.operation("write", "k", 7) as operation:
        operation.done()


def histories() -> None:
    events = [splitbrain.Op(0, 10, 0, "invoke", "write", value=1)]
    assert_type(splitbrain.check(events).valid, splitbrain.Validity | Literal["valid", "invalid", "unknown"])
    splitbrain.write_history("history.jsonl", events)
    splitbrain.check(splitbrain.read_history("history.jsonl"), MaxRegister())
    splitbrain.check(["a.jsonl", "b.jsonl"], budget=splitbrain.Budget(seconds=10))
    splitbrain.check([{"process": 0, "type": "invoke", "f": "read"}])
    with Path("history.jsonl").open() as file:
        splitbrain.check(file)


def runs() -> None:
    config = splitbrain.Config(bug="stale-read", faults=("partition-leader",), time_limit_s=30)
    run = splitbrain.run(splitbrain.draw_plan(config), store_in="store")
    assert_type(splitbrain.read_run(run.directory).directory, Path)
    FaultEvent(id="cut", start_ms=2_000, stop_ms=6_000, fault=Partition(topology="leader", nodes=("n1",)))
    quick(limit(5, mix(repeat(ask("read", "x")))))


def mistakes() -> None:
    splitbrain.check("history.jsonl", budget=10)  # wrong
    splitbrain.Config(nodes="three")  # wrong
    splitbrain.run_scenario()  # wrong
    splitbrain.read_plan(1)  # wrong
    splitbrain.chek("history.jsonl")  # wrong
    splitbrain.faults.Partition(topology="star-shaped", nodes=())  # wrong
    limit("five", ask("read", "x"))  # wrong
