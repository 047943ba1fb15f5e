"""Every built-in model and checker has a correct store in `benchmarks/growth.py`, and accepts its history."""

import importlib
from pathlib import Path

import pytest

from splitbrain.harness.cli import main

pytestmark = pytest.mark.integration
SIZE = 600


@pytest.fixture
def growth(monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parents[3] / "benchmarks")
    return importlib.import_module("growth")


def test_every_model_and_checker_has_a_store(growth):
    assert growth.missing_rows() == set()


def test_correct_stores_pass(growth, tmp_path):
    path = tmp_path / "history.jsonl"
    for row in growth.ROWS:
        growth.write(path, row, SIZE, "valid")
        assert main(["check", str(path), *row.split()]) == 0, row
