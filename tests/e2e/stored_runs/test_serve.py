"""The store as pages: what is shown, to whom, and that text stays text."""

from __future__ import annotations

import functools
import json
import shutil
import signal
import subprocess
import sys
import urllib.request

import pytest

import splitbrain
from splitbrain.harness.report.archive import packing
from splitbrain.harness.search.nightly import reports
from splitbrain.harness.search.nightly.findings import Finding, Night
from splitbrain.harness.store import files
from tests.support.asgi import request
from tests.tiers import failing_plan

pytest.importorskip("uvicorn", reason="needs the extra `serve`")
from splitbrain.harness.addons.serve.app import make_app
from splitbrain.harness.addons.serve.site import Site

EVIL = "<script>alert(1)</script>"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A valid run, a failure that is compressed, one that goes on, a night and a saved failure."""
    top = tmp_path_factory.mktemp("served")
    settings = {"nodes": 3, "rate_hz": 150, "time_limit_s": 3, "keys": 2, "fault_interval_s": 1}
    test = failing_plan(splitbrain.Config(bug="stale-read", faults=("partition-leader",), **settings))
    made = splitbrain.run(test, store_in=top / "nightly/runs").directory
    (top / "nightly/runs/latest").unlink()
    good, going = (made.with_name(f"20260101T00000{n}-{name}") for n, name in enumerate(("good", "going")))
    for copy in (good, going):
        shutil.copytree(made, copy)
    (going / "results.json").unlink()
    results = json.loads((good / "results.json").read_bytes())
    results |= {"valid": True, "workload": EVIL, "checks": {"stats": {"valid": True, "lines": [EVIL]}}}
    (good / "results.json").write_text(json.dumps(results))
    packing.pack(made)
    made.rename(made.with_name("20260102T000000-bad"))
    night = Night(
        7, "2026-01-01T00:00:00+00:00", [], [Finding("a", EVIL, EVIL, "new", "2026-01-01")], ended=True
    )
    reports.write(night, top / "nightly")
    saved = top / "failures/a"
    saved.mkdir(parents=True)
    (saved / "story.txt").write_text(f"once upon a time {EVIL}")
    failure = {
        "suite": "a",
        "signature": "linearizable: by etcd-register",
        "since": "2026-01-01",
        "found_by": "1",
    }
    (saved / "failure.json").write_text(json.dumps(failure))
    return top


@pytest.fixture(scope="module")
def get(folder):
    """Asks for a page; gives its status, its headers and its text."""
    app = make_app(Site([folder / "nightly", folder / "failures"]), ["localhost"])
    return functools.partial(request, app)


def test_every_page_is_there_and_its_text_stays_text(get, folder):
    runs = ("good", "bad")
    paths = ["/", "/failures", "/nights", "/nights/2026-01-01T00:00:00+00:00-7"]
    stored = {name: next((folder / "nightly/runs").glob(f"*-{name}")).name for name in runs}
    paths += [f"/run/0/{name}{more}" for name in stored.values() for more in ("", "/history")]
    paths += ["/compare?" + "&".join(f"run=/run/0/{name}" for name in stored.values())]
    for path in paths:
        status, headers, text = get(path)
        assert status == 200, path
        assert "<script" not in text, path
        assert "default-src 'none'" in headers["content-security-policy"]
    assert sum("&lt;script" in get(path)[2] for path in paths) >= 4


def test_runs_are_searched_filtered_and_sorted(get):
    def names(query):
        return [part.partition('"')[0][-4:] for part in get(query)[2].split('value="/run/0/')[1:]]

    assert names("/") == ["-bad", "oing", "good"]
    assert names("/?state=invalid") == names("/?q=stale+BAD") == ["-bad"]
    assert names("/?sort=started") == ["good", "oing", "-bad"]
    assert names("/?q=nothing") == []


def test_a_compressed_run_has_its_picture_and_its_history(get, folder):
    run = "/run/0/20260102T000000-bad"
    status, headers, text = get(f"{run}/files/plot.svg")
    assert (status, headers["content-type"]) == (200, "image/svg+xml")
    assert text.startswith("<svg")
    lines = splitbrain.read_history(folder / "nightly/runs/20260102T000000-bad").lines
    assert get(f"{run}/history?key=k1")[2].count("<tr class=") == min(
        200, sum(op.key == "k1" for op in lines)
    )


def test_a_run_that_goes_on_renews_itself(get, folder):
    with files.under_way(folder / "nightly/runs/20260101T000001-going"):
        _, headers, text = get("/run/0/20260101T000001-going")
    assert headers["refresh"] == "3"
    assert text.count("<tr class=") == 20


def test_failures_have_their_story(get):
    text = get("/failures")[2]
    assert "once upon a time &lt;script" in text
    assert "1 run stored" in text


@pytest.mark.parametrize(
    ("path", "asked", "status"),
    [
        ("/", {"host": b"evil.example"}, 421),
        ("/", {"method": "POST"}, 405),
        ("/run/0/..", {}, 404),
        ("/run/0/20260102T000000-bad/files/../../../nightly.json", {}, 404),
        ("/run/9/20260102T000000-bad", {}, 404),
        ("/compare?run=/run/0/x", {}, 400),
        ("/?page=x", {}, 400),
    ],
)
def test_what_is_refused(get, path, asked, status):
    assert get(path, **asked)[0] == status


@pytest.mark.integration
def test_the_command_serves_until_it_is_interrupted(folder):
    argv = [sys.executable, "-m", "splitbrain", "serve", "--port", "0", str(folder / "nightly")]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as server:
        try:
            address = server.stdout.readline().split()[0]
            assert address.startswith("http://127.0.0.1:")
            assert b"3 of 3 runs" in urllib.request.urlopen(address, timeout=30).read()
            server.send_signal(signal.SIGINT)
            assert server.wait(30) == 0
        finally:
            server.kill()
