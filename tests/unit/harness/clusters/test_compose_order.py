"""The order of nodes does not depend on the order in which compose prints the services."""

import sys

import pytest

from splitbrain.harness.clusters.compose import project


@pytest.mark.parametrize("printed", ["db10 db2 db1", "db2 db1 db10"])
def test_services_are_sorted_with_numbers_by_value(tmp_path, monkeypatch, printed):
    (tmp_path / "compose.yaml").touch()
    monkeypatch.setattr(project, "tool", lambda: (sys.executable, "-c", f"print({printed!r})"))
    assert project.services(tmp_path / "compose.yaml") == ["db1", "db2", "db10"]
