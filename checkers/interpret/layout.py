"""The layout of a file: the role of each of its fields.

A field gets its role from an option, or else from its name (`checkers.interpret.names`). Its values never choose a
role. If a name has two meanings, the other names decide:

    fields                          the field
    thread, without a process       is the process; beside one, it is an annotation
    type, without an f              names the operation of a whole record; beside one, it is the outcome
    start, beside call              bounds a scan
    returned, beside end            has no role, so the reader asks
    timestamp, beside a duration    may be the call or the return, so the reader asks

A *row* holds the values of one record by their roles. A *whole* record is an operation with both of its times.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.values import freeze, same, show
from splitbrain.checkers.interpret.names import (
    ANNOTATION,
    CLIENT_ROLES,
    REQUESTS,
    RESPONSES,
    SCAN_ROLES,
    SERIALS,
    field_of,
    role_of,
    role_of_simple,
    spelling,
    words_of,
)
from splitbrain.checkers.interpret.options import FieldMapping, Source
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.records import Record
from splitbrain.checkers.interpret.times import precedence, unit_of

#: The values of one record by their paths, and by their roles.
Cells = dict[str, Any]
Row = dict[str, Any]

FIELDS_MAX = 256
TIME_ROLES = ("call", "return", "duration", "time")
#: A map with a member of one of these roles is a request, or a response, and no data.
_REQUEST_ROLES = frozenset({"f", "key", "value"})
_RESPONSE_ROLES = frozenset({"value", "result", "outcome", "error", "found"})


def cells_of(record: Record, mapping: FieldMapping, source: str, whole_groups: Collection[str] = ()) -> Cells:
    """Return the fields of a record by their paths. The maps in `whole_groups` are values.

    >>> cells_of({"Input": {"Op": 1}, "value": {"a": 2}, "meta": {"host": "h"}}, FieldMapping(), "")
    {'input.op': 1, 'value': {'a': 2}, 'meta.host': 'h'}
    """
    return by_path(_cells(record, "", mapping, whole_groups), mapping, source)


def by_path(fields: Iterable[tuple[str, Any]], mapping: FieldMapping, source: str) -> Cells:
    """Collect the fields of a record, which may spell one path in two ways, such as ``value`` and ``Value``.

    Raises:
        HistoryError: both have a value, and the field has a role.
    """
    cells: Cells = {}
    for path, cell in fields:
        if cells.get(path) is None:
            cells[path] = cell
        elif cell is not None and not same(cells[path], cell):
            has_role = role_of(path) not in (None, ANNOTATION) and path not in mapping.ignored
            if has_role or path in mapping.paths:
                first, second = (show(freeze(value), 40) for value in (cells[path], cell))
                raise HistoryError(
                    f"{source}: a record spells the field {path} in two ways, and has {first} in one and {second} in "
                    "the other: remove or rename one of them"
                )
    return cells


def _cells(
    record: Record, prefix: str, mapping: FieldMapping, whole_groups: Collection[str]
) -> Iterator[tuple[str, Any]]:
    for name, value in record.items():
        path = prefix + field_of(name)
        if path in mapping.ignored and path not in mapping.paths:
            continue
        if not isinstance(value, dict) or not value:
            yield path, value
        elif path in mapping.paths or path in whole_groups:
            yield path, value
            # A model that gets its whole input still needs the name of the operation, and its key.
            for inner, member in _cells(value, f"{path}.", mapping, ()):
                if inner in mapping.paths or (path in REQUESTS and role_of(inner) in ("f", "key")):
                    yield inner, member
        elif path in mapping.parents or _holds_fields(path, value):
            yield from _cells(value, f"{path}.", mapping, ())
        else:
            yield path, value


def _holds_fields(path: str, members: Mapping[Any, Any]) -> bool:
    if path in ("input", "output"):
        return True
    if path in REQUESTS or path in RESPONSES:
        roles = _REQUEST_ROLES if path in REQUESTS else _RESPONSE_ROLES
        return any(role_of(name) in roles for name in map(field_of, members) if name not in ("k", "v"))
    return role_of(path) is None and all(role_of(field_of(name)) == ANNOTATION for name in members)


def expect_few_fields(paths: Collection[str], source: str) -> None:
    """Raise a `HistoryError` if there are more than `FIELDS_MAX`."""
    if len(paths) > FIELDS_MAX:
        raise HistoryError(
            f"{source}: the operations have more than {FIELDS_MAX} different fields, such as "
            f"{list(paths)[-1]}: remove those that do not describe an operation"
        )


class Layout:
    """The roles of the fields with these `paths`. With `has_invocations`, the records are events.

    With `has_fixed_names`, the format defines its fields, so a compound name is one of the user's own.

    Attributes:
        unknown: the paths without a role.
        annotations: the paths that are ignored because of their names.

    Raises:
        HistoryError: there are too many fields.
    """

    def __init__(
        self,
        paths: Collection[str],
        mapping: FieldMapping,
        questions: Questions,
        *,
        has_invocations: bool,
        has_fixed_names: bool,
    ) -> None:
        expect_few_fields(paths, questions.source)
        self._mapping, self.questions = mapping, questions
        self.unknown: list[str] = []
        self.annotations: list[str] = []
        self._sources: dict[str, list[Source]] = defaultdict(list)  # by role
        self._add_by_name(paths, role_of_simple if has_fixed_names else role_of)
        self._add_by_option()
        self.has_invocations = has_invocations
        self.is_whole = not has_invocations and self._settle_times()
        if not self.is_whole:
            self._settle_times_of_events()
        self._settle_clients()
        self._settle_names(paths)
        self.has_bounds = any(map(self.has, SCAN_ROLES))

        self._by_path: dict[str, list[Source]] = defaultdict(list)
        for role, sources in self._sources.items():
            for source in sources if role != "outcome" else ():
                self._by_path[source.path].append(source)
        #: The fields whose absence the user gave a meaning.
        self._defaults = {path: None for path, sources in self._by_path.items() if "null" in sources[0].words}

    def sources(self, role: str) -> Sequence[Source]:
        """Return the fields that have a role."""
        return self._sources.get(role, ())

    def has(self, role: str) -> bool:
        """Whether a field has this role."""
        return bool(self._sources.get(role))

    def path(self, role: str) -> str:
        """Return the path of the first field that has a role."""
        return self._sources[role][0].path

    def roles(self) -> set[str]:
        """Return the roles that some field has."""
        return set(filter(self.has, self._sources))

    def role_of(self, path: str) -> str | None:
        """Return a role of a field; None if it is ignored."""
        return next(
            (role for role, sources in self._sources.items() if any(one.path == path for one in sources)),
            None,
        )

    def has_role(self, path: str, role: str) -> bool:
        return any(source.path == path for source in self.sources(role))

    def is_declared(self, role: str) -> bool:
        """Whether an option names a field with this role."""
        return any(source.role == role for source in self._mapping.sources)

    def _add_by_name(self, paths: Iterable[str], role_by_name: Callable[[str], str | None]) -> None:
        for path in paths:
            role = role_by_name(path)
            given = {source.role for source in self._mapping.sources if source.path == path}
            # A field such as "result" still holds what reads return, if the user says what it is for updates.
            keeps_role = role in ("value", "result") and given <= {"outcome", "rows", "argument"}
            # Likewise, a flag such as "ok" is still the outcome of updates, if it says whether reads found their key.
            keeps_role |= role == "outcome" and given == {"found"}
            if given and not keeps_role and (path, given) != ("value", {"result"}):
                continue
            if role is None:
                self.unknown.append(path)
            elif role == ANNOTATION:
                self.annotations.append(path)
            else:
                self._sources[role].append(Source(role, path, words_of(path), unit_of(path)))

    def _add_by_option(self) -> None:
        """Add the user's fields. Each replaces those that have its role by name, if a record can have only one."""
        for role in {source.role for source in self._mapping.sources}:
            if role in ("process", "f", "type", "node", "index", "id", "txn", "value", *TIME_ROLES):
                self._demote(role, self.sources(role), "thread" if role == "process" else None)
        for source in self._mapping.sources:
            if source.path == "value" and source.role in ("argument", "result"):
                continue  # it only says what a lone value is; see `checkers.interpret.entries`
            self._sources[source.role].append(source)

    def _demote(self, role: str, sources: Iterable[Source], new_role: str | None) -> None:
        """Give fields another role; with None, the reader asks about them."""
        for source in list(sources):
            self._sources[role].remove(source)
            if new_role == ANNOTATION:
                self.annotations.append(source.path)
            elif new_role is None:
                self.unknown.append(source.path)
            else:
                self._sources[new_role].append(Source(new_role, source.path, source.words))

    def _settle_times(self) -> bool:
        """Leave one field for the call, and one for the return or the duration. Return whether there are both."""
        for role in ("call", "return", "duration"):
            self._keep_first_time(role)
        # "ret" and "returned" also name results, so they are times only if nothing else can be.
        is_doubtful = not self.is_declared("return") and self.has("call") and self.has("duration")
        if is_doubtful and self.has("return") and self.path("return") in ("ret", "returned"):
            self._demote("return", self.sources("return"), None)
        if self.has("call") and self.has("return"):
            self._demote(
                "return" if self.is_declared("duration") else "duration", self._spare_time(), ANNOTATION
            )
        count = sum(map(self.has, ("call", "return", "duration")))
        if count == 1 and self.has("time") and self.has("duration") and not self.has("type"):
            name = shlex.quote(self.path("time"))
            self.questions.ask(
                "time",
                f'the field "{self.path("time")}" may be the time of the call or of the return: give '
                f"--field call={name} or --field return={name}",
            )
            self._demote("time", self.sources("time")[:1], "call")
            count = 2
        if count == 2:
            self._demote("time", self.sources("time"), ANNOTATION)
            self._demote("index", self.sources("index"), None)
        return count == 2

    def _spare_time(self) -> Sequence[Source]:
        return self.sources("return" if self.is_declared("duration") else "duration")

    def _keep_first_time(self, role: str) -> None:
        has_call = any(
            source.path == "call" for source in self.sources("call")
        )  # Porcupine's Call and Return
        ranked = sorted(
            self.sources(role),
            key=lambda one: -1 if has_call and one.path == "return" else precedence(one.path),
        )
        for source in ranked[1:]:
            if source.path == "start":
                self._demote(role, [source], "scan_start")
            elif role in ("duration", "time") or source.unit:  # the same time in another unit
                self._demote(role, [source], ANNOTATION)
            else:
                self._demote(role, [source], None)

    def _settle_times_of_events(self) -> None:
        self._keep_first_time("time")
        self._demote("duration", self.sources("duration"), ANNOTATION)
        self._demote(
            "call", [source for source in self.sources("call") if source.path == "start"], "scan_start"
        )
        for role in ("call", "return"):
            self._demote(role, self.sources(role), None)

    def _settle_clients(self) -> None:
        """Make the first field of `CLIENT_ROLES` the process."""
        self._demote("process", self.sources("process")[1:], None)
        for role in CLIENT_ROLES[1:]:
            if not self.has("process"):
                self._demote(role, self.sources(role)[:1], "process")
        self._demote("thread", self.sources("thread"), ANNOTATION)

    def _settle_names(self, paths: Collection[str]) -> None:
        """Decide on the fields whose names have two meanings."""
        self._demote("kind", self.sources("kind"), None if self.has("f") else "f")
        if self.is_whole:
            self._demote("type", self.sources("type"), "outcome" if self.has("f") else "f")
        self._demote(
            "id", [source for source in self.sources("id") if spelling(source.path) in SERIALS], None
        )
        self._demote("id", self.sources("id"), ANNOTATION)
        if self.has("version"):  # a get returns the version that it saw
            for path in {"version", "output.version"}.intersection(paths).intersection(self.unknown):
                self.unknown.remove(path)
                self._sources["seen_version"].append(Source("seen_version", path, {}))

    def row(self, cells: Cells, where: object) -> Row:
        """Return the values of a record by their roles, apart from its outcomes. `where` is for messages."""
        row: Row = {}
        for path, cell in (self._defaults | cells).items() if self._defaults else cells.items():
            for source in self._by_path.get(path, ()):
                role, value = source.role, source.translate(cell) if source.words else cell
                if role == "input":
                    if value is not None:
                        row.setdefault(role, {})[source.name] = value
                elif row.get(role) is None:
                    row[role] = value
                elif value is not None:
                    self._add_second(row, source, cells, where)
        return row

    def _add_second(self, row: Row, source: Source, cells: Cells, where: object) -> None:
        """Handle a value whose role another field of the record has too."""
        role = source.role
        filled = [one for one in self.sources(role) if cells.get(one.path) is not None]
        values = [one.translate(cells[one.path]) for one in filled]
        if role == "key" and self.is_declared(role):  # in the order of the layout, and not of the record
            row[role] = values
        elif filled[-1] in self._mapping.sources:  # an option decides
            row[role] = values[-1]
        else:
            self._expect_one_value(
                row, role, dict(zip((one.path for one in filled), values, strict=True)), where
            )

    def _expect_one_value(self, row: Row, role: str, by_path: Mapping[str, Any], where: object) -> None:
        """Ask if the fields of one role have different values. An empty string only fills its field."""
        values = {path: value for path, value in by_path.items() if value not in ("", None)} or by_path
        first, *others = values
        row[role] = values[first]
        for other in others:
            if not same(values[first], values[other]):
                self.questions.ask(
                    other,
                    f'{where} has {_shown(values[first])} in the field "{first}" and {_shown(values[other])} in '
                    f'"{other}", whose names mean the same: give {field_options([f"ignore={other}"])}, or another '
                    "role to one of them",
                )


def _shown(value: Any) -> str:
    return show(freeze(value), 30)
