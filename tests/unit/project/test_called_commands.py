"""The commands that tests call exist. A long test runs so rarely that it could call a removed one for months."""

import argparse
import re
from pathlib import Path

import pytest

from splitbrain.harness.cli import parser

TESTS = Path(__file__).parents[2]
#: A command, and the next argument if that is a word too: as items of a list, and in a command line.
ITEMS = r'\s*"([a-z][a-z-]*)"(?:,\s*"([a-z][a-z-]*)")?'
LINE = r'"splitbrain ([a-z][a-z-]*)(?: ([a-z][a-z-]*))? -'
#: What stands before those items: the fixture, the module, or the path of the installed program.
LAUNCHERS = (r"cli\(", r'"-m",\s*"splitbrain",', r'/splitbrain",', r'/ "splitbrain",')
#: The end of an assignment whose last value is that module or path.
ASSIGNED_LAUNCHER = re.compile(r'(?:/|/ "|"-m", ")splitbrain"[\])]?$')


def calls_in(source):
    """Return the first two words of each call of splitbrain that the source spells out."""
    launchers = list(LAUNCHERS)
    for line in source.splitlines():
        if 'splitbrain"' in line and " = " in line and ASSIGNED_LAUNCHER.search(line):
            variable = line.partition(" = ")[0].split()[-1]
            launchers.append(rf"[(\[]\*?{re.escape(variable)},")
    patterns = [LINE, *(launcher + ITEMS for launcher in launchers)]
    return {words for pattern in patterns for words in re.findall(pattern, source)}


def subcommands(command):
    groups = (action for action in command._actions if isinstance(action, argparse._SubParsersAction))
    return {name: subcommand for group in groups for name, subcommand in group.choices.items()}


def unknown_commands(calls, commands):
    unknown = set()
    for first, second in calls:
        if first not in commands:
            unknown.add(first)
        elif second and (known := subcommands(commands[first])) and second not in known:
            unknown.add(f"{first} {second}")
    return unknown


@pytest.fixture(scope="module")
def commands():
    main = parser()
    return subcommands(main) | {"help": main}  # `help COMMAND` is rewritten before the parser sees it


@pytest.mark.parametrize(
    ("source", "unknown"),
    [
        ('cli("gone", "--seed", 1)', {"gone"}),
        ('cli(\n    "store", "gone")', {"store gone"}),
        ('[sys.executable, "-m", "splitbrain", "gone"]', {"gone"}),
        ('call(scripts / "splitbrain", "gone")', {"gone"}),
        ('python, ours = env / "bin/python", env / "bin/splitbrain"\ncall(ours, "gone")', {"gone"}),
        ('OURS = [sys.executable, "-m", "splitbrain"]\nrun([*OURS, "gone"])', {"gone"}),
        ('shell("splitbrain gone --seed 1")', {"gone"}),
        ('cli("store", "verify"), cli("replay", "latest"), call(git, "clone")', set()),
    ],
)
def test_each_way_to_call_a_command_is_seen(commands, source, unknown):
    assert unknown_commands(calls_in(source), commands) == unknown


def test_no_test_calls_a_command_that_does_not_exist(commands):
    unknown = {}
    for file in TESTS.rglob("*.py"):
        name = file.relative_to(TESTS)
        if name.parts[0] == "released" or file == Path(__file__):
            continue
        if found := unknown_commands(calls_in(file.read_text(encoding="utf-8")), commands):
            unknown[str(name)] = found
    assert unknown == {}
