"""Advice for a history whose operations fit no model.

A *model* says how a system must respond to each operation; the built-in ``kv`` is a key-value store. For example, in a
log that another program wrote:

    operations                advice
    fetch_blob, store_blob    rename them to get and put with --field
    fetch_blob, swap_blob     write a converter, or complete the skeleton of a model

A renaming is proposed only for names that plainly mean get, put or delete.
Any other name may stand for a condition or a result that a renaming would drop.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection

from splitbrain.checkers.history import History
from splitbrain.checkers.history.assumptions import explained_field_options
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.names import word

_NOUN = "(?:_?(?:object|blob|item|key|value|row|record|entry|document))?"
#: For each usual name, a pattern for the names that plainly mean it: a verb, perhaps with a noun.
_PLAIN_NAMES = {
    "get": f"(?:get|read|fetch|load|lookup){_NOUN}",
    "put": f"(?:put|set|write|store|upsert){_NOUN}",
    "delete": f"(?:delete|del|remove){_NOUN}",
}
#: The limits of a skeleton: its branches, and the length of each key and argument that it quotes.
_BRANCHES_MAX, _EXAMPLE_CHARS = 12, 30


def advice_on_names(history: History, kv_names: Collection[str]) -> str:
    """Return the text of the advice. `kv_names` are the operations that the model ``kv`` knows."""
    field_option = _renaming(history, kv_names)
    if field_option is not None:  # the text shows the option, and says what it does
        option = explained_field_options([field_option])
        return f"give them the usual names with {option}, or with --convert FILE.py:FUNCTION"
    return (
        "if get, put, delete, cas and scan can express their conditions and results, translate them with --convert "
        "FILE.py:FUNCTION (docs/convert.md). Otherwise complete this model (docs/own-model.md), save it without any "
        f"margin as model.py, and give --model model.py:Model\n\n{model_skeleton(history)}"
    )


def _renaming(history: History, kv_names: Collection[str]) -> str | None:
    """Return the value of ``--field`` under which the model ``kv`` takes the history; None if there is none.

    It renames operations, as ``f=op:fetch_blob=get`` does: in the field "op", it reads fetch_blob as get.
    """
    usual_names = {}
    for f in sorted(history.client_fs()):  # the name of each operation that clients invoked
        if f in kv_names:
            continue
        for usual, pattern in _PLAIN_NAMES.items():
            if re.fullmatch(pattern, word(f)):  # `word` spells "Fetch-Blob" as "fetch_blob"
                usual_names[f] = usual
    if (
        not usual_names
        or not history.origin.name_field
        or not history.client_fs() <= {*kv_names, *usual_names}
    ):
        return None
    pairs = (f"{word(name)}={usual}" for name, usual in usual_names.items())
    return f"f={history.origin.name_field}:{','.join(pairs)}"


def model_skeleton(history: History) -> str:
    """Return the source of a model with a branch for each operation. Until they are written, nothing passes."""
    lines = [
        "from splitbrain import Inconsistent",
        "",
        "class Model:",
        '    name = "my-model"',
        "",
        "    def initial(self):",
        "        return ()",
        "",
        "    def step(self, state, operation):",
        "        # Return the next state, or Inconsistent(reason).",
    ]
    for f in sorted(history.client_fs())[:_BRANCHES_MAX]:
        # `samples` has at least one event of each kind. `show(freeze(...))` formats a value, up to a length.
        events = [op for op in history.samples if op.f == f]
        example = next((op for op in events if op.type == "invoke"), events[0])
        key = show(freeze(example.key), _EXAMPLE_CHARS)
        argument = show(freeze(example.value), _EXAMPLE_CHARS)
        lines += [
            f"        if operation.f == {json.dumps(f)}:  # such as key {key}, argument {argument}",
            "            raise NotImplementedError",
        ]
    return "\n".join([*lines, "        raise NotImplementedError"])
