"""Modules, functions and classes that docs and docstrings name are there."""

from __future__ import annotations

import importlib
import inspect
import re
import tomllib
from pathlib import Path
from unittest.mock import ANY

import pytest

from splitbrain.harness.search.reproduce import corpus
from tests import manual

ROOT = Path(__file__).parents[3]
FOLDERS = ("checkers", "harness", "nemesis", "raft", "splitbrain", "tests", "benchmarks", "examples", "docs")
#: An import, in an example too; or `package.module.name` in prose, below `splitbrain`.
NAMED = re.compile(r"from (splitbrain[\w.]*) import|`((?:harness|checkers|nemesis|raft)\.[\w.]*\w)[`(]")


def texts():
    yield from ROOT.glob("*.md")
    for folder in FOLDERS:
        yield from (path for path in (ROOT / folder).rglob("*") if path.suffix in (".py", ".md"))


def resolves(name):
    parts = name.split(".")
    for count in range(len(parts), 0, -1):
        try:
            found = importlib.import_module(".".join(parts[:count]))
        except ModuleNotFoundError:
            continue
        for part in parts[count:]:
            if part in getattr(found, "__annotations__", {}):  # an attribute that each object has
                return True
            if isinstance(found, type) and f"self.{part} = " in inspect.getsource(found):
                return True
            if not hasattr(found, part):
                return False
            found = getattr(found, part)
        return True
    return False


@pytest.mark.integration
def test_each_public_name_in_the_manual_is_there():
    """In prose and in examples. The label of containers is `splitbrain.run` too."""
    dotted = re.compile(r"(?<![\w./-])splitbrain(?:\.[A-Za-z_]\w*)+")
    pages = [ROOT / "README.md", ROOT / "examples/README.md", *(ROOT / "docs").rglob("*.md")]
    named = {name: page.name for page in pages for name in dotted.findall(page.read_text())}
    assert len(named) > 50
    assert {name: page for name, page in named.items() if not resolves(name)} == {"splitbrain.toml": ANY}


@pytest.mark.integration
def test_what_is_named_is_there():
    named = {}
    for path in texts():
        for match in NAMED.finditer(path.read_text()):
            name = match[1] or f"splitbrain.{match[2]}"
            named.setdefault(name, str(path.relative_to(ROOT)))
    assert len(named) > 100
    assert {name: path for name, path in named.items() if not resolves(name)} == {}


def test_files_that_pages_name_are_there():
    """In the pages of today; the changelog speaks of earlier ones."""
    path = re.compile(rf"`((?:{'|'.join((*FOLDERS, 'docker'))})/[\w./-]*)`")
    pages = [
        *(page for page in ROOT.glob("*.md") if page.name != "CHANGELOG.md"),
        *(ROOT / "docs").rglob("*.md"),
    ]
    named = {name: page.name for page in pages for name in path.findall(page.read_text())}
    assert len(named) > 30
    assert {name: page for name, page in named.items() if not (ROOT / name).exists()} == {}


@pytest.mark.parametrize("page", ["README.md", "ARCHITECTURE.md"])
def test_links_to_the_source_lead_to_files(page):
    """The site's build checks only the links between its own pages."""
    targets = re.findall(r"\]\(([\w./-]+)[#)]", (ROOT / page).read_text())
    assert any(target.endswith(".py") for target in targets)
    assert [target for target in targets if not (ROOT / target).exists()] == []


def test_the_indexes_name_every_example_and_benchmark():
    for folder in (ROOT / "examples", ROOT / "benchmarks"):
        listed = set(re.findall(r"`(\w+(?:\.py|/))`", (folder / "README.md").read_text()))
        scripts = {file.name for file in folder.glob("*.py")}
        files = (*folder.glob("*/*.py"), *folder.glob("*/*/failure.json"))
        assert listed == scripts | {f"{file.relative_to(folder).parts[0]}/" for file in files}


def test_each_finding_is_a_saved_failure_with_a_suite():
    named = [ROOT / command.split()[-1] for command in manual.findings()]
    assert sorted(named) == corpus.directories(ROOT / "examples/failures")
    suites = tomllib.loads((ROOT / "examples/splitbrain.toml").read_text())["suites"]
    assert {corpus.read_record(folder).suite for folder in named} == set(suites)
