"""The table of an adapter's capabilities: what a subclass keeps, and that each reason and remedy is true."""

import importlib
import re
from pathlib import Path
from typing import Any

import pytest

import splitbrain.adapters
from splitbrain import System
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver
from splitbrain.harness.definition.drivers.capabilities import (
    MEMBER_CHANGES,
    TRANSFERS,
    capabilities_of,
    capability,
)
from splitbrain.harness.definition.plan import storage, sweep
from splitbrain.harness.systems import adapters
from splitbrain.harness.systems.adapters.etcd import Etcd

DOCS = Path(__file__).parents[5] / "docs"


class Table(splitbrain.adapters.SqlTable, System):
    pass


def adapter(base: type[System] = System, **members: Any) -> Any:
    return type("Mine", (base,), members | {"__module__": __name__})()


def with_line(system, line):
    """Return a subclass with this line, in which the names of the bases are defined."""
    names = {base.__name__: base for base in type(system).__mro__} | {
        "Base": type(system),
        "__name__": __name__,
    }
    exec(f"class Fixed(Base):\n  {line}{': ...' * line.startswith('def ')}", names)
    return names["Fixed"]()


class OwnClient: ...


def built_in_classes(name):
    module = importlib.import_module(f"{adapters.__name__}.{name}")
    classes = [
        value for value in vars(module).values() if isinstance(value, type) and issubclass(value, System)
    ]
    return [klass for klass in classes if klass.__module__ == module.__name__]


@pytest.mark.parametrize("name", adapters.names())
@pytest.mark.parametrize("overridden", [None, "connect", "start"])
def test_a_subclass_keeps_a_capability_or_its_line_restores_it(name, overridden):
    for base in built_in_classes(name):
        subclass = adapter(base, **({overridden: lambda *_: None} if overridden else {}))
        for own in capabilities_of(base()):
            inherited = capability(subclass, own.name)
            if own.is_on and not inherited.is_on:
                assert (inherited.is_lost, base.__name__ in inherited.obstacle.reason) == (True, True)
                if own.name == "clock":  # its remedy is a flag
                    assert inherited.obstacle.gives == ("--add-fault", "clock")
                else:
                    assert capability(with_line(subclass, *inherited.obstacle.lines), own.name).is_on
            else:
                assert (inherited.is_on, inherited.is_lost) == (own.is_on, False)


@pytest.mark.parametrize(
    ("members", "lost"),
    [
        ({}, set()),
        ({"connect": lambda self, node, _: Etcd.connect(self, node, 9)}, {"atomic_scans"}),
        ({"connect": lambda *_: OwnClient()}, {"delete", "scan", "delete_watched"}),
        ({"start": print}, {MEMBER_CHANGES, TRANSFERS}),
    ],
)
def test_the_rules_of_inheritance(members, lost):
    never_inherited = {"payloads", "options", "workloads", "power-loss", "disk-error"}
    assert {
        item.name for item in capabilities_of(adapter(Etcd, **members)) if item.is_lost
    } == never_inherited | lost


def test_the_lines_turn_on_all_capabilities_of_a_bare_adapter():
    system = adapter(write=print, write_watched=print, total_outage_needs_operator=True)
    for _ in range(20):
        if off := [item for item in capabilities_of(system) if not item.is_on and item.name != "clock"]:
            system = with_line(
                system,
                next(line for item in reversed(off) for line in item.obstacle.lines).replace(
                    "DEFAULT, LOW", "1, 2"
                ),
            )
    assert off == []


def test_a_sweep_reads_the_table(monkeypatch):
    system = adapter(Etcd, ready_timeout_s=5)
    monkeypatch.setattr(sweep, "system_of", lambda _config: ExternalDriver(system, "db.py:Mine"))
    why = storage.why_no_disk_fault("power-loss", sweep.Sweep(Config(cluster="virtual")))
    assert why == capability(system, "power-loss").obstacle
    assert why.lines == ("survives = Etcd.survives",)


@pytest.mark.parametrize(
    ("system", "offered"),
    [
        (
            adapter(delete=lambda _self, _db, _key: None, scan=lambda _self, _db, _prefix: {}),
            {"delete", "scan"},
        ),
        (adapter(delete=lambda _self, _db, _name: None, read=lambda _self, _db, _name: None), {"delete"}),
        (adapter(delete=lambda _self, _db, _path: None, scan=lambda _self, _db, _key: []), set()),
        (adapter(delete=lambda _self, _db, _key, _element: None, scan=True), set()),
        (adapter(client_command=["client"], client_operations=["read", "delete"]), {"delete"}),
        (adapter(Etcd, start=lambda _self, _node: []), {"delete", "scan"}),
        (adapter(Etcd, write=lambda _self, _db, _key, _value: None), set()),
        (adapter(Etcd, write=lambda _self, _db, _key, _value: None, delete=Etcd.delete), {"delete"}),
        (adapter(Etcd, connect=lambda _self, _node, _timeout_s: OwnClient()), set()),
        (adapter(Etcd, connect=lambda _self, _node, _timeout_s: OwnClient(), scan=Etcd.scan), {"scan"}),
        (adapter(Etcd, is_eventually_consistent=True), {"delete"}),
        (adapter(Etcd, workload_defaults={"register": {"delete": False}}), {"scan"}),
        (adapter(Table, connect=lambda _self, _node, _timeout_s: None), {"delete", "scan"}),
    ],
)
def test_methods_with_another_purpose_or_storage_are_not_used(system: System, offered: set[str]) -> None:
    assert {f for f in ("delete", "scan") if capability(system, f).is_on} == offered


@pytest.mark.parametrize(
    ("protocol", "name"),
    [
        ("SupportsDelete", "delete"),
        ("SupportsScan", "scan"),
        ("SupportsWatchedDelete", "delete_watched"),
        ("SupportsMembership", MEMBER_CHANGES),
        ("SupportsLeadershipTransfer", TRANSFERS),
    ],
)
def test_a_protocol_has_the_signatures_that_count_and_lends_no_stub(protocol, name):
    protocol = getattr(splitbrain.adapters, protocol)
    methods = {method: getattr(protocol, method) for method in protocol.__abstractmethods__}
    assert capability(adapter(leads=print, **methods), name).is_on
    with pytest.raises(TypeError, match="abstract"):
        type("Incomplete", (System, protocol), {})()


def test_each_member_in_the_manual_is_in_the_python_reference():
    table = (
        (DOCS / "adapters.md")
        .read_text()
        .partition("| members | must be named again")[2]
        .partition("\n\n")[0]
    )
    members = set(re.findall(r"`(\w+)`", table)) - {"read", "write"}
    parts = re.findall(
        r"^### `(?:splitbrain\.System|adapters\.Supports\w+)`(.*?)(?=^### )",
        (DOCS / "api.md").read_text(),
        re.MULTILINE | re.DOTALL,
    )
    documented = set(re.findall(r"`(\w+): |^\w+\.(\w+)\(", "".join(parts), re.MULTILINE))
    assert {"voters", "survives", "delete"} <= members
    assert members - {name for pair in documented for name in pair} == set()


@pytest.mark.parametrize(
    ("name", "member"), [("payloads", "takes_payloads"), ("atomic_scans", "atomic_scans")]
)
def test_an_explicit_no_gets_no_advice(name, member):
    silent = type("Db", (System,), {})
    explicit = type("Db", (System,), {member: False})
    assert capability(silent(), name).obstacle.lines == (f"{member} = True",)
    assert capability(explicit(), name).obstacle.lines == ()
