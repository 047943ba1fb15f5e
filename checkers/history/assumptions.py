"""Guesses about how to interpret a history, as values.

A history does not always say what its results and errors mean, or which model applies. The code that must choose
records its guess as an `Assumption`, with the other plausible meanings as `Alternative`s. For a `Doubt`,
`checkers.judge.doubts` checks the history under those, to see whether the verdict depends on the guess.

Anything that the file or the user says explicitly is not an assumption. An alternative is proposed only if the history
has data that it would use, so a clean history is checked only once.

A *mapping* is one value of the option ``--field``, which says what a field of the file means, such as ``key=k``.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

#: Values of `Assumption.overturns`: which verdicts a wrong guess could overturn.
VALID, INVALID, EITHER = ("valid",), ("invalid",), ("valid", "invalid")
#: The `Assumption.chosen` of input that the check ignores.
UNUSED = "is not used"
_LISTED_SUBJECTS_MAX = 6  # the most subjects that a note lists


class NamedAssumption(msgspec.Struct, frozen=True):
    """An assumption that the user can declare with ``--assume NAME``, which is short for ``--field assume=NAME``."""

    name: str
    meaning: str


#: By the word that stands for each in `History.ignored`. ``--field ignore=WORD`` declares it too.
NAMED_ASSUMPTIONS = {
    "results": NamedAssumption("irrelevant-results", "results that the model does not use are irrelevant"),
    "arguments": NamedAssumption(
        "irrelevant-arguments", "arguments that the model does not use are irrelevant"
    ),
    "revisions": NamedAssumption(
        "irrelevant-revisions", "revisions that the model does not use are irrelevant"
    ),
    "lines": NamedAssumption(
        "irrelevant-lines",
        "lines that cannot be parsed, and rows or lists that hold no operations, are irrelevant",
    ),
    "reasons": NamedAssumption(
        "harmless-errors", "errors without a declared meaning say nothing about the data"
    ),
    "bare_mismatches": NamedAssumption(
        "failures-are-mismatches", "a cas that fails without an error has found another value"
    ),
    "nulls": NamedAssumption(
        "harmless-nulls", "a null result that the model does not check hides no lost value"
    ),
    "sentinels": NamedAssumption(
        "no-sentinels", "a result such as -1 is a value, and does not stand for none"
    ),
    "zeros": NamedAssumption("zero-is-absent", "0 and the empty string equal a missing value"),
    "absent_nans": NamedAssumption("nan-is-absent", "NaN stands for a missing value"),
    "stored_nans": NamedAssumption("nan-is-a-value", "NaN is a value like any other"),
    "equal_numbers": NamedAssumption(
        "equal-numbers", "cells that are the same number are equal, as 1.1 and 1.10"
    ),
    "distinct_texts": NamedAssumption("distinct-texts", "cells with different texts differ, as 1.1 and 1.10"),
    "pairs": NamedAssumption(
        "pairs-are-values", "a value such as [k 3] is one value, and not a key with its value"
    ),
    "shorthands": NamedAssumption(
        "intended-shorthands", "your model expects operations with shorthands applied"
    ),
    "atomic_scans": NamedAssumption("atomic-scans", "a scan must read all its keys at one moment"),
    "non_atomic_scans": NamedAssumption("non-atomic-scans", "a scan may read each key at another moment"),
    "descending_bounds": NamedAssumption(
        "descending-bounds", "a reverse scan runs down from its start to its end"
    ),
    "unlogged_commits": NamedAssumption(
        "unlogged-commits", "a transaction without a logged end may have committed"
    ),
    "unlogged_rollbacks": NamedAssumption(
        "unlogged-rollbacks", "a transaction without a logged end has not committed"
    ),
    "previous_values": NamedAssumption(
        "previous-values", "a write must return the previous value of its key"
    ),
    "exact_counts": NamedAssumption(
        "exact-counts", "an update or delete that changed no row found none, and such an insert found one"
    ),
    "hidden_conditions": NamedAssumption(
        "hidden-conditions",
        "a statement may change no row for a reason that the log omits, and an update creates none",
    ),
    "unique_inserts": NamedAssumption("unique-inserts", "an insert must fail if its row exists"),
    "replacing_inserts": NamedAssumption("replacing-inserts", "an insert may replace a row"),
}


#: The remedy for a layout that ``--field`` cannot describe.
CONVERT_ADVICE = "--convert FILE.py:FUNCTION reads any other layout; see docs/convert.md"


class Alternative(msgspec.Struct, frozen=True):
    """Another way to read or check a history, as the options that select it.

    Attributes:
        fields: further values of ``--field``.
        order: the value of ``--order``, if it differs.
        target: a model or its name, or a `CheckerCall`, if it differs.
        meaning: when it is the right one, as a clause that starts with "if".
        rewrite: a function that changes the history first, in a way that no option can.
    """

    fields: tuple[str, ...] = ()
    order: str = ""
    target: Any = None
    meaning: str = ""
    rewrite: Callable[[Any], Any] | None = None

    @property
    def option(self) -> str:
        """The command-line options that select this alternative, quoted for a shell."""
        # A part that this alternative does not set is empty or None, and is filtered out.
        order = self.order and f"--order {self.order}"
        return " ".join(
            filter(None, (field_options(self.fields), order, self.target and option_of(self.target)))
        )

    def combined(self, other: Alternative) -> Alternative:
        """Return the alternative that applies both. A rewrite goes with its target."""
        return Alternative(
            (*self.fields, *other.fields),
            other.order or self.order,
            other.target or self.target,
            other.meaning,
            other.rewrite if other.target else other.rewrite or self.rewrite,
        )


class Assumption(msgspec.Struct, frozen=True):
    """A guess about one part of the input.

    Attributes:
        subject: that part, such as ``the file client-1/watch.json``.
        overturns: the verdicts that cannot be trusted if the guess is wrong. For example, it is `INVALID` if the guess
            is the strictest reading, because a history that passes under that reading passes under the others too.
        alternatives: the other plausible readings. If there are none to test, a verdict in `overturns` is withheld.
        remedy: how the user can confirm the guess.
        chosen: the guess, as the rest of a sentence that starts with the subject.
        is_advice: if true, an alternative that contradicts the verdict only adds a note. This is for alternatives that
            check a different guarantee.
        field: if the guess is that a field of the file does not matter, its name.
    """

    subject: str
    overturns: tuple[str, ...] = ()
    alternatives: tuple[Alternative, ...] = ()
    remedy: str = ""
    chosen: str = UNUSED
    is_advice: bool = False
    field: str = ""

    @property
    def mappings(self) -> tuple[str, ...]:
        """The values of ``--field`` among the alternatives."""
        return tuple(field for item in self.alternatives for field in item.fields)


class Doubt(Assumption, frozen=True):
    """An assumption under which a verdict stands only if one alternative gives the same verdict.

    Attributes:
        topic: identifies it in another check of the same events, where its subject may cite another example.
    """

    topic: str = ""


def on_annotation(name: str) -> Assumption:
    """Return the assumption that a field such as a latency does not matter, which cannot change a verdict."""
    return Assumption(f'the field "{name}"', field=name)


def option_of(target: Any) -> str:
    """Spell a model, its name or a `CheckerCall` as an option of the command line.

    >>> from splitbrain.checkers.history import CheckerCall
    >>> option_of("kv"), option_of(CheckerCall("set-full", {"linearizable": False}))
    ('--model kv', '--checker set-full:linearizable=false')
    """
    if isinstance(target, str):
        return f"--model {target}"
    if hasattr(target, "step"):
        return f"--model {target.name}"
    options = ",".join(
        f"{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, value in target.options.items()
    )
    return f"--checker {target.name}{':' if options else ''}{options}"


def assume_field(word: str) -> str:
    """Return the value of ``--field`` that declares one of `NAMED_ASSUMPTIONS`."""
    return f"assume={NAMED_ASSUMPTIONS[word].name}"


def assume_option(word: str) -> str:
    """Return the option that declares one of `NAMED_ASSUMPTIONS`.

    >>> assume_option("sentinels")
    '--assume no-sentinels'
    """
    return field_options([assume_field(word)])


def field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options for a shell.

    >>> field_options(["key=k", "outcome=rc:*=info"])
    "--field key=k --field 'outcome=rc:*=info'"
    """
    return " ".join(
        f"--assume {mapping.removeprefix('assume=')}"
        if mapping.startswith("assume=")
        else f"--field {shlex.quote(mapping)}"
        for mapping in mappings
    )


def explained_field_options(mappings: Sequence[str]) -> str:
    """Format mappings as options, and explain the first translation of a value by example.

    >>> explained_field_options(["type=kind:done=ok"])
    '--field type=kind:done=ok (this reads "done" in the field "kind" as "ok")'
    """
    options = field_options(mappings)
    for mapping in mappings:
        # A mapping of the form NAME=FIELD:RECORDED_VALUE=MEANING translates a value.
        if parts := re.match(r"\w+=([^:]+):([^=,]+)=([^,]+)", mapping):
            return f'{options} (this reads "{parts[2]}" in the field "{parts[1]}" as "{parts[3]}")'
    return options


def remedy_for_unread(name: str) -> str:
    """Return the advice on a field that no reader used. Ignoring it comes last, since that can hide a violation."""
    return (
        "have it checked with --convert FILE.py:FUNCTION, or give "
        f"{field_options([f'ignore={name}'])} if it has no bearing on what the operation did or saw"
    )


def notes_on(assumptions: Iterable[Assumption]) -> tuple[str, ...]:
    """Return a note that lists the input that the check ignored, or no note if it ignored nothing."""
    subjects = [item.subject for item in assumptions if item.chosen == UNUSED]
    more = (
        f", and {len(subjects) - _LISTED_SUBJECTS_MAX} more" if len(subjects) > _LISTED_SUBJECTS_MAX else ""
    )
    return (f"the check ignored {', '.join(subjects[:_LISTED_SUBJECTS_MAX])}{more}",) if subjects else ()
