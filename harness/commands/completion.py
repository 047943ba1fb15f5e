"""Shell completion, through the optional dependency argcomplete (the extra `completion`)."""

from __future__ import annotations

import argparse
import functools
import os
import sys
from collections.abc import Iterable, Iterator
from types import ModuleType

from splitbrain.harness.errors import SetupError

SHELLS = ("bash", "zsh", "fish")


class PrintScript(argparse.Action):
    """`--completion SHELL`: prints the script that registers the completion, and exits."""

    def __call__(
        self, parser: argparse.ArgumentParser, _: argparse.Namespace, shell: object, __: object = None
    ) -> None:
        """Print the script."""
        sys.stdout.write(_argcomplete().shellcode(["splitbrain"], shell=shell))
        parser.exit()


def typed_words() -> list[str] | None:
    """Return the words of the line to complete, with a placeholder for the cursor; None in a normal call."""
    return f"{os.environ.get('COMP_LINE', '')}_".split() if "_ARGCOMPLETE" in os.environ else None


def complete(parser: argparse.ArgumentParser) -> None:
    """Write the completions for the shell, and exit."""
    for action in _actions(parser):
        option = action.option_strings[-1] if action.option_strings else ""
        if option in ("--fault", "--bug", "--workload", "--system", "--cluster"):
            action.completer = functools.partial(_names, option)  # type: ignore[attr-defined]
    _argcomplete().autocomplete(parser, always_complete_options=False)


def _actions(parser: argparse.ArgumentParser) -> Iterator[argparse.Action]:
    for action in parser._actions:  # noqa: SLF001 - argparse has no public way to list them
        yield action
        for command in action.choices.values() if isinstance(action.choices, dict) else ():
            yield from _actions(command)


def _names(option: str, **_: object) -> Iterable[str]:
    """Return the values to offer for an option."""
    from splitbrain.harness import clusters  # noqa: PLC0415 - slow to import
    from splitbrain.harness.definition import drivers, workloads  # noqa: PLC0415
    from splitbrain.nemesis.plan.kinds import KINDS  # noqa: PLC0415

    if option == "--bug":
        return list(drivers.by_name(drivers.RAFT).bugs)
    known = {"--fault": KINDS, "--workload": workloads.WORKLOADS, "--system": drivers.names()}
    return list(known.get(option, clusters.CLUSTERS))


def _argcomplete() -> ModuleType:
    from splitbrain._origin import install_command  # noqa: PLC0415 - slow to import

    try:
        import argcomplete  # noqa: PLC0415 - an extra
    except ImportError:
        raise SetupError(
            f"shell completion needs the package argcomplete; {install_command('completion')}"
        ) from None
    return argcomplete
