"""A verdict's notes on its crash model."""

import pytest

from splitbrain.harness.campaign.tally import Tally
from splitbrain.harness.config import Config
from splitbrain.harness.record.facts import DiskLoss, RunRecord
from splitbrain.harness.verdict.disk import check_disk
from splitbrain.nemesis.discards import DISCARDS_MAX, STRICT_ONLY, Discard, summarize


@pytest.mark.parametrize("model", ["ext4", "ordered"])
def test_a_pass_names_what_its_model_leaves_out(model):
    (check,) = check_disk(RunRecord(), has_failed=False, model=model)
    assert "missing directory syncs" in check.lines[0]
    assert f"note: {check.lines[0]}" in Tally.of(Config(crash_model=model), ()).coverage()


def test_a_failure_first_names_what_only_strict_loses():
    discards = summarize(Discard(f"f{at}", at, kind="creation", is_strict_only=at == 25) for at in range(50))
    (check,) = check_disk(
        RunRecord(disk_losses=[DiskLoss("n1", 99, "power loss", discards)]), has_failed=True
    )
    assert len(discards) == DISCARDS_MAX
    assert [line for line in check.lines if STRICT_ONLY in line] == [check.lines[0]]
