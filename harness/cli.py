"""The command line: `splitbrain COMMAND ...`.

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments, config or input file, 255 internal or set-up error.
Whatever the user can get wrong ends in one sentence on standard error, never in a traceback.
"""

from __future__ import annotations

import argparse
import io
import os
import sys
import traceback
from collections.abc import Sequence
from typing import NoReturn

import splitbrain
from splitbrain.harness import out_of_memory
from splitbrain.harness.commands import COMMANDS, NOT_BEGUN, load
from splitbrain.harness.errors import EXIT_BAD_INPUT, EXIT_INTERNAL, EXIT_UNKNOWN, SplitbrainError
from splitbrain.harness.interrupts import terminated_as_interrupted
from splitbrain.harness.platforms import PORTABLE_COMMANDS, require_unix
from splitbrain.harness.terminal import EscapingStream, escaped_output, write_error

DESCRIPTION = """\
Find consistency bugs in distributed systems: drive clients against a cluster, break it on purpose, record every
operation, and decide whether a correct system could have produced the history. Every run is fixed by its seed.
"""
EXIT_CODES_HELP = (
    "exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments or input, 255 internal or set-up error"
)

#: Commands that make one run; once there is something of it, they say themselves where it is kept.
_OF_ONE_RUN = frozenset({"run", "replay"})


class _Parser(argparse.ArgumentParser):
    """argparse leaves with 2 on bad usage, which is our `unknown`."""

    def error(self, message: str) -> NoReturn:
        write_error(f"{self.prog}: {message}; see {self.prog} --help")
        sys.exit(EXIT_BAD_INPUT)


def parser(names: Sequence[str] = tuple(COMMANDS)) -> argparse.ArgumentParser:
    """The command line, with the options of these commands: those of others cost the time to import them."""
    top = _Parser(prog="splitbrain", description=DESCRIPTION, epilog=EXIT_CODES_HELP)
    top.add_argument("--version", action="version", version=f"splitbrain {splitbrain.__version__}")
    subs = top.add_subparsers(dest="command", metavar="COMMAND", required=True, parser_class=_Parser)
    only = names if len(names) == 1 and names[0] in COMMANDS else COMMANDS
    for name in only:
        summary = COMMANDS[name]
        sub = subs.add_parser(name, help=summary, description=summary, epilog=EXIT_CODES_HELP)
        if name in names:
            command = load(name)
            command.add_arguments(sub)
            sub.set_defaults(main=command.main)
    return top


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command; returns its exit code."""
    given = sys.argv[1:] if argv is None else list(argv)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a letter that the terminal does not have is escaped
            stream.reconfigure(errors="backslashreplace")
    try:
        with terminated_as_interrupted():
            if given and given[0] in COMMANDS and given[0] not in PORTABLE_COMMANDS:
                require_unix(f"the command `{given[0]}`")
            args = parser(given[:1]).parse_args(given)
            with escaped_output():
                code: int = args.main(args)
    except SplitbrainError as error:
        return _say(str(error), error.exit_code)
    except KeyboardInterrupt:
        return _say(NOT_BEGUN if _OF_ONE_RUN.intersection(given[:1]) else "interrupted", EXIT_UNKNOWN)
    except BrokenPipeError:
        # The reader of our output has gone (`splitbrain bugs | head`): nobody is left to tell.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_INTERNAL
    except Exception as error:  # noqa: BLE001 - our own bug: say so, with what is needed to mend it
        return _on_unexpected(error, as_json="--json" in given)
    return code


def _on_unexpected(error: Exception, *, as_json: bool) -> int:
    if out_of_memory.is_out_of_memory(error):
        traceback.clear_frames(error.__traceback__)  # frees what the command held
        if as_json:
            sys.stdout.write(out_of_memory.JSON_LINE)
        return _say(out_of_memory.MESSAGE, EXIT_UNKNOWN)
    if isinstance(error, splitbrain.HistoryError):  # here, since importing it takes longer than `--help`
        return _say(str(error), EXIT_BAD_INPUT)
    EscapingStream(sys.stderr).write(traceback.format_exc())
    return _say(f"internal error: {error!r}; this is a bug of splitbrain, please report it", EXIT_INTERNAL)


def _say(sentence: str, code: int) -> int:
    write_error(f"splitbrain: {sentence}")
    return code


if __name__ == "__main__":
    sys.exit(main())
