"""`splitbrain warmup`: compile the fast checkers ahead."""

from __future__ import annotations

import argparse
import sys

from splitbrain import checkers
from splitbrain._origin import install_command
from splitbrain.checkers.compiled import jit


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """No options."""
    del parser


def main(args: argparse.Namespace) -> int:
    """Compile part by part, and say so."""
    del args
    jit.announce = lambda sentence: print(sentence, flush=True)  # noqa: T201
    if not checkers.warm_up():
        sys.stdout.write(
            f"numpy and numba are not installed: {install_command('fast')}, then run this again\n"
        )
        return 0
    sys.stdout.write("the fast checkers are compiled\n")
    return 0
