"""Installed in an empty environment outside the checkout, from a wheel and a git URL, beside others' `raft`."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import zipfile
from functools import cache
from pathlib import Path

import pytest

from tests import manual

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[2]
OTHERS = ("raft", "harness", "nemesis")  # of other people, on PyPI
PROGRAM = """
import raft, harness, nemesis, splitbrain
assert not any(module.__name__.startswith("splitbrain") for module in (raft, harness, nemesis))
run = splitbrain.run(splitbrain.Config(time_limit_s=2, seed=1))
print(run.valid, run.ops > 0)
"""
WHY_INTERPRETED = "from splitbrain.checkers import compiled; print(compiled.WHY_INTERPRETED)"


def call(*argv, cwd, **env):
    done = subprocess.run(
        list(map(str, argv)), cwd=cwd, env={**os.environ, **env}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@cache
def pythons():
    """All that this machine has and splitbrain supports, the oldest first; of each version one."""
    folders = [*map(Path, os.get_exec_path()), *(Path.home() / ".pyenv" / "versions").glob("*/bin")]
    found = {sys.version_info[:2]: Path(sys.executable)}
    for file in (file for folder in folders for file in folder.glob("python3.*")):
        version = re.fullmatch(r"python3\.(\d+)", file.name)
        if version is None or int(version[1]) < 11 or (3, int(version[1])) in found:
            continue
        if not subprocess.run([file, "-c", "import ensurepip"], capture_output=True, check=False).returncode:
            found[3, int(version[1])] = file
    return [found[version] for version in sorted(found)]


def contents(wheel):
    with zipfile.ZipFile(wheel) as packed:
        return {name: packed.read(name) for name in packed.namelist() if not name.endswith("RECORD")}


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    """The committed state, without links: so a file system that has none gives it."""
    if subprocess.run(["git", "-C", str(ROOT), "rev-parse"], capture_output=True, check=False).returncode:
        pytest.skip("the checkout is no git repository")
    place = tmp_path_factory.mktemp("clone") / "splitbrain"
    call("git", "clone", "-q", "-c", "core.symlinks=false", f"file://{ROOT}", place, cwd=ROOT)
    assert (place / "splitbrain/raft").is_file()
    return place


def build_wheel(source, folder, **env):
    """Skips if the build's own requirements cannot be fetched."""
    reach = [sys.executable, "-m", "pip", "download", "-q", "--no-deps", "-d", folder / "reach", "hatchling"]
    if subprocess.run(reach, capture_output=True, check=False).returncode:
        pytest.skip("pip reaches no package index")
    call(sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w", folder, source, cwd=folder, **env)
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def wheel(clone, tmp_path_factory):
    return build_wheel(clone, tmp_path_factory.mktemp("wheels"))


def test_a_checkout_without_links_can_be_used(clone):
    """As Windows makes it, and whoever unpacks an archive without them."""
    program = "import splitbrain.raft.kv, splitbrain.checkers as checkers; print(checkers.__name__, checkers.__file__)"
    told = call(sys.executable, "-P", "-c", program, cwd=clone.parent, PYTHONPATH=str(clone))
    assert told == f"splitbrain.checkers {clone}/checkers/__init__.py\n"


@pytest.mark.long
def test_a_wheel_holds_one_package_whatever_it_is_built_from(clone, tmp_path):
    """Without a C compiler, the build still succeeds."""
    wheel = build_wheel(clone, tmp_path, CC="false")
    assert wheel.name.endswith("-py3-none-any.whl")
    made = contents(wheel)
    assert {name.split("/")[0].split("-")[0] for name in made} == {"splitbrain"}
    assert {
        "splitbrain/raft/core/core.py",
        "splitbrain/nemesis/linux/disk.c",
        "splitbrain/docker/Dockerfile",
    } <= set(made)
    call("git", "clone", "-q", clone, tmp_path / "linked", cwd=tmp_path)  # with links
    call("git", "remote", "set-url", "origin", f"file://{ROOT}", cwd=tmp_path / "linked")
    commit = call("git", "rev-parse", "HEAD", cwd=clone).strip()
    assert json.loads(made["splitbrain/_origin.json"]) == {"commit": commit, "repository": f"file://{ROOT}"}
    build = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w"]
    call(*build, tmp_path / "a", tmp_path / "linked", cwd=tmp_path, SPLITBRAIN_INTERPRETED="1")
    assert contents(next((tmp_path / "a").glob("*.whl"))) == made
    sdist = "from hatchling.build import build_sdist; build_sdist('../sdist')"
    call(sys.executable, "-c", sdist, cwd=tmp_path / "linked")
    (packed,) = (tmp_path / "sdist").glob("*.tar.gz")
    call(*build, tmp_path / "b", packed, cwd=tmp_path, SPLITBRAIN_INTERPRETED="1")
    assert contents(next((tmp_path / "b").glob("*.whl"))) == made


@pytest.mark.parametrize("source", ["wheel", "git"])
@pytest.mark.parametrize("which", [0, -1], ids=["oldest", "newest"])
@pytest.mark.long
def test_the_main_job_in_an_empty_environment(wheel, tmp_path, source, which):
    """On the newest and the oldest Python; one package that others have on PyPI is installed before ours, two after."""
    call(pythons()[which], "-m", "venv", tmp_path / "env", cwd=tmp_path)
    python, command = tmp_path / "env/bin/python", tmp_path / "env/bin/splitbrain"
    pip = [python, "-m", "pip", "install", "-q"]
    call(*pip, OTHERS[0], cwd=tmp_path)
    call(*pip, wheel if source == "wheel" else f"splitbrain @ git+file://localhost{ROOT}", cwd=tmp_path)
    assert call(python, "-c", WHY_INTERPRETED, cwd=tmp_path) == "\n"
    printed = call(command, "run", "--time-limit", "5", "--seed", "1", cwd=tmp_path)
    assert printed.splitlines()[-1].startswith("VALID ")
    commit = call("git", "rev-parse", "HEAD", cwd=ROOT).strip()
    assert json.loads((tmp_path / "store/latest/version.json").read_text())["commit"] == commit
    call(command, "init", "mydb", cwd=tmp_path)
    assert (
        f"@ git+file://localhost{ROOT}@{commit}"
        in (tmp_path / ".github/workflows/mydb-nightly.yml").read_text()
    )
    call(python, "-c", "import docker", cwd=tmp_path)
    call(*pip, *OTHERS[1:], cwd=tmp_path)
    assert call(python, "-c", PROGRAM, cwd=tmp_path) == "valid True\n"
    call(python, "-m", "pip", "uninstall", "-q", "-y", "splitbrain", cwd=tmp_path)
    assert call(python, "-c", "import raft", cwd=tmp_path) == ""


@pytest.fixture(scope="module")
def scripts(wheel, tmp_path_factory):
    """A function that returns the folder of commands of an environment with only the wheel and one requirement."""

    @cache
    def install(requirement):
        place = tmp_path_factory.mktemp("env")
        call(sys.executable, "-m", "venv", place, cwd=place)
        for one in dict.fromkeys((str(wheel), requirement.format(wheel=wheel))):
            call(place / "bin/python", "-m", "pip", "install", "-q", one, cwd=place)
        return place / "bin"

    return install


@pytest.mark.parametrize("page", [page for page in manual.PAGES if manual.commands(page)])
@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_commands_of_the_manual_run_from_the_wheel(scripts, tmp_path, page, request):
    if any("--cluster " in command for command in manual.commands(page)):
        request.getfixturevalue("engine")
        if shutil.which("etcd") is None or os.geteuid() != 0:
            pytest.skip("not root, or no etcd; on Debian: apt-get install etcd-server")
    assert manual.run_page(page, tmp_path, scripts(manual.INSTALLS.get(page, "{wheel}"))) == []


@pytest.mark.long
def test_the_manual_is_installed(scripts, clone, tmp_path):
    printed = call(scripts("{wheel}") / "splitbrain", "docs", "docs/models.md", cwd=tmp_path)
    assert printed == (clone / "docs/models.md").read_text()


@pytest.mark.long
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_type_checkers_accept_the_installed_api_and_reject_mistakes(scripts, tmp_path, checker):
    pyright = shutil.which("pyright") or shutil.which(ROOT / "build/servers/pyright/bin/pyright")
    if checker == "pyright" and pyright is None:
        pytest.skip("pyright is not installed; run .ci/prepare conda pyright")
    program = (ROOT / "tests/support/typed_program.py").read_text()
    (tmp_path / "program.py").write_text(program)
    command = {
        "mypy": [sys.executable, "-m", "mypy", "--strict", "--python-executable"],
        "pyright": [pyright, "--pythonpath"],
    }[checker]
    argv = [*command, scripts("{wheel}") / "python", "program.py"]
    env = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # or its launcher looks for updates
    done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    rejected = set(map(int, re.findall(r"program\.py:(\d+):(?:\d+ -)? error", done.stdout)))
    wrong = {number for number, line in enumerate(program.splitlines(), 1) if line.endswith("# wrong")}
    assert rejected == wrong, done.stdout + done.stderr
