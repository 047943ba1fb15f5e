"""`splitbrain check --online`: checks a history line by line, in bounded memory."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from pathlib import Path

from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats.unpack import lines_of, stored
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.judge.stored_verdict import verdicts_of_run
from splitbrain.checkers.judge.stream import check_stream
from splitbrain.checkers.verdict import merge
from splitbrain.harness.commands.check.one import json_value
from splitbrain.harness.errors import EXIT_CODES, ConfigError


def check_online(args: argparse.Namespace, path: Path) -> int | None:
    """Check up to the first violation and return the exit code; None for a file that must be checked as a whole."""
    incompatible = {
        "--checker": args.checker is not None,
        "--join": args.join,
        "--convert": args.convert is not None,
        "--explain": args.explain,
        "--with-log": args.with_log,
        "--expect": args.expect is not None,
        "--drawing": args.drawing is not None,
        "--report": args.report is not None,
        "--algorithm": args.algorithm != "auto",
        "--show-order": args.show_order,
        "--order": args.order not in {"auto", "lines"},
        "--format": args.format not in {"auto", "jsonl"},
    }
    given = ", ".join(option for option, is_given in incompatible.items() if is_given)
    if given:
        raise ConfigError(
            f"--online cannot be combined with {given}; it accepts only --model, --initial, --field, --assume, "
            "--order lines, --strict and --json"
        )
    try:
        with (
            contextlib.nullcontext(sys.stdin.buffer) if str(path) == "-" else stored(path).open("rb") as file
        ):
            verdict = check_stream(
                lines_of(file, str(path)),
                str(path),
                args.model,
                json_value(args.initial),
                fields=args.field or (),
                is_finite=stored(path).is_file(),
                is_in_order=args.order == "lines",
                strict=args.strict,
            )
    except OSError as error:
        raise ConfigError(f"{path} cannot be read ({error.strerror}); give the path of a history") from None
    except HistoryError as error:
        # An ambiguous history can be checked as a whole instead, but only a regular file can be read again.
        if not isinstance(error, AmbiguousHistoryError) or str(path) == "-" or not stored(path).is_file():
            raise
        sys.stderr.write(
            "note: the verdict could depend on an assumption, so the file is checked as a whole\n"
        )
        return None
    except ValueError as error:
        raise ConfigError(str(error)) from None
    # If this is a stored run, the checks that did not pass in the run count too.
    verdict = merge([verdict, *verdicts_of_run(str(path), [verdict], is_requested=args.model is not None)])
    stream = sys.stderr if args.json else sys.stdout
    stream.writelines(f"{line}\n" for line in verdict.lines())
    if args.json:
        sys.stdout.write(json.dumps(verdict.to_json() | {"file": str(path)}) + "\n")
    return EXIT_CODES[verdict.valid]
