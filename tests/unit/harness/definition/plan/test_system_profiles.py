"""An adapter's declarations decide what the seeds of a sweep draw."""

import itertools

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.system_profiles import PROFILES
from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.plan.run_kinds import configure_seed
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.base import merged
from splitbrain.harness.run.in_memory import run_in_memory

ALL = (
    "takes_payloads = True",
    "survives = ('power-loss', 'disk-error')",
    "option_values = {'limit': [1, 2]}",
)


@pytest.fixture
def config_with(tmp_path):
    def config_with(*lines, cluster="virtual", base="System"):
        imports = "from splitbrain import System\nfrom splitbrain.harness.systems.adapters.etcd import Etcd\n"
        (tmp_path / "db.py").write_text(f"{imports}class Db({base}):\n  limit = 0\n  " + "\n  ".join(lines))
        return Config(system=f"{tmp_path}/db.py:Db", cluster=cluster, restart_s=0.1, time_limit_s=2)

    return config_with


def drawn(config, explicit=(), **options):
    configs = [configure_seed(Sweep(config, explicit, **options), seed).config for seed in range(33, 53)]
    faults = {name for one in configs for name in one.faults}
    return (
        faults,
        {one.payload_bytes for one in configs},
        {one.system_options.get("limit") for one in configs},
    )


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize(
    ("cluster", "wanted"),
    [
        (
            "virtual",
            {"failpoint", "failpoint-rare", "failpoint-power-loss", "failpoint-disk-error", "partition"},
        ),
        ("local", {"power-loss", "disk", "partition", "kill"}),
    ],
)
def test_twenty_seeds_use_all_that_is_declared(config_with, profile, cluster, wanted):
    config = config_with(*ALL, f"system_profile = {profile!r}", cluster=cluster)
    faults, sizes, limits = drawn(config)
    assert wanted <= faults
    assert (min(sizes), max(sizes) > 200_000, limits) == (0, True, {1, 2})
    assert plans.draw(config, 0).profile == profile


@pytest.mark.parametrize("base", ["System", "Etcd"])
def test_an_adapter_of_an_earlier_release_keeps_small_integers_and_a_healthy_disk(config_with, base):
    faults, sizes, _ = drawn(config_with(base=base))
    assert (sizes, [name for name in faults if "disk" in name or "power" in name]) == ({0}, [])


def test_settings_of_the_user_and_limits_of_the_machine_hold(config_with):
    config = replace(config_with(*ALL, cluster="local"), system_options={"limit": 9})
    faults, sizes, limits = drawn(config, ["payload_bytes"], can_inject_disk_faults=lambda _: False)
    assert ("power-loss" in faults, sizes, limits) == (False, {0}, {9})


def test_the_payloads_of_a_list_together_fit_the_limit(config_with):
    config = configure_seed(
        Sweep(
            replace(config_with(*ALL, "payload_bytes_max = 9000"), workload="set", keys=1, nodes=1), ["keys"]
        ),
        0,
    ).config
    adds = [op for op in plans.draw(config, 0).ops if op.f == "add"]
    assert 0 < config.payload_bytes * sum(op.key == adds[0].key for op in adds) <= 9000


@pytest.mark.parametrize(
    "line",
    [
        "survives = 'power-loss'", "survives = ['fire']", "system_profile = 'db'", "payload_bytes_max = '1k'",
        "option_values = {'limit': []}", "option_values = {'limt': [1]}", "option_values = {'limit': ['x']}",
    ],
)  # fmt: skip
def test_a_bad_declaration_is_named(config_with, line):
    with pytest.raises(ConfigError, match=f"has the {line.split()[0]} .*; "):
        configure_seed(Sweep(config_with(line), ()), 0)


@pytest.mark.parametrize("workload", payloads.WORKLOADS)
def test_intact_payloads_pass_and_a_damaged_one_fails(workload, monkeypatch):
    plan = plans.draw(Config(workload=workload, nodes=1, faults=(), time_limit_s=1.5, payload_bytes=300), 1)
    assert merged(run_in_memory(plan).checks()) == "valid"
    number_in, verdicts = payloads.Payloads._number_in, set()
    for damaged in (9, 17):  # one may be a transaction's echo of its own write, which is only unknown
        is_damaged = map(damaged.__eq__, itertools.count())
        monkeypatch.setattr(
            payloads.Payloads,
            "_number_in",
            lambda self, text, flags=is_damaged: number_in(self, text[:-1] if next(flags) else text),
        )
        verdicts.add(merged(run_in_memory(plan).checks()))
    assert verdicts - {"unknown"} == {"invalid"}
