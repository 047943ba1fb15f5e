"""Settings of unmodified servers, and of poolers before them, that must not change a verdict."""

import os
import shlex
from pathlib import Path
from unittest import mock

import pymongo
import pytest

from splitbrain import Node, Refused
from splitbrain.harness.definition.drivers.serving import on_external_node
from splitbrain.harness.systems.adapters import mongodb, rabbitmq, zookeeper
from splitbrain.harness.systems.adapters.postgresql import PostgreSQL
from tests.support.external.outcomes import NODE, adapter
from tests.support.external.servers import LOCAL, PASSWORD, free_ports, program, wait_for

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

LEVEL = "select current_setting('transaction_isolation')"


@pytest.mark.parametrize(("mode", "ignored"), [("session", "options"), ("transaction", "extra_float_digits")])
def test_postgresql_keeps_its_level_behind_pgbouncer(mode, ignored, postgresql):
    (port,) = free_ports(1)
    settings = (
        f"[databases]\npostgres = host={LOCAL} port={postgresql.ports[0]} password={PASSWORD}\n"
        f"[pgbouncer]\nlisten_addr = {LOCAL}\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\n"
        f"auth_file = users\npool_mode = {mode}\nignore_startup_parameters = {ignored}\n"
    )
    command = f"{program('pgbouncer')} {'--user=nobody' if os.geteuid() == 0 else ''} pool.ini"
    postgresql.start(port, command, {"pool.ini": settings, "users": f'"app" "{PASSWORD}"\n'})
    for level in ("serializable", "repeatable read"):
        system = on_external_node(adapter(PostgreSQL, role="app", isolation=level), port, "t_")
        with (
            wait_for(lambda system=system: system.connect(NODE, 60), 5) as one,
            system.connect(NODE, 60) as other,
        ):
            assert system._isolation_levels(one, "") == [level] * 3
            for db in [one, other] * 10:  # psycopg would prepare a statement that it repeats
                assert system.query(db, LEVEL) == [(level,)]
            system.query(one, "vacuum pg_am")  # no transaction may surround this
            # The pool's connections serve other programs too.
            assert one.execute(LEVEL).fetchall() == [("read committed",)]


def test_verify_knows_the_level_that_the_adapter_asks_for(postgresql):
    system = on_external_node(adapter(PostgreSQL, role="app"), postgresql.ports[0], "t_")
    with system.connect(NODE, 60) as db:
        db.isolation_level = None
        assert system._isolation_levels(db, "") == ["serializable", "read committed", "read committed"]


def test_mongodb_confirms_no_update_without_a_majority(servers):
    ports = free_ports(2)
    for port in ports:
        flags = f"--replSet=rs --dbpath=. --bind_ip={LOCAL} --port={port} --nounixsocket"
        servers.start(port, f"{program('mongod')} {flags} --wiredTigerCacheSizeGB=0.25")
    members = [{"_id": n, "host": f"{LOCAL}:{port}", "priority": 1 - n} for n, port in enumerate(ports)]
    system = mongodb.MongoDB()
    with (
        pymongo.MongoClient(LOCAL, ports[0], directConnection=True, retryWrites=False) as db,
        pymongo.MongoClient(LOCAL, ports[1], directConnection=True) as secondary,
    ):
        wait_for(lambda: db.admin.command("replSetInitiate", {"_id": "rs", "members": members}))
        wait_for(lambda: system.write(db, "k", 1) is None, 60)
        assert [system.cas(db, "k", value, value) for value in (1, 2)] == [True, False]
        secondary.admin.command("fsync", lock=True)  # it now replicates nothing
        # Those that write come last, since any later update would wait for them.
        for update, *arguments in [
            (system.cas, "k", 1, 1),
            (system.delete, "absent"),
            (system.write, "k", 1),
        ]:
            with pytest.raises((mongodb.Aborted, pymongo.errors.PyMongoError)), pymongo.timeout(0.5):
                update(db, *arguments)
        secondary.admin.command("fsyncUnlock")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_rabbitmq_keeps_the_messages_of_failed_drains(servers, monkeypatch):
    port, mapper, peer = free_ports(3)
    server = program("rabbitmq-server", f"{Path(rabbitmq.SERVER).parent}:{os.environ['PATH']}")
    servers.start(
        port,
        f"env HOME=$PWD ERL_EPMD_PORT={mapper} RABBITMQ_DIST_PORT={peer} RABBITMQ_CONF_ENV_FILE=./env.conf "
        f"sh -c 'epmd -address {LOCAL} & {server}'",
        {
            "env.conf": rabbitmq.ENVIRONMENT.format(
                node=Node("n1", "localhost", f"{servers.directory}/{port}", {})
            ),
            "rabbitmq.conf": f"listeners.tcp.1 = {LOCAL}:{port}\ndistribution.listener.interface = {LOCAL}\n",
        },
    )
    system, elements = on_external_node(rabbitmq.RabbitMQ(), port, "t_"), list(range(50))

    def connect():
        channel = wait_for(lambda: system.connect(NODE, 60), 120)
        return channel.connection, channel

    monkeypatch.setattr(rabbitmq, "time_left_s", lambda: 60)
    connection, channel = connect()
    with connection:
        for element in elements:
            system.enqueue(channel, "k", element)
    for _ in range(25):  # RabbitMQ 4 allows 20 deliveries by default
        connection, channel = connect()
        with connection, mock.patch.object(channel, "basic_ack"):
            system.drain(channel, "k")
    connection, channel = connect()
    with connection, mock.patch.object(channel, "basic_get", wraps=channel.basic_get) as round_trips:
        assert sorted(system.drain(channel, "k")) == elements
        assert round_trips.call_count == 1
    connection, channel = connect()
    with connection:
        assert system.drain(channel, "k") == []


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:No chroot path exists")
def test_zookeeper_grants_no_lease_that_would_end_early(servers):
    (port,) = free_ports(1)
    if not Path(zookeeper.JARS.rpartition(":")[2]).exists():
        pytest.skip("zkServer.sh is not installed")
    settings = f"{zookeeper.SETTINGS}maxSessionTimeout=4000\nclientPort={port}\nclientPortAddress={LOCAL}\n"
    system = on_external_node(zookeeper.ZooKeeper(), port, "t_")
    servers.start(port, shlex.join(system.start(NODE)), {"zoo.cfg": settings})
    wait_for(lambda: system.leads(NODE), 60)
    system.form_external(NODE)
    zk = system.connect(NODE, 10)
    try:
        system.grant(zk, 2000).end()
        with pytest.raises(Refused, match=r"4000 ms.*maxSessionTimeout"):
            system.hold(zk, "k", 2001)
        assert system.holder(zk, "k") is None
    finally:
        system.close(zk)
