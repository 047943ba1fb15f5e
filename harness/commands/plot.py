"""`splitbrain plot RUN_DIR`: draw a stored run."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.record import store
from splitbrain.harness.report import plot


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    parser.add_argument("run_dir", type=Path, metavar="RUN_DIR", help="directory of a stored run")
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help=f"the SVG file to write (default {store.PLOT} in the run's directory)",
    )


def main(args: argparse.Namespace) -> int:
    """Draw it, and say where."""
    file: Path = args.output or args.run_dir / store.PLOT
    plot.save(args.run_dir, _results(args.run_dir / store.RESULTS), file)
    sys.stdout.write(f"{file}\n")
    return 0


def _results(file: Path) -> dict[str, Any]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Any])
    except OSError as error:
        raise ConfigError(
            f"run {file.parent}: {file.name}: {error.strerror}; give the directory of a run"
        ) from None
    except msgspec.MsgspecError as error:
        raise ConfigError(f"{file}: {error}; it is not the result of a run") from None
