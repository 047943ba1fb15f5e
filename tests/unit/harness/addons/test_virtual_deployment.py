"""Health checks, names and options of virtual containers follow Docker's rules."""

import asyncio
from types import SimpleNamespace

import pytest

from splitbrain.harness.addons.compose.project import user_project
from splitbrain.harness.addons.virtual.health import HealthMonitor
from splitbrain.harness.clusters.container_names import ContainerNames
from splitbrain.harness.clusters.container_spec import container_of
from splitbrain.harness.clusters.deployment import HealthCheck, from_compose, health_check_of_image
from splitbrain.harness.sim.kernel import loop as sim_loop


def check_of(entry, **image_check):
    service = from_compose({"services": {"db": {"healthcheck": entry}}}).services["db"]
    return health_check_of_image({"Healthcheck": image_check}, service.health_check)


def probes_of(outcomes, on_probe=lambda monitor: monitor.status, **entry):
    """Run probes that pass (+), fail (-) or hang (?); return the time of each, with the status before it."""

    async def main():
        host, seen = SimpleNamespace(is_running=True, is_paused=False), []

        async def probe():
            outcome = outcomes[len(seen)]
            seen.append(f"{asyncio.get_running_loop().time():g} {on_probe(monitor)}")
            host.is_running = len(seen) < len(outcomes)
            await asyncio.sleep(999 if outcome == "?" else 0)
            return SimpleNamespace(failure="" if outcome == "+" else "exit code 1")

        monitor = HealthMonitor(check_of({"test": "probe"} | entry), host, probe)
        await monitor._task
        return ", ".join(seen)

    return sim_loop.run(main(), sim_loop.SimLoop())


@pytest.mark.parametrize(
    ("outcomes", "entry", "expected"),
    [
        ("---++", {}, "30 starting, 60 starting, 90 starting, 120 unhealthy, 150 healthy"),
        ("-+--+", {"retries": 2}, "30 starting, 60 starting, 90 healthy, 120 healthy, 150 unhealthy"),
        ("?+", {"interval": "1s", "timeout": "2s", "retries": 1}, "1 starting, 4 unhealthy"),
        ("--+", {"start_period": "7s", "retries": 1}, "5 starting, 10 starting, 40 unhealthy"),
        (
            "+-+",
            {"start_period": "9m", "start_interval": "1s", "retries": 1},
            "1 starting, 31 healthy, 61 unhealthy",
        ),
    ],
)
def test_the_schedule_of_probes(outcomes, entry, expected):
    assert probes_of(outcomes, **entry) == expected


def test_an_expired_result_counts_only_after_another_pass():
    def poll_and_expire(monitor):
        is_ready = not monitor.problem
        monitor.expire()
        return is_ready

    assert probes_of("+-++", poll_and_expire) == "30 False, 60 True, 90 False, 120 True"


def test_each_unset_field_of_a_health_check_comes_from_the_image():
    image = {"Test": ["CMD", "a"], "Interval": 2 * 10**9, "StartInterval": 10**9, "Retries": 9}
    assert check_of({}, **image) == HealthCheck(("a",), 2, 0, 30, 1, 9)
    assert check_of({"test": ["CMD", "b"], "interval": "0s"}, **image) == HealthCheck(("b",), 2, 0, 30, 1, 9)
    assert check_of({"timeout": "4s", "retries": 1}, **image) == HealthCheck(("a",), 2, 0, 4, 1, 1)
    assert check_of({"interval": "1s"}, Test=["NONE"]) is None


def test_a_health_check_uses_the_shell_of_the_image():
    config = {"Shell": ["bash", "-ec"], "Healthcheck": {"Test": ["CMD-SHELL", "a"]}}
    assert health_check_of_image(config, None).command == ("bash", "-ec", "a")


def test_names_resolve_with_the_suffix_of_each_shared_network():
    services = {
        "db": {"scale": 2, "hostname": "host", "networks": {"default": {"aliases": ["Nick"]}, "back": None}},
        "api": {"links": ["db:Sql"]},
        "backup": {"container_name": "own", "networks": ["back"]},
    }
    networks = {"default": {"name": "run_default"}, "back": {"name": "fixed"}}
    names = ContainerNames(
        from_compose({"name": "run", "services": services, "networks": networks}), ["run", "shop"]
    )
    for name in ("db", "host", "nick", "sql", "shop-db-2", "shop_db_2"):
        assert {name, f"{name}.shop_default"} <= set(names.of("db-2", "api"))
    assert {"db.fixed", "db.default", "shop-db-1"}.isdisjoint(names.of("db-2", "api"))
    assert {"sql", "nick"}.isdisjoint(names.of("db-2", "backup"))
    assert set(names.of("backup", "db-1")) == {"backup", "own", "backup.fixed", "own.fixed"}
    assert [names.canonical(name, "api") for name in ("db-1", "backup")] == ["run-db-1.run_default", None]


@pytest.mark.parametrize(
    ("entry", "unsupported"),
    [
        ({"security_opt": ["no-new-privileges", "no-new-privileges=true", "label:disable"]}, ()),
        ({"security_opt": ["seccomp:unconfined", "seccomp:own.json"]}, ("security_opt seccomp:own.json",)),
        ({"cap_add": ["CAP_CHOWN", "setuid", "NET_ADMIN"]}, ("cap_add NET_ADMIN",)),
        ({"cap_drop": ["SYS_ADMIN", "ALL"], "user": "0:5"}, ("cap_drop ALL",)),
        ({"cap_drop": ["ALL"], "user": "1000:0"}, ()),
        ({"ipc": "private", "runtime": "runc", "cgroup": "host", "pids_limit": 9}, ("cgroup",)),
    ],
)
def test_an_option_is_accepted_if_it_changes_nothing(entry, unsupported):
    assert container_of(entry, {}).unsupported == unsupported


def test_the_last_file_with_a_name_names_the_project(tmp_path, monkeypatch):
    monkeypatch.delenv("COMPOSE_PROJECT_NAME", raising=False)
    files = {tmp_path / "a": "name: old", tmp_path / "b": "name: 'shop'", tmp_path / "c": "x:\n  name: inner"}
    for file, text in files.items():
        file.write_text(text)
    assert user_project(*files) == "shop"
