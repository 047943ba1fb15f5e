"""A reader finds each page: from the README's three paths, from a message, or from a message of the last release."""

import re
from pathlib import Path

import pytest
from markdown.extensions.toc import slugify

from splitbrain.harness.commands.docs import MOVED, current_address

ROOT = Path(__file__).parents[3]
PAGES = {page.stem: page.read_text(encoding="utf-8") for page in (ROOT / "docs").glob("*.md")}
PAGES["changelog"] = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
PATH_PAGES_MAX = 4
#: What the source, the examples and the READMEs of 0.13.0 name.
RELEASED = """
    adapters adapters#base-classes algorithms api applications applications#effects-that-come-later changelog clusters
    convert disks docker embedded external failpoints fault-plans findings history-format history-rules
    history-rules#assumptions how-a-test-works install install#in-a-container install#platforms maelstrom measurements
    measurements#published-bugs membership models nemesis nightly other-formats own-client own-model own-model#expiry
    own-model#porting-a-porcupine-model own-system own-system#common-protocols own-workload python raft#security
    raft-http raft-options recording reproducing secrets settings shrinking simulator store store#input-that-names-code
    sweep-rules#backgrounds sweep-rules#liveness sweep-rules#the-longest-outage sweeps sweeps#get-past-a-known-bug
    systems tutorial verdicts verdicts#from-cause-to-symptom virtual virtual#responses-that-come-too-early
    virtual#when-a-run-is-not-exact virtual-containers workloads
"""


def exists(address):
    page, _, section = address.partition("#")
    titles = re.findall(r"^##+ (.*)", PAGES.get(page, ""), re.MULTILINE)
    return page in PAGES and section in ("", *(slugify(title, "-") for title in titles))


def test_each_address_of_the_last_release_leads_to_a_section():
    assert [old for old in (*RELEASED.split(), *MOVED) if not exists(current_address(old))] == []
    assert MOVED.keys() & PAGES.keys() == set()


@pytest.mark.parametrize(
    ("cited", "page"),
    [
        ("nemesis", "faults"),
        ("docs/own-client.md", "adapters"),
        ("docs/sweep-rules.md#liveness", "exemptions"),
    ],
)
def test_docs_prints_the_page_that_has_taken_over(cli, cited, page):
    assert cli("docs", cited).stdout == PAGES[page]


def test_the_source_names_the_pages_of_today():
    cited = {
        page + section: file.name
        for folder in ("checkers", "harness", "nemesis", "raft", "examples")
        for file in (ROOT / folder).rglob("*.py")
        if file.name != "docs.py"
        for page, section in re.findall(r"\bdocs/([a-z-]+)\.md(#[\w-]+)?", file.read_text(encoding="utf-8"))
    }
    assert len(cited) > 20
    assert {address: file for address, file in cited.items() if not exists(address)} == {}


def test_each_use_has_a_short_path_from_which_all_pages_are_linked():
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    paths = [re.findall(r"docs/([\w-]+)\.md", line) for line in re.findall(r"^Read .*", readme, re.MULTILINE)]
    assert len(paths) == 3
    assert all(0 < len(path) <= PATH_PAGES_MAX for path in paths)
    reached, waiting = set(), {page for path in paths for page in path}
    while waiting:
        reached.add(page := waiting.pop())
        waiting |= set(re.findall(r"\]\(([\w-]+)\.md", PAGES[page])) - reached
    assert PAGES.keys() - reached == {"changelog"}
