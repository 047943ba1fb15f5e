"""The installed Compose gets the hidden secrets of the shell, and only those that a file uses count as given."""

import pytest

from splitbrain.harness.addons.compose import project
from splitbrain.harness.definition.config.credentials import masking, shell

pytestmark = pytest.mark.system

FILE = """
services:
  web:
    image: web
    environment: ["INTERPOLATED=${A_PASSWORD}", B_PASSWORD]
    extends: {file: base.yaml, service: base}
    env_file: web.env
"""
HIDDEN = {
    "A_PASSWORD": "apricot",
    "B_PASSWORD": "bramble",
    "C_PASSWORD": "cherry",
    "D_PASSWORD": "damson",
    "UNNAMED_TOKEN": "walnut",
}


def test_hidden_variables_reach_their_service_and_are_masked(tmp_path, monkeypatch):
    (tmp_path / "compose.yaml").write_text(FILE)
    (tmp_path / "base.yaml").write_text("services: {base: {image: web, environment: [C_PASSWORD]}}")
    (tmp_path / "web.env").write_text("D_PASSWORD\n")
    monkeypatch.setattr(shell, "_secrets", HIDDEN)

    web = project.deployment_of(tmp_path / "compose.yaml").services["web"]

    assert web.container.environment == {
        "INTERPOLATED": "apricot",
        "B_PASSWORD": "bramble",
        "C_PASSWORD": "cherry",
        "D_PASSWORD": "damson",
    }
    assert masking.known() == {"apricot", "bramble", "cherry", "damson"}
