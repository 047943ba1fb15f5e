"""Model-check the Raft core: try every order of events in a small cluster, and print a shortest path to a violation."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from dataclasses import fields, replace
from typing import NoReturn

from splitbrain.raft.bugs.catalogue import BUGS
from splitbrain.raft.explore.bounds import BUG_BOUNDS, DEFAULT, Bounds
from splitbrain.raft.explore.search import Report, explore

#: The fields of `Bounds` that are flags.
_FLAG_FIELDS = (
    "nodes",
    "term_max",
    "writes",
    "crashes",
    "reads",
    "heartbeats",
    "passes",
    "kept_per_link",
    "states_max",
)


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(254, f"{self.prog}: {message}\n")


def main(argv: Sequence[str]) -> int:
    """Run the search. Return 0 if it is complete and clean, 1 for a violation, 2 if incomplete, 254 for bad usage."""
    args = _parser().parse_args(argv)
    if args.bug is not None and args.bug not in BUG_BOUNDS:
        reason = "it is none of the core's" if args.bug in BUGS else "there is none"
        sys.stderr.write(f"raft.explore: bug {args.bug!r}: {reason}; these are: {', '.join(BUG_BOUNDS)}\n")
        return 254
    bounds = BUG_BOUNDS[args.bug] if args.bug else DEFAULT
    overrides = {name: getattr(args, name) for name in _FLAG_FIELDS if getattr(args, name) is not None}
    bounds = replace(bounds, **overrides, seconds_max=args.seconds_max)
    sys.stdout.write(f"{_format_bounds(bounds)}\n")
    report = explore(bounds, bug=args.bug, progress=_print_progress if sys.stderr.isatty() else None)
    _print_report(report)
    if report.violation is not None:
        return 1
    return 0 if report.complete else 2


def _parser() -> argparse.ArgumentParser:
    parser = _Parser(prog="python -m splitbrain.raft.explore", description=__doc__)
    parser.add_argument(
        "bug",
        nargs="?",
        help="explore with this seeded bug; the bounds then default to small ones that expose it",
    )
    for name in _FLAG_FIELDS:
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=_parse_count, help=f"default {getattr(DEFAULT, name)}"
        )
    parser.add_argument("--seconds-max", type=float, default=DEFAULT.seconds_max)
    return parser


def _parse_count(text: str) -> int:
    number = int(text)
    if number < 0:
        raise argparse.ArgumentTypeError(f"{text} is negative")
    return number


def _format_bounds(bounds: Bounds) -> str:
    """Format the bounds as one line."""
    shown = [
        f"{field.name} {getattr(bounds, field.name)}"
        for field in fields(bounds)
        if field.name in _FLAG_FIELDS
    ]
    shown += [f"{name} {getattr(bounds, name)}" for name in ("changes", "logs") if getattr(bounds, name)]
    return ", ".join(shown)


def _print_progress(depth: int, states: int, seconds: float) -> None:
    sys.stderr.write(f"\rdepth {depth}, {states:,} states, {states / max(seconds, 1e-9):,.0f} a second   ")


def _print_report(report: Report) -> None:
    write = sys.stdout.write
    write(
        f"{report.states:,} states, {report.steps:,} steps, depth {report.depth}, {report.seconds:.1f} s, "
        f"{report.states / max(report.seconds, 1e-9):,.0f} states a second; "
    )
    write("the search is complete\n" if report.complete else "the search is incomplete\n")
    # The coverage: how many states showed each notable situation, such as "a second leader".
    for situation, count in sorted(report.sights.items()):
        write(f"  {count:,} with {situation}\n")
    if report.violation is not None:
        message, steps = report.violation
        write(f"{message}, after {len(steps)} steps:\n" + "".join(f"  {step}\n" for step in steps))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
