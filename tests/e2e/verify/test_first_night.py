"""The first steps with a new server."""

from pathlib import Path

import pytest

from splitbrain.harness.search.nightly import settings
from tests import manual


def test_a_night_finds_the_file_that_init_has_written(cli, tmp_path, monkeypatch):
    assert cli("init", "mydb", cwd=tmp_path).returncode == 0
    (tmp_path / "one-run.toml").write_text('system = "mydb.py:Mydb"\n')
    monkeypatch.chdir(tmp_path)
    assert settings.default_file() == Path("mydb.toml")


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
def test_a_crash_of_the_driver_is_named(cli, tmp_path):
    for file in manual.ROOT.glob("examples/tinyraft/*.py"):
        (tmp_path / file.name).write_text(file.read_text())
    with (tmp_path / "adapter.py").open("a") as adapter:
        adapter.write("Tiny.write = lambda self, db, key, value: __import__('ctypes').string_at(0)\n")
    options = "--cluster virtual --nodes 3 --fault none --time-limit 2 --rate 10 --seed 1"
    done = cli("run", "--system", "adapter.py:Tiny", *options.split(), cwd=tmp_path)
    assert (done.returncode, "crashed with SIGSEGV" in done.stdout) == (2, True), done
