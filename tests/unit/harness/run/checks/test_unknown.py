"""Every unknown verdict has a code, the evidence, and advice that applies."""

import ast
from pathlib import Path

import pytest

import splitbrain
from splitbrain.checkers.history import Op
from splitbrain.checkers.verdict.unknown import REASONS
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.nodes.disk import check_disk
from splitbrain.harness.run.checks.progress.availability import check_availability
from splitbrain.harness.run.checks.progress.stats import attempts_in, check_operations
from splitbrain.harness.run.checks.spans import spans_of
from splitbrain.harness.search.subjects.base import Task, result_of
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.futility import GIVEN_UP_AFTER
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.store.facts import MAPPED_FILE, DiskLoss, RunRecord

ROOT = Path(__file__).parents[5]


def values_of(node, scope):
    """Return the constants that an expression can evaluate to."""
    if isinstance(node, ast.IfExp):
        return values_of(node.body, scope) | values_of(node.orelse, scope)
    if isinstance(node, ast.Name):
        return values_of(scope.get(node.id), {})
    if isinstance(node, ast.Attribute) and node.attr == "UNKNOWN":
        return {"unknown"}
    return {node.value} if isinstance(node, ast.Constant) else set()


def calls_in(source):
    """Yield each call, with the latest assignment to each variable before it."""
    nodes = [
        node
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call | ast.Assign | ast.AnnAssign)
    ]
    scope = {}
    for node in sorted(nodes, key=lambda node: node.lineno):
        if isinstance(node, ast.Call):
            yield node, scope
        else:
            scope[getattr(node.targets[0] if isinstance(node, ast.Assign) else node.target, "id", "")] = (
                node.value
            )


@pytest.mark.integration
def test_no_reason_lacks_a_code():
    sources = {
        file: file.read_text(encoding="utf-8")
        for name in ("checkers", "harness")
        for file in (ROOT / name).rglob("*.py")
    }
    for file, source in sources.items():
        if not any(word in source for word in ('"unknown"', ".UNKNOWN", "add_problems")):
            continue
        for call, scope in calls_in(source):
            name = getattr(call.func, "id", getattr(call.func, "attr", ""))
            if name not in ("Verdict", "Check", "Result", "replace", "add_problems"):
                continue
            keywords = {keyword.arg: keyword.value for keyword in call.keywords}
            if "unknown" in values_of(keywords.get("valid", next(iter(call.args[1:]), None)), scope):
                assert "code" in keywords, f"{file}:{call.lineno}"
            assert values_of(keywords.get("code"), scope) <= REASONS.keys(), f"{file}:{call.lineno}"
    text = "".join(sources.values())
    assert [code for code in REASONS if text.count(f'"{code}"') < 2] == []


def failing(count, f="write"):
    return [
        Op(2 * n + step, (2 * n + step) * 10**9, n, kind, f, value=1, error=error)
        for n in range(count)
        for step, kind, error in (
            (0, "invoke", None),
            (1, "info", f"EXDEV: /tmp/{'x' * n}" if n else "timeout"),
        )
    ]


def test_the_signature_does_not_depend_on_the_wording():
    for line in ("1 time", "2 times"):
        result = result_of(0, [Check("exercised", "unknown", (line,), code="no-failover")], "db")
        assert (result.code, result.signature) == ("no-failover", "exercised: no-failover (db)")


def test_the_first_problem_gives_the_code_and_not_a_checker_without_input():
    record = RunRecord()
    record.add_problems(code="harness-error")
    record.add_problems("no partition", code="fault-failed")
    record.add_problems("no read", code="not-recovered")
    checks = [Check("set", "unknown", code="nothing-to-check"), check_harness(record)]
    assert result_of(0, checks, "db").code == "fault-failed"


def test_the_commonest_errors_are_quoted():
    (line,) = check_operations(failing(30), '"KeyError" (13 times)').lines
    verdict = splitbrain.check(failing(30), model="register")
    assert verdict.to_json()["code"] == "no-success"
    for text in (line, verdict.cause):
        assert '"EXDEV: /tmp/x" or similar (29 times), "timeout" (1 time)' in text
        assert "run for longer" not in text
    assert "KeyError" in line


def test_an_outage_without_faults_is_not_blamed_on_faults():
    check = check_availability(spans_of(failing(30)), Config(time_limit_s=60), RunRecord(end_ns=60 * 10**9))
    assert check.code == "unavailable"
    assert check.lines[-1].startswith("no fault was active")


@pytest.mark.parametrize(("unseen", "helps"), [(f"{MAPPED_FILE}lock.mdb", True), ("the volume data", False)])
def test_volatile_files_are_advised_for_a_mapped_file(unseen, helps):
    (check,) = check_disk(
        RunRecord(disk_losses=[DiskLoss("n1", 0, "power loss", (), (unseen,))]), has_failed=False
    )
    assert ("volatile_files" in check.lines[0]) is helps


@pytest.mark.parametrize(
    ("check_of", "seeds"),
    [
        (lambda _: check_operations(failing(9)), GIVEN_UP_AFTER),
        (lambda _: Check("harness", "unknown", code="harness-error"), GIVEN_UP_AFTER),
        (lambda _: check_operations(failing(1)), 12),
        (lambda seed: check_operations(failing(9, "cas" if seed % 2 else "write")), 12),
        (lambda seed: check_operations(failing(9)) if seed else Check("stats", "valid"), 12),
    ],
)
def test_a_sweep_stops_only_if_all_seeds_fail_alike(check_of, seeds):
    campaign = Campaign(Task(Prepared(Config()), 0))

    def work(task):
        checks = [check_of(task.seed)]
        return result_of(task.seed, checks, "db", [attempts_in(checks)])

    results = list(campaign.run(range(12), work=work))
    assert (len(results), campaign.tally.code) == (seeds, results[-1].code)
    assert campaign.tally.gaps()[0].startswith("stopped early") is (seeds < 12)
