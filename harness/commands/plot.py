"""`splitbrain plot RUN_DIR`: plot a stored run as an SVG file."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from splitbrain.checkers.interpret.files import read_history
from splitbrain.harness.report import plot
from splitbrain.harness.run.checks.spans import spans_of
from splitbrain.harness.store import files
from splitbrain.harness.store.results import read_results


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("run_dir", type=Path, metavar="RUN_DIR", help="directory of a stored run")
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help=f"the SVG file to write (default {files.PLOT} in the run's directory)",
    )


def main(args: argparse.Namespace) -> int:
    """Write the plot, and print its path."""
    file: Path = args.output or args.run_dir / files.PLOT
    results = read_results(args.run_dir)
    plot.save(spans_of(read_history(args.run_dir / files.HISTORY).lines), results, file)
    sys.stdout.write(f"{file}\n")
    return 0
