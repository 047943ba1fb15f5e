"""A verdict's notes on its crash model."""

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.nodes.disk import check_disk, limits_of_run, model_limits
from splitbrain.harness.search.sweep import summary
from splitbrain.harness.search.sweep.tally import Tally
from splitbrain.harness.store.facts import DiskLoss, RunRecord
from splitbrain.nemesis.discards import DISCARDS_MAX, STRICT_ONLY, Discard, summarize
from tests.support.figures import all_figures


@pytest.mark.parametrize("model", ["ext4", "ordered"])
def test_a_pass_names_what_its_model_leaves_out(model):
    (check,) = check_disk(RunRecord(), has_failed=False, limits=model_limits(model))
    assert "missing directory syncs" in check.lines[0]
    tally = Tally()
    tally.figures += all_figures(disk_limits=check.lines)
    assert f"note: {check.lines[0]}" in summary.lines(tally)


@pytest.mark.parametrize(
    ("backend", "limit"),
    [("fuse", "for 1 s"), ("tracer", "for 1 s"), ("simulator", "torn"), ("shim", "barriers")],
)
def test_the_limits_of_strict_depend_on_the_backend(backend, limit):
    (note,) = limits_of_run(Config(), RunRecord(stored_facts={"disk_backend": backend}))
    assert limit in note


def test_a_run_without_a_disk_has_no_limits():
    assert not limits_of_run(Config(), RunRecord())


def test_a_failure_first_names_what_only_strict_loses():
    discards = summarize(Discard(f"f{at}", at, kind="creation", is_strict_only=at == 25) for at in range(50))
    (check,) = check_disk(
        RunRecord(disk_losses=[DiskLoss("n1", 99, "power loss", discards)]), has_failed=True
    )
    assert len(discards) == DISCARDS_MAX
    assert [line for line in check.lines if STRICT_ONLY in line] == [check.lines[0]]
