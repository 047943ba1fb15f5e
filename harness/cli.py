"""The command line: `splitbrain COMMAND ...`.

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments, config or input file, 255 internal or set-up error.
A user's mistake produces a one-line message on standard error, never a traceback.
"""

from __future__ import annotations

import argparse
import atexit
import gc
import io
import re
import sys
import textwrap
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NoReturn, cast

import splitbrain
from splitbrain.harness.commands import COMMANDS, COMMON_OPTIONS, GROUPS, NOT_BEGUN, OTHERS, completion, load
from splitbrain.harness.commands.terminal import EscapingStream, discard_output, escaped_output, write_error
from splitbrain.harness.errors import EXIT_BAD_INPUT, EXIT_INTERNAL, EXIT_UNKNOWN, SplitbrainError
from splitbrain.harness.process import out_of_memory
from splitbrain.harness.process.command_cache import begin_command
from splitbrain.harness.process.interrupts import terminated_as_interrupted
from splitbrain.harness.process.platforms import PORTABLE_COMMANDS, require_unix

DESCRIPTION = """\
Find consistency bugs in distributed systems: run clients against a cluster,
inject faults, and check whether a correct system could have given its results.
"""
EXIT_CODES_HELP = (
    "Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments or input, 255 internal or setup error."
)
MANUAL_HELP = "`splitbrain docs NAME` prints the page docs/NAME.md of the manual."

HELP_WIDTH = 79
_ALLOCATIONS_PER_COLLECTION = 500_000
LATEST = Path("latest")  # in place of a run directory: the newest run of the default store

#: These commands report an interruption themselves once they have recorded something. So if Ctrl-C reaches `main`,
#: their run had not begun, which the message `NOT_BEGUN` says.
_SINGLE_RUN_COMMANDS = frozenset({"run", "replay"})


class _HelpAction(argparse._HelpAction):  # noqa: SLF001 - tools recognize the help option by this class
    """`--help` prints the short help, and `--help all` the complete one."""

    def __call__(self, parser: Any, _namespace: object, value: object, _flag: str | None = None) -> None:
        sys.stdout.write(parser.format_help() if value == "all" else parser.format_short_help())
        parser.exit()


class _Parser(argparse.ArgumentParser):
    """A parser with a short help. It exits with `EXIT_BAD_INPUT` on bad usage; argparse's 2 would mean `unknown`."""

    _words: Sequence[str] = ()

    def __init__(self, **keywords: Any) -> None:
        super().__init__(add_help=False, **keywords)
        self._common_flags = COMMON_OPTIONS.get(self.prog.removeprefix("splitbrain "), "").split()
        action = self.add_argument("-h", "--help", action=_HelpAction, help="show this help")
        if self._common_flags:
            action.nargs, action.metavar, action.help = "?", "all", "show the common options, or all"

    def format_short_help(self) -> str:
        """Return the help with only the positional arguments and the command's `COMMON_OPTIONS`, if it has any."""
        if not self._common_flags:
            return self.format_help()
        positionals = self._get_positional_actions()
        common = [self._option_string_actions[flag] for flag in self._common_flags]
        required = [f"{action.option_strings[0]} {action.metavar}" for action in common if action.required]
        operands = [f"[{one.metavar} ...]" if one.nargs == "*" else str(one.metavar) for one in positionals]
        formatter = self._get_formatter()
        formatter.add_usage(" ".join([self.prog, *required, "[OPTION ...]", *operands]), [], [])
        formatter.add_text(self.description)
        for title, actions in (("positional arguments", positionals), ("common options", common)):
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        formatter.add_text(f"`{self.prog} --help all` lists all options.")
        formatter.add_text(self.epilog)
        return formatter.format_help()

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse as argparse does, and keep the words, which an error message may quote."""
        self._words = args or ()
        return super().parse_known_args(args, namespace)

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse as argparse does, but let the command reject unknown arguments, so that it names its own help."""
        parsed, unknown = self.parse_known_args(args, namespace)
        if unknown:
            self._command_of(parsed).reject(unknown)
        return parsed

    def reject(self, words: Sequence[str]) -> NoReturn:
        """Exit with a message about words that this command has not understood."""
        from splitbrain.harness.commands.mistakes import unrecognized  # noqa: PLC0415 - only for a mistake

        shown = [action for action in self._actions if action.help != argparse.SUPPRESS]
        flags = [flag for action in shown for flag in action.option_strings]
        self.error(unrecognized(words, flags, self._common_flags))

    def _command_of(self, parsed: argparse.Namespace) -> _Parser:
        """Return the parser of the innermost command that was given."""
        for action in self._actions:
            if isinstance(action.choices, dict) and (
                command := action.choices.get(getattr(parsed, action.dest, ""))
            ):
                command._words = self._words  # noqa: SLF001 - of the same class
                return cast("_Parser", command)._command_of(parsed)  # noqa: SLF001
        return self

    def error(self, message: str) -> NoReturn:
        from splitbrain.harness.definition.config.credentials.masking import register_arguments  # noqa: PLC0415 - only for a mistake

        register_arguments(self._words)  # so that `_without_secrets` hides any secrets among them
        unknown = re.match(r"argument COMMAND: invalid choice: '(.*?)'", message)
        if unknown and self.prog == "splitbrain":
            from difflib import get_close_matches  # noqa: PLC0415 - only for a mistake

            from splitbrain.harness.commands.mistakes import OTHER_COMMANDS  # noqa: PLC0415

            counterpart = OTHER_COMMANDS.get(unknown[1])
            close = [counterpart] if counterpart else get_close_matches(unknown[1], COMMANDS, n=1)
            message = f"unknown command {unknown[1]!r}" + (f" (did you mean {close[0]!r}?)" if close else "")
        see = " See" if message.endswith("?") else "; see"
        write_error(f"{self.prog}: {_without_secrets(message)}{see} {self.prog} --help")
        sys.exit(EXIT_BAD_INPUT)


def parser(names: Sequence[str] = tuple(COMMANDS)) -> argparse.ArgumentParser:
    """Build the parser with the options of these commands; each command costs the time to import it."""
    top = _Parser(
        prog="splitbrain",
        usage="%(prog)s COMMAND [OPTION ...]",
        description=DESCRIPTION
        + "".join(map(_group_help, GROUPS))
        + f"\nother commands: {', '.join(OTHERS)}\n",
        epilog=textwrap.fill(
            f"`splitbrain COMMAND --help` lists the options of a command. {EXIT_CODES_HELP}", HELP_WIDTH
        ),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    top.add_argument("--version", action="version", version=f"splitbrain {splitbrain.__version__}")
    top.add_argument(
        "--completion",
        choices=completion.SHELLS,
        metavar="SHELL",
        action=completion.PrintScript,
        help="print a completion script for bash, zsh or fish",
    )
    subparsers = top.add_subparsers(
        dest="command",
        metavar="COMMAND",
        required=True,
        parser_class=_Parser,
        prog="splitbrain",
        help=argparse.SUPPRESS,
    )
    # If one known command is requested, leave out the others, which saves time.
    listed = names if len(names) == 1 and names[0] in COMMANDS else COMMANDS
    epilog = textwrap.fill(f"{MANUAL_HELP} {EXIT_CODES_HELP}", HELP_WIDTH)
    for name in listed:
        summary = COMMANDS[name]
        subparser = subparsers.add_parser(name, description=summary, epilog=epilog)
        if name in names:
            command = load(name)
            command.add_arguments(subparser)
            subparser.set_defaults(main=command.main)
    return top


def _parser_of_command(names: Sequence[str], *, owns_process: bool) -> argparse.ArgumentParser:
    """Build the parser without the garbage collector: imports make many objects and little garbage.

    If the command owns the process (it was not called from Python), also freeze the imported objects, so that no later
    collection visits them.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return parser(names)
    finally:
        if owns_process:
            gc.freeze()
        if owns_process and "check" in names:
            _collect_garbage_rarely()
        if was_enabled:
            gc.enable()


def _collect_garbage_rarely() -> None:
    """Tune the garbage collector for a check, which creates many objects and few cycles.

    Freezing at exit skips a last collection that would visit all of networkx.
    """
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    atexit.register(gc.freeze)


def _group_help(group: str) -> str:
    return f"\n{group}:\n" + "".join(f"    {name:<11}{summary}\n" for name, summary in GROUPS[group].items())


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command and return its exit code. No error may escape, since Python would exit as for a violation."""
    try:
        return _run_command(argv)
    except MemoryError:  # while an error was being reported
        return EXIT_UNKNOWN
    except OSError:  # the same, with a closed or full standard error
        return EXIT_INTERNAL


def _run_command(argv: Sequence[str] | None) -> int:
    arguments = sys.argv[1:] if argv is None else list(argv)
    if arguments[:1] == ["help"]:  # `help run` is `run --help`
        arguments = [*arguments[1:], "--help"]
    begin_command()
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # escape characters that the terminal cannot encode
            stream.reconfigure(errors="backslashreplace")
    try:
        with terminated_as_interrupted():  # SIGTERM then acts like Ctrl-C
            args = _parse(arguments, owns_process=argv is None)
            if argv is None and args.command != "check":  # a caller from Python keeps its environment
                _hide_secrets(args)
            # Control characters cannot reach the terminal. A check ends with its verdict, even if its pipe is closed.
            with escaped_output(outlives_reader=arguments[:1] == ["check"]):
                code = _call_main(args)
    except SplitbrainError as error:
        return _report_error(str(error), error.exit_code)
    except KeyboardInterrupt:
        return _report_error(
            NOT_BEGUN if _SINGLE_RUN_COMMANDS.intersection(arguments[:1]) else "interrupted", EXIT_UNKNOWN
        )
    except BrokenPipeError:
        # The reader of our output has gone (`splitbrain bugs | head`): there is no way to report it.
        discard_output(sys.stdout)
        return EXIT_INTERNAL
    except Exception as error:  # noqa: BLE001 - our own bug: print the traceback
        return _on_unexpected(error, as_json="--json" in arguments)
    return code


def _parse(arguments: list[str], *, owns_process: bool) -> argparse.Namespace:
    if arguments and arguments[0] in COMMANDS and arguments[0] not in PORTABLE_COMMANDS:
        require_unix(f"the command `{arguments[0]}`")
    if (typed := completion.typed_words()) is not None:  # the shell is asking for tab completion
        # The words are the program, the command, and so on. Load the command only once its name is complete.
        completion.complete(parser(typed[1:2] if len(typed) > 2 else ()))
    args = _parser_of_command(arguments[:1], owns_process=owns_process).parse_args(arguments)
    args.arguments = arguments  # for a command that proposes a variant of itself
    if getattr(args, "run_dir", None) == LATEST and not LATEST.exists():
        args.run_dir = Path("store") / LATEST
    return args


def _hide_secrets(args: argparse.Namespace) -> None:
    from splitbrain.harness.definition.config.credentials import shell  # noqa: PLC0415 - not for `check`

    shell.hide_secrets(exceptions=getattr(args, "pass_env", None) or ())
    if not hasattr(args, "pass_env"):  # it starts no nodes, so the secrets need only be masked
        shell.give_all()


def _call_main(args: argparse.Namespace) -> int:
    """Convert what user code may raise beyond `Exception`, such as `SystemExit` or the panic of a Rust extension."""
    from splitbrain.harness.process import waits  # noqa: PLC0415 - not for `--help`

    try:
        with waits.reported_to(write_error):
            code: int = args.main(args)
    except (Exception, KeyboardInterrupt):
        raise
    except BaseException as error:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        raise SplitbrainError(
            f"{error!r} in line {frame.lineno} of {frame.filename} ended the command without a verdict; fix that code"
        ) from error
    return code


def _on_unexpected(error: Exception, *, as_json: bool) -> int:
    if out_of_memory.is_out_of_memory(error):
        traceback.clear_frames(error.__traceback__)  # frees what the command held
        if as_json:
            sys.stdout.write(out_of_memory.JSON_LINE)
        return _report_error(out_of_memory.MESSAGE, EXIT_UNKNOWN)
    # This is not an `except` clause of `main`, because importing `HistoryError` takes longer than all of `--help`.
    if isinstance(error, splitbrain.HistoryError):
        return _report_error(str(error), EXIT_BAD_INPUT)
    EscapingStream(sys.stderr).write(_without_secrets(traceback.format_exc()))
    return _report_error(
        f"internal error: {error!r}; this is a bug in splitbrain, please report it", EXIT_INTERNAL
    )


def _report_error(message: str, code: int) -> int:
    if page := re.search(r"\b(?:see|in) `?docs/([a-z-]+)\.md", message):  # the user may have no checkout
        first_line, newline, draft = message.partition("\n")  # the draft of a model or converter may follow
        message = f"{first_line} (`splitbrain docs {page[1]}` prints that page){newline}{draft}"
    write_error(f"splitbrain: {_without_secrets(message)}")
    return code


def _without_secrets(text: str) -> str:
    from splitbrain.harness.definition.config.credentials.masking import mask  # noqa: PLC0415 - only for an error

    return mask(text)


if __name__ == "__main__":
    sys.exit(main())
