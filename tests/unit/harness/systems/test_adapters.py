"""The adapters of `harness.systems.adapters`: what is there, and what is said where something is missing."""

import contextlib
import importlib
import os
import re
import subprocess
import sys
from unittest import mock

import pytest

from splitbrain.harness.commands.measure import Cell, is_served, measure
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.drivers.contract import Aborted, Node, Refused
from splitbrain.harness.definition.drivers.loading import system_at
from splitbrain.harness.definition.drivers.options import with_options
from splitbrain.harness.errors import SetupError
from splitbrain.harness.systems import adapters
from splitbrain.harness.systems.adapters.bao_node import Unsealer
from splitbrain.harness.systems.adapters.http import BadStatus, Http, NotConnected

HIDDEN = """
import splitbrain

class Hidden(splitbrain.System):
    port = 1
    environment = {{"PATH": "{path}"}}
    inapplicable_faults = {{"pause": "it was found"}}

    def start(self, node):
        return ["hidden-server"]

    def read(self, db, key): ...
    def write(self, db, key, value): ...
    def cas(self, db, key, old, new): ...
"""


@pytest.mark.parametrize("name", adapters.names())
def test_each_serves_registers_or_queues_and_says_what_a_node_needs(name):
    system = by_name(name)
    assert {"register", "total-queue"} & set(system.contracts)
    assert system.commands(("n1", "n2", "n3"))


def test_a_driver_that_is_missing_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    for module in ("sql", "postgresql"):
        monkeypatch.delitem(sys.modules, f"{adapters.__name__}.{module}", raising=False)
    with pytest.raises(SetupError, match=r"needs the package psycopg; pip install .*\[databases\]"):
        system_at("postgresql")
    monkeypatch.undo()
    importlib.import_module(f"{adapters.__name__}.postgresql")


def test_programs_are_looked_for_where_the_system_says(cli, tmp_path):
    (tmp_path / "hidden.py").write_text(HIDDEN.format(path=tmp_path))
    asked = ["run", "--system", f"{tmp_path}/hidden.py:Hidden", "--cluster", "local", "--fault", "pause"]
    result = cli(*asked)
    assert result.returncode == 255
    assert "needs the program hidden-server" in result.stderr
    (tmp_path / "hidden-server").write_text("#!/bin/sh\n")
    (tmp_path / "hidden-server").chmod(0o755)
    result = cli(*asked)
    assert result.returncode == 254
    assert "it was found" in result.stderr


def test_a_table_of_systems_leaves_out_what_one_does_not_serve():
    assert measure(Config(system="etcd", cluster="local"), "log", "etcd", seeds=3).text == "-"
    assert Cell("bank", "etcd", None, seeds=3, not_valid=1, of_system=True).text == "2/3 valid"
    assert Cell("bank", "etcd", 1, seeds=2, of_system=True).text == "**1**"


OWN = """
import splitbrain
from splitbrain.generators import ask
from splitbrain.harness.systems.adapters.etcd import Etcd

class Pinged(Etcd):
    def ping(self, db, key):
        return key

class Pings(splitbrain.Workload):
    def operations(self, settings, random):
        while True:
            yield ask("ping", "x")

class Hot(Pings):
    contract, model = "register", "etcd-register"

    def operations(self, settings, random):
        while True:
            yield ask("read", "x")
"""


def test_a_table_takes_workloads_of_a_users_own(tmp_path):
    (tmp_path / "own.py").write_text(OWN)

    def served(system, workload):
        config = Config(
            system=system, workload=f"{tmp_path}/own.py:{workload}", cluster="local", time_limit_s=1
        )
        return is_served(config)

    assert [served(name, "Hot") for name in ("etcd", "raft", "rabbitmq")] == [True, True, False]
    assert [served(name, "Pings") for name in (f"{tmp_path}/own.py:Pinged", "etcd", "raft")] == [
        True,
        False,
        False,
    ]


class Answering(Http):
    """A server that answers every request with one error."""

    def __init__(self, status, body):
        self.error = BadStatus(status, body)

    def ask(self, *_request):
        raise self.error


@pytest.mark.parametrize(
    ("name", "absent", "other"),
    [
        ("openbao", b'{"errors":[]}\n', b'{"errors":["no handler for route"]}'),
        ("nomad:LeaderReads", b"variable not found", b"404 page not found"),
        ("consul", b"", b"Invalid URL path"),
    ],
)
def test_only_the_404_of_a_missing_key_reads_as_absent(name, absent, other):
    system = system_at(name)
    assert system.read(Answering(404, absent), "k") is None
    with pytest.raises(BadStatus):
        system.read(Answering(404, other), "k")


@pytest.mark.parametrize(("linearizable_read", "is_mismatch"), [(2, True), (1, False)])
def test_a_mongodb_cas_that_matches_nothing_is_a_mismatch_only_if_a_read_confirms_it(
    linearizable_read, is_mismatch
):
    system = system_at("mongodb")
    system._update_if = lambda *_: False
    system.read = lambda *_: linearizable_read
    if is_mismatch:
        assert system.cas(None, "k", 1, 3) is False
    else:
        with pytest.raises(Aborted):
            system.cas(None, "k", 1, 3)


@pytest.mark.parametrize("linearizable_read", [1, 2])
def test_a_mongodb_cas_to_the_same_value_is_decided_by_a_read(linearizable_read):
    system = system_at("mongodb")
    system._update_if = lambda *_: True
    system.read = lambda *_: linearizable_read
    assert system.cas(None, "k", 1, 1) == (linearizable_read == 1)


def test_a_pysyncobj_snapshot_holds_the_values():
    registers = importlib.import_module(f"{adapters.__name__}.pysyncobj_node").Registers()
    registers.values["k"] = 1
    assert registers._serialize() == {"values": {"k": 1}, "checksums": [(0, 0)]}


def test_pysyncobj_checksums_remember_an_overwritten_command():
    def checksums(*values):
        registers = importlib.import_module(f"{adapters.__name__}.pysyncobj_node").Registers()
        for value in values:
            registers.apply("write", "k", value, _doApply=True)
        return dict(registers.checksums)

    assert checksums(1, 2, 3)[3] == checksums(1, 2, 3, 4)[3] != checksums(9, 2, 3)[3]


def test_nats_digests_leave_out_empty_streams(monkeypatch):
    streams = [
        {"name": "log", "state": {"messages": 2, "last_seq": 7, "last_ts": "noon"}},
        {"name": "KV_kv", "state": {"messages": 0, "last_seq": 0, "last_ts": "never"}},
    ]
    monkeypatch.setattr(Http, "ask", lambda *_: {"account_details": [{"stream_detail": streams}]})
    node = Node("n1", "127.0.0.1", "/data", {})
    assert system_at("nats:Durable").digests(node) == {"log 7": "noon"}


@pytest.mark.parametrize(
    ("line", "is_transfer"),
    [
        ("[INF] Catchup for stream '$G > log' complete (took 537ms)", True),
        ("[WRN] Catchup for stream '$G > log' stalled", False),
        ("[DBG] Installing snapshot of 42 bytes [2:17]", False),  # the server's own
    ],
)
def test_nats_snapshot_transfer_is_a_completed_catchup(line, is_transfer):
    patterns = system_at("nats").snapshot_patterns
    assert any(re.search(pattern, line) for pattern in patterns) == is_transfer


def test_etcd_keeps_few_entries_only_with_frequent_snapshots():
    etcd = system_at("etcd")
    assert etcd.environment == {}
    assert with_options(etcd, {"snapshot_count": 5}).environment == {
        "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES": "5"
    }


SEALED = {"sealed": True}


@pytest.mark.parametrize(
    ("pause_s", "responses", "requests"),
    [
        pytest.param(60, [SEALED, {}], 1, id="joining"),
        pytest.param(60, [SEALED, TimeoutError()], 1, id="slow"),
        pytest.param(0, [SEALED, {}], 2, id="pause over"),
        pytest.param(60, [SEALED, BadStatus(400, b"")], 2, id="rejected"),
        pytest.param(60, [SEALED, {}, NotConnected()], 2, id="killed"),
        pytest.param(60, [SEALED, {}, {"sealed": False}], 2, id="restarted"),
    ],
)
def test_vault_gets_no_second_key_while_it_unseals(pause_s, responses, requests):
    bao = mock.Mock()
    bao.ask.side_effect = [*responses, SEALED, {}]
    unsealer = Unsealer("key", pause_s)
    while bao.ask.call_count <= len(responses):
        with contextlib.suppress(OSError, BadStatus):
            unsealer.unseal(bao, "n2")
    assert [call.args[0] for call in bao.ask.call_args_list].count("PUT") == requests


@pytest.mark.parametrize(
    ("name", "setting"),
    [
        ("nomad", "disable_update_check = true"),
        ("nomad", "env_aws,env_gce,env_azure"),
        ("consul", '"disable_update_check": true'),
        ("cockroachdb", "COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING"),
    ],
)
def test_no_server_calls_home(name, setting):
    order = by_name(name).service.order(Node("n1", "10.0.0.1", "/data", {"n1": "10.0.0.1"}))
    assert setting in " ".join([*order.files.values(), *order.environment])


def test_a_redirect_of_vault_is_no_refusal():
    """A standby falls back to it after a forwarded request has failed, which may have taken effect."""
    assert not system_at("openbao:Vault").is_refusal(BadStatus(307, b""))


def mongodb_with(monkeypatch, commits, statement=None):
    """MongoDB's adapter, a client whose commits raise errors with these labels, and the statements that were sent."""
    module = importlib.import_module(f"{adapters.__name__}.mongodb")
    monkeypatch.setattr(module, "COMMIT_PAUSE_S", 0)
    db = mock.MagicMock()
    session = db.start_session.return_value.__enter__.return_value
    session.commit_transaction.side_effect = [
        label and module.PyMongoError("commit", error_labels=[label]) for label in commits
    ]
    db.splitbrain.keys.update_one.side_effect = statement
    return system_at("mongodb"), db, db.splitbrain.keys.update_one


UNKNOWN, TRANSIENT = "UnknownTransactionCommitResult", "TransientTransactionError"


@pytest.mark.parametrize(
    ("commits", "attempts"), [([UNKNOWN, UNKNOWN, None], 1), ([UNKNOWN, TRANSIENT, None], 2)]
)
def test_mongodb_repeats_an_unknown_commit_and_a_transaction_that_it_calls_aborted(
    monkeypatch, commits, attempts
):
    system, db, statements = mongodb_with(monkeypatch, commits)
    assert system.txn(db, None, [("append", "k", 1)]) == [["append", "k", 1]]
    assert statements.call_count == attempts


def test_a_mongodb_commit_with_another_error_is_not_a_definite_failure(monkeypatch):
    system, db, _ = mongodb_with(monkeypatch, ["Other"])
    with pytest.raises(Exception, match="commit") as raised:
        system.txn(db, None, [("append", "k", 1)])
    assert not isinstance(raised.value, Aborted)
    assert not system.is_refusal(raised.value)


def test_a_mongodb_commit_stays_unknown_if_its_last_attempt_reaches_no_server(monkeypatch):
    system, db, _ = mongodb_with(monkeypatch, [])
    monkeypatch.setattr(f"{adapters.__name__}.mongodb.COMMIT_RETRY_S", 0)
    error = system.refusals[0]("no server", {"errorLabels": [UNKNOWN]})
    db.start_session().__enter__().commit_transaction.side_effect = error
    with pytest.raises(Exception, match="no server") as raised:
        system.txn(db, None, [("append", "k", 1)])
    assert not system.is_refusal(raised.value)


def test_a_consul_renewal_stays_unknown_if_its_confirmation_reaches_no_server():
    system, consul = system_at("consul"), mock.Mock()
    consul.ask.side_effect = [None, system.refusals[0]("no server")]
    with pytest.raises(OSError, match="no server") as raised:
        system.keep_alive(consul, "lease")
    assert not system.is_refusal(raised.value)


def test_a_mongodb_transaction_leaves_a_connection_that_was_made_to_a_wiped_node(monkeypatch):
    error = importlib.import_module("pymongo.errors").ConfigurationError("Sessions are not supported")
    system, db, _ = mongodb_with(monkeypatch, [], error)
    with pytest.raises(Refused):
        system.txn(db, None, [("append", "k", 1)])


def test_a_mongodb_transaction_leaves_a_deposed_primary(monkeypatch):
    errors = importlib.import_module("pymongo.errors")
    system, db, _ = mongodb_with(monkeypatch, [], errors.NotPrimaryError("x", {"errorLabels": [TRANSIENT]}))
    with pytest.raises(Refused):
        system.txn(db, None, [("append", "k", 1)])


@pytest.mark.parametrize("response", ["true", "echo ERROR: cluster has already been initialized; false"])
def test_cockroachdb_is_initialized_once_and_reserves_no_ballast(tmp_path, response):
    for name, script in (("cockroach", f"echo $1 >> calls; {response}"), ("sleep", "")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    server, init = system_at("cockroachdb").start(Node("n1", "a", "", {"n1": "a"}))
    for _ in range(2):
        subprocess.run(init, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=True)
    assert (tmp_path / "calls").read_text() == "init\n"
    assert "--store=path=data,ballast-size=0" in server
