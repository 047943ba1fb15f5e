"""`splitbrain warmup`: say whether the checkers are compiled. Installation compiles them."""

from __future__ import annotations

import argparse
import sys

from splitbrain.checkers.compiled import fast


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """No options."""
    del parser


def main(args: argparse.Namespace) -> int:
    """Print the state of the kernels."""
    del args
    sys.stdout.write(f"{fast.slowness() or 'nothing to do: the checkers are already compiled'}\n")
    return 0
