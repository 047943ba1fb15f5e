"""The flag `--assume NAME`, which every command with `--field` has. It is short for `--field assume=NAME`."""

from __future__ import annotations

import argparse

from splitbrain.checkers.history.assumptions import NAMED_ASSUMPTIONS


def add_assume_flag(parser: argparse._ActionsContainer, dest: str) -> None:
    """Add the flag; `dest` is that of `--field`, whose parser also validates the name."""
    names = "; ".join(f"{assumption.name}: {assumption.meaning}" for assumption in NAMED_ASSUMPTIONS.values())
    parser.add_argument(
        "--assume",
        dest=dest,
        action="append",
        type="assume={}".format,
        metavar="NAME",
        help=f"declare an assumption that a check would not make by itself; repeatable. {names}",
    )
