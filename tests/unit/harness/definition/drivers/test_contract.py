"""`splitbrain.System`: the one table of outcomes, as the process of the clients keeps it."""

import asyncio
import io
import json
import time
from pathlib import Path

import pytest

import splitbrain
from splitbrain.adapters import client_state
from splitbrain.harness.definition.drivers import adapter_client, by_name, contract, serving
from splitbrain.harness.definition.drivers.adapter_driver import ExternalClient, ExternalService
from splitbrain.harness.definition.drivers.base import ClientOptions
from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.definition.drivers.serving import Server
from splitbrain.nemesis.linux.programs import order_of


class Broken(Exception):
    pass


class NotLeader(Exception):
    pass


class Store(splitbrain.System):
    """Does what the value says."""

    port = 1
    refusals = (NotLeader,)

    def __init__(self):
        self.connections = []
        self.closed = []
        self.down = set()

    def connect(self, node, timeout_s):
        if node.name in self.down:
            raise OSError("nobody there")
        self.connections.append(node.name)
        return node.name

    def close(self, connection):
        self.closed.append(connection)

    def read(self, db, key):
        if key == "broken":
            raise Broken("while reading")
        return None if key == "absent" else False if key == "false" else 7

    def write(self, db, key, value):
        if value == "refused at n1" and db == "n1":
            raise NotLeader("ask n2")
        if value == "refused":
            raise splitbrain.Refused("no")
        if value == "broken":
            raise Broken("connection 123 lost")

    def cas(self, db, key, old, new):
        return old == 7


class Coroutines(Store):
    async def write(self, db, key, value):
        await asyncio.sleep(0)
        return Store.write(self, db, key, value)

    async def cas(self, db, key, old, new):
        return old == 7


NODES = [["n1", "10.0.0.1", "", {"n1": "10.0.0.1", "n2": "10.0.0.2"}], ["n2", "10.0.0.2", "", {}]]


def ask(system, *requests, workload="register", settings=None):
    """What one client is answered, request by request."""
    answers = io.StringIO()

    async def main():
        server = Server(system, answers)
        server.receive(json.dumps([0, "open", "c1", NODES, 5.0, workload, settings or {}]))
        for number, request in enumerate(requests, start=1):
            server.receive(json.dumps([number, "do", "c1", *request]))
            async with asyncio.timeout(10):
                while answers.getvalue().count("\n") < number:  # noqa: ASYNC110 - it is a file
                    await asyncio.sleep(0.001)

    asyncio.run(main())
    return [answer for _, answer in sorted(map(json.loads, answers.getvalue().splitlines()))]


@pytest.mark.parametrize("kind", [Store, Coroutines])
def test_the_table_of_outcomes(kind):
    """Each row of it."""
    said = ask(
        kind(),
        ("read", "x", None),
        ("read", "absent", None),
        ("read", "broken", None),
        ("write", "x", 1),
        ("write", "x", "broken"),
        ("write", "x", "refused"),
        ("cas", "x", [7, 8]),
        ("cas", "x", [6, 8]),
    )
    assert [answer["type"] for answer in said] == ["ok", "ok", "fail", "ok", "info", "fail", "ok", "fail"]
    assert (said[0]["value"], said[1]["value"], said[7]["error"]) == (7, None, "mismatch")
    assert said[4]["error"] == "Broken: connection 123 lost"


def test_a_read_may_return_false():
    assert ask(Store(), ("read", "false", None))[0] == {"type": "ok", "value": False, "node": "n1"}


def test_who_refuses_is_left_and_the_next_node_is_asked():
    system = Store()
    (said,) = ask(system, ("write", "x", "refused at n1"))
    assert (said["type"], said["node"]) == ("ok", "n2")
    assert system.closed == ["n1"]
    system = Store()
    system.down = {"n1"}
    assert ask(system, ("write", "x", 1), ("write", "x", 2))[1]["node"] == "n2"
    assert system.connections == ["n2"]


def test_after_an_unknown_outcome_the_connection_is_not_used_again():
    """Its late answer would be taken for that to the next request."""
    system = Store()
    ask(system, ("write", "x", "broken"), ("write", "x", 1))
    assert (system.connections, system.closed) == (["n1", "n1"], ["n1"])


def test_a_request_that_is_read_with_its_end_is_not_begun(capfd):
    system, answers = Store(), io.StringIO()

    async def main():
        server = Server(system, answers)
        requests = (
            [0, "open", "c1", NODES, 5.0, "register", {}],
            [1, "do", "c1", "write", "x", 1],
            [2, "close", "c1"],
        )
        server.receive(*map(json.dumps, requests))
        async with asyncio.timeout(10):
            while not answers.getvalue():  # noqa: ASYNC110 - it is a file
                await asyncio.sleep(0.001)

    asyncio.run(main())
    assert json.loads(answers.getvalue())[1]["type"] == "info"
    assert (system.connections, capfd.readouterr().err) == ([], "")


def test_nodes_are_not_looked_at_through_the_proxy_of_verify():
    """It would keep back the answer to a look, and not that to a client."""
    looks, answers = [], io.StringIO()

    class Seen(Store):
        def leads(self, node):
            looks.append(node.name)
            return True

    async def main():
        server = Server(Seen(), answers)
        for number, line in enumerate(
            (["look", NODES[0]], ["tap", "127.0.0.1", 0], ["look", NODES[0]], ["untap"])
        ):
            server.receive(json.dumps([number, *line]))
            async with asyncio.timeout(10):
                while answers.getvalue().count("\n") <= number:  # noqa: ASYNC110 - it is a file
                    await asyncio.sleep(0.001)

    asyncio.run(main())
    said = [answer for _, answer in map(json.loads, answers.getvalue().splitlines())]
    assert (said[0], said[2], looks) == ({"term": 1}, {"term": 1}, ["n1"])


class Held(Store):
    """Tells what the test says."""

    def __init__(self, held):
        super().__init__()
        self.held = held

    def digests(self, node):
        if isinstance(self.held, BaseException):
            raise self.held
        return self.held


def told(system, node=0):
    """What the harness is told that this node holds."""
    answers = io.StringIO()

    async def main():
        Server(system, answers).receive(json.dumps([1, "digests", NODES[node]]))
        async with asyncio.timeout(10):
            while not answers.getvalue():  # noqa: ASYNC110 - it is a file
                await asyncio.sleep(0.001)

    asyncio.run(main())
    return json.loads(answers.getvalue())[1]


def test_what_a_node_holds_is_told_as_short_digests():
    state = told(Held({7: {"x": [1] * 1000, "y": 2}, "entry 9": b"hash"}))["digests"]
    assert list(state) == ["position 7", "entry 9"]
    assert list(state["position 7"]) == ["x", "y"]
    assert len(json.dumps(state)) < 150
    other = told(Held({7: {"x": [1] * 1000, "y": 3}, "entry 9": b"hash"}))["digests"]
    assert state["entry 9"] == other["entry 9"]
    assert state["position 7"]["x"] == other["position 7"]["x"]
    assert state["position 7"]["y"] != other["position 7"]["y"]


def test_equal_states_are_told_alike():
    words = [f"w{number}" for number in range(40)]
    one = {1: {"set": set(words), "map": {2: b"x", "a": 1}}}
    other = {1: {"map": {"a": 1, 2: b"x"}, "set": set(words[20:]) | set(words[:20])}}
    assert (
        told(Held(one))
        == told(Held(other))
        != told(Held({1: {"set": set(words[1:]), "map": {2: b"x", "a": 1}}}))
    )
    assert "object without a __repr__" in told(Held({1: object()}))["error"]


def test_a_node_that_does_not_tell_what_it_holds_is_no_trouble():
    assert told(Held(Broken("it moved on"))) == {"error": "Broken: it moved on"}
    assert "not a mapping from log position" in told(Held([1, 2]))["error"]
    assert told(Held(SystemExit(3))) == {"error": "SystemExit: 3"}
    assert ExternalService(Held({}), "x").tells_digests
    assert not ExternalService(Store(), "x").tells_digests


def test_what_cannot_be_told_as_json_is_unknown_and_not_the_end():
    class Odd(Store):
        def read(self, db, key):
            return object()

    said = ask(Odd(), ("read", "x", None), ("write", "x", 1))
    assert [answer["type"] for answer in said] == ["info", "ok"]
    assert "TypeError" in said[0]["error"]


class Bank(splitbrain.System):
    def connect(self, node, timeout_s):
        return self

    def transfer(self, db, key, payer, payee, amount, first):
        return (payer, payee, amount, first) == (0, 1, 5, 10)

    def balances(self, db, key, accounts, first):
        return [first] * accounts


def test_operations_of_a_workload_are_asked_with_what_they_need():
    settings = {"accounts": 3, "balance": 10, "max_transfer": 5}
    transfer = ("transfer", "bank1", {"from": 0, "to": 1, "amount": 5})
    said = ask(Bank(), transfer, ("read", "bank1", None), workload="bank", settings=settings)
    assert said[0]["type"] == "ok"
    assert said[1]["value"] == {"0": 10, "1": 10, "2": 10}


def test_a_system_serves_what_it_has_the_methods_for():
    served = [name for name in contract.OPERATIONS if contract.serves(Store, name)]
    assert served == ["register", "causal"]
    assert contract.missing(Store, "bank") == ["transfer", "balances"]


def test_operations_are_those_that_workloads_ask_for():
    """A workload that is added, or asks for something new, is noticed here."""
    reference = by_name("raft").contracts
    assert set(reference) - set(contract.OPERATIONS) == {"membership"}
    for workload, operations in contract.OPERATIONS.items():
        assert set(operations) <= set(reference[workload])
        assert set(reference[workload]) - set(operations) <= {"delete", "scan", "drain"}


def test_a_node_knows_its_place():
    addresses = {"n1": "10.0.0.1", "n2": "10.0.0.2"}
    node = Node("n2", "10.0.0.2", "/data", addresses)
    assert (node.number, node.first) == (2, "10.0.0.1")


class Described(Store):
    port = 7

    def start(self, node):
        return node.misspelt if self.kind == "wrong" else ["sh", 7] if self.kind == "fine" else []


@pytest.mark.parametrize(
    ("kind", "says"),
    [("none", "start has an empty command line"), ("wrong", r"no attribute 'misspelt' \(.*, line \d+\)")],
)
def test_what_a_system_does_not_say_is_the_users_to_mend(kind, says):
    """In one sentence, with the place."""
    system = Described()
    system.kind = "fine"
    node = Node("n1", "10.0.0.1", "/data", {"n1": "10.0.0.1"})
    assert ExternalService(system, "x").order(node).commands == [["sh", "7"]]
    system.kind = kind
    with pytest.raises(splitbrain.ConfigError, match=says):
        ExternalService(system, "x").order(node)


def test_an_own_operation_without_a_value_need_not_take_one():
    class Own(Store):
        def ping(self, db, key):
            return [db, key]

        def pong(self, db, key, value):
            return [db, key, value]

    said = ask(Own(), ("read", "x", None), ("ping", "x", None), ("pong", "x", None), workload="own")
    assert [answer["value"] for answer in said] == [7, ["n1", "x"], ["n1", "x", None]]


class Returning(Store):
    """n1 rejects the first operation, and is back after it."""

    def acquire(self, db, key):
        return self.write(db, key, "refused at n1")

    def release(self, db, key):
        return True

    def send(self, db, key, value):
        self.write(db, key, value)
        state = client_state()
        state["sent"] = state.get("sent", 0) + 1
        return state["sent"]


def test_a_rejected_client_returns_to_its_node(monkeypatch):
    requests = ("write", "k", "refused at n1"), ("read", "k", None)
    assert [answer["node"] for answer in ask(Store(), *requests)] == ["n2", "n2"]
    monkeypatch.setattr(adapter_client, "RETURN_S", 0.0)
    assert [answer["node"] for answer in ask(Store(), *requests)] == ["n2", "n1"]


def test_it_stays_while_its_connection_holds_a_lock(monkeypatch):
    monkeypatch.setattr(adapter_client, "RETURN_S", 0.0)
    requests = ("acquire", "k", None), ("release", "k", None), ("release", "k", None)
    assert [answer["node"] for answer in ask(Returning(), *requests, workload="lock")] == ["n2", "n2", "n1"]


def test_the_state_of_a_client_outlives_its_connections():
    answers = ask(Returning(), ("send", "k", 1), ("send", "k", "refused at n1"), workload="log")
    assert [(answer["node"], answer["value"][0]) for answer in answers] == [("n1", 1), ("n2", 2)]


def test_an_abort_is_a_failure_that_keeps_the_connection():
    system = Store()
    system.aborts = (Broken,)
    answers = ask(system, ("write", "k", "broken"), ("write", "k", 1))
    assert ([answer["type"] for answer in answers], system.connections) == (["fail", "ok"], ["n1"])


def test_with_via_own_a_client_knows_only_its_node():
    opened = []

    class Transport:
        async def request(self, _node, request, _timeout_s):
            opened.append(request)
            return {"type": "ok"}

    for keeps_home in (True, False):
        client = ExternalClient(
            Transport(), ("n1", "n2", "n3"), "n2", "c1", ClientOptions(keeps_home=keeps_home)
        )
        asyncio.run(client.invoke("read", "k", None))
    assert [request[2] for request in opened if request[0] == "open"] == [("n2",), ("n2", "n3", "n1")]


def test_long_responses_of_many_clients_are_all_sent_and_stay_whole():
    class Slow(io.StringIO):
        def write(self, text):
            super().write(text[:9])
            time.sleep(0.0005)  # other threads answer meanwhile
            return super().write(text[9:])

    class Echo(Store):
        def read(self, _connection, key):
            return key * 5000

    async def main():
        server = Server(Echo(), answers)
        for client in range(20):
            server.receive(json.dumps([0, "open", client, NODES, 5.0, "register", {}]))
        server.receive(*(json.dumps([n, "do", n % 20, "read", str(n), None]) for n in range(100)))
        async with asyncio.timeout(10):
            while answers.getvalue().count("\n") < 100:  # noqa: ASYNC110 - it is a file
                await asyncio.sleep(0.001)

    answers = Slow()
    asyncio.run(main())
    responses = dict(map(json.loads, answers.getvalue().splitlines()))
    assert {n: response["value"] for n, response in responses.items()} == {
        n: str(n) * 5000 for n in range(100)
    }


@pytest.mark.parametrize(("request_count", "moves"), [(100, 0), (10**6, 1)])
def test_the_clients_keep_to_one_core_only_under_a_high_load(monkeypatch, request_count, moves):
    async def main():
        Server(Store(), io.StringIO()).receive('[0, "cpu"]', f'[{request_count}, "cpu"]')

    calls = []
    monkeypatch.setattr(serving, "keep_to_one_core", lambda: calls.append(None))
    asyncio.run(main())
    assert len(calls) == moves


def test_no_secret_of_a_file_or_variable_is_on_a_command_line():
    class Db(Store):
        environment = {"DB_PASSWORD": "hunter2", "MODE": "plain"}  # noqa: RUF012

        def start(self, node):
            return ["sh"]

        def files(self, node):
            return {
                "db.conf": f"name={node.name}\npassword=hunter3\n",
                "key": "-----BEGIN PRIVATE KEY-----hunter4",
            }

    service, addresses = ExternalService(Db(), "x"), {"n1": "10.0.0.1", "n2": "10.0.0.2"}
    orders = [
        order_of(service.argv("python3", node, addresses, Path("/data"), None)[-1]) for node in addresses
    ]
    assert ("hunter" in repr(orders), orders[0].environment["MODE"]) == (False, "plain")
    for node, order in zip(addresses, orders, strict=True):
        revealed = order.revealed(service.secret_variables())
        assert revealed.environment == Db.environment
        assert revealed.files["db.conf"] == f"name={node}\npassword=hunter3\n"
