"""Strings arrive unchanged from each generation of Compose."""

import json
import subprocess

import pytest
import yaml

from splitbrain.harness.addons.compose import project

VALUES = {"CONTRACT": "0x5FbDB2315678afecb367f032d93F642f64180aa3", "GENESIS": "2026-01-01T10:00:00"}
GO_YAML = "".join(f"{name}: {value}\n" for name, value in VALUES.items())


@pytest.mark.parametrize(
    "outputs",
    [
        {"version": b"docker-compose version 1.29.2", "config": yaml.safe_dump(VALUES)},
        {"version": b"Docker Compose version 5.5.1", "config": GO_YAML, "--format=json": json.dumps(VALUES)},
    ],
)
def test_strings_that_look_like_numbers_or_dates(tmp_path, monkeypatch, outputs):
    monkeypatch.setattr(project, "_installed_compose", project._installed_compose.__wrapped__)
    monkeypatch.setattr(
        subprocess, "run", lambda argv, **_: subprocess.CompletedProcess(argv, 0, outputs[argv[-1]])
    )
    (tmp_path / "compose.yaml").touch()
    assert project.document_of(tmp_path / "compose.yaml") == VALUES
