"""A `Result` as one flat JSON object: a line of a sweep's results file.

>>> line = to_json(Result(3, "valid", totals=Totals(ops=7)))
>>> line["seed"], line["ops"]
(3, 7)
>>> from_json(line).totals.ops
7
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.search.subjects.base import BugDetails, Cut, Provenance, Result, Totals

_PARTS: dict[str, type[msgspec.Struct]] = {
    "bug_details": BugDetails,
    "provenance": Provenance,
    "totals": Totals,
    "cut": Cut,
}


def to_json(result: Result) -> dict[str, Any]:
    """The figures that reports show are in the object "exercise", and the others beside it."""
    line = msgspec.structs.asdict(result)
    del line["figures"]
    for name in _PARTS:
        part = line.pop(name)
        line |= {field.encode_name: getattr(part, field.name) for field in msgspec.structs.fields(part)}
    reported = result.figures.to_json()
    for figures in result.figures:
        line |= {name: value for name, value in msgspec.to_builtins(figures).items() if name not in reported}
    return line | {"exercise": reported or None, "remainder": result.remainder and to_json(result.remainder)}


def from_json(line: dict[str, Any]) -> Result:
    """Raises `msgspec.ValidationError` if it is no result."""
    from splitbrain.harness.run.checks import judge  # noqa: PLC0415 - slow to load

    nested = msgspec.convert(line, _Nested)
    own = {name: value for name, value in line.items() if name not in (*_PARTS, "remainder", "figures")}
    figures = (msgspec.convert(line | (nested.exercise or {}), cls) for cls in judge.figure_classes())
    return msgspec.structs.replace(
        msgspec.convert(own, Result),
        figures=AllFigures(*(one for one in figures if one != type(one)())),
        remainder=nested.remainder and from_json(nested.remainder),
        **{name: msgspec.convert(line, cls) for name, cls in _PARTS.items()},
    )


class _Nested(msgspec.Struct):
    exercise: dict[str, Any] | None = None
    remainder: dict[str, Any] | None = None
