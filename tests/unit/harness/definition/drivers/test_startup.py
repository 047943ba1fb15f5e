"""Embedded nodes and the clients' process start quickly."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    ("module", "unwanted"),
    [
        ("embedded.host", {"msgspec", "inspect", "logging", "subprocess", "tempfile"}),
        ("serving", {"msgspec"}),
    ],
)
def test_a_process_that_starts_often_imports_little(module, unwanted):
    code = (
        f"import sys; before = set(sys.modules); import splitbrain.harness.definition.drivers.{module}; "
        "print(*set(sys.modules) - before)"
    )
    assert not unwanted & set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
