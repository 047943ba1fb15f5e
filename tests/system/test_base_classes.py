"""The conformance of the base classes of adapters, on unmodified servers and drivers."""

import contextlib
import contextvars
import itertools
import json
import re

import pytest
import redis

from splitbrain.adapters import RedisSystem
from splitbrain.harness.definition.drivers.serving import on_external_node
from splitbrain.harness.systems.adapters.redis_cluster import RedisCluster
from tests.support.external import drivers, twins
from tests.support.external.outcomes import NODE, adapter, perform
from tests.support.external.servers import LOCAL, free_ports, program, wait_for
from tests.tiers import cases

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

DRIVERS = {
    "postgresql": ("psycopg", "psycopg-statement", "psycopg2", "psycopg2-attributes"),
    "mysql": ("pymysql",),
    "servers": ("sqlite3",),
}


def has_write_skew(system, one, other, key):
    """Let two transactions each read the key that the other writes. A lock or a rollback must stop one."""

    def inner():
        with system.transaction(other):
            system.read(other, f"{key}b")
            system.write(other, f"{key}a", 1)

    with contextlib.suppress(Exception), system.transaction(one):
        system.read(one, f"{key}a")
        with contextlib.suppress(Exception):
            contextvars.Context().run(inner)
        system.write(one, f"{key}b", 1)
    return {1: False, 2: True}[len(system.scan(other, key))]


@pytest.mark.parametrize("name", DRIVERS)
def test_sql_transactions_keep_their_level_with_each_driver(name, request, tmp_path):
    ports = request.getfixturevalue(name).ports
    levels = ("SERIALIZABLE", "REPEATABLE READ") if ports else ("SERIALIZABLE",)
    for number, case in enumerate(itertools.product(DRIVERS[name], (True, False), levels)):
        system = on_external_node(drivers.Driven(), sum(ports), f"t{number}_")
        (system.driver, system.autocommit, system.level), system.file = case, tmp_path / "db"
        system.form(NODE)
        with (
            contextlib.closing(system.connect(NODE, 60)) as one,
            contextlib.closing(system.connect(NODE, 60)) as other,
        ):
            assert [system.cas(db, "k", None, 1) for db in (one, other)] == [True, False], case
            assert [system.cas(other, "k", *step) for step in ((1, 1), (2, 3), (1, 2))] == [
                True,
                False,
                True,
            ], case
            with contextlib.suppress(ZeroDivisionError), system.transaction(one):
                system.write(one, "k", 3)
                raise ZeroDivisionError
            assert system.read(one, "k") == system.read(other, "k") == 2, case
            for key in "xy":
                assert has_write_skew(system, one, other, key) == (system.level != "SERIALIZABLE"), case
            assert system._isolation_levels(other, "")[1:] == [system.level.lower()] * 2 * len(ports), case


@pytest.mark.parametrize(
    ("name", "result"),
    cases([("Driven", "ok"), ("PastTheDriver", "wrong")], default=[("PastTheDriver", "wrong")]),
)
def test_verify_reads_the_level_back(name, result, postgresql, cli, tmp_path):
    done = cli(
        "verify",
        f"{drivers.__file__}:{name}",
        "--cluster=external",
        *postgresql.nodes,
        "--json",
        cwd=tmp_path,
    )
    assert [step["result"] for step in done.json["findings"] if "isolation" in step["what"]] == [result], done


@pytest.mark.long
@pytest.mark.parametrize("autocommit", ["true", "false"])
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "pymysql"])
def test_a_serializable_server_passes_append(driver, autocommit, request, cli, tmp_path):
    servers = request.getfixturevalue("mysql" if driver == "pymysql" else "postgresql")
    flags = [
        f"--system-option=driver={driver}",
        f"--system-option=autocommit={autocommit}",
        "--workload=append",
    ]
    flags += ["--rate=150", "--time-limit=4", "--op-timeout=5000"]
    result = cli(*servers.run(f"{drivers.__file__}:Driven", *flags), cwd=tmp_path)
    assert result.returncode == 0, result


def test_redis_in_each_version_of_its_protocol(single_redis):
    for protocol, decodes in itertools.product((2, 3), (False, True)):
        system = adapter(RedisSystem)
        with redis.Redis(LOCAL, single_redis.ports[0], protocol=protocol, decode_responses=decodes) as db:
            db.flushall()
            steps = ((None, 1), (None, 2), (2, 3), (1, 4))
            assert [system.cas(db, "k", *step) for step in steps] == [True, False, False, True]
            assert (system.scan(db, "k"), system.read(db, "absent")) == ({"k": 4}, None)
            system.enqueue(db, "q", 1)
            assert (system.drain(db, "q"), system.dequeue(db, "q"), system.next_id(db, "i")) == ([1], None, 1)


def test_redis_redirections_have_no_effect_and_take_none_back(servers):
    ports = free_ports(4)
    for port, bus in zip(ports[:2], ports[2:], strict=True):
        servers.start(
            port,
            f"{program('redis-server')} --bind {LOCAL} --port {port} --cluster-enabled yes --cluster-port {bus}",
        )
    with redis.Redis(LOCAL, ports[0]) as one, redis.Redis(LOCAL, ports[1]) as other:
        wait_for(lambda: one.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 8000))
        wait_for(lambda: other.execute_command("CLUSTER", "ADDSLOTSRANGE", 8001, 16383))
        one.execute_command("CLUSTER", "MEET", LOCAL, ports[1], ports[3])
        wait_for(lambda: one.set("k2", 7) and other.set("k1", 7))
        plain = adapter(RedisSystem, port=ports[0])
        assert perform(plain, "write", "k1", 1, servers.ports)["type"] == "ok"
        assert perform(plain, "scan", "none")["type"] == "fail"

        for write in (
            lambda _, db, key, value: db.set(key, value) and db.set("k1", value),
            lambda _, db, key, value: (
                db.pipeline(transaction=False).set(key, value).set("k1", value).execute()
            ),
        ):
            one.delete("k2")
            assert (
                perform(adapter(RedisSystem, port=ports[0], write=write), "write", "k2", 5)["type"] == "info"
            )
            assert one.get("k2") == b"5"

        slot = one.execute_command("CLUSTER", "KEYSLOT", "k2")
        for db, state, peer in ((other, "IMPORTING", one), (one, "MIGRATING", other)):
            db.execute_command("CLUSTER", "SETSLOT", slot, state, peer.execute_command("CLUSTER", "MYID"))
        assert perform(plain, "write", "{k2}new", 1)["type"] == "fail"
        assert perform(RedisCluster(), "write", "{k2}new", 1, ports[1:2])["type"] == "ok"


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("is_faulty", [False, True])
@pytest.mark.parametrize("name", ["Gossip", "Cache", "Cli", "Postgres"])
def test_a_default_sweep_tells_a_store_from_its_faulty_twin(name, is_faulty, cli, tmp_path):
    system = f"{twins.__file__}:{'Faulty' * is_faulty}{name}"
    result = cli(
        "sweep",
        "--system",
        system,
        "--cluster=virtual",
        "--seeds=10",
        "--jobs=1",
        "--fail-fast",
        cwd=tmp_path,
    )
    assert result.returncode == is_faulty, result


@pytest.mark.parametrize(("name", "code"), [("Gossip", 0), ("FaultyGossip", 1)])
def test_a_store_without_a_leader_restarts_before_the_final_reads(name, code, cli, tmp_path):
    faults = [
        {
            "id": "cut",
            "start_ms": 1000,
            "stop_ms": 3000,
            "fault": {"fault": "partition", "topology": "one", "nodes": ["n3"]},
        },
        {
            "id": "down",
            "start_ms": 2900,
            "stop_ms": 3000,
            "fault": {"fault": "kill", "aim": "named", "nodes": ["n1", "n2", "n3"]},
        },
    ]
    (tmp_path / "faults.json").write_text(json.dumps(faults))
    flags = "--cluster=virtual --seed=1 --rate=20 --op-timeout=1000 --failover=0 --restart=1 --time-limit=3"
    flags += " --option=delete=false --option=scan=false"  # the timeline must show a write
    result = cli(
        "run", f"--system={twins.__file__}:{name}", *flags.split(), "--fault-plan=faults.json", cwd=tmp_path
    )
    assert result.returncode == code, result
    assert bool(re.search(r"ok: +write k\d+ = \d+ \(via n", result.stdout)) == code
