"""Runs and simulated tests take `strict` and `fields`, and warn of a weak pass."""

import contextlib
import re
import warnings

import pytest

import splitbrain

LIBRARY = """
import splitbrain

class Forgetful(splitbrain.Embedded):
    reads = 0

    def open(self, directory):
        return {}

    def write(self, db, key, value):
        db[key] = value

    def read(self, db, key):
        self.reads += 1
        return {}[key] if self.reads % 5 == 0 else db.get(key)
"""


async def loses_a_row(sim):
    sim.model = "kv"
    with sim.operation("write", value=1) as write:
        write.done()
    for rows in {"x": 1}, {}:
        with contextlib.suppress(KeyError), sim.operation("read") as read:
            read.done(rows["x"])


@pytest.mark.parametrize(
    ("settings", "verdict"),
    [
        ({}, "unknown"),
        ({"strict": True, "fields": ["ignore=reasons"]}, "valid"),
        ({"fields": ["absent=KeyError*"]}, "invalid"),
    ],
)
def test_a_simulated_test(settings, verdict):
    assert splitbrain.run_scenario(loses_a_row, 1, **settings).valid == verdict
    with (
        contextlib.nullcontext()
        if verdict == "valid"
        else pytest.raises((AssertionError, pytest.fail.Exception))
    ):
        splitbrain.simulate(seeds=1, **settings)(loses_a_row)()


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
@pytest.mark.parametrize(
    ("flags", "code"),
    [("--strict", 2), ("--strict --assume harmless-errors", 0), ("--field absent=*KeyError*", 1)],
)
def test_a_run_and_a_later_check_of_it(cli, tmp_path, flags, code):
    (tmp_path / "library.py").write_text(LIBRARY)
    options = "--cluster virtual --system library.py:Forgetful --fault none --time-limit 1 --rate 40 --keys 1 --seed 1"
    assert cli("run", *options.split(), *flags.split(), cwd=tmp_path).returncode == code
    assert cli("check", "store/latest", "--strict", cwd=tmp_path).returncode == (254 if code == 2 else code)


@pytest.mark.parametrize(
    "words", ["run --assume reasons", "run --config run.toml", "check run.toml --assume reasons"]
)
def test_an_unknown_assumption_is_rejected(cli, tmp_path, words):
    (tmp_path / "run.toml").write_text('fields = ["assume=reasons"]')
    done = cli(*words.split(), cwd=tmp_path)
    assert done.returncode == 254
    assert re.search("unknown assumption 'reasons'; give one of .*harmless-errors", done.stderr)


def test_a_run_takes_no_layout(cli, tmp_path):
    done = cli("run", "--field", "process=client", cwd=tmp_path)
    assert (done.returncode, "absent=" in done.stderr, list(tmp_path.iterdir())) == (254, True, [])


@pytest.mark.parametrize(("seeds", "is_weak"), [(1, True), (3, False)])
def test_a_simulated_test_warns_if_no_seed_could_have_failed(seeds, is_weak):
    async def reads_the_key_in_one_seed(sim):
        sim.model = "kv"
        key = "x" if sim.world.streams.seed == 1 else "y"
        with sim.operation("write", "x", 1) as write:
            write.done()
        with sim.operation("read", key) as read:
            read.done({"x": 1}.get(key))

    with warnings.catch_warnings(record=True, action="always") as caught:
        splitbrain.simulate(seeds=seeds)(reads_the_key_in_one_seed)()
    assert [warning.category for warning in caught] == [splitbrain.WeakPassWarning] * is_weak
