"""The question about the fields of a file: a table of their roles, and the lines that answer it.

    no field is known to hold an operation's start or its end
      field  such as  role
      op     "put"    operation
      t0     5581000  start?
      t1     8421007  end?
      pod    "a"      ?
    If that is right, add: --field call=t0 --field return=t1
    If, besides, pod has no bearing on what operations did or saw, add: ... --field ignore=pod

A *leftover* is a field that has no role, and is offered none. Each line that ends in options is a whole answer.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.habits import is_padding
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.names import RESPONSES, word
from splitbrain.checkers.interpret.proposal import WORDS_MAX, Proposal

#: The most rows of the table, the most leftovers that get offers of their own, and the length of a sample.
_ROWS_MAX, _OFFERS_MAX, _SAMPLE_CHARS = 24, 6, 30
#: The words for the roles whose names say too little.
_TITLES = {"f": "operation", "call": "start", "return": "end", "old": "expected value", "new": "new value"}
#: Words that often name the kind of a response, but too often something else to be read without a question.
_LIKELY_OUTCOMES = {
    **dict.fromkeys(("value", "found", "hit", "stored", "written"), "ok"),
    **dict.fromkeys(("nil", "miss"), "absent"),
    "err": "info",
}
_HAS_NO_BEARING = "no bearing on what operations did or saw"


def question_on_fields(
    cells: Sequence[Cells], layout: Layout, proposal: Proposal, leftovers: Mapping[str, Sequence[Any]]
) -> str:
    """Return the question. `layout` is that of these `cells` under the proposal, and `leftovers` have their values."""
    proposed = proposal.options
    if proposed:
        titles = ["name" if role == "f" else _TITLES.get(role, role) for role in proposal.paths]
        lines = [f"no field is known to hold an operation's {_listed(titles, 'or')}"]
    else:
        quoted = [f'"{path}"' for path in leftovers]
        lines = [f"the field{'s' if quoted[1:] else ''} {_listed(quoted, 'and')} could change the verdict"]
    lines += _table(cells, layout, proposal.paths.values(), leftovers)
    if proposed:
        lines.append(f"If that is right, add: {field_options(proposed)}")
    if not leftovers:
        return "\n".join(lines)

    if proposal.lacks_data:
        lines.append("No update has a value, so a field with a ? needs a role, such as one of these:")
    else:
        subject = f"{_listed(list(leftovers), 'and')} {'have' if len(leftovers) > 1 else 'has'}"
        answer = field_options([*proposed, f"ignore={','.join(leftovers)}"])
        lines.append(f"If{', besides,' if proposed else ''} {subject} {_HAS_NO_BEARING}, add: {answer}")
        lines.append("Otherwise give a role of docs/history-rules.md, such as one of these:")
    has_clients = any(layout.role_of(path) == "process" for one in cells for path in one)
    for path, values in list(leftovers.items())[:_OFFERS_MAX]:
        offers = list(_offers(path, values))
        if not has_clients and type(values[0]) in (int, str):
            offers.insert(1, f"{field_options([f'process={path}'])} if it names the client")
        lines.append(f"  {'; '.join(offers)}")
    if proposal.lacks_data or proposal.has_unknown_operations:
        lines.append("If no role fits, translate the file with --convert FILE.py:FUNCTION (docs/convert.md)")
    return "\n".join(lines)


def question_on_field(path: str, value: Any, where: str) -> str:
    """Return the question about one field whose name does not fit the record `where`, which has this value in it."""
    return (
        f'the field "{path}" (such as {_shown(value)} on {where}) could change the verdict: give '
        f"{field_options([f'ignore={path}'])} if it has {_HAS_NO_BEARING}; {'; '.join(_offers(path, [value]))}; "
        "or another role of docs/history-rules.md"
    )


def _listed(names: Sequence[str], conjunction: str) -> str:
    if len(names) > _OFFERS_MAX + 1:
        names = [*names[:_OFFERS_MAX], f"{len(names) - _OFFERS_MAX} more"]
    return f"{', '.join(names[:-1])} {conjunction} {names[-1]}" if names[1:] else names[0]


def _shown(value: Any) -> str:
    return show(freeze(value), _SAMPLE_CHARS)


def _table(
    cells: Sequence[Cells], layout: Layout, offered: Collection[str], leftovers: Collection[str]
) -> list[str]:
    samples: dict[str, Any] = {}
    for one in cells:
        for path, cell in one.items():
            if cell not in (None, {}) and (path not in samples or (is_padding(samples[path]) and cell != "")):
                samples[path] = cell
    rows = []
    for path, sample in samples.items():
        role = layout.role_of(path)
        title = "ignored" if role is None else _TITLES.get(role, role)
        if path in leftovers:
            title = "?"
        elif path in offered:
            title += "?"
        rows.append((path[: 2 * _SAMPLE_CHARS], _shown(sample), title))
    if len(rows) > _ROWS_MAX:
        rows = [*sorted(rows, key=lambda row: not row[2].endswith("?"))[:_ROWS_MAX], ("...", "", "")]
    rows.insert(0, ("field", "such as", "role"))
    name_width, sample_width = (max(len(row[column]) for row in rows) for column in (0, 1))
    return [f"  {name:{name_width}}  {sample:{sample_width}}  {role}".rstrip() for name, sample, role in rows]


def _offers(path: str, values: Sequence[Any]) -> Iterator[str]:
    """Yield the roles that a field with these distinct values could have, each with its condition."""
    group = path.partition(".")[0]
    if group != path and group in RESPONSES:
        yield f"{field_options([f'result={group}'])} if it is a part of the result"
    elif not isinstance(values[0], bool):
        yield f"{field_options([f'key={path}'])} if it selects the object"
    words = set(map(word, values))
    if len(words) <= WORDS_MAX and not isinstance(values[0], list | dict):
        yield from _offers_of_outcomes(path, words)
    yield f"{field_options([f'argument={path}'])} or {field_options([f'result={path}'])} if it is data"


def _offers_of_outcomes(path: str, words: set[str]) -> Iterator[str]:
    if words <= {"true", "false"}:  # the reader knows what such a flag means on each operation
        yield f"{field_options([f'outcome={path}'])} if true is a success"
        yield f"{field_options([f'outcome={path}:true=info,false=ok,null=ok'])} if true leaves the outcome unknown"
        return
    if "0" not in words:  # the reader asks about any other word that it does not know
        meanings = ",".join(
            f"{text}={_LIKELY_OUTCOMES[text]}" for text in sorted(words & _LIKELY_OUTCOMES.keys())
        )
        option = f"outcome={path}:{meanings}" if meanings else f"outcome={path}"
        yield f"{field_options([option])} if it says how operations ended"
        return
    yield f"{field_options([f'outcome={path}:0=ok,*=fail'])} if any other code is a refusal"
    if words == {"0", "1"}:
        yield f"{field_options([f'outcome={path}:1=ok,0=fail'])} if 0 is a refusal"
