"""The explicit field mapping, ``--field ROLE=FIELD[:WORD=MEANING,...]``, for files with non-standard field names.

Rules of this module
    1. A field is named as `checkers.interpret.records.field_of` spells it; a nested one by its path, ``output.value``.
    2. Fields whose roles make a record an operation (`LAYOUT_ROLES`) are renamed before the record is read. The others
       are applied to the events afterwards, by `checkers.interpret.fields.extras`.
    3. A mapped or ignored field has no other meaning, whatever its name.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history import HistoryError, ModelTerms
from splitbrain.checkers.history.assumptions import NAMED_ASSUMPTIONS
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC
from splitbrain.checkers.interpret.records import FIELDS, Record, field_of

#: Roles that are applied by renaming the field before its record is read (rule 2).
LAYOUT_ROLES = (
    "process",
    "type",
    "f",
    "value",
    "new",
    "call",
    "return",
    "duration",
    "id",
    "time",
    "index",
    "node",
    "revision",
    "txn",
)
#: The roles of the bounds of a scan; see `checkers.interpret.fields.scan_bounds`.
SCAN_ROLES = ("scan_prefix", "scan_start", "scan_after", "scan_end", "scan_last", "scan_limit")
#: Roles that are applied to the events afterwards.
EXTRA_ROLES = (
    "key",
    "argument",
    "old",
    "result",
    "outcome",
    "error",
    "found",
    "version",
    "final",
    *SCAN_ROLES,
)
#: These take the text of an error in place of a field; see `checkers.interpret.fields.errors`.
ERROR_ROLES = ("absent", "mismatch")
#: The outcomes into which a mapping can translate a field's values.
MEANINGS = ("ok", "fail", "info", "mismatch", "absent")
#: Prefix of the name under which a field of `EXTRA_ROLES` passes through a reader.
RESERVED = "@@"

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
)

_ANY_WORD = "*"
_ROLE_WITH_UNIT = re.compile("(?:call|return|duration)_[mun]?s")
#: A deeper or larger map is a value, not a group of fields.
_GROUP_DEPTH_MAX, _GROUP_FIELDS_MAX = 2, 16


def word(value: Any) -> str:
    """Spell a value as a mapping names it.

    >>> word(None), word(False), word(":Timed-Out"), word(200)
    ('null', 'false', 'timed_out', '200')
    """
    return "null" if value is None else field_of(str(value))


class Source(msgspec.Struct, frozen=True):
    """The field that has a role.

    Attributes:
        role: one of `LAYOUT_ROLES` or `EXTRA_ROLES`.
        path: the name of the field.
        words: the meaning of its values, by `word`; ``*`` stands for all others except null.
    """

    role: str
    path: str
    words: Mapping[str, str]

    def translate(self, value: Any) -> Any:
        """Return the meaning of a value, or the value itself if it was given none."""
        if not self.words:
            return value
        meaning = self.words.get(word(value), None if value is None else self.words.get(_ANY_WORD))
        # The meaning "null" stands for None.
        return value if meaning is None else None if meaning == "null" else meaning


class FieldMapping(msgspec.Struct, frozen=True):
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
        (Source(role='f', path='input.op', words={'0': 'get'}),)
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
                sources.append(_parse_source(text, role, rest))
        sentinels = self.sentinels | {text for role, text in errors if role == "absent"}
        return FieldMapping(tuple(sources), frozenset(ignored), self.terms, tuple(errors), sentinels)

    def with_header(self, texts: Sequence[str], source: str) -> FieldMapping:
        """Add the declarations of a header, except for meanings of errors or results that this mapping ignores.

        Raises:
            HistoryError: a declaration is not about results or errors.
        """
        declarable = {"assume": [NAMED_ASSUMPTIONS[word].name for word in DECLARABLE], "ignore": DECLARABLE}
        for text in texts:
            role, _, rest = text.partition("=")
            is_declarable = set(rest.split(",")).issubset(declarable.get(role, ()))
            if not is_declarable and not (role in ERROR_ROLES and rest):
                raise HistoryError(
                    f"{source}: the header cannot declare {text[:60]!r}: its fields take absent=TEXT, mismatch=TEXT, "
                    f"and assume= with {', '.join(declarable['assume'])}; give other roles with --field"
                )
        both = self.extended(texts)
        errors = self.errors if "reasons" in self.ignored else both.errors
        sentinels = self.sentinels if "sentinels" in self.ignored else both.sentinels
        ignored = both.ignored - ({ATOMIC} - self.ignored) if NON_ATOMIC in self.ignored else both.ignored
        return msgspec.structs.replace(both, ignored=ignored, errors=errors, sentinels=sentinels)

    @property
    def has_meanings(self) -> bool:
        """Whether it gives a meaning to some errors or results."""
        return bool(self.errors or self.sentinels)

    @property
    def needs_records(self) -> bool:
        """Whether it changes how records are read, so that a reader cannot take its fast path."""
        return bool(self.sources) or not self.ignored.isdisjoint((*FIELDS, "result"))

    def apply(self, records: Sequence[Record], source: str) -> Sequence[Record]:
        """Rename and remove fields by rules 2 and 3.

        Raises:
            HistoryError: no record has a field that is mapped.
        """
        if not self.sources and not self.ignored:
            return records
        seen: set[str] = set()
        mapped = [self._applied(record, seen) for record in records]
        # A field whose absence was given a meaning may be absent everywhere.
        missing = next(
            (one for one in self.sources if one.path not in seen and "null" not in one.words), None
        )
        if missing is not None:
            names = dict.fromkeys(name for record in records[:100] for name, _ in leaves(record))
            raise HistoryError(
                f"{source}: --field {missing.role} names the field {missing.path!r}, but no record has "
                f"that field; the fields in the file are {', '.join(list(names)[:20])}"
            )
        return mapped

    def renamed(self, record: Record) -> Record:
        """Apply the mapping to a single record. Unlike `apply`, also rename the key's field to ``key``."""
        applied = dict(self._applied(record, set()))
        for source in self.sources:
            if source.role == "key":
                applied["key"] = source.translate(applied.pop(RESERVED + source.path))
        return applied

    def _applied(self, record: Record, seen: set[str]) -> Record:
        """Return a mapped copy of the record, and add the paths of the fields that it had to `seen`."""
        mapped = dict(record)
        paths = dict.fromkeys((*(source.path for source in self.sources), *sorted(self.ignored)))
        values = {path: _pop(mapped, path, seen) for path in paths}
        for source in self.sources:
            value = values[source.path]
            if source.role in EXTRA_ROLES:
                mapped[RESERVED + source.path] = value
                # The field `value` also stays in place, as an exception to rule 3.
                if source.path == "value":
                    mapped["value"] = value
            # A time is set even if it is null, as for an operation that never returned.
            elif value is not None or source.role.startswith(("call", "return", "duration")):
                # Drop any field that already has the name of the role.
                _pop(mapped, source.role, set())
                mapped[_role_with_unit(source, mapped)] = source.translate(value)
        return mapped


def _role_with_unit(source: Source, record: Record) -> str:
    """Return the role of a field. ``return=end_us`` keeps its unit beside a field such as ``start_us``.

    Otherwise a mapped time has no unit, and so gets the scale of the other time.
    """
    unit = re.search("_[mun]?s$", source.path)
    if source.role not in ("call", "return") or unit is None:
        return source.role
    is_shared = any(field_of(name).endswith(unit[0]) for name in record)
    return source.role + unit[0] if is_shared else source.role


NO_MAPPING = FieldMapping()
#: Values of ``--field``, or the mapping that was made of them.
Fields = Sequence[str] | FieldMapping


def mapping_of(fields: Fields, terms: ModelTerms | None = None) -> FieldMapping:
    """Return the mapping, for the user-defined model with these terms if they are given."""
    if not isinstance(fields, FieldMapping):
        fields = NO_MAPPING.extended([fields] if isinstance(fields, str) else fields)
    return fields if terms is None else msgspec.structs.replace(fields, terms=terms)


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
    is_role = role in (*LAYOUT_ROLES, *EXTRA_ROLES) or _ROLE_WITH_UNIT.fullmatch(role)
    if not is_role or not path or not all(meaning for _, _, meaning in pairs):
        raise HistoryError(
            f"--field {text!r} is not ROLE=FIELD or ROLE=FIELD:WORD=MEANING,...: the roles are "
            f"{', '.join((*LAYOUT_ROLES, *EXTRA_ROLES, *ERROR_ROLES))}, assume and ignore"
        )
    words = {word(name): meaning for name, _, meaning in pairs}
    wrong = next((one for one in words.values() if one not in MEANINGS), None) if role == "outcome" else None
    if wrong is not None:
        raise HistoryError(f"--field {text!r}: {wrong} is not an outcome: use {', '.join(MEANINGS)}")
    return Source(role, _normalize_path(path), words)


def _pop(record: dict[Any, Any], path: str, seen: set[str], prefix: str = "") -> Any:
    """Remove a field, return its value, and add its path to `seen`. Nested maps are copied before they change."""
    for name in list(record):
        here = prefix + field_of(name)
        if here == path:
            seen.add(path)
            return record.pop(name)
        if path.startswith(here + ".") and isinstance(record[name], Mapping):
            record[name] = dict(record[name])
            return _pop(record[name], path, seen, here + ".")
    return None


def has_only(record: Record, names: Collection[str], paths: Collection[str]) -> bool:
    """Whether each field has one of the `names`, or else consists only of nested fields that are among the `paths`."""
    others = (dict(leaves({name: value})) for name, value in record.items() if name not in names)
    return all(nested and all(path in paths for path in nested) for nested in others)


def leaves(record: Record, prefix: str = "", depth: int = _GROUP_DEPTH_MAX) -> Iterator[tuple[str, Any]]:
    """Yield the path and value of each field, including those of nested maps.

    >>> list(leaves({"Out": {"Err": "x"}, ":f": 1}))
    [('out.err', 'x'), ('f', 1)]
    """
    for name, value in record.items():
        path = prefix + field_of(name)
        if (
            isinstance(value, dict)
            and len(value) <= _GROUP_FIELDS_MAX
            and depth
            and not path.startswith(RESERVED)
        ):
            yield from leaves(value, path + ".", depth - 1)
        else:
            yield path, value
