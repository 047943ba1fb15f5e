"""A run on `local` leaves a CI job files that its user can read, without the job's secrets."""

import stat
from pathlib import Path

import pytest

from splitbrain.nemesis.linux.netns import Netns

pytestmark = pytest.mark.system

ADAPTER = f"""
import runpy

class Private(runpy.run_path({str(Path(__file__).parents[2] / "examples/tinyraft/adapter.py")!r})["Tiny"]):
    keep = ("private",)

    def start(self, node):
        script = 'umask 77; mkdir private; echo "$DEPLOY_TOKEN $REGION" | tee private/id; exec "$@"'
        return ["sh", "-c", script, "sh", *super().start(node)]
"""


def test_kept_files_are_readable_and_hold_no_inherited_secret(cli, tmp_path, monkeypatch):
    monkeypatch.setenv("DEPLOY_TOKEN", "canary-5512")
    monkeypatch.setenv("REGION", "north")
    (tmp_path / "private.py").write_text(ADAPTER)
    options = "--cluster local --system private.py:Private --nodes 3 --fault none --time-limit 1 --recovery 0"
    assert cli("run", *options.split(), cwd=tmp_path).returncode == 0
    run_dir = tmp_path / "store/latest"
    for name in ("n1.log", "n1/private/id"):
        assert (run_dir / "nodes" / name).read_text().startswith("*********** north")
    assert len({path.stat().st_mode & stat.S_IROTH for path in (run_dir, *run_dir.glob("nodes/**/*"))}) == 1


def test_network_tools_are_found_with_the_path_of_an_ordinary_user(monkeypatch):
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    with Netns(("n1",)) as net:
        assert "qdisc" in net.run("n1", ["sh"], "tc qdisc show")
