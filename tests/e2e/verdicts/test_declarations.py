"""What an adapter declares holds in every check, however a run got its faults, and whatever else is wrong."""

import json
import re
from random import Random

import pytest

from tests.support import in_sync
from tests.tiers import cases

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

LOAD = ("--cluster", "virtual", "--rate", 4, "--op-timeout", "300ms", "--time-limit", 20)


@pytest.fixture
def run(cli, tmp_path):
    def run(adapter, *options, seed=1):
        system = ("--system", f"{in_sync.__file__}:{adapter}", "--seed", seed)
        return cli("run", *system, *LOAD, *options, cwd=tmp_path)

    return run


def pause(folder, node, start_ms=1000, stop_ms=17_000):
    event = {"id": "a", "start_ms": start_ms, "stop_ms": stop_ms}
    fault = {"fault": "pause", "aim": "named", "nodes": [node]}
    (folder / "pause.json").write_text(json.dumps([event | {"fault": fault}]))
    return "--fault-plan", "pause.json"


def stored(folder, name):
    return json.loads((folder / "store/latest" / name).read_text())


@pytest.mark.parametrize("seed", cases(range(12), default=[0]))
def test_the_same_faults_get_the_same_verdict_drawn_given_or_replayed(run, cli, tmp_path, seed):
    random = Random(seed)
    adapter = "Promising" if seed % 3 == 2 else "NeedsAll"
    kind = random.choice(["pause", "partition"])
    node = "n1" if seed % 4 == 3 else random.choice(["n2", "n3"])
    faults = ("--fault", f"{kind}:{node}", "--fault-length", f"{random.choice([14, 16])}s")
    drawn = run(adapter, *faults, "--json", seed=seed)
    (tmp_path / "faults.json").write_text(json.dumps(stored(tmp_path, "plan.json")["faults"]))

    cli("replay", "store/latest/plan.json", "--tries", 1, cwd=tmp_path)
    replayed = stored(tmp_path, "results.json")
    given = run(adapter, "--fault-plan", "faults.json", "--json", seed=seed)
    assert (given.json["valid"], given.json["signature"]) == (drawn.json["valid"], drawn.json["signature"])
    assert (replayed["valid"], replayed["signature"]) == (drawn.json["valid"], drawn.json["signature"])


@pytest.mark.parametrize("seed", cases(range(12), default=[0, 1]))
def test_a_second_bug_does_not_excuse_the_first_if_the_design_is_declared(run, tmp_path, seed):
    random = Random(seed)
    wrong_claims = [f"claimants={2 + seed // 2 % 2}", f"term={random.choice([0, 1])}"]
    options = [word for claim in wrong_claims for word in ("--system-option", claim)]
    if seed % 2:
        test = ("--fault", "none", "--bare-majorities", "--time-limit", 2)
    else:
        test = ("--failover", 0.5, *pause(tmp_path, random.choice(["n2", "n3"])))
    assert run("NeedsAll", *test, *options, seed=seed).returncode == 1


def test_a_slow_request_is_an_outage(run, tmp_path):
    freeze = pause(tmp_path, "n1", stop_ms=2000)
    done = run("Promising", *freeze, "--op-timeout", "5s", "--time-limit", 3, "--rate", 10)
    assert done.returncode == 0, done
    assert re.search(r"outage +(0\.[5-9]|1\.0) s at most, under pause \(limit 10 s\)", done.stdout), (
        done.stdout
    )


def test_a_promise_of_a_majority_is_not_measured_as_a_fixed_primary(run):
    done = run("Unmeasured", "--fault", "pause:n3")
    assert done.returncode == 2, done
    assert "did not fail over" in done.stderr


@pytest.mark.parametrize(
    ("adapter", "code"),
    [("Shards", 2), ("DeclaredShards", 0), pytest.param("PromisingShards", 0, marks=pytest.mark.long)],
)
def test_shards_must_be_declared_and_no_declaration_shortens_an_outage(run, tmp_path, adapter, code):
    done = run(adapter, *pause(tmp_path, "n2"), "--rate", 10)
    assert done.returncode == code, done
    assert ("`serves_with_majority = False`" in done.stdout) == (code == 2)
    assert code or float(re.search(r"outage +([\d.]+) s at most.* \(not judged\)", done.stdout)[1]) > 10
    assert stored(tmp_path, "results.json")["design"]["has_shards"] == (adapter != "PromisingShards")


def test_a_promise_of_a_majority_says_nothing_about_terms(run):
    done = run("PromisingShardsWithTerms", "--fault", "none", "--time-limit", 3)
    assert done.returncode == 2, done
    assert "`has_unique_terms = False`" in done.stdout


def test_the_restart_of_a_fault_plan_gets_the_time_that_it_needs(run, tmp_path):
    event = {"start_ms": 0, "stop_ms": 500, "fault": {"fault": "kill", "aim": "all"}}
    (tmp_path / "kill.json").write_text(json.dumps([event]))
    done = run("SlowToRestart", "--fault-plan", "kill.json")
    assert done.returncode == 0, done
    assert stored(tmp_path, "results.json")["design"]["restart_s"] >= 13
