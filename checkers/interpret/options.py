"""The user's options on fields: ``--field ROLE=FIELD[:WORD=MEANING,...]`` and ``--assume``.

A field is named as `checkers.interpret.names.field_of` spells it; a nested one by its path, such as ``output.value``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

import msgspec

from splitbrain.checkers.history import HistoryError, ModelTerms, Op
from splitbrain.checkers.history.assumptions import NAMED_ASSUMPTIONS
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC
from splitbrain.checkers.interpret.names import SCAN_ROLES, field_of, role_of, word
from splitbrain.checkers.interpret.times import UNITS_NS, unit_of

#: The roles that ``--field`` can give; see docs/history-rules.md.
ROLES = (
    *("process", "type", "f", "key", "value", "time", "index", "node", "revision", "final"),
    *("call", "return", "duration", "id", "old", "new", "argument", "result", "input"),
    *("outcome", "error", "found", "if_absent", "version", "txn", "rows", *SCAN_ROLES),
)
#: These take the text of an error in place of a field; see `checkers.interpret.meanings`.
ERROR_ROLES = ("absent", "mismatch")
#: The outcomes into which a mapping can translate a field's values.
MEANINGS = ("ok", "fail", "info", "mismatch", "absent")
#: The meaning of the name of an operation whose records are to be skipped, as in ``f=op:partition=ignore``.
SKIPPED = "ignore"

#: The words of the assumptions that a header may declare.
DECLARABLE = (
    "results",
    "arguments",
    "reasons",
    "bare_mismatches",
    "sentinels",
    "nulls",
    "revisions",
    "shorthands",
    ATOMIC,
    NON_ATOMIC,
    "descending_bounds",
    "unlogged_commits",
    "unlogged_rollbacks",
    "previous_values",
    "exact_counts",
    "hidden_conditions",
    "unique_inserts",
    "replacing_inserts",
    "absent_nans",
    "stored_nans",
)

_ANY_WORD = "*"
_ROLE_WITH_UNIT = re.compile("(call|return|duration|time)_([mun]?s)")


class Source(msgspec.Struct, frozen=True):
    """The field that has a role.

    Attributes:
        role: one of `ROLES`, or of those that only names give.
        path: the name of the field.
        words: the meaning of its values, by `word`; ``*`` stands for all others except null.
        unit: for a time, its unit in nanoseconds; 0 if that is not stated.
        name: the last name of its path, as the user spelled it.
    """

    role: str
    path: str
    words: Mapping[str, str]
    unit: int = 0
    name: str = ""

    def translate(self, value: Any) -> Any:
        """Return the meaning of a value, or the value itself if it was given none."""
        if not self.words:
            return value
        meaning = self.words.get(word(value), None if value is None else self.words.get(_ANY_WORD))
        # The meaning "null" stands for None.
        return value if meaning is None else None if meaning == "null" else meaning


class FieldMapping(msgspec.Struct, frozen=True, dict=True):
    """The user's ``--field`` options.

    Attributes:
        sources: the fields that were given a role.
        ignored: the names after ``ignore=``, and the words of the assumptions after ``assume=``.
        terms: if set, the file is read for a user-defined model with these terms.
        errors: pairs of a meaning, ``absent`` or ``mismatch``, and the error text that has it.
        sentinels: the results that stand for no value.
    """

    sources: tuple[Source, ...] = ()
    ignored: frozenset[str] = frozenset()
    terms: ModelTerms | None = None
    errors: tuple[tuple[str, str], ...] = ()
    sentinels: frozenset[str] = frozenset()

    def extended(self, texts: Iterable[str]) -> FieldMapping:
        """Return the mapping with these options added.

        Raises:
            HistoryError: an option is malformed.

        >>> FieldMapping().extended(["f=Input.Op:0=get"]).sources
        (Source(role='f', path='input.op', words={'0': 'get'}, unit=0, name='Op'),)
        """
        sources, ignored, errors = list(self.sources), set(self.ignored), list(self.errors)
        for text in texts:
            role, _, rest = text.partition("=")
            if role == "ignore" and rest:
                ignored.update(map(_normalize_path, rest.split(",")))
            elif role == "assume":
                ignored.update(map(_assumed_word, rest.split(",")))
            elif role in ERROR_ROLES and rest:
                errors.append((role, rest))
            else:
                new = _parse_source(text, role, rest)
                for place, old in enumerate(sources):
                    if (old.role, old.path) == (
                        new.role,
                        new.path,
                    ):  # the answers to several questions add up
                        sources[place] = msgspec.structs.replace(new, words={**old.words, **new.words})
                        break
                else:
                    sources.append(new)
        sentinels = self.sentinels | {text for role, text in errors if role == "absent"}
        return FieldMapping(tuple(sources), frozenset(ignored), self.terms, tuple(errors), sentinels)

    def with_header(self, texts: Sequence[str], source: str) -> FieldMapping:
        """Add the declarations of a header, except for meanings of errors or results that this mapping ignores.

        Raises:
            HistoryError: a declaration is not about results, errors or unknown fields.
        """
        assumptions = [NAMED_ASSUMPTIONS[word].name for word in DECLARABLE]
        for text in texts:
            role, _, rest = text.partition("=")
            if role == "assume":
                is_declarable = set(rest.split(",")).issubset(assumptions)
            elif role == "ignore":
                is_declarable = all(map(_may_header_ignore, rest.split(",")))
            else:
                is_declarable = role in ERROR_ROLES and bool(rest)
            if not is_declarable:
                raise HistoryError(
                    f"{source}: the header cannot declare {text[:60]!r}: its fields take absent=TEXT, mismatch=TEXT, "
                    f"ignore= with fields of your own, and assume= with {', '.join(assumptions)}; "
                    "give other roles with --field"
                )
        both = self.extended(texts)
        errors = self.errors if "reasons" in self.ignored else both.errors
        sentinels = self.sentinels if "sentinels" in self.ignored else both.sentinels
        ignored = both.ignored - ({ATOMIC} - self.ignored) if NON_ATOMIC in self.ignored else both.ignored
        return msgspec.structs.replace(both, ignored=ignored, errors=errors, sentinels=sentinels)

    def role_of(self, path: str) -> str | None:
        """Return the role that an option gives a field, or else its name."""
        return next((source.role for source in self.sources if source.path == path), role_of(path))

    @property
    def has_meanings(self) -> bool:
        """Whether it gives a meaning to some errors or results."""
        return bool(self.errors or self.sentinels)

    @cached_property
    def paths(self) -> frozenset[str]:
        """The fields that it gives a role."""
        return frozenset(source.path for source in self.sources)

    @cached_property
    def parents(self) -> frozenset[str]:
        """The fields that hold one that it names."""
        paths = (*self.paths, *self.ignored)
        return frozenset(path[:at] for path in paths for at, sign in enumerate(path) if sign == ".")


NO_MAPPING = FieldMapping()
#: Values of ``--field``, or the mapping that was made of them.
Fields = Sequence[str] | FieldMapping


def mapping_of(fields: Fields, terms: ModelTerms | None = None) -> FieldMapping:
    """Return the mapping, for the user-defined model with these terms if they are given."""
    if not isinstance(fields, FieldMapping):
        fields = NO_MAPPING.extended([fields] if isinstance(fields, str) else fields)
    return fields if terms is None else msgspec.structs.replace(fields, terms=terms)


def _may_header_ignore(name: str) -> bool:
    """Whether it is the word of an assumption that a header may declare, or a field that our format does not define."""
    path = _normalize_path(name)
    if path in NAMED_ASSUMPTIONS:
        return path in DECLARABLE
    return path.partition(".")[0] not in ("time", *Op.__struct_fields__)


def _assumed_word(name: str) -> str:
    """Return the word of the assumption that has this name, or raise `HistoryError`."""
    words = {assumption.name: word for word, assumption in NAMED_ASSUMPTIONS.items()}
    if name not in words:
        raise HistoryError(f"unknown assumption {name[:60]!r}; give one of {', '.join(words)}")
    return words[name]


def _normalize_path(text: str) -> str:
    return ".".join(map(field_of, text.split(".")))


def _parse_source(text: str, role: str, rest: str) -> Source:
    """Parse the option `text`, which was split at its first ``=`` into `role` and `rest`."""
    # `rest` is FIELD[:WORD=MEANING,...]; a leading colon belongs to an EDN keyword.
    path, _, listed = rest.removeprefix(":").partition(":")
    pairs = [pair.partition("=") for pair in listed.split(",") if listed]
    unit = unit_of(_normalize_path(path))
    if with_unit := _ROLE_WITH_UNIT.fullmatch(role):
        role, unit = with_unit[1], UNITS_NS[with_unit[2]]
    if role not in ROLES or not path or not all(meaning for _, _, meaning in pairs):
        raise HistoryError(
            f"--field {text!r} is not ROLE=FIELD or ROLE=FIELD:WORD=MEANING,...: the roles are "
            f"{', '.join((*ROLES, *ERROR_ROLES))}, assume and ignore"
        )
    words = {word(name): meaning for name, _, meaning in pairs}
    wrong = next((one for one in words.values() if one not in MEANINGS), None) if role == "outcome" else None
    if wrong is not None:
        raise HistoryError(f"--field {text!r}: {wrong} is not an outcome: use {', '.join(MEANINGS)}")
    return Source(role, _normalize_path(path), words, unit, path.rpartition(".")[2])
