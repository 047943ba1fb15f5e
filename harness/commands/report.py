"""`splitbrain report RUN_DIR`: the page of a stored run, made again."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from splitbrain.checkers.text import one_line
from splitbrain.harness import page
from splitbrain.harness import plan as plans
from splitbrain.harness.errors import EXIT_VALID, ConfigError
from splitbrain.harness.page import judged
from splitbrain.harness.page.source import results_of
from splitbrain.harness.record import store
from splitbrain.harness.run import trace


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    parser.add_argument("run_dir", type=Path, metavar="RUN_DIR", help="directory of a stored run")
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help=f"where to write it (default {store.PAGE} in the run's directory)",
    )


def main(args: argparse.Namespace) -> int:
    """Look at what went wrong again, make the page, and say where it is.

    Raises:
        ConfigError: the history is not the one that was judged; the page says so too.
    """
    run_dir: Path = args.run_dir
    results = results_of(run_dir)
    try:
        is_changed = judged.is_another(run_dir, results)
    except OSError as error:
        raise ConfigError(
            f"history {run_dir / store.HISTORY}: {error.strerror or error}; give the directory of a run"
        ) from None
    if results and not is_changed and not (plan := plans.read(run_dir / store.PLAN)).config.scenario:
        trace.save_again(run_dir, plan, results)
    sys.stdout.write(f"{one_line(str(page.save(run_dir, args.output)))}\n")
    if is_changed:
        raise ConfigError(judged.warning(run_dir))
    return EXIT_VALID
