"""The commands and flags of the programs, each described as `NUMBER_OF_VALUES [required] [CHOICE ...]`."""

from __future__ import annotations

import argparse
import importlib

PARSERS = {
    "splitbrain": ("harness.cli", "parser"),
    "raft": ("raft.settings", "_parser"),
    "raft.explore": ("raft.explore.__main__", "_parser"),
}
#: For a value of `nargs`, those that accept at least as much.
WIDER = {"0": "?*", "1": "?*+", "?": "*", "+": "*"}


def snapshot(prefix):
    described = {}
    for program, (module, function) in PARSERS.items():
        described.update(describe(program, getattr(importlib.import_module(prefix + module), function)()))
    return described


def describe(command, parser):
    yield command, "command"
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                yield from describe(f"{command} {name}", subparser)
        elif not isinstance(action, argparse._HelpAction):
            words = [1 if action.nargs is None else action.nargs]
            words += ["required"] if action.required and action.nargs != "*" else []
            words += sorted(action.choices or ())
            for name in action.option_strings or [f"#{parser._get_positional_actions().index(action) + 1}"]:
                yield f"{command} {name}", " ".join(map(str, words))


def breaks(old, new):
    """Yield the name and the problem of each flag that breaks a released command line."""
    for name, description in old.items():
        if name not in new:
            yield name, "is gone"
            continue
        (had, *was), (has, *now) = description.split(), new[name].split()
        if has != had and has not in WIDER.get(had, ""):
            yield name, "takes another number of values"
        if choices := set(now) - {"required"}:
            yield from ((name, f"lost {one}") for one in was if one not in {*choices, "required"})
    for name, description in new.items():
        if (
            "required" in description
            and "required" not in old.get(name, "")
            and name.rpartition(" ")[0] in old
        ):
            yield name, "is required"
