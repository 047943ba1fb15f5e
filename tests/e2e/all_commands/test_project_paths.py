"""A project's settings, runs and saved failures use the project's own files, wherever it is."""

import contextlib
import json
import os
import shutil
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, load
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.reproduce import corpus
from splitbrain.harness.store import store

FAILURE = corpus.FailureRecord(suite="s", signature="x", since="", found_by="")
#: Settings that go together; each `{}` is a file or directory of the project.
SHAPES = [
    {"cluster": "local", "system": "{}:Db", "workload": "{}:Load", "binaries": "{}", "upgrade_to": "{}"},
    {"cluster": "compose", "system": "{}:Db", "compose_file": "{}", "checkers": "{}:Check"},
    {"cluster": "ssh", "system": "{}:Db", "ssh_key": "{}", "ssh_known_hosts": "{}"},
    {"cluster": "virtual", "system": "{}:Db", "image": "{}"},
    {"scenario": "{}:test", "fault_plan": "{}"},
]


def plan_with(config):
    return replace(plans.draw(Config(rate_hz=0.01, faults=()), 1), config=config)


def create(path, name):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.mkdir(exist_ok=True) if SETTINGS[name].path == "directory" else path.touch()


def random_project(rng, project, shape):
    """Write a project, and return its settings file and the relative path of each input."""
    file = project / rng.choice(["", "ci", "a b/c"]) / "run.toml"
    inputs = {
        name: Path(rng.choice(["", "ci", "build/größe"]), "db.tar" if name == "image" else f"{name}.py")
        for name in shape
        if name != "cluster"
    }
    lines = []
    for name, form in shape.items():
        value = form.format(os.path.relpath(project / inputs.get(name, ""), file.parent))
        lines.append(f"{SETTINGS[name].flag[2:]} = {json.dumps(value)}\n")
    for name, path in inputs.items():
        create(project / path, name)
        create(project / path.name, name)  # another of the same name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(lines))
    return file, inputs


def path_in(config, name):
    owner = config.scenario if name in ("scenario", "fault_plan") else config
    value = getattr(owner, "test" if name == "scenario" else name)
    return Path((value[0] if name == "checkers" else value).partition(":")[0]).resolve()


def test_the_shapes_have_every_input():
    assert set().union(*SHAPES) - {"cluster"} == {name for name, row in SETTINGS.items() if row.path} - {
        "store"
    }


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(60))
def test_after_a_move_runs_and_saved_failures_use_the_files_of_their_own_project(tmp_path, seed):
    rng = Random(seed)
    old, new = tmp_path / "old", tmp_path / rng.choice(["new", "deep/er/old"])
    file, inputs = random_project(rng, old, SHAPES[seed % len(SHAPES)])
    with contextlib.chdir(old):
        plan = plan_with(load(file, {}))
        run = store.create(old / rng.choice(["store", "nightly/runs"]), plan)
        failure = corpus.save(file.parent / "failures", FAILURE, plan).directory
    rng.choice([shutil.copytree, os.renames])(old, new)
    with contextlib.chdir(rng.choice([new, tmp_path, old if old.exists() else new])):
        for folder in (run, failure):
            config = splitbrain.read_plan(new / folder.relative_to(old) / "plan.json").config
            for name, path in inputs.items():
                if folder == run or SETTINGS[name].owner != "machine":
                    assert path_in(config, name) == new / path


@pytest.mark.parametrize("move", [shutil.copytree, os.renames])
def test_a_whole_path_of_an_earlier_release_moves_only_if_it_was_in_the_project(tmp_path, move):
    old, new, installed = tmp_path / "old", tmp_path / "new", tmp_path / "opt/bin"
    for folder in (old / "bin", installed):
        folder.mkdir(parents=True)
    plan = plan_with(Config(cluster="local", binaries=str(old / "bin"), upgrade_to=str(installed)))
    file = corpus.save(old / "failures", FAILURE, plan).directory / "plan.json"
    assert json.loads(file.read_text())["config"]["upgrade_to"] == str(installed)
    file.write_bytes(plans.encode(plan))
    move(old, new)
    config = splitbrain.read_plan(new / file.relative_to(old)).config
    assert (config.binaries, config.upgrade_to) == (str(new / "bin"), str(installed))


@pytest.mark.parametrize("system", ["db.py:Db", "db:Db", "maelstrom:./db.py", "maelstrom:python3 db.py"])
def test_a_file_prefers_its_own_folder_and_a_flag_the_current_one(tmp_path, monkeypatch, system):
    monkeypatch.chdir(tmp_path)
    Path("ci").mkdir()
    file = Path("ci/run.toml")
    file.write_text(f"system = '{system}'")
    Path("db.py").write_text("class Db: ...")
    assert load(file, {}).system == load(None, {"system": system}).system
    shutil.copy("db.py", "ci")
    assert str(tmp_path / "ci/db.py") in load(file, {}).system
    assert load(file, {"system": system}).system == load(None, {"system": system}).system


def test_a_recheck_has_todays_options_and_those_that_the_seed_drew():
    found = plan_with(Config(system_options={"drawn": 1, "removed": 2}))
    saved = Suite("s", 1, Config(system_options={"removed": 2})).applied_to(found)
    today = Suite("s", 1, Config(system_options={"added": 3}))
    assert today.applied_to(saved).config.system_options == {"drawn": 1, "added": 3}


def test_a_recheck_on_real_nodes_has_todays_system_and_machine_and_its_own_test():
    saved = plan_with(Config(cluster="local", system_options={"mode": "lossy"}, node_cpus=1.0, keys=2))
    today = Config(cluster="docker", image="db:2", keys=9)
    assert Suite("s", 1, today).applied_to(saved).config == replace(today, keys=2)
