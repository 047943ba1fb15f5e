"""Each case goes to every entry point that can run it, and all must give one verdict and one signature."""

import json
import runpy
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

import splitbrain
from splitbrain.harness.errors import EXIT_CODES
from splitbrain.harness.search.nightly import recheck
from tests.tiers import cases

NODES = Path(__file__).parents[3] / "examples/maelstrom"
VERDICT_OF_EXIT_CODE = {code: verdict for verdict, code in EXIT_CODES.items()}

TESTS = """
import asyncio

import splitbrain


async def count_starts(host):
    host.storage["starts"] = host.storage.get("starts", 0) + 1
    await asyncio.Event().wait()


async def register(sim, *steps):
    sim.model = "etcd-register"
    for f, value in steps:
        with sim.operation(f, "k", value if f == "write" else None) as operation:
            await asyncio.sleep(0.1)
            operation.done(value)


@splitbrain.simulate(seeds=2, faults=["kill"])
async def test_correct(sim):
    sim.node("n1", count_starts)
    await asyncio.sleep(20)
    await register(sim, ("write", 1), ("read", 1))


@splitbrain.simulate(seeds=2, faults=["kill"])
async def test_decorator_faults(sim):
    sim.node("n1", count_starts)
    await asyncio.sleep(60)
    assert sim.world.hosts["n1"].storage["starts"] == 1


@splitbrain.simulate(seeds=2, faults=["kill"], time_limit_s=1000)
async def test_fault_too_late(sim):
    sim.node("n1", count_starts)
    await asyncio.sleep(0.0001)


@splitbrain.simulate(seeds=2)
async def test_lost_write(sim):
    await register(sim, ("write", 1), ("read", None))


@splitbrain.simulate(seeds=2)
async def test_value_never_written(sim):
    await register(sim, ("write", 1), ("read", 9))


@splitbrain.simulate(seeds=2)
async def test_no_operations(sim):
    await register(sim)


@splitbrain.simulate(seeds=2)
async def test_broken_property(sim):
    splitbrain.always(False, "at most 1 leader")


@splitbrain.simulate(seeds=2)
async def test_never_reached(sim):
    splitbrain.sometimes(False, "a retry")


@splitbrain.simulate(seeds=2)
async def test_nondeterministic(sim):
    asyncio.runs_so_far = getattr(asyncio, "runs_so_far", 0) + 1
    await asyncio.sleep(asyncio.runs_so_far)


@splitbrain.simulate(search=1)
async def test_race(sim):
    order = []

    async def step(name, seconds):
        await asyncio.sleep(seconds)
        order.append(name)

    await asyncio.gather(step("a", 1), step("b", 1))
    assert order == ["a", "b"]
"""
CHECKERS = """
class Boom:
    def check(self, history):
        raise ValueError("oops")


class NoWrites:
    def check(self, history):
        return [f"write at {op.index}" for op in history.lines if op.f == "write"][:1]
"""


@dataclass
class Case:
    """The expected verdict and signature; `reason` must appear in the output of every entry point."""

    verdict: str
    signature: str = ""
    reason: str = ""
    settings: dict = field(default_factory=dict)
    needs_many_seeds: bool = False


SCENARIOS = {
    "test_correct": Case("valid"),
    "test_decorator_faults": Case(
        "invalid", 'test: AssertionError at `assert sim.world.hosts["n1"].storage["starts"] == 1`'
    ),
    "test_fault_too_late": Case("unknown", reason="fault kill had no effect"),
    "test_lost_write": Case("invalid", "linearizable: lost write"),
    "test_value_never_written": Case("invalid", "linearizable: value never written"),
    "test_no_operations": Case("unknown", reason="no operation was recorded"),
    "test_broken_property": Case("invalid", "property: at most 1 leader"),
    "test_never_reached": Case("unknown", reason="a retry", needs_many_seeds=True),
    "test_nondeterministic": Case("unknown", reason="is nondeterministic", needs_many_seeds=True),
    "test_race": Case("invalid", 'test: AssertionError at `assert order == ["a", "b"]`'),
}
SMALL = {"workload": "register", "nodes": 3, "time_limit_s": 2.0, "rate_hz": 20.0, "keys": 1, "faults": []}
CLUSTERS = {
    "correct": Case("valid", settings=SMALL | {"faults": ["latency"], "fault_interval_s": 0.5}),
    "fault without effect": Case(
        "unknown",
        reason="fault kill-in-snapshot had no effect",
        settings=SMALL | {"faults": ["kill-in-snapshot"], "system_options": {"snapshot_entries": 100000}},
    ),
    "no operations": Case("unknown", settings=SMALL | {"time_limit_s": 0.001, "rate_hz": 0.001}),
    "checker raises": Case(
        "unknown", reason="ValueError: oops", settings=SMALL | {"checkers": ["checks.py:Boom"]}
    ),
    "checker fails": Case(
        "invalid", "NoWrites: write at #", settings=SMALL | {"checkers": ["checks.py:NoWrites"]}
    ),
}
ECHO = {"workload": "maelstrom:echo", "nodes": 1, "time_limit_s": 1.0, "rate_hz": 20.0, "faults": []}
MAELSTROM = {
    "echo.py": Case("valid", settings=ECHO),
    "echo_broken.py": Case("invalid", "echo:", settings=ECHO),
    "./echo.py": Case(
        "unknown",
        reason="fault kill had no effect",
        settings=ECHO | {"faults": ["kill"], "fault_interval_s": 9000.0},
    ),
}


@dataclass
class Answer:
    """What an entry point said; `signatures` is None if it reports none."""

    verdict: str
    text: str
    signatures: set | None = None


def answer_of(cli, *words):
    result = cli(*words)
    code, text = result.returncode, result.stderr + result.stdout
    assert code in VERDICT_OF_EXIT_CODE, text
    if "--json" not in words:
        return Answer(VERDICT_OF_EXIT_CODE[code], text)
    summary = result.json
    assert summary["valid"] == {0: True, 1: False, 2: "unknown"}[code]
    failures = summary.get("groups", summary.get("findings", [summary]))
    return Answer(VERDICT_OF_EXIT_CODE[code], text, {failure.get("signature") for failure in failures})


def toml(settings):
    return "".join(f"{name} = {json.dumps(value).replace(': ', ' = ')}\n" for name, value in settings.items())


def through_commands(cli, settings, *, alone=True):
    """The answers of the commands that take any subject."""
    Path("test.toml").write_text(toml(settings))
    Path("splitbrain.toml").write_text("runs = 2\n[suites.one]\n" + toml(settings))
    answers = {
        "sweep": answer_of(
            cli, "sweep", "--config", "test.toml", "--seeds", "0:2", "--as-stated", "--jobs", 1, "--json"
        ),
        "nightly": answer_of(cli, "nightly", "--seed", 1, "--jobs", 1, "--json"),
    }
    if alone:
        answers["run"] = answer_of(cli, "run", "--config", "test.toml", "--seed", 0, "--json")
        answers["replay"] = answer_of(cli, "replay", "store/latest", "--json")
        again = splitbrain.run(splitbrain.read_plan("store/latest/plan.json"))
        answers["run(plan)"] = Answer(again.valid, again.report, {again.signature})
    return answers


def through_api(settings):
    values = {name: tuple(value) if isinstance(value, list) else value for name, value in settings.items()}
    run = splitbrain.run(splitbrain.Config(**values, seed=0))
    return Answer(run.valid, run.report, {run.signature})


def assert_agreement(case, answers):
    assert {name: answer.verdict for name, answer in answers.items()} == dict.fromkeys(answers, case.verdict)
    assert [name for name, answer in answers.items() if case.reason not in answer.text] == []
    if case.verdict == "invalid":
        reported = [answer.signatures for answer in answers.values() if answer.signatures is not None]
        (signature,) = set().union(*reported)
        assert signature.startswith(case.signature)
        assert str(Path.cwd()) not in signature


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, limit_shrinking):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    limit_shrinking(attempts=5)
    monkeypatch.setitem(recheck.MEASURE_S, True, 0.0)
    monkeypatch.setitem(recheck.MEASURE_S, False, 0.0)
    Path("checks.py").write_text(CHECKERS)
    Path("test_cases.py").write_text(TESTS)


@pytest.fixture(scope="module")
def under_pytest(tmp_path_factory):
    """The answer of pytest for each scenario; its failures get run directories, from which verdicts are read."""
    folder = tmp_path_factory.mktemp("pytest")
    (folder / "test_cases.py").write_text(TESTS)
    argv = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        "--junitxml=junit.xml",
        "--rootdir=.",
    ]
    subprocess.run(argv, cwd=folder, capture_output=True, check=False, timeout=300)
    stored = {
        run.system.rpartition(":")[2]: run for run in map(splitbrain.read_run, folder.glob("store/*-seed*"))
    }
    answers = {}
    for case in ET.parse(folder / "junit.xml").iter("testcase"):
        name, failure = case.get("name"), case.find("failure")
        if failure is None:
            answers[name] = Answer("valid", "")
        elif name in stored:
            answers[name] = Answer(stored[name].valid, failure.text, {stored[name].signature})
        else:
            answers[name] = Answer("unknown", failure.text)
    return answers


@pytest.mark.integration
@pytest.mark.parametrize(
    "name",
    cases(
        SCENARIOS,
        default=SCENARIOS.keys() - {"test_decorator_faults", "test_value_never_written", "test_race"},
    ),
)
@pytest.mark.usefixtures("inline_workers")
def test_a_scenario(cli, name, under_pytest):
    case, test = SCENARIOS[name], f"test_cases.py:{name}"
    answers = through_commands(cli, {"scenario": test}, alone=not case.needs_many_seeds)
    answers["pytest"] = under_pytest[name]
    answers["sim run"] = answer_of(cli, "sim", "run", test, "--json")
    if case.verdict == "invalid":
        answers["replay of sim run"] = answer_of(cli, "replay", "store/latest", "--json")
        answers["shrink"] = answer_of(cli, "shrink", "store/latest", "--json")
        answers["check"] = answer_of(cli, "check", "store/latest")
        (saved,) = Path("failures").iterdir()
        answers["replay of the saved failure"] = answer_of(cli, "replay", saved / "plan.json", "--json")
        assert (
            answer_of(cli, "store", "verify").verdict
            == answer_of(cli, "report", "store/latest").verdict
            == "valid"
        )
        assert case.signature in answer_of(cli, "store", "list").text
    answers["sim run on workers"] = answer_of(cli, "sim", "run", test, "--jobs", 2, "--json")
    if not case.needs_many_seeds and name != "test_race":
        declared = runpy.run_path("test_cases.py")[name].declaration
        faults, limit_s = declared.settings["faults"], declared.settings.get("time_limit_s")
        ran = splitbrain.run_scenario(declared.function, 0, kinds=faults, limit_s=limit_s)
        answers["run_scenario"] = Answer(ran.valid, "\n".join(ran.lines))
    assert_agreement(case, answers)


@pytest.mark.integration
@pytest.mark.parametrize("name", CLUSTERS)
@pytest.mark.usefixtures("inline_workers")
def test_a_simulated_cluster(cli, name):
    case = CLUSTERS[name]
    assert_agreement(case, through_commands(cli, case.settings) | {"run(config)": through_api(case.settings)})


@pytest.mark.system
@pytest.mark.parametrize("program", MAELSTROM)
def test_a_maelstrom_node(cli, program):
    case = MAELSTROM[program]
    shutil.copytree(NODES, "nodes")
    settings = case.settings | {"system": f"maelstrom:nodes/{program}"}
    answers = through_commands(cli, settings) | {"run(config)": through_api(settings)}
    flags = [
        "-w",
        "echo",
        "--bin",
        f"nodes/{program}",
        "--node-count",
        1,
        "--time-limit",
        1,
        "--rate",
        20,
        "--seed",
        0,
    ]
    flags += ["--nemesis", "kill", "--nemesis-interval", 9000] * bool(settings["faults"])
    answers["maelstrom"] = answer_of(cli, "maelstrom", *flags)
    answers["maelstrom, twice"] = answer_of(cli, "maelstrom", *flags, "--test-count", 2)
    assert_agreement(case, answers)


def test_flags_override_the_decorator(cli):
    assert (
        answer_of(cli, "sim", "run", "test_cases.py:test_decorator_faults", "--fault", "none").verdict
        == "valid"
    )
    assert (
        answer_of(cli, "sim", "run", "test_cases.py:test_fault_too_late", "--no-require-effect").verdict
        == "valid"
    )
    assert "VALID  3 seeds" in answer_of(cli, "sim", "run", "test_cases.py:test_correct", "--seeds", 3).text


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (
            ["sweep", "--scenario", "test_cases.py:test_correct", "--nodes", "3"],
            "nodes does not apply to a scenario",
        ),
        (["sim", "run", "fixture.py:test_it"], "it takes tmp_path from pytest; run it with pytest"),
    ],
)
def test_a_setting_is_never_dropped_silently(cli, words, message):
    Path("fixture.py").write_text(
        "import splitbrain\n@splitbrain.simulate\nasync def test_it(sim, tmp_path): ...\n"
    )
    result = cli(*words)
    assert result.returncode == 254
    assert message in result.stderr
