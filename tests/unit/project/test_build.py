"""The pins that the Makefile installs, and its compilation of the kernels."""

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

import hatch_build
import splitbrain
from splitbrain.checkers import compiled

ROOT = Path(__file__).parents[3]
INSTALLER = """#!/bin/sh
case "$*" in
  *"config list") echo "{settings}";;
  *--requirement*) echo {name} >> tried; exit {code};;
esac
"""
BUILD = """
import pathlib, sys
HAS_STABLE_ABI = True
if __name__ == "__main__":
    pathlib.Path("compiler").unlink()
    pathlib.Path(sys.argv[1]).mkdir()
    pathlib.Path(sys.argv[1], "_splitbrain_kernels.so").touch()
"""


def test_each_requirement_of_development_is_pinned_within_its_range():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pins = [line.split()[0].split("==") for line in lines if not line.startswith("#")]
    pending = [*settings["build-system"]["requires"], *settings["project"]["dependencies"], "splitbrain[dev]"]
    while pending:
        needed = Requirement(pending.pop())
        if needed.name == "splitbrain":
            for extra in needed.extras:
                pending += settings["project"]["optional-dependencies"][extra]
        else:
            fits = {pin in needed.specifier for name, pin in pins if name == canonicalize_name(needed.name)}
            assert fits == {True}, f"{needed} is not pinned; run `make constraints`"


@pytest.mark.skipif(shutil.which("make") is None, reason="no make")
@pytest.mark.parametrize(
    ("pip_settings", "failing", "tried", "succeeds"),
    [
        ("global.timeout='60'", [], ["uv"], True),
        ("global.index-url='https://mirror.example/simple'", [], ["python"], True),
        (":env:.no-index='1'", [], ["python"], True),
        ("", ["uv"], ["uv", "python"], True),
        ("", ["uv", "python"], ["uv", "python"], False),
    ],
)
def test_pip_installs_the_tools_where_uv_cannot(tmp_path, pip_settings, failing, tried, succeeds):
    (tmp_path / ".venv/bin").mkdir(parents=True)
    for name in ("python", "uv"):
        program = tmp_path / ".venv/bin" / name
        program.write_text(INSTALLER.format(name=name, settings=pip_settings, code=int(name in failing)))
        program.chmod(0o755)
    command = ["make", "--file", ROOT / "Makefile", "--old-file", ".venv/.run", ".venv/.tools"]
    done = subprocess.run(
        command, cwd=tmp_path, env=os.environ | {"MAKEFLAGS": ""}, capture_output=True, check=False
    )
    assert (tmp_path / "tried").read_text().split() == tried
    assert (done.returncode == 0, (tmp_path / ".venv/.tools").exists()) == (succeeds, succeeds)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A source tree whose build succeeds once for each time that the file `compiler` is created."""
    shutil.copytree(ROOT / hatch_build.KERNELS, tmp_path / hatch_build.KERNELS)
    (tmp_path / hatch_build.KERNELS / "build.py").write_text(BUILD)
    monkeypatch.chdir(tmp_path)
    for name in (*compiled.SWITCHES, hatch_build.REQUIRED):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def installed_files(checkout, name):
    (checkout / name).mkdir()
    hatch_build.install_kernels(checkout, checkout / name)
    return [file.name for file in (checkout / name).iterdir()]


def test_kernels_are_compiled_once_for_all_environments(checkout):
    (checkout / "compiler").touch()
    assert installed_files(checkout, "a") == installed_files(checkout, "b") == ["_splitbrain_kernels.so"]


def test_a_failed_compilation_is_one_warning(checkout, capfd):
    assert installed_files(checkout, "a") == []
    (warning,) = capfd.readouterr().err.splitlines()
    assert "C compiler" in warning


def test_the_version_matches_the_changelog():
    newest, previous = re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[:2]
    version = Version(splitbrain.__version__)
    if newest == "Unreleased":
        assert version.is_devrelease
        assert version > Version(previous)
    else:
        assert version == Version(newest)
