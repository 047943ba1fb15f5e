"""A run of the built-in store asks the user for no declaration about its scans."""

import pytest


@pytest.mark.parametrize("is_paged", ["true", "false"])
def test_no_assumption_is_advised(cli, tmp_path, is_paged):
    options = ("--option=scan=true", f"--option=paged_scans={is_paged}")
    done = cli("run", *options, "--fault=none", "--time-limit=1", "--seed=1", cwd=tmp_path)
    assert done.returncode == 0
    assert "atomic-scans" not in done.stdout
