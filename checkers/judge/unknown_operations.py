"""Advice for a history whose operations fit no model.

A *model* says how a system must respond to each operation; the built-in ``kv`` is a key-value store. For example, in a
log that another program wrote:

    operations                advice
    fetch_blob, store_blob    rename them to get and put with --field
    get, put, partition       skip the rows of the fault with --field
    fetch_blob, swap_blob     write a converter, or complete the skeleton of a model
"""

from __future__ import annotations

import json
from collections.abc import Callable

from splitbrain.checkers.history import History
from splitbrain.checkers.history.assumptions import explained_field_options
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.names import word
from splitbrain.checkers.interpret.options import SKIPPED
from splitbrain.checkers.interpret.words import names_fault, operation_named

#: The limits of a skeleton: its branches, and the length of each key and argument that it quotes.
_BRANCHES_MAX, _EXAMPLE_CHARS = 12, 30


def advice_on_names(history: History, fits_a_model: Callable[[set[str]], bool]) -> str:
    """Return the text of the advice. `fits_a_model` tells whether a model knows all operations of these names."""
    field_option = _renaming(history, fits_a_model)
    if field_option is not None:  # the text shows the option, and says what it does
        return f"if that is what they mean, give {explained_field_options([field_option])}"
    return (
        "if get, put, delete, cas and scan can express their conditions and results, translate them with --convert "
        "FILE.py:FUNCTION (docs/convert.md). Otherwise complete this model (docs/own-model.md), save it without any "
        f"margin as model.py, and give --model model.py:Model\n\n{model_skeleton(history)}"
    )


def _renaming(history: History, fits_a_model: Callable[[set[str]], bool]) -> str | None:
    """Return the value of ``--field`` under which a model takes the history; None if there is none.

    It renames operations, as ``f=op:fetch_blob=get`` does: in the field "op", it reads fetch_blob as get.
    """
    names, meanings = set(), {}
    for f in sorted(history.client_fs()):  # the name of each operation that clients invoked
        usual = operation_named(f)
        if usual is None and names_fault(f):
            meanings[f] = SKIPPED
            continue
        names.add(usual or f)
        if usual not in (None, f):
            meanings[f] = usual
    if not meanings or not names or not history.origin.name_field or not fits_a_model(names):
        return None
    pairs = (f"{word(name)}={meaning}" for name, meaning in meanings.items())
    return f"f={history.origin.name_field}:{','.join(pairs)}"


def model_skeleton(history: History) -> str:
    """Return the source of a model with a branch for each operation. Until they are written, nothing passes."""
    lines = [
        "from splitbrain import Inconsistent",
        "",
        "class Model:",
        '    name = "my-model"',
        "    by_key = True  # each key has its own state; delete this if an operation can involve several",
        "",
        "    def initial(self):",
        "        return ()",
        "",
        "    def step(self, state, operation):",
        "        # Return the next state, or Inconsistent(reason).",
        "        # An operation has f, key, argument, result and status.",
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
