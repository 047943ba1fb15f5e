"""`splitbrain warmup`: report whether the checkers are compiled.

Installation compiles them, and `doctor` reports the same. This command remains for scripts that call it.
"""

from __future__ import annotations

import argparse
import sys

from splitbrain.checkers.compiled import fast


def add_arguments(parser: argparse.ArgumentParser) -> None:
    del parser  # the command has no options


def main(args: argparse.Namespace) -> int:
    del args
    sys.stdout.write(f"{fast.slowness() or 'nothing to do: the checkers are already compiled'}\n")
    return 0
