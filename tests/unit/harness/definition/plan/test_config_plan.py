"""Configuration and plans: what is refused, what a seed fixes, what survives storing."""

from __future__ import annotations

import json

import msgspec
import pytest

from splitbrain.harness.definition import config as configs
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import Streams, skewed
from splitbrain.harness.store.migrations import same_values
from splitbrain.nemesis.plan.kinds import FAULTS


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        ({"rate_hz": -1.0}, "rate is -1.0; give a number from 0.000001"),
        ({"rate_hz": float("nan")}, "rate is nan"),
        ({"nodes": 0}, "nodes is 0; give a whole number from 1 to 99"),
        ({"concurrency": 0}, "concurrency is 0"),
        ({"time_limit_s": 0.0}, "time limit is 0.0"),
        ({"seed": -1}, "seed is -1"),
        ({"rate_hz": 1e6, "time_limit_s": 80000.0}, "more than 5000000 operations"),
        (
            {"stop_when_broken": True, "cluster": "local"},
            "--stop-when-broken.* use --cluster sim",
        ),
        ({"session_ttl_ms": -1}, "session ttl is -1; give a whole number from 0 to 3600000 milliseconds"),
    ],
)
def test_bad_values_are_named(options, sentence):
    """One sentence with the thing, the value and the remedy."""
    with pytest.raises(ConfigError, match=sentence):
        configs.load(None, options)


@pytest.mark.parametrize(
    ("settings", "sentence"),
    [
        ({"faults": "kill"}, r"faults is 'kill'; give a list, as \['kill'\]"),
        ({"checkers": "revisions"}, "checkers is 'revisions'; give a list of names"),
        ({"checkers": (object(),)}, "or of your own as FILE.py:CLASS"),
        ({"workload": 5}, "workload is 5; give a name, or your own"),
        ({"workload": Config}, "workload is <class .*; give a name, or your own"),
        ({"system": None}, "system is None; give a name"),
        ({"time_limit_s": "5"}, "time_limit_s is '5'; give a number"),
        ({"seed": "x"}, "seed is 'x'; give a whole number"),
        ({"nodes": 3.5}, "nodes is 3.5; give a whole number"),
        ({"depth": "half"}, "depth is 'half'; give fast or whole"),
        ({"workload_options": "keys"}, "workload_options is 'keys'; give names with their values"),
        ({"workload_options": {"keys": object()}}, "which can be stored"),
        ({"rate_hz": 0}, "rate is 0.0; give a number from 0.000001"),
        ({"rate_hz": float("nan")}, "rate is nan"),
        ({"concurrency": 0}, "concurrency is 0"),
        ({"keys": 0}, "keys is 0"),
        ({"nodes": 0, "faults": ()}, "nodes is 0"),
    ],
)
def test_bad_values_of_a_program_are_named(settings, sentence):
    """`Config` itself takes anything; a plan of it does not."""
    with pytest.raises(ConfigError, match=sentence):
        plans.draw(Config(**settings))


def test_values_that_mean_the_same_are_taken(tmp_path):
    config = Config(faults=["kill"], time_limit_s=1, store=tmp_path, checkers=["set"])
    drawn = plans.draw(config, 1).config
    assert (drawn.faults, drawn.time_limit_s, drawn.store, drawn.checkers) == (
        ("kill",), 1.0, str(tmp_path), ("set",),
    )  # fmt: skip


def test_file_overrides_defaults_and_options_override_the_file(tmp_path):
    """Three layers, the nearest to the user wins."""
    file = tmp_path / "run.toml"
    file.write_text('nodes = 3\nrate_hz = 20\nfaults = ["kill"]\n')
    config = configs.load(file, {"rate_hz": 50.0, "seed": None})
    assert (config.nodes, config.rate_hz, config.faults, config.concurrency) == (3, 50.0, ("kill",), 10)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [("nodes = [", "not TOML"), ("knots = 3", "knots"), ('nodes = "many"', "nodes")],
)
def test_bad_files_are_named(tmp_path, text, sentence):
    """The file and what is wrong with it."""
    file = tmp_path / "run.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=sentence) as caught:
        configs.load(file, {})
    assert str(file) in str(caught.value)


@pytest.mark.parametrize("read", [configs.read_toml, plans.read])
def test_a_file_in_another_encoding_gets_one_message(tmp_path, read):
    (tmp_path / "file").write_text("nodes = 3", encoding="utf-16")
    with pytest.raises(ConfigError, match="save the file as UTF-8"):
        read(tmp_path / "file")


def test_files_with_a_byte_order_mark(tmp_path):
    """Configuration, plan and fault plan, as editors of Windows write them."""
    encoding = "utf-8-sig"
    (tmp_path / "c.toml").write_text("nodes = 3\ntime_limit_s = 1.0\n", encoding=encoding)
    config = configs.load(tmp_path / "c.toml", {})
    assert config.nodes == 3
    plan = plans.draw(config, 7)
    (tmp_path / "plan.json").write_text(plans.encode(plan).decode(), encoding=encoding)
    assert plans.read(tmp_path / "plan.json") == plan
    (tmp_path / "faults.json").write_text("[]", encoding=encoding)
    assert plans.with_faults(plan, tmp_path / "faults.json").faults == ()


def test_a_missing_config_file_is_named(tmp_path):
    """Not a traceback."""
    with pytest.raises(ConfigError, match="No such file"):
        configs.load(tmp_path / "none.toml", {})


def test_the_same_seed_draws_the_same_plan():
    """And another seed another one."""
    a, b, c = (plans.draw(Config(time_limit_s=10), seed) for seed in (7, 7, 8))
    assert plans.encode(a) == plans.encode(b)
    assert plans.encode(a) != plans.encode(c)


def test_a_plan_without_a_seed_gets_one_and_keeps_it():
    """The seed that nobody chose is in the plan."""
    plan = plans.draw(Config(time_limit_s=1))
    assert plan.config.seed == plan.seed
    assert plans.encode(plans.draw(plan.config)) == plans.encode(plan)


def test_plans_survive_storing(tmp_path):
    """What is read is what was written, operation for operation; each has a line of its own."""
    plan = plans.draw(Config(time_limit_s=5), 3)
    file = tmp_path / "plan.json"
    file.write_bytes(plans.encode(plan))
    assert plans.encode(plans.read(file)) == plans.encode(plan)
    assert len(file.read_text().splitlines()) > len(plan.ops) + len(plan.faults)


@pytest.mark.parametrize(
    ("damage", "sentence"),
    [
        (lambda p: p[: len(p) // 2], r"truncated \(line \d+\); fix the file"),
        (lambda p: json.dumps(json.loads(p) | {"version": 99}), "version 99"),
        (lambda p: json.dumps(json.loads(p) | {"nodes": []}), "at least one"),
        (
            lambda p: json.dumps(json.loads(p) | {"ops": [{"at_us": 1, "worker": 77, "f": "read"}]}),
            "worker 77",
        ),
        (lambda p: json.dumps(json.loads(p) | {"nodes": ["x1", "x2", "x3", "x4", "x5"]}), "x1"),
    ],
)
def test_damaged_plans_are_refused_with_a_sentence(tmp_path, damage, sentence):
    """An edited plan is checked before anything starts."""
    file = tmp_path / "plan.json"
    file.write_text(damage(plans.encode(plans.draw(Config(time_limit_s=20), 3)).decode()))
    with pytest.raises(ConfigError, match=sentence):
        plans.read(file)


def test_the_rate_is_as_asked():
    """Arrivals over the time limit at the rate, give or take a few per cent."""
    plan = plans.draw(Config(time_limit_s=100, rate_hz=100), 1)
    assert 9_500 < len(plan.ops) < 10_500
    assert [op.at_us for op in plan.ops] == sorted(op.at_us for op in plan.ops)
    assert plan.ops[-1].at_us < 100_000_000


def test_unique_values_are_unique_and_cas_can_succeed():
    """Each written value once; a cas expects a value that was written to its key."""
    plan = plans.draw(Config(time_limit_s=30, unique_values=True), 1)
    written = [op.value for op in plan.ops if op.f == "write"]
    written += [op.value[1] for op in plan.ops if op.f == "cas"]
    assert len(written) == len(set(written))
    by_key: dict[str, set[int]] = {}
    for op in plan.ops:
        if op.f == "write":
            by_key.setdefault(op.key, set()).add(op.value)
        elif op.f == "cas":
            assert op.value[0] is None or op.value[0] in by_key[op.key]
            by_key.setdefault(op.key, set()).add(op.value[1])


def test_keys_are_retired_and_each_is_read_in_the_end():
    """No key has many more operations than it should; all of them are read once more."""
    plan = plans.draw(Config(time_limit_s=60, ops_per_key=50), 1)
    counts: dict[str, int] = {}
    for op in plan.ops:
        counts[op.key] = counts.get(op.key, 0) + 1
    assert max(counts.values()) <= 55
    assert {op.key for op in plan.final} == set(counts)


def test_streams_are_independent_of_each_other():
    """Drawing from one does not shift another."""
    streams = Streams(1)
    first = streams.stream("a")
    first.random()
    assert streams.stream("b").random() == Streams(1).stream("b").random()


def test_skewed_delays_have_the_mean_that_is_asked():
    """Within a few per cent over many draws, never negative."""
    rng = Streams(1).stream("delays")
    draws = [skewed(rng, 100.0) for _ in range(50_000)]
    assert min(draws) >= 0
    assert 95 < sum(draws) / len(draws) < 105


@pytest.mark.parametrize("kind", FAULTS)
def test_a_fault_is_drawn_as_it_is_read_again(kind):
    """A whole number in a field of floats would be told as 5 in the run, and as 5.0 in its replay."""
    for seed in range(3):
        plan = plans.draw(Config(faults=(kind,), rate_hz=1.0), seed)
        text = plans.encode(plan)
        assert plans.encode(msgspec.json.decode(text, type=plans.Plan)) == text


def test_a_replay_takes_numbers_by_their_value():
    """Earlier versions told whole numbers without a point."""
    old = b'{"offset_ms":-6389,"delay_ms":2.5}\n{"a":1}\n'
    assert same_values(old, b'{"offset_ms":-6389.0,"delay_ms":2.5}\n{"a":1}\n')
    assert not same_values(old, b'{"offset_ms":-6388.0,"delay_ms":2.5}\n{"a":1}\n')
    assert not same_values(old, old[:-8])
    assert not same_values(old, old[:-3])
