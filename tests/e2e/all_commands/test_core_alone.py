"""The three uses of splitbrain need none of its optional parts."""

import subprocess
import sys

import pytest

from splitbrain.harness import parts

WITHOUT_PARTS = """
import sys
sys.modules["splitbrain.harness.addons"] = sys.modules["splitbrain.harness.systems"] = None
from splitbrain.harness.cli import main
sys.exit(main())
"""


@pytest.mark.integration
def test_a_failure_is_found_checked_and_reproduced_by_the_core(tmp_path):
    def command(*arguments):
        argv = [sys.executable, "-c", WITHOUT_PARTS, *arguments]
        return subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)

    def exits_with(code, *arguments):
        done = command(*arguments)
        assert done.returncode == code, done.stdout + done.stderr

    assert "splitbrain.harness.addons" in command("sim", "--help").stderr, "the parts are blocked"

    (tmp_path / "splitbrain.toml").write_text("runs = 2\n[suites.raft]\ntime_limit_s = 3\nrate_hz = 20\n")
    exits_with(0, "nightly", "--seed", "1", "--jobs", "1")
    exits_with(1, "sweep", "--bug", "stale-read", "--seeds", "0:50", "--fail-fast", "--jobs", "1")
    exits_with(1, "check", "store/latest")
    exits_with(1, "replay", "store/latest")
    exits_with(1, "shrink", "store/latest", "--budget", "2")


@pytest.mark.integration
@pytest.mark.parametrize("role", parts.MODULES)
def test_each_role_has_its_module(role):
    assert parts.load(role).__name__ == parts.MODULES[role]
