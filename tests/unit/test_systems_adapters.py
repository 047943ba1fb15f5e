"""The adapters of `harness.systems.adapters`: what is there, and what is said where something is missing."""

import importlib
import sys

import pytest

from splitbrain.harness import cli
from splitbrain.harness.commands.measure import Cell, is_served, measure
from splitbrain.harness.config import Config
from splitbrain.harness.errors import SetupError
from splitbrain.harness.systems import adapters, by_name

HIDDEN = """
import splitbrain

class Hidden(splitbrain.System):
    port = 1
    environment = {{"PATH": "{path}"}}
    unfelt = {{"pause": "it was found"}}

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
        adapters.system_at("postgresql")
    monkeypatch.undo()
    importlib.import_module(f"{adapters.__name__}.postgresql")


def test_programs_are_looked_for_where_the_system_says(tmp_path, capsys):
    (tmp_path / "hidden.py").write_text(HIDDEN.format(path=tmp_path))
    asked = ["run", "--system", f"{tmp_path}/hidden.py:Hidden", "--cluster", "local", "--fault", "pause"]
    assert cli.main(asked) == 255
    assert "needs the program hidden-server" in capsys.readouterr().err
    (tmp_path / "hidden-server").write_text("#!/bin/sh\n")
    (tmp_path / "hidden-server").chmod(0o755)
    assert cli.main(asked) == 254
    assert "it was found" in capsys.readouterr().err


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
