"""From a failure to its cause: the short report, the page, shrinking, and `bisect`."""

import html
import json
import re
import shutil
import sys
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.report import page
from splitbrain.harness.search.reproduce import bisection
from splitbrain.harness.store.failure import CRASH, Failure
from splitbrain.harness.store.results import read_results
from tests.support import defective_store
from tests.support.leaks import PASSWORD, leaks
from tests.tiers import STALE_READ, cases, found_within, stale_read_run

CHECKERS = """
import os

import splitbrain


class Plain:
    def check(self, history):
        writes = [op for op in history.operations if op.f == "write" and op.status == "ok"]
        return [f"the write at {op.invoke_index} is forbidden" for op in writes if op.invoke_index > 20]


class WithProof:
    def check(self, history):
        first, second = history.operations[3], history.operations[9]
        return [("these two must not meet", [first, second])]


class Chatty:
    def check(self, history):
        print("checking")
        writes = [op for op in history.operations if op.f == "write"]
        return ["a write is forbidden\\nand here is why"] if writes else []


class Unread:
    def check(self, history):
        done = [op for op in history.operations if op.status == "ok"]
        finals = {op.key: op for op in done if op.f == "read" and op.call_ns > 1e9}
        writes = [op for op in done if op.f == "write"]
        return [f"{op.argument} is lost" for op in writes if op.key not in finals or op.key == "k2"]


class AsVerdict:
    def check(self, history):
        evidence = tuple(Plain().check(history))
        return splitbrain.Verdict(valid="invalid" if evidence else "valid", checker="mine", evidence=evidence)


class Unproved:
    def check(self, history):
        return [f"the token {os.environ['TOKEN']} is wrong"]
"""
ON_CLUSTER = """
import asyncio

import splitbrain


@splitbrain.simulate(system="raft", cluster="sim", faults=["kill"])
async def test_it(sim):
    await asyncio.sleep(3)
    raise AssertionError("fails every time")
"""
CRASHING_NODE = """#!{python}
import json

init = json.loads(input())
body = dict(type="init_ok", in_reply_to=init["body"]["msg_id"])
print(json.dumps(dict(src=init["dest"], dest=init["src"], body=body)), flush=True)
json.loads(input())["boom"]
"""
SCENARIO = """
import asyncio

import splitbrain


@splitbrain.simulate()
async def test_it(sim):
    rng = sim.stream("choice")
    await asyncio.sleep(1)
    is_doomed = rng.random() < 0.1
    await asyncio.sleep(1)
    assert not is_doomed
"""


def first_screen(run_dir):
    text = (run_dir / "report.html").read_text()
    section = text[text.index("<header") : text.index('<section id="time"')]
    return html.unescape(re.sub(r"<[^>]+>", " ", section))


@pytest.fixture(scope="module")
def stale(cli, tmp_path_factory):
    folder = tmp_path_factory.mktemp("stale")
    return folder / stale_read_run(cli, folder)["run_dir"]


@pytest.mark.integration
def test_the_report_fits_one_screen_and_goes_from_cause_to_symptom(cli, stale, tmp_path):
    failure = read_results(stale).failure
    done = cli("run", *STALE_READ, "--seed", read_results(stale).seed, cwd=tmp_path)
    lines = done.stdout.splitlines()
    assert (done.returncode, len(lines) <= 25) == (1, True)
    assert len(failure.operations) >= 2
    for text in (done.stdout, first_screen(stale)):
        assert all(f"[{index}.." in text for index in failure.operations)
        assert re.search(r"(?s)inject: .*<== violation", text)
        assert failure.reason in text
    assert all(word in done.stdout for word in ("report.html", "splitbrain shrink "))
    assert re.search("splitbrain (run|replay) ", done.stdout)
    assert "notation:" not in done.stdout
    assert "random" not in lines[-1]


def test_the_rest_is_in_the_file_and_behind_verbose(cli, stale, tmp_path):
    done = cli("run", *STALE_READ, "--seed", read_results(stale).seed, "--verbose", cwd=tmp_path)
    for text in (done.stdout, (tmp_path / "store/latest/report.txt").read_text()):
        assert "notation:" in text
        assert re.search("rerun.* splitbrain run", text)


def test_the_page_quotes_its_notation_unchanged(stale):
    (line,) = [one.strip() for one in read_results(stale).checks["linearizable"].lines if "notation:" in one]
    assert f">{html.escape(line)}</p>" in (stale / "report.html").read_text()


@pytest.mark.integration
def test_a_lost_write_begins_at_the_write_and_not_at_the_final_read(cli, tmp_path):
    options = (
        "--workload",
        "set",
        "--bug",
        "abandoned-reported-done",
        "--time-limit",
        5,
        "--fault",
        "partition-leader",
    )
    summary = found_within(
        20,
        lambda seed: cli("run", *options, "--fault-interval", 1, "--seed", seed, "--json", cwd=tmp_path).json,
        until=lambda one: one["signature"].startswith("set: lost"),
    )
    run = splitbrain.read_run(tmp_path / summary["run_dir"])
    failure = read_results(run.directory).failure
    add, read = (run.history.lines[index] for index in failure.operations)
    assert (add.f, read.f, add.key) == ("add", "read", read.key)
    assert add.value not in run.history.lines[failure.index].value
    assert failure.start_ns <= add.time_ns < 5e9 < failure.time_ns
    assert re.search(rf"(?s)add {add.value} to .*read .*<== violation", first_screen(run.directory))


@pytest.mark.integration
@pytest.mark.parametrize("checker", ["Plain", "WithProof"])
def test_a_users_checker_has_a_proof_and_is_not_explained_as_linearizability(
    cli, tmp_path, checker, limit_shrinking
):
    limit_shrinking(attempts=10)
    (tmp_path / "mine.py").write_text(CHECKERS)
    options = ("--time-limit", 1, "--rate", 40, "--fault", "none", "--seed", 1)
    done = cli("run", *options, "--checker", f"mine.py:{checker}", "--json", cwd=tmp_path)
    run_dir = tmp_path / done.json["run_dir"]
    failure, operations = (
        read_results(run_dir).failure,
        splitbrain.read_history(run_dir / "history.jsonl").operations,
    )
    if checker == "WithProof":
        assert failure.operations == (operations[3].invoke_index, operations[9].invoke_index)
        return
    assert f" at {failure.operations[0]} is forbidden" in failure.reason
    assert len(failure.operations) <= 2
    story = cli("shrink", "latest", "--verbose", cwd=tmp_path).stdout
    assert "is forbidden. The check Plain" in " ".join(story.split())
    assert "between its invocation and its completion" not in " ".join(story.split())


def run_checker(cli, folder, name):
    (folder / "mine.py").write_text(CHECKERS)
    options = ("--time-limit", 1, "--rate", 40, "--fault", "none", "--nodes", 3, "--seed", 1)
    done = cli("run", *options, "--checker", f"mine.py:{name}", cwd=folder)
    return done, read_results((folder / "store/latest").resolve()).failure


def test_the_search_for_a_proof_is_silent_and_blames_no_innocent_read(cli, tmp_path):
    done, failure = run_checker(cli, tmp_path, "Chatty")
    assert done.stdout.count("checking") == 1
    assert failure.reason == "a write is forbidden"
    assert re.search(r"write k\d.*<== violation", done.stdout)


def test_the_proof_of_something_missing_ends_with_the_final_read(cli, tmp_path):
    done, _ = run_checker(cli, tmp_path, "Unread")
    assert re.search(r"(?s)write k2 .*read k2 .*<== violation", done.stdout)


def test_a_verdict_of_a_users_checker_gets_a_proof_too(cli, tmp_path):
    _, failure = run_checker(cli, tmp_path, "AsVerdict")
    assert f" at {failure.operations[0]} is forbidden" in failure.reason


def test_a_users_checker_shows_neither_a_secret_nor_its_folder(cli, tmp_path, monkeypatch):
    monkeypatch.setenv("TOKEN", PASSWORD)
    monkeypatch.setattr(masking, "_known", {PASSWORD: "a test"})
    done, _ = run_checker(cli, tmp_path, "Unproved")
    assert "the Unproved check detects the failure" in done.stdout
    assert not leaks(tmp_path, done)


@pytest.mark.integration
@pytest.mark.parametrize("number", cases(range(4), default=[0]))
def test_with_many_clients_on_one_key_a_failure_has_its_name_and_shrinks(
    cli, tmp_path, number, limit_shrinking
):
    options = (
        "--bug", "stale-read", "--concurrency", 50, "--keys", 1, "--ops-per-key", 600, "--rate", 300,
        "--time-limit", 3 if number == 0 else 6, "--fault", "partition-leader", "--fault", "latency", "--json",
    )  # fmt: skip
    found = found_within(
        20,
        lambda seed: cli("run", *options, "--seed", 100 * number + seed, cwd=tmp_path).json,
        until=lambda one: one["signature"].startswith("linearizable"),
    )
    assert found["signature"] == "linearizable: stale read (raft)"
    attempts, most = (3, found["ops"] - 1) if number == 0 else (1000, 10)
    limit_shrinking(attempts=attempts)
    shrunk = cli("shrink", found["run_dir"], "--json", cwd=tmp_path).json
    assert shrunk["signature"] == found["signature"]
    assert shrunk["operations"] <= most


@pytest.mark.integration
def test_a_lack_of_progress_shows_at_its_deadline_and_not_after_the_final_reads(cli, tmp_path):
    options = (
        "--bug", "stickiness-never-ends", "--liveness", "--liveness-bound", 2, "--time-limit", 2, "--rate", 5,
        "--fault", "kill-all", "--fault-interval", 1, "--nodes", 3, "--concurrency", 3, "--json",
    )  # fmt: skip
    found = found_within(
        20,
        lambda seed: cli("run", *options, "--seed", seed, cwd=tmp_path).json,
        until=lambda one: one["signature"].startswith("liveness"),
    )
    assert read_results(tmp_path / found["run_dir"]).failure.time_ns == 4e9


def test_a_traceback_keeps_its_lines_and_its_exception(cli, tmp_path):
    node = tmp_path / "node.py"
    node.write_text(CRASHING_NODE.format(python=sys.executable))
    node.chmod(0o755)
    options = ("-w", "echo", "--bin", node, "--node-count", 1, "--time-limit", 1, "--seed", 1)
    done = cli("maelstrom", *options, cwd=tmp_path)
    assert re.search(r"(?m)^  \| +KeyError: 'boom'$", done.stdout)
    assert "\\u000a" not in done.stdout
    assert re.fullmatch(
        r"n0 crashed.* KeyError: 'boom'", read_results((tmp_path / "store/latest").resolve()).failure.reason
    )


def test_the_page_of_a_crash_says_so_and_offers_to_shrink_it(stale, tmp_path):
    run_dir = shutil.copytree(stale, tmp_path / "run")
    results = json.loads((run_dir / "results.json").read_text())
    crash = results["failures"][0] | {"what": CRASH, "check": "harness", "operations": []}
    (run_dir / "results.json").write_text(json.dumps(results | {"valid": "unknown", "failures": [crash]}))
    (run_dir / "bisect.json").write_text('{"symptom_s": 1e308}')  # a damaged one is ignored
    text = page.save(run_dir).read_text()
    assert "a node crashes" in first_screen(run_dir)
    assert "splitbrain shrink " in text


def test_a_failure_of_a_users_checker_is_the_same_after_its_project_has_moved():
    stored, moved, other = (
        Failure(None, 0, 0, spec, "payment # was lost")
        for spec in ("/old/shop.py:Once", "/new/shop.py:Once", "/new/shop.py:Balanced")
    )
    assert (stored.is_like(moved), stored.is_like(other)) == (True, False)


def test_the_faults_of_a_failed_test_on_a_cluster_are_shrunk(cli, tmp_path):
    (tmp_path / "on_cluster.py").write_text(ON_CLUSTER)
    found = cli("run", "--scenario", "on_cluster.py:test_it", "--seed", 1, "--json", cwd=tmp_path).json
    shrunk = cli("shrink", "latest", "--json", cwd=tmp_path)
    assert found["faults"] > 0
    assert (shrunk.returncode, shrunk.json["faults"], shrunk.json["signature"]) == (1, 0, found["signature"])


@pytest.mark.integration
def test_bisect_finds_the_interval_and_marks_it_on_the_page(cli, stale, tmp_path):
    run_dir = shutil.copytree(stale, tmp_path / "run")
    done = cli("bisect", run_dir, "--tries", 4, "--json")
    start_s, end_s = done.json["interval_s"]
    assert (done.returncode, done.json["is_complete"]) == (1, True)
    assert 0 <= start_s < end_s <= read_results(stale).failure.time_ns / 1e9
    samples = {sample["at_s"]: sample for sample in done.json["samples"]}
    assert all(sample["runs"] == 4 for sample in samples.values()), "each rerun has the original's prefix"
    assert samples[start_s]["failures"] < samples[end_s]["failures"] == 4
    assert f"between {start_s:.6f} s and {end_s:.6f} s" in first_screen(run_dir)


def test_bisect_finds_the_random_choice_that_decides_a_scenario(cli, tmp_path):
    (tmp_path / "coin.py").write_text(SCENARIO)
    found = found_within(
        60,
        lambda seed: cli("run", "--scenario", "coin.py:test_it", "--seed", seed, "--json", cwd=tmp_path).json,
        until=lambda one: one["valid"] is False,
    )
    start_s, end_s = cli("bisect", found["run_dir"], "--tries", 12, "--json", cwd=tmp_path).json["interval_s"]
    assert 0.9 < start_s <= 1.0 < end_s < 1.1


def test_bisect_prints_json_even_if_it_measured_nothing(cli, stale, step_clock):
    step_clock(bisection, step_s=1)
    done = cli("bisect", stale, "--budget", "1ms", "--json")
    assert (done.returncode, done.json["samples"], done.json["is_complete"]) == (2, [], False)


@pytest.mark.integration
def test_bisect_rejects_what_it_cannot_repeat(cli, stale, tmp_path):
    valid = cli("run", "--time-limit", 1, "--fault", "none", "--seed", 1, "--json", cwd=tmp_path).json[
        "run_dir"
    ]
    edited = shutil.copytree(stale, tmp_path / "edited")
    plan = json.loads((edited / "plan.json").read_text())
    (edited / "plan.json").write_text(json.dumps(plan | {"faults": []}))
    interrupted = shutil.copytree(stale, tmp_path / "interrupted")
    results = json.loads((interrupted / "results.json").read_text())
    (interrupted / "results.json").write_text(json.dumps(results | {"interrupted": True}))
    for arguments, message in [
        ((interrupted,), "it was interrupted"),
        ((valid,), "it does not fail"),
        ((edited,), "does not replay exactly"),
        (("absent",), "is not the directory of a run"),
        ((stale, "--tries", 1), "tries is 1"),
    ]:
        done = cli("bisect", *arguments, cwd=tmp_path)
        assert (done.returncode, message in done.stderr) == (254, True)


@pytest.mark.integration
def test_a_virtual_run_keeps_its_prefix_and_changes_after_a_reseed(cli, tmp_path, host_tracer):
    del host_tracer
    shutil.copy(defective_store.__file__, tmp_path / "db.py")
    options = (
        "--cluster",
        "virtual",
        "--system",
        "db.py:OneNode",
        "--system-option",
        "defect=none",
        "--fault",
        "none",
    )
    first = cli(
        "run", *options, "--rate", 20, "--time-limit", 1, "--recovery", 0, "--seed", 1, "--json", cwd=tmp_path
    )
    run_dir = tmp_path / first.json["run_dir"]
    plan = json.loads((run_dir / "plan.json").read_text())
    (run_dir / "other.json").write_text(json.dumps(plan | {"reseed": {"at_us": 500_000, "seed": 7}}))
    second = cli("replay", run_dir / "other.json", "--json", cwd=tmp_path)
    histories = [
        splitbrain.read_run(tmp_path / Path(one.json["run_dir"])).history.lines for one in (first, second)
    ]
    before, after = (
        [[op for op in ops if (op.time_ns < 5e8) is is_early] for ops in histories]
        for is_early in (True, False)
    )
    assert before[0] == before[1] != []
    assert after[0] != after[1]
