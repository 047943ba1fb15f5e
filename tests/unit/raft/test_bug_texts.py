"""A seeded bug must not depend on the wording of a message: rewording it would silently remove the bug."""

import ast
from pathlib import Path

from splitbrain.raft import bugs


def test_no_seeded_bug_compares_with_a_sentence():
    sentences = [
        f"{file.name}: {operand.value}"
        for file in Path(bugs.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.Compare)
        for operand in (node.left, *node.comparators)
        if isinstance(operand, ast.Constant) and isinstance(operand.value, str) and " " in operand.value
    ]
    assert sentences == []
