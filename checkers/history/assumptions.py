"""Guesses about how to interpret a history, as values.

The readers and the choice of a model record an `Assumption` for each guess. The judge (`checkers.judge`) then tests
whether an `Alternative` would change the verdict. Anything that the file or the user states is not an assumption. An
alternative is proposed only if the file has evidence for it, such as decreasing times, so a clean file is checked once.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

#: Values of `Assumption.overturns`.
VALID, INVALID, EITHER = ("valid",), ("invalid",), ("valid", "invalid")
#: The `Assumption.chosen` of input that the check ignores.
UNUSED = "is not used"
_NAMED = 6  # the most subjects that a note lists


class Alternative(msgspec.Struct, frozen=True):
    """Another way to read or check a history, as the options that select it.

    Attributes:
        fields: further values of ``--field``.
        order: the value of ``--order``, if it differs.
        target: the name of a model, or a `CheckerCall`, if it differs.
        meaning: when it is the right one, as a clause that starts with "if".
    """

    fields: tuple[str, ...] = ()
    order: str = ""
    target: Any = None
    meaning: str = ""

    @property
    def option(self) -> str:
        """The options, for a shell."""
        order = self.order and f"--order {self.order}"
        return " ".join(
            filter(None, (field_options(self.fields), order, self.target and option_of(self.target)))
        )

    def combined(self, other: Alternative) -> Alternative:
        """Return the alternative that applies both."""
        return Alternative(
            (*self.fields, *other.fields), other.order or self.order, other.target or self.target
        )


class Assumption(msgspec.Struct, frozen=True):
    """A guess about one part of the input.

    Attributes:
        subject: that part, such as ``the file client-1/watch.json``.
        overturns: the verdicts that a wrong guess could cause; `INVALID` if the guess is the strictest reading.
        alternatives: the other plausible readings. Without any, a verdict in `overturns` cannot be given.
        remedy: how the user confirms the guess.
        chosen: the guess, as the rest of a sentence that starts with the subject.
        needs_one: whether the verdict stands if one alternative confirms it, rather than if none contradicts it.
        is_advice: whether a contradiction only adds a note, because the alternative is another guarantee.
    """

    subject: str
    overturns: tuple[str, ...] = ()
    alternatives: tuple[Alternative, ...] = ()
    remedy: str = ""
    chosen: str = UNUSED
    needs_one: bool = False
    is_advice: bool = False

    @property
    def mappings(self) -> tuple[str, ...]:
        """The values of ``--field`` among the alternatives."""
        return tuple(field for item in self.alternatives for field in item.fields)


def by_fields(mappings: Iterable[str]) -> tuple[Alternative, ...]:
    """Return an alternative for each value of ``--field``."""
    return tuple(Alternative((mapping,)) for mapping in mappings)


def option_of(target: Any) -> str:
    """Spell a model's name or a `CheckerCall` as an option of the command line.

    >>> from splitbrain.checkers.history import CheckerCall
    >>> option_of("kv"), option_of(CheckerCall("set-full", {"linearizable": False}))
    ('--model kv', '--checker set-full:linearizable=false')
    """
    if isinstance(target, str):
        return f"--model {target}"
    options = ",".join(
        f"{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, value in target.options.items()
    )
    return f"--checker {target.name}{':' if options else ''}{options}"


def field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options for a shell.

    >>> field_options(["key=k", "outcome=rc:*=info"])
    "--field key=k --field 'outcome=rc:*=info'"
    """
    return " ".join(f"--field {shlex.quote(mapping)}" for mapping in mappings)


def explained_field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options, and explain the first translation of a value by example.

    >>> explained_field_options(["type=kind:done=ok"])
    '--field type=kind:done=ok (this reads "done" in the field "kind" as "ok")'
    """
    options = field_options(mappings)
    for mapping in mappings:
        if parts := re.match(r"\w+=([^:]+):([^=,]+)=([^,]+)", mapping):
            return f'{options} (this reads "{parts[2]}" in the field "{parts[1]}" as "{parts[3]}")'
    return options


def notes_on(assumptions: Iterable[Assumption]) -> tuple[str, ...]:
    """Name the unused input in at most one note."""
    subjects = [item.subject for item in assumptions if item.chosen == UNUSED]
    more = f", and {len(subjects) - _NAMED} more" if len(subjects) > _NAMED else ""
    return (f"the check ignored {', '.join(subjects[:_NAMED])}{more}",) if subjects else ()
