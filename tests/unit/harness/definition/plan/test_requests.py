"""Which workloads, deletes, scans and harmless faults a sweep draws, and what it says about the others."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config, Resolved, obstacles
from splitbrain.harness.definition.drivers import declarations, serving
from splitbrain.harness.definition.drivers.contract import UNSUPPORTED, Node, System
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.model import profile_of
from splitbrain.harness.definition.plan.requests import propose_operations
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.coverage import reach
from splitbrain.harness.run.checks.coverage.gaps import Coverage
from splitbrain.harness.run.checks.coverage.untested import Untested
from splitbrain.harness.run.checks.progress.request_errors import excused_operations
from splitbrain.harness.search.subjects.prepare import Prepared, prepare
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.systems.adapters.etcd import Etcd
from splitbrain.nemesis.plan.faults import Custom
from tests.support.figures import all_figures, counted_figures

BOTH = {"delete": True, "scan": True}


def with_optional_operations(config, **options):
    choices = Choices(config, ())
    propose_operations(choices, **options)
    return choices.config


def sweep(**settings: Any) -> Prepared:
    settings = {
        "system": "etcd",
        "cluster": "virtual",
        "nodes": 3,
        "failover_s": 1.5,
        "restart_s": 2.0,
    } | settings
    return prepare(Resolved(Config(**settings), tuple(settings)), "draft", variation="search")


def adapter(base: type[System] = System, **members: Any) -> Any:
    return type("Mine", (base,), members | {"__module__": __name__})()


def test_basic_checks_leave_deleted_keys_alone_and_read_them_at_the_end() -> None:
    plan = sweep().for_basic_check("lagging-follower", 0).plan(0)
    last_updates = {op.key: op.f for op in plan.ops if not op.is_read}
    deleted = {key for key, f in last_updates.items() if f == "delete"}
    assert 0 < len(deleted) < len(last_updates)
    assert deleted <= {op.key for op in plan.final if op.f == "read"}
    assert "scan" in {op.f for op in plan.final}


@pytest.mark.parametrize(
    ("settings", "sent"),
    [
        ({"system": "raft", "cluster": "sim"}, set()),
        ({"system": "etcd", "cluster": "virtual"}, {"delete", "scan"}),
        ({"system": "etcd", "cluster": "virtual", "checkers": ("causal",)}, set()),
        (
            {"system": "redis", "cluster": "external", "hosts": ("127.0.0.1",)},
            {"delete"},
        ),  # a scan walks all keys
    ],
)
def test_a_single_run_sends_what_a_sweep_would(settings: dict[str, Any], sent: set[str]) -> None:
    prepared = prepare(Resolved(Config(**settings), tuple(settings)), "run", times="ignored")

    assert {f for f in BOTH if prepared.config.workload_options.get(f)} == sent


@pytest.mark.parametrize(
    ("settings", "sent"),
    [
        ({"workload": "register"}, {"delete", "scan"}),
        ({"workload_options": {"delete": False}}, {"scan"}),
        ({"workload_options": {"scan": False}}, {"delete"}),
        ({"checkers": ("causal",)}, set()),
        ({"system": "zookeeper", "workload_options": {"cas": True}}, {"scan"}),
    ],
)
def test_the_settings_of_a_workload_keep_it(settings: dict[str, Any], sent: set[str]) -> None:
    for config in map(sweep(**settings).config_of, range(8)):
        assert (config.workload, set(filter(config.workload_options.get, BOTH))) == ("register", sent)


@pytest.mark.parametrize("cluster", ["virtual", "local"])
def test_seeds_draw_the_listed_workloads_and_harmless_faults(cluster: str) -> None:
    configs = list(map(sweep(cluster=cluster).config_of, range(27)))
    counts = Counter(config.workload for config in configs)
    assert set(counts) == set(Etcd.sweep_workloads)
    assert counts["register"] > len(configs) / 2
    maintained = [
        config.workload for config in configs if {"maintenance", "maintenance-crash"} & set(config.faults)
    ]
    assert "register" in maintained
    assert maintained.count("watch") == counts["watch"]


def test_the_first_listed_workload_is_the_default() -> None:
    assert sweep(system="rabbitmq").config.workload == "total-queue"


@pytest.mark.parametrize("listed", ["register", ["bank"], [[]]])
def test_only_supported_workloads_can_be_listed(listed: Any) -> None:
    with pytest.raises(ConfigError, match="that it supports: register"):
        declarations.sweep_workloads(adapter(sweep_workloads=listed), ["register"])


def test_maintenance_takes_no_time_from_other_faults() -> None:
    alone, together = (
        sweep(cluster="local", faults=("kill", *more), rate_hz=1.0).plan(1) for more in ((), ["maintenance"])
    )
    assert set(alone.faults) == {event for event in together.faults if event.kind == "kill"}
    assert len(together.faults) > len(alone.faults) + 20
    assert not together.follows_elections


def test_maintenance_interrupts_each_task_and_repeats_it_before_a_restart() -> None:
    events = sweep(faults=("maintenance-crash",), workload="register").plan(1).faults
    armed = next(event for event in events if event.is_at_site)
    restart = next(event for event in reversed(events) if event.fault == armed.fault and event.when is None)
    for start_ms, stop_ms in ((armed.start_ms, armed.stop_ms), (armed.stop_ms, restart.start_ms)):
        tasks = [event.fault for event in events if start_ms < event.start_ms < stop_ms]
        names = {task.name for task in tasks if isinstance(task, Custom) and task.nodes == armed.fault.nodes}  # type: ignore[union-attr]
        assert names == {"compact", "defragment"}


@pytest.mark.parametrize(
    ("f", "settings", "returned", "outcome"),
    [
        ("delete", BOTH, False, {"type": "ok", "value": None}),
        ("scan", BOTH, {b"run/k1": 1}, {"type": "ok", "value": {"k1": 1}}),
        ("scan", BOTH, ["run/k1"], {"type": "fail", "error": UNSUPPORTED}),
        # A user-defined workload has no such options.
        ("delete", {}, False, {"type": "fail", "error": "mismatch"}),
        ("scan", {}, [1], {"type": "ok", "value": [1]}),
    ],
)
def test_outcomes(f: str, settings: dict[str, bool], returned: Any, outcome: dict[str, Any]) -> None:
    members: dict[str, Any] = {f: lambda *_: returned, "connect": lambda *_: None}
    client = serving.Client(adapter(**members), [Node("n1", "", "", {})], 600, "register", settings, "run/")
    with client.threads:
        assert asyncio.run(client.do(f, "k", None, serving.Errors())) == outcome | {"node": "n1"}


@pytest.mark.parametrize(("f", "is_optional"), [("delete", True), ("scan", True), ("read", False)])
def test_an_inherited_request_is_unsupported_on_another_client(f: str, is_optional: bool) -> None:
    system = type("Mine", (Etcd,), {"connect": lambda *_: object()})()
    client = serving.Client(system, [Node("n1", "", "", {})], 600, "register", BOTH)
    with client.threads:
        assert (asyncio.run(client.do(f, "k", None, serving.Errors()))["error"] == UNSUPPORTED) == is_optional


@pytest.mark.parametrize(("error", "is_excused"), [("timeout", True), ("SyntaxError", False)])
def test_deletes_that_all_fail_are_a_gap_and_only_faults_excuse_them(error: str, is_excused: bool) -> None:
    config = Config(system="etcd", cluster="local", workload_options=BOTH)
    ops = [Op(0, 0, 0, "info", "write", error="timeout"), Op(1, 1, 1, "info", "delete", error=error)]
    assert ("delete" in excused_operations(ops, config)) == is_excused
    history = []
    for op in (*ops, Op(2, 2, 2, "ok", "scan", value={})):
        history.append(Op(len(history), len(history), op.process, "invoke", op.f, "k"))
        history.append(Op(len(history), len(history), op.process, op.type, op.f, "k", op.value, op.error))
    record = RunRecord(nodes=("n1",), profile=profile_of(config))
    untested = counted_figures(history, config, record)[Untested].subjects()
    assert obstacles.DELETES in untested
    assert obstacles.SCANS not in untested


def test_the_reach_names_workloads_that_no_run_had() -> None:
    first, second = (
        all_figures(profile="database", workloads={"register": 0, "set": 0, "watch": 0, name: 1})
        for name in ("register", "set")
    )
    assert "did not run: watch;" in "\n".join(reach.lines(Coverage(first + second)))


@pytest.mark.parametrize(
    ("settings", "is_atomic"),
    [
        ({"system": "etcd"}, True),
        ({"system": "etcd", "fields": ("assume=non-atomic-scans",)}, False),
        ({"system": "redis"}, False),
        ({"system": "redis", "fields": ("assume=atomic-scans",)}, True),
        ({}, True),
        ({"payload_bytes": 4096}, False),
        ({"workload_options": {"paged_scans": True}}, False),
    ],
)
def test_a_sweep_checks_scans_as_atomic_where_that_is_promised(
    settings: dict[str, Any], is_atomic: bool
) -> None:
    components = resolve(with_optional_operations(Config(**settings)))
    assert getattr(components.model, "atomic_scans", None) is is_atomic
    if components.system.pages_scans:
        assert components.settings["paged_scans"] is not is_atomic


@pytest.mark.parametrize(
    ("members", "is_atomic"),
    [
        ({"port": 1}, True),
        ({"scan": dict}, None),
        ({"connect": dict}, None),
        ({"scan": dict, "atomic_scans": False}, False),
        ({"scan": dict, "atomic_scans": True}, True),
    ],
)
def test_an_overridden_scan_is_not_atomic_by_inheritance(
    members: dict[str, Any], is_atomic: bool | None
) -> None:
    assert declarations.atomic_scans(type("Mine", (Etcd,), members)()) is is_atomic
