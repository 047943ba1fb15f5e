"""splitbrain knows where it came from, and never installs itself by a name that a stranger could register."""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from splitbrain import _origin

ROOT = Path(__file__).parents[3]
COMMIT = "0123456789abcdef0123456789abcdef01234567"
BY_NAME_ALONE = re.compile(
    r"(?:pip install|default:)(?: -\S+)* ['\"]?splitbrain(?:\[[^\]]*\]|(?![\[/-]))(?! @)"
)


@pytest.mark.skipif(shutil.which("git") is None, reason="needs git")
def test_a_checkout_is_asked_with_git_and_a_repository_around_an_installation_is_not(tmp_path):
    def git(*arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
        return subprocess.check_output(["git", *identity, *arguments], cwd=tmp_path, text=True).strip()

    git("init", "--quiet")
    git("commit", "--quiet", "--allow-empty", "--message", "first")
    git("remote", "add", "origin", "https://token@example.org/team/splitbrain.git")
    assert _origin.origin(tmp_path / "installed") == (None, None)
    (tmp_path / "hatch_build.py").touch()
    assert _origin.origin(tmp_path / "splitbrain") == (
        git("rev-parse", "HEAD"),
        "https://example.org/team/splitbrain.git",
    )


def test_a_wheel_has_a_stamp(tmp_path):
    (tmp_path / _origin.STAMP).write_text(json.dumps({"commit": COMMIT, "repository": None}))
    assert _origin.origin(tmp_path) == (COMMIT, None)


@pytest.mark.parametrize(
    ("repository", "source"),
    [
        ("ssh://git@example.org/a b.git", f"git+ssh://git@example.org/a b.git@{COMMIT}"),
        ("file:///src/splitbrain", f"git+file://localhost/src/splitbrain@{COMMIT}"),
        (None, "file://"),
    ],
)
def test_a_generated_job_installs_from_the_source_of_this_copy(
    cli, tmp_path, monkeypatch, repository, source
):
    monkeypatch.setattr(_origin, "origin", lambda: _origin.Origin(COMMIT, repository))
    result = cli("init", "mydb", "--directory", tmp_path)
    assert result.returncode == 0
    job = (tmp_path / ".github/workflows/mydb-nightly.yml").read_text()
    (requirement,) = shlex.split(re.search(r"pip install (.*)", job)[1])
    assert requirement.startswith(f"splitbrain @ {source}")
    assert ("replace the file:// URL" in result.stdout) is ("file://" in source)


def test_the_release_switch_installs_by_name(monkeypatch):
    monkeypatch.setattr(_origin, "IS_ON_PYPI", True)
    assert _origin.requirement("fast") == "splitbrain[fast]"
    assert BY_NAME_ALONE.search(f"pip install {shlex.quote(_origin.requirement('fast'))}")


def test_nothing_installs_splitbrain_by_name_before_it_is_on_pypi():
    folders = ("docs", "examples", "harness", "checkers", "nemesis", "raft", ".github")
    files = [
        *ROOT.glob("*"),
        *ROOT.glob("splitbrain/*"),
        *(file for name in folders for file in (ROOT / name).rglob("*")),
    ]
    texts = {file: file.read_text() for file in files if file.suffix in (".md", ".py", ".yml", ".txt")}
    assert len(texts) > 400
    assert _origin.IS_ON_PYPI or [file for file, text in texts.items() if BY_NAME_ALONE.search(text)] == []
