"""`import splitbrain`: what it offers is there, documented, and loaded when it is asked for."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
import types
from pathlib import Path

import pytest

import splitbrain

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs" / "python.md").read_text()


@pytest.mark.parametrize("package", [splitbrain, splitbrain.checkers])
def test_type_checkers_are_told_the_places_from_which_names_come(package):
    tree = ast.parse(Path(package.__file__).read_text())
    (block,) = (node for node in tree.body if isinstance(node, ast.If) and isinstance(node.test, ast.Name))
    told = {}
    for line in block.body:
        if line.module == "splitbrain":  # a submodule
            continue
        module = line.module.removeprefix("splitbrain.")
        for name in line.names:
            if isinstance(getattr(package, name.asname or name.name), types.ModuleType):
                told[name.asname or name.name] = f"{module}.{name.name}:"
            else:
                told[name.asname or name.name] = (
                    module if name.asname in (None, name.name) else f"{module}:{name.name}"
                )
    assert told == package._PLACES


def test_every_name_is_there():
    names = set(splitbrain.__all__) - {"__version__"}
    assert names == set(splitbrain._PLACES)
    assert names <= set(dir(splitbrain))
    with pytest.raises(AttributeError, match="no attribute 'nothing'"):
        splitbrain.nothing  # noqa: B018


def test_nothing_is_loaded_before_it_is_used():
    program = "import splitbrain, sys; print(*sys.modules)"
    loaded = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    ).stdout.split()
    assert {name for name in loaded if name.startswith("splitbrain")} <= {
        "splitbrain",
        "splitbrain-startup",
    }


@pytest.mark.long
def test_the_blocks_of_the_page_run(tmp_path, monkeypatch):
    """One after the other, as a reader would type them."""
    monkeypatch.chdir(tmp_path)
    blocks = re.findall(r"^```python\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    assert len(blocks) >= 4
    names = {"__name__": "page"}
    for block in blocks:
        exec(compile(block, "docs/python.md", "exec"), names)
    names["test_registers_stay_linearizable"]()


def test_examples_and_pages_use_nothing_else():
    texts = [*(ROOT / "examples").rglob("*.py"), *(ROOT / "docs").glob("*.md"), ROOT / "README.md"]
    deep = re.compile(r"(?:from|import) splitbrain\.(?:checkers|harness|nemesis|raft)\b")
    assert [str(path) for path in texts if deep.search(path.read_text())] == []


@pytest.mark.integration
def test_a_run_that_was_interrupted_is_no_pass_from_python_either(tmp_path):
    """Its history fits the model; what the run has said of itself does not."""
    run = splitbrain.run(splitbrain.Config(seed=1, time_limit_s=2), store_in=tmp_path)
    assert splitbrain.check(run.directory).valid == "valid"
    (run.directory / "results.json").unlink()
    assert splitbrain.check(run.directory).valid == "unknown"


def test_errors_are_of_the_kinds_that_the_page_names(tmp_path):
    assert "except (splitbrain.SplitbrainError, ValueError)" in PAGE
    assert issubclass(splitbrain.ConfigError, splitbrain.SplitbrainError)
    assert issubclass(splitbrain.SetupError, splitbrain.SplitbrainError)
    for wrong in ({"history": tmp_path / "none.jsonl"}, {"history": [], "checkers": "nope"}):
        with pytest.raises(ValueError, match=r"none.jsonl|unknown checker"):
            splitbrain.check(**wrong)


def test_a_run_in_one_call_refuses_what_the_command_refuses(tmp_path):
    """Before anything is stored: a set has no model, so a log bounds nothing."""
    with pytest.raises(splitbrain.ConfigError, match="the workload set has none"):
        splitbrain.run(splitbrain.Config(with_log=True, workload="set"), store_in=tmp_path)
    assert not list(tmp_path.iterdir())
