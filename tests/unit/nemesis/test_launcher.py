"""How the command line of an adapter is run in a user's image."""

import pytest

from splitbrain.nemesis.linux.launcher import in_image, inspect
from splitbrain.nemesis.linux.programs import ENTRY_POINT, Order


@pytest.mark.parametrize(
    ("command", "entry_point", "expected", "directory"),
    [
        (["installed", "-x"], ["/setup.sh"], "installed -x", "."),
        (["mydb", "-x"], ["/init", "--", "./server"], "/init -- ROOT/server -x", "."),
        (["sh", "-c", "true"], ["/server"], "sh -c true", "."),
        ([ENTRY_POINT, "-x"], ["./server", "serve"], "ROOT/server serve -x", "ROOT"),
        ([ENTRY_POINT, "-x"], None, "installed -x", "ROOT"),
        ([ENTRY_POINT], ["/setup.sh"], "/setup.sh installed --default", "ROOT"),
    ],
)
def test_command_lines(tmp_path, command, entry_point, expected, directory):
    for name in ("installed", "server"):
        (tmp_path / name).touch(0o755)
    image = {"Entrypoint": entry_point, "Cmd": ["installed", "--default"], "WorkingDir": str(tmp_path)}
    order = in_image(Order("/data", [command]), image | {"Env": [f"PATH={tmp_path}"]})
    assert " ".join([*order.commands[0], order.working_directory]) == f"{expected} {directory}".replace(
        "ROOT", str(tmp_path)
    )


def test_the_server_gets_the_environment_of_the_image(monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", "/shim.so")
    image = {"Env": ["node.name=a=b", "LEVEL=1", "LD_PRELOAD=/malloc.so"]}
    order = in_image(Order("/data", [["db"]], environment={"LEVEL": "2"}), image)
    assert order.environment == {"node.name": "a=b", "LEVEL": "2", "LD_PRELOAD": "/shim.so:/malloc.so"}


def test_missing_programs_are_named():
    order = Order("/data", [["sh"], ["./made-by-prepare"]], [["absent"]])
    assert inspect([order])["missing"] == ["absent"]
