"""A failure of unmodified servers shows its cause: on the screen, in `story.txt` and on the page."""

import html
import json
import re
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

SYSTEM = f"{Path(__file__).parents[1] / 'support/cached.py'}:Cached"
RUN = f"run --system {SYSTEM} --cluster virtual --time-limit 1 --rate 20 --keys 1 --fault none --seed 5"


def timeline_of(screen):
    """Return the source and the text of each row."""
    return re.findall(r"^ +\d+\.\d{6}  (.+?)  +(.*)$", screen, re.MULTILINE)


def test_a_shrunk_run_shows_the_read_that_filled_the_cache_and_what_the_services_said(cli, tmp_path):
    assert cli(*RUN.split(), cwd=tmp_path).returncode == 1
    screen = cli("shrink", "latest", cwd=tmp_path).stdout
    rows = timeline_of(screen)

    outcomes = [re.search(r"ok: +(\w+)", text)[1] for _, text in rows if "] ok:" in text]
    assert outcomes == ["read", "write", "read"], screen
    assert [source for source, _ in rows if " > " in source] == ["api > db", "db > api"] * 2, screen
    assert "(via api)" in rows[-1][1]
    assert "note:" not in screen
    assert "--field" not in cli("check", "store/latest", cwd=tmp_path).stdout

    story = (tmp_path / "store/latest/story.txt").read_text()
    page = (tmp_path / "store/latest/report.html").read_text()
    request = next(text for source, text in rows if source == "api > db")
    assert "<i>" in request
    assert request in story.partition("Messages between nodes:")[2]
    assert html.escape(request) in page
    assert "\x1b" not in screen + story + page

    text = page.partition("<body>")[2]
    assert (
        text.index("although process") < text.index('class="rule"') < text.index("is_eventually_consistent")
    )
    assert "no statistics file" not in text.partition('id="near"')[2].partition("<details>")[0]

    assert "concurrent pairs" not in page

    replayed = cli("replay", "latest", cwd=tmp_path).stdout
    assert timeline_of(replayed) == rows
    assert " s of load, no faults, seed " in replayed
    assert replayed.count("byte for byte") == 1


def test_a_run_with_a_secret_stores_no_contents(cli, tmp_path, monkeypatch):
    monkeypatch.setenv("CACHED_PASSWORD", "correct-horse")
    done = cli(*RUN.split(), "--system-option", "password=env:CACHED_PASSWORD", cwd=tmp_path)
    texts = [text for source, text in timeline_of(done.stdout) if source == "api > db"]
    assert texts, done.stdout + done.stderr
    assert all(re.fullmatch(r"\d+ bytes, with k\d+", text) for text in texts)
    stored = json.loads((tmp_path / "store/latest/contents.json").read_text())
    assert not any("text" in message for message in stored)


def test_a_nightly_run_links_the_page_of_the_timeline_that_it_prints(cli, tmp_path):
    settings = f'system = "{SYSTEM}"\ncluster = "virtual"\nfaults = ["none"]\n'
    settings += "time_limit_s = 1\nrate_hz = 20\nruns = 1\n"
    (tmp_path / "splitbrain.toml").write_text(settings)
    for state in ("new", "still fails"):
        screen = cli("nightly", "--seed", "1", "--budget", "1s", "--jobs", "1", cwd=tmp_path).stdout
        assert re.search(rf"status +{state}\n", screen), screen
        page = (tmp_path / re.search(r"report +(\S+)", screen)[1]).read_text()
        cause = page.partition('id="cause"')[2].partition("</table>")[0]
        on_page = [
            tuple(map(html.unescape, row)) for row in re.findall("s</td><td>(.*?)</td><td>(.*?)</td>", cause)
        ]
        assert on_page == timeline_of(screen)
        assert any(" > " in source for source, _ in on_page)
