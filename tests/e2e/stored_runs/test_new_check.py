"""The recipe for a new check in CONTRIBUTING.md is enough to shrink its failure."""

from types import SimpleNamespace

import pytest

import splitbrain
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store import check_kinds

pytestmark = pytest.mark.integration


def evaluate(run):
    if any(op.f == "read" and op.type == "ok" and op.value is not None for op in run.ops):
        yield Check("empty", "invalid", ("a read returned a value",), {"anomaly": "a value"})


@pytest.mark.parametrize("cluster", ["sim", pytest.param("virtual", marks=pytest.mark.long)])
def test_a_check_with_only_a_row_and_evaluate_can_be_shrunk(
    cli, tmp_path, monkeypatch, limit_shrinking, request, cluster
):
    if cluster == "virtual":
        request.getfixturevalue("host_tracer")
    monkeypatch.setitem(
        check_kinds.KINDS, "empty", check_kinds.CheckKind("Empty", "No read returns a value.")
    )
    monkeypatch.setattr(judge, "CHECKS", (*judge.CHECKS, SimpleNamespace(CHECK="empty", evaluate=evaluate)))
    limit_shrinking(attempts=30 if cluster == "sim" else 6)
    load = ("--nodes", 1, "--fault", "none", "--time-limit", 2, "--rate", 20, "--seed", 1)
    assert cli("run", "--cluster", cluster, *load, cwd=tmp_path).returncode == 1
    original = splitbrain.read_run((tmp_path / "store/latest").resolve())

    done = cli("shrink", original.directory, cwd=tmp_path)
    shrunk = splitbrain.read_run(tmp_path / "store/latest")
    assert shrunk.signature == original.signature, done
    assert shrunk.ops < original.ops / 2, done
