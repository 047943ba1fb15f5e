"""Clusters and drivers declare what they can do, and are loaded only when they are chosen."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness import clusters

HARNESS = Path(__file__).parents[4] / "harness"


def lines_outside(package, pattern):
    files = [file for file in HARNESS.rglob("*.py") if not file.is_relative_to(HARNESS / package)]
    assert files
    return [
        f"{file.name}: {line}"
        for file in files
        for line in file.read_text().splitlines()
        if re.search(pattern, line)
    ]


def test_only_clusters_test_the_name_of_a_cluster():
    assert (
        lines_outside(
            "clusters", rf'(cluster|kind)\S* (not )?(==|!=|\bin) [(\[{{]?"({"|".join(clusters.CLUSTERS)})"'
        )
        == []
    )


def test_only_drivers_test_the_class_of_a_driver():
    assert lines_outside("definition/drivers", r"isinstance\(.*(Driver|Service)\b") == []


@pytest.mark.integration
@pytest.mark.parametrize(
    ("kind", "others"),
    [
        ("local", "clusters.(sim|docker)|addons.(ssh|compose|virtual|maelstrom.cluster|asyncio.sim)"),
        ("sim", "clusters.(real.cluster|local|docker)|addons.(ssh|virtual|compose)"),
    ],
)
def test_a_run_loads_no_other_cluster_and_no_page(kind, others):
    program = (
        "import sys, splitbrain; splitbrain.run; from splitbrain.harness import clusters; "
        f"clusters.provider_of({kind!r}); print(*sys.modules)"
    )
    modules = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60)
    assert f"clusters.{kind}.provider" in modules
    assert re.findall(rf"harness\.(?:{others.replace('(', '(?:')}|report.page)\S*", modules) == []


@pytest.mark.parametrize(("system", "has_membership"), [("raft", True), ("etcd", False)])
def test_only_supported_crash_points_are_drawn(system, has_membership):
    config = splitbrain.Config(system=system, cluster="local", faults=("crash",), rate_hz=1, time_limit_s=200)
    points = {event.fault.point for event in splitbrain.draw_plan(config, 1).faults}
    assert points - {"membership"} == {"before-sync", "after-sync", "snapshot"}
    assert ("membership" in points) == has_membership
