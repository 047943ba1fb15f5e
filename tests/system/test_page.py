"""The page of a run in a real browser: it asks nobody for anything, and shows what it should."""

import hashlib
import json
import os
import re

import pytest

from splitbrain.checkers import read_history
from splitbrain.harness.report import page
from splitbrain.harness.store.results import read_results
from tests.support.command import run_command
from tests.system import browser
from tests.tiers import found_within

NASTY = "</script><img src=x onerror=alert(1)><b>&amp;"

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif("CI" not in os.environ and bool(browser.why_none()), reason=browser.why_none()),
]


@pytest.fixture(scope="module")
def run_dir(tmp_path_factory):
    """A stale read in the simulator, whose values people chose badly."""
    store = tmp_path_factory.mktemp("page")
    options = ("--bug", "stale-read", "--time-limit", "5", "--rate", "20", "--store", store, "--json")
    found_within(
        60,
        lambda seed: run_command("run", *options, "--seed", seed).json,
        until=lambda summary: summary["signature"].startswith("linearizable: stale read"),
    )
    run_dir = (store / "latest").resolve()
    history, results = run_dir / "history.jsonl", run_dir / "results.json"
    nasty = json.dumps(NASTY)
    failure, ops = read_results(run_dir).failure, read_history(history).lines
    value = next(ops[index].value for index in failure.operations if ops[index].f == "write")
    text = history.read_text().replace(f'"{failure.key}"', nasty)
    history.write_text(text.replace(f'"value":{value}}}', f'"value":{nasty}}}'))
    judged = json.loads(re.sub(rf"write {value}\b", f"write {nasty[1:-1]}", results.read_text()))
    judged["history_sha256"] = hashlib.sha256(history.read_bytes()).hexdigest()
    results.write_text(json.dumps(judged))
    page.save(run_dir)
    return run_dir


def choose(tab, name, value):
    """As somebody who types or picks it."""
    tab.tell(f"""(() => {{
        const field = document.getElementById({json.dumps(name)});
        field.value = {json.dumps(value)};
        field.dispatchEvent(new Event(field.tagName === "SELECT" ? "change" : "input"));
    }})()""")


def hovered(tab, box):
    """What is told of the first operation that the pointer meets on its way over the canvas."""
    tip = "document.getElementById('tip')"
    for row in range(1, 12):
        for step in range(12, 100, 6):
            tab.mouse("mouseMoved", box["x"] + box["width"] * step / 100, box["y"] + box["height"] - 22 * row)
            if "returned" in (told := tab.tell(f"{tip}.hidden ? '' : {tip}.textContent")):
                return told
    return ""


def test_a_page_is_whole_by_itself_and_can_be_explored(run_dir, tmp_path):
    with browser.opened(tmp_path) as tab:
        url = (run_dir / "report.html").as_uri()
        tab.show(url)
        tab.wait_for("document.documentElement.dataset.ready === 'yes'")
        assert tab.tell("document.querySelector('h1').textContent") == "invalid"
        assert tab.tell("document.querySelectorAll('img').length") == 0, "what users wrote is text"
        assert NASTY in tab.tell("document.querySelector('.finding').textContent")

        # Only one key, then only one client of it: as many operations as the history has.
        lines = [json.loads(line) for line in (run_dir / "history.jsonl").read_text().splitlines()[1:]]
        called = [one for one in lines if one["type"] == "invoke" and isinstance(one["process"], int)]
        mine = [one for one in called if one.get("key") == NASTY]
        shown, lanes = (
            "document.getElementById('shown').textContent",
            "+document.getElementById('canvas').dataset.lanes",
        )
        proof = read_results(run_dir).failure.operations
        assert tab.tell(shown) == f"{len(proof)} of {len(called)} operations", "it opens on the proof"
        tab.wait_for(f"{lanes} === {len({lines[index]['process'] % 10 for index in proof})}")
        choose(tab, "key", NASTY)
        assert tab.tell(shown) == f"{len(mine)} of {len(called)} operations"
        choose(tab, "client", "2")
        of_client = [one for one in mine if one["process"] % 10 == 2]
        assert tab.tell(shown) == f"{len(of_client)} of {len(called)} operations"
        choose(tab, "client", "")
        choose(tab, "key", "")
        tab.wait_for(f"{lanes} === 10")

        # Zoom where the pointer is.
        tab.tell("document.getElementById('canvas').scrollIntoView()")
        box = tab.tell("document.getElementById('canvas').getBoundingClientRect().toJSON()")
        view = "document.getElementById('canvas').dataset.view.split(' ').map(Number)"
        before = tab.tell(view)
        x, y = box["x"] + box["width"] * 0.6, box["y"] + box["height"] / 2
        tab.mouse("mouseWheel", x, y, deltaX=0, deltaY=-60, modifiers=2)
        tab.wait_for(f"({view})[0] > {before[0]}")
        after = tab.tell(view)
        assert before[0] < after[0] < after[1] < before[1]

        # The counterexample is in sight; what the pointer meets there is told, and so is what a link leads to.
        tab.tell(
            "[...document.querySelectorAll('button')].find((b) => b.textContent.includes('failure')).click()"
        )
        tab.wait_for(f"{lanes} <= {len(proof)}")
        tab.tell("document.getElementById('proof-only').click()")
        tab.wait_for(f"{lanes} === 10")
        tab.tell("document.getElementById('canvas').scrollIntoView()")
        told = hovered(tab, box)
        assert "called" in told, told
        assert "ok" in told or "effect" in told or "outcome unknown" in told, told
        tab.tell("[...document.querySelectorAll('a.op')].pop().click()")
        assert "previous on this key: " in tab.tell("document.getElementById('chosen').textContent")

        # The same by keyboard: nearer, the next operation, and back to the whole run.
        tab.tell("document.getElementById('canvas').focus()")
        before, chosen = tab.tell(view), tab.tell("document.getElementById('chosen').textContent")
        tab.press("+")
        tab.wait_for(f"({view})[1] - ({view})[0] < {before[1] - before[0]}")
        tab.press("n")
        assert tab.tell("document.getElementById('chosen').textContent") not in ("", chosen)
        tab.press("Home")
        tab.wait_for(f"({view})[0] === 0")

        assert tab.troubles() == []
        assert tab.requests() == [url]

        # On a phone nothing is wider than the screen, and without scripts the page says the same.
        tab.ask("Emulation.setDeviceMetricsOverride", width=390, height=800, deviceScaleFactor=2, mobile=True)
        tab.show(url)
        assert tab.tell("document.documentElement.scrollWidth") == 390
        tab.ask("Emulation.setScriptExecutionDisabled", value=True)
        tab.show(url)
        assert tab.tell("document.querySelector('.finding svg').getBoundingClientRect().height") > 50
        assert tab.tell("document.getElementById('time').hidden")
        assert tab.troubles() == []
