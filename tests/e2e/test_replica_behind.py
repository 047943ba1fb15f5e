"""A follower of the example tinyraft that never catches up fails a run."""

import json
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("host_tracer")

EXAMPLE = Path(__file__).parents[2] / "examples" / "tinyraft"
#: The short timeout keeps the test cheap.
ADAPTER = f"""
import runpy

class Impatient(runpy.run_path({str(EXAMPLE / "adapter.py")!r})["WithDigests"]):
    ready_timeout_s = 3.0
"""


@pytest.mark.parametrize(
    ("bugs", "codes"),
    [
        pytest.param("no-snapshot", ["replica-behind"], marks=pytest.mark.integration),
        pytest.param("none", [], marks=pytest.mark.long),
    ],
)
def test_a_follower_must_catch_up_after_a_partition(cli, tmp_path, bugs, codes):
    (tmp_path / "impatient.py").write_text(ADAPTER)
    options = (
        f"--cluster virtual --nodes 3 --failover 0.7 --restart 1 --system impatient.py:Impatient "
        f"--system-option bugs={bugs} "
        "--seed 2 --time-limit 7 --rate 20 --fault partition-one --fault-length 2s --no-require-failover --json"
    )
    done = cli("run", *options.split(), cwd=tmp_path)
    results = json.loads((tmp_path / done.json["run_dir"] / "results.json").read_text())
    assert [finding["code"] for finding in results["checks"]["replicas"].get("findings", ())] == codes
    assert done.returncode == len(codes)
