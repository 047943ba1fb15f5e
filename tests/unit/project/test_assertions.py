"""No assertion is true by its form. ruff rejects most such forms, but not `assert f() or True` or `assert True`."""

import ast
import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
SUSPECT = re.compile(r"""\b(assert|or) (True|[1-9"'])""")  # saves parsing most files


def is_always_true(node):
    if isinstance(node, ast.BoolOp):
        return (any if isinstance(node.op, ast.Or) else all)(map(is_always_true, node.values))
    return isinstance(node, ast.Constant) and bool(node.value)


def hollow_lines(source):
    nodes = ast.walk(ast.parse(source)) if SUSPECT.search(source) else ()
    return [node.lineno for node in nodes if isinstance(node, ast.Assert) and is_always_true(node.test)]


def test_a_constant_is_found():
    assert hollow_lines("assert f() or True\nassert (f() or 1) == 1\nassert True\nassert f() and True") == [
        1,
        3,
    ]


@pytest.mark.integration
def test_no_test_asserts_a_constant():
    assert not {file: lines for file in TESTS.rglob("test_*.py") if (lines := hollow_lines(file.read_text()))}
