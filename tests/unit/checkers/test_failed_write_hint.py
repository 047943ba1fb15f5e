"""The note on a value that only failed operations wrote names one that began before the read ended."""

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.judge.hints import hints


@pytest.mark.parametrize(
    ("steps", "notes"),
    [
        ("write read write", ["which only [0..1] wrote"]),
        ("read write", []),
        ("write write read write", ["which only 2 failed operations wrote; the last of them, [2..3],"]),
    ],
)
def test_a_later_write_is_never_blamed(steps, notes):
    ops = []
    for f in steps.split():
        for kind in ("invoke", "ok" if f == "read" else "fail"):
            ops.append(Op(len(ops), len(ops), 0, kind, f, value=2))
    for note, hint in zip(notes, hints(History.of(ops), None), strict=True):
        assert note in hint
