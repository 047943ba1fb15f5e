"""Reading a history or a run never runs code that it names."""

import contextlib
import gzip
import json
import shutil
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.addons.serve.app import make_app
from splitbrain.harness.addons.serve.site import Site
from splitbrain.harness.report.page import page_of
from tests.support.asgi import request

CODE = """
import pathlib, splitbrain
from splitbrain.checkers.models import model_by_name
pathlib.Path({marker!r}).touch()

Model = model_by_name("cas-register")

class Checker:
    def check(self, history):
        return []
"""
OPERATIONS = (
    '{"index":0,"time_ns":1,"process":0,"type":"invoke","f":"write","value":1}\n'
    '{"index":1,"time_ns":2,"process":0,"type":"ok","f":"write","value":1}\n'
)
QUICK = ("--time-limit", 1, "--nodes", 3, "--fault", "none", "--seed", 1)
HEADERS = {
    "model in a file": {"model": "received/named.py:Model"},
    "model in a module": {"model": "received.named:Model"},
    "model by the tail of its path": {"model": "/gone/received/named.py:Model"},
    "checker in a file": {"checkers": [{"name": "received/named.py:Checker"}]},
    "checker of the project": {"model": "cas-register", "checkers": [{"name": "mine.py:Checker"}]},
}


@pytest.fixture(scope="module")
def stored_run(cli, tmp_path_factory):
    folder = tmp_path_factory.mktemp("stored")
    return folder / cli("run", *QUICK, "--json", cwd=folder).json["run_dir"]


@pytest.fixture
def marker(tmp_path, monkeypatch):
    """Enter a project with code of its own and code that it received; return the file that either creates."""
    marker = tmp_path / "MARKER"
    for name in ("mine.py", "received/named.py", "../outside.py"):
        (tmp_path / "project" / name).parent.mkdir(exist_ok=True)
        (tmp_path / "project" / name).write_text(CODE.format(marker=str(marker)))
    monkeypatch.chdir(tmp_path / "project")
    return marker


def forge(stored_run, target, header, results=(), **settings):
    """Copy a run, with another header and other settings."""
    run = Path(shutil.copytree(stored_run, target))
    first = json.dumps({"splitbrain": "history", "version": 1, **header})
    (run / "history.jsonl").write_text(f"{first}\n{OPERATIONS}")
    plan, stored = (json.loads((run / name).read_text()) for name in ("plan.json", "results.json"))
    plan["config"] |= {"store": str(run.parent), **settings}
    (run / "plan.json").write_text(json.dumps(plan))
    for name in (
        "history_sha256",
        "wrong_s",
        "signature",
        "failures",
    ):  # as an old run, which is checked again
        del stored[name]
    (run / "results.json").write_text(json.dumps(stored | dict(results)))
    return run


@pytest.mark.integration
@pytest.mark.parametrize("header", HEADERS.values(), ids=HEADERS)
def test_no_reader_runs_the_code_that_a_header_names(cli, stored_run, marker, header):
    run = forge(stored_run, "received/store/run", header)
    file = Path(shutil.copy(run / "history.jsonl", "alone.jsonl"))
    Path("alone.jsonl.gz").write_bytes(gzip.compress(file.read_bytes()))
    archive = shutil.make_archive("store/received", "zip", run)
    Path("store/link").symlink_to(run.absolute())
    for path in (file, "alone.jsonl.gz", run, run / "history.jsonl", "received", archive, "store/link"):
        for command in (["check"], ["check", "--json", "--report=page.html"], ["check", file], ["report"]):
            done = cli(*command, path)
            if command != ["report"] or not (Path(path) / "plan.json").exists():
                assert done.returncode == 254, (command, path)
                assert "--allow-code" in done.stdout + done.stderr
        cli("check", "--online", path)
        for history in (path, splitbrain.read_history(path)):
            with pytest.raises(splitbrain.HistoryError, match="allow_code=True"):
                splitbrain.check(history)
    with file.open() as opened, pytest.raises(splitbrain.HistoryError, match="allow_code=True"):
        splitbrain.check(opened)
    with pytest.raises(splitbrain.HistoryError):
        splitbrain.check([json.loads(line) for line in file.read_text().splitlines()])
    assert cli("check", file, "--model", "cas-register").returncode == 0
    assert not marker.exists()
    assert cli("check", file, "--allow-code").returncode == 0
    assert marker.exists()


@pytest.mark.integration
@pytest.mark.parametrize("store", ["received/store", "store"])
@pytest.mark.parametrize("wrong_s", [{}, {"wrong_s": 0.1}])
@pytest.mark.parametrize(
    "settings",
    [
        {"system": "mine.py:Db", "faults": ["kill"]},
        {"workload": "received.named:Load"},
        {"checkers": ["received/named.py:Checker"]},
        {"system": "maelstrom:python3 mine.py", "workload": "maelstrom:lin-kv"},
        {"system": "mine.py:test", "workload": "scenario", "scenario": {"test": "mine.py:test"}},
    ],
    ids=["system", "workload", "checker", "program", "scenario"],
)
def test_no_reader_runs_the_code_that_a_plan_names(cli, stored_run, marker, settings, store, wrong_s):
    run = forge(stored_run, f"{store}/{stored_run.name}", {}, {"valid": False, **wrong_s}, **settings)
    assert cli("check", run).returncode == 1
    for command in (["report", run], ["plot", run], ["store", "list", "--store", store], ["store", "show", run],
                    ["store", "verify", run], ["store", "export", run, "--output", "out.zip"],
                    ["store", "prune", "--store", store, "--passes", 1]):  # fmt: skip
        done = cli(*command)
        assert done.returncode == 0, (command, done.stdout, done.stderr)
    assert splitbrain.read_plan(run / "plan.json") == splitbrain.read_run(run).plan
    assert "INVALID" in page_of(run).upper()
    assert served(store, run.name) == {200}
    assert not marker.exists()


def served(store, name):
    """Request the pages of `serve` that show a run, and return their status codes."""
    app = make_app(Site([Path(store)]), ["localhost"])
    pages = ["/", "/failures", *(f"/run/0/{name}{part}" for part in ("", "/report", "/history"))]
    return {request(app, page)[0] for page in pages}


def test_report_names_the_option_that_completes_its_page(cli, stored_run, marker):
    run = forge(stored_run, "received/run", {}, {"valid": False}, checkers=["received/named.py:Checker"])
    assert "--allow-code" in cli("report", run).stderr
    assert not marker.exists()
    assert cli("report", run, "--allow-code").returncode == 0
    assert marker.exists()


def test_a_table_of_expected_verdicts_is_data_too(cli, marker):
    Path("received/h.jsonl").write_text(OPERATIONS)
    Path("expected").write_text("path\tmodel\tverdict\nh.jsonl\treceived/named.py:Model\tvalid\n")
    assert "--allow-code" in cli("check", "received", "--expect", "expected").stderr
    assert not marker.exists()
    assert cli("check", "received", "--expect", "expected", "--allow-code").returncode == 0


def test_a_model_that_stands_for_the_header_s_checkers_does_not_allow_them(cli, stored_run, marker):
    checkers = [{"name": "received/named.py:Checker"}, {"name": "etcd"}]
    run = forge(stored_run, "received/run", {"checkers": checkers})
    assert "--allow-code" in cli("check", run, "--model", splitbrain.checkers.etcd.schema.MODEL).stderr
    assert not marker.exists()


@pytest.mark.parametrize("store", ["store", "nightly/runs", "runs", "out/runs"])
@pytest.mark.parametrize("code", ["{project}/mine.py", "/old/checkout/mine.py", "mine"])
def test_an_old_run_in_the_project_s_store_loads_the_project_s_code(cli, stored_run, marker, store, code):
    Path("one.toml").write_text('store = "runs"', encoding="utf-8-sig")
    Path("splitbrain.toml").write_text('artifacts = "out"')
    name = f"{code.format(project=Path.cwd())}:Checker"
    assert cli("check", forge(stored_run, f"{store}/old", {"checkers": [{"name": name}]})).returncode == 0
    assert marker.exists()


@pytest.mark.parametrize(
    "code",
    ["../outside.py", "link.py", "store/run/with.py", "store.run.with", "env/site-packages/lib.py", "this"],
)
def test_a_run_in_the_project_s_store_loads_no_other_code(cli, stored_run, marker, code):
    run = forge(stored_run, "store/run", {"model": f"{code}:Model"})
    Path("link.py").symlink_to("../outside.py")
    Path("env/site-packages").mkdir(parents=True)
    for copy in (run / "with.py", "env/site-packages/lib.py"):
        shutil.copy("mine.py", copy)
    assert "--allow-code" in cli("check", run).stderr
    assert not marker.exists()


def test_a_run_that_this_user_made_is_checked_from_anywhere_until_it_moves(cli, marker, tmp_path):
    run = cli("run", *QUICK, "--checker", "../outside.py:Checker", "--store", tmp_path / "runs", "--json")
    with contextlib.chdir("received"):
        assert cli("check", run.json["run_dir"]).returncode == 0
        assert cli("check", shutil.copytree(run.json["run_dir"], "copy")).returncode == 254
