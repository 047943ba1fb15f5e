"""What the pages in docs/ list is what the code has: bugs, models, workloads, and what commands print about them."""

from __future__ import annotations

import argparse
import json
import re
import runpy
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from splitbrain.checkers.models import MODELS
from splitbrain.harness.cli import parser
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.workloads import WORKLOADS
from splitbrain.harness.search.subjects.single_run import run as start
from splitbrain.harness.systems import adapters
from splitbrain.raft.bugs.catalogue import BUGS
from splitbrain.raft.commands import COMMANDS as RAFT_COMMANDS
from splitbrain.raft.commands import parser_of
from splitbrain.raft.founding import FoundingEndpoints
from splitbrain.raft.http1 import Call, Refusal
from splitbrain.raft.http_admin import Admin
from splitbrain.raft.http_calls import _TRANSLATORS, command_of
from splitbrain.raft.settings import _parser as flags
from tests.support.reference.catalogues import subcommands

DOCS = Path(__file__).parents[3] / "docs"
PAGES = [DOCS.parent / "README.md", *sorted(DOCS.glob("*.md"))]
#: Options of docker, pytest and curl.
FOREIGN = {
    "--cap-add", "--privileged", "--splitbrain-seed", "--splitbrain-seeds", "--splitbrain-watch",
    "--retry", "--retry-delay",
}  # fmt: skip


def rows(page: str, header: str) -> list[list[str]]:
    """The cells of the table that begins with these."""
    lines = (DOCS / page).read_text().partition(header)[2].partition("\n\n")[0].splitlines()[2:]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def test_bugs_spells_out_what_each_bug_breaks_and_needs(cli):
    letters = {letters for bug in BUGS.values() for letters in (*bug.breaks, *bug.needs)}
    result = cli("bugs", "--json")
    assert result.returncode == 0
    for bug in json.loads(result.stdout):
        assert bug["breaks"], bug["name"]
        assert bug["needs"], bug["name"]
        assert not letters & set(re.split("[^A-Z]+", bug["breaks"] + bug["needs"])), bug["name"]


def named(cells) -> list[str]:
    return sorted(re.findall(r"`([^`]+)`", " ".join(cells)))


def test_the_models_are_those_of_the_code():
    told = [
        *rows("models.md", "| model | operations | a read of null"),
        *rows("models.md", "| model | operations | what is"),
    ]
    assert named(names for names, *_ in told) == sorted(MODELS)


def test_the_workloads_are_those_of_the_code():
    assert named(names for _, names in rows("workloads.md", "| to test | workloads")) == sorted(WORKLOADS)


def test_the_systems_are_those_of_the_code():
    assert [
        name.strip("`") for name, *_ in rows("systems.md", "| `--system` | what runs")
    ] == adapters.names()
    variants = re.findall(r"`(\w+:\w+)`", (DOCS / "systems.md").read_text())
    assert {by_name(variant).name for variant in variants} == set(variants)


def test_every_field_of_the_results_is_on_the_page(tmp_path):
    run = start(Config(seed=1, time_limit_s=2.0, faults=("kill",), store=str(tmp_path)))
    results = json.loads((run.directory / "results.json").read_text())
    told = {
        name for cells in rows("store.md", "| field | holds") for name in re.findall(r"`(\w+)`", cells[0])
    }
    assert told == {*results, "reach", "rerun_command"}  # only real servers and failures have those
    told = {
        name for cells in rows("store.md", "| field of a fault") for name in re.findall(r"`(\w+)`", cells[0])
    }
    assert told == {*results["fault_events"][0], "set_off"}


def test_the_calls_of_the_http_api_are_those_of_the_code():
    """Each on the page is one; and each that goes by its whole path, and each kind of resource, is on the page."""
    page = (DOCS / "raft-http.md").read_text()
    called = {
        (method, path)
        for methods, path in re.findall(r"`((?:(?:GET|PUT|POST|DELETE)(?:`, `)?)+) (/[^`?\s]*)", page)
        for method in methods.split("`, `")
    }
    whole = {*Admin(Mock()).routes, ("GET", "/metrics"), ("GET", "/v1/watch"), ("POST", "/v1/request")}
    whole |= {*FoundingEndpoints(Mock()).routes, ("GET", "/backup")}
    for method, path in called - whole:
        call = Call(method, path.replace("{", "").replace("}", ""), "prefix=a", {}, b"{}")
        wrong: int | None = None
        try:
            wrong = 404 if command_of(call) is None else None
        except Refusal as refusal:
            wrong = refusal.status
        except msgspec.DecodeError:  # of the body, which is none
            continue
        assert wrong in (None, 400), (method, path)
    assert whole <= called
    assert {path.split("/")[2] for _, path in called - whole} == set(_TRANSLATORS)


BLOCK = re.compile(r"^```.*?^```|^    .*?$", re.MULTILINE | re.DOTALL)


def code(page: str) -> list[str]:
    """What stands between backticks in its sentences."""
    return [" ".join(one.split()) for one in re.findall(r"`([^`]+)`", BLOCK.sub("", page))]


def commands(page: str) -> list[str]:
    """Each `splitbrain ...` on it: a line of a block, or words in a sentence."""
    blocks = re.sub(r"\\\n\s*", "", "\n".join(BLOCK.findall(page)))
    lines = re.findall(r"^\s*(?:\$ )?(splitbrain .*?)(?: #.*|  .*)?$", blocks, re.MULTILINE)
    return [*lines, *(one for one in code(page) if one.startswith("splitbrain "))]


@pytest.mark.integration
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_commands_and_their_options_are_there(page):
    top = parser()
    for command in commands(page.read_text()):
        here, words = top, command.split()[1:]
        while (below := subcommands(here)) and words and not words[0].startswith("-"):
            if words[0] in ("COMMAND", "..."):
                break
            assert words[0] in below, command
            here = below[words.pop(0)]
        unknown = {word.partition("=")[0] for word in words if word.startswith("--")} - set(
            here._option_string_actions
        )
        assert unknown == set(), command


def test_every_option_that_is_named_is_there():
    """Those of benchmarks stand in their files."""

    def of(one: argparse.ArgumentParser) -> set[str]:
        return set(one._option_string_actions).union(*map(of, subcommands(one).values()))

    known = of(parser()) | FOREIGN | set(flags()._option_string_actions)
    known = known.union(*(of(parser_of(command)) for command in RAFT_COMMANDS))
    for page in PAGES:
        for one in code(page.read_text()):
            named = set(re.findall(r"(?<!\S)--[a-z][\w-]*", one))
            if benchmark := re.match(r"python (benchmarks/\w+\.py)", one):
                assert named <= set(re.findall(r"--[a-z][\w-]*", (DOCS.parent / benchmark[1]).read_text())), (
                    one
                )
            elif one.startswith(("--", "splitbrain ", "python -m splitbrain")):  # and not a program of others
                assert named <= known, (page.name, one)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("edit", "fails"),
    [
        (("", ""), None),
        (("host.storage", "{}"), r"n1 \(the leader\) is killed"),
        (('("n1", "n2", "n3")', '("n1",)'), "'partition' needs at least 2 nodes"),
    ],
)
def test_the_test_of_an_asyncio_program(tmp_path, edit, fails):
    """Passes as it is; fails where the value is only in memory; a mistake is one sentence, without our frames."""
    block = re.search(r"```python\n(.*?)```", (DOCS / "simulator.md").read_text(), re.DOTALL)[1]
    file = tmp_path / "values_of_the_manual.py"
    file.write_text(block.replace("seeds=50", "seeds=2").replace(*edit))
    test = runpy.run_path(str(file))["test_a_value_survives"]
    if fails is None:
        test()
        return
    with pytest.raises(Exception, match=fails) as caught:
        test()
    assert len(caught.traceback) < 6
