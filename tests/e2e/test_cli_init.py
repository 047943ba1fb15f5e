"""`splitbrain init`: what it writes is Python that splitbrain takes as it is, up to the program that is missing."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.nightly import settings
from splitbrain.harness.systems import by_name


def test_an_adapter_its_test_and_a_nightly_job(cli, tmp_path):
    result = cli("init", "my-db", "--directory", tmp_path)
    assert result.returncode == 0
    assert "splitbrain verify" in result.stdout
    written = sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file())
    assert written == [".github/workflows/my_db-nightly.yml", "my_db.py", "my_db.toml", "test_my_db.py"]
    for name in ("my_db.py", "test_my_db.py"):
        ast.parse((tmp_path / name).read_text())
    (suite,) = settings.read(tmp_path / "my_db.toml").suites
    assert (suite.config.system, suite.config.cluster) == (f"{tmp_path}/my_db.py:MyDb", "local")
    system = by_name(f"{tmp_path}/my_db.py:MyDb")
    assert "register" in system.contracts
    argv = system.service.argv("python3", "n1", {"n1": "10.0.0.1", "n2": "10.0.0.2"}, Path("/data"), None)
    assert argv[:3] == ["python3", "-m", "splitbrain.nemesis.linux.programs"]
    result = cli("verify", f"{tmp_path}/my_db.py:MyDb")
    assert result.returncode == 255
    assert "needs the program my_db-server, which is not installed" in result.stderr


def test_the_files_have_the_style_of_the_project(cli, tmp_path):
    assert cli("init", "mydb", "--directory", tmp_path).returncode == 0
    for what in (["check"], ["format", "--check"]):
        ruff = [sys.executable, "-m", "ruff", *what, "--isolated", "--line-length", "120", str(tmp_path)]
        done = subprocess.run(ruff, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("name", "says"),
    [("3", "beginning with a letter"), ("class", "which Python or a package uses"), ("a b", "ASCII letters")],
)
def test_a_name_that_is_none(cli, tmp_path, name, says):
    result = cli("init", name, "--directory", tmp_path)
    assert result.returncode == 254
    assert says in result.stderr
    assert not list(tmp_path.iterdir())


def test_nothing_is_written_over(cli, tmp_path):
    (tmp_path / "test_mydb.py").write_text("mine")
    result = cli("init", "mydb", "--directory", tmp_path)
    assert result.returncode == 254
    assert "test_mydb.py already exists" in result.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["test_mydb.py"]
