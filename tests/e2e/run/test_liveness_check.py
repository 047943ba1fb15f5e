"""The majority of `--liveness` is really healthy when it has to respond."""

import json


def test_a_node_that_dies_of_a_fault_just_after_the_heal_is_restarted(cli, tmp_path):
    """The syncs fail so slowly that the heal finds the nodes still running."""
    disk = {"fault": "disk", "aim": "all", "sync_error": 1.0, "sync_delay_ms": 300}
    (tmp_path / "faults.json").write_text(json.dumps([{"start_ms": 900, "stop_ms": 1000, "fault": disk}]))
    result = cli(
        "run", "--depth", "whole", "--nodes", 3, "--seed", 1, "--time-limit", 1, "--liveness",
        "--fault-plan", "faults.json", cwd=tmp_path,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout
