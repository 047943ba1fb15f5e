"""A node that is killed while its keeper is about to start it."""

import os
import subprocess
import time
from unittest import mock

import pytest

from splitbrain.harness.clusters.docker import node


def test_a_kill_that_came_before_the_process_is_repeated(monkeypatch):
    class Box:
        has_direct_access = True

    sent = []
    monkeypatch.setattr(node, "send", lambda *_: sent.append(1))
    monkeypatch.setattr(node, "exit_status", lambda *_: "signal SIGKILL" if len(sent) > 2 else None)
    node.finish_kill(Box(), "n1", [])
    assert len(sent) == 3


def test_a_kill_waits_for_the_descendants_in_a_container_on_another_machine(monkeypatch):
    monkeypatch.setattr(node, "exit_status", lambda *_: "signal SIGKILL")
    containers = mock.Mock(has_direct_access=False)
    containers.run.side_effect = ["7\n8\n9", "8\n9", "9", ""]  # the tree, and then what remains of it
    node.finish_kill(containers, "n1", node.begin_kill(containers, "n1"))
    assert containers.run.call_count == 4
    assert containers.run.call_args.args[1].startswith("for pid in 8 9;")


@pytest.mark.system  # needs pkill
def test_a_kill_that_is_repeated_does_not_keep_the_keeper_from_telling_the_end(tmp_path):
    """It once killed the `mv` by which the keeper told it, again and again."""
    script = node.keeper_command(["sleep", "60"])
    script[2] = script[2].replace(str(node.CONTROL), str(tmp_path))
    slow_mv = tmp_path / "bin" / "mv"
    slow_mv.parent.mkdir()
    slow_mv.write_text("#!/bin/sh\nexec sleep 60\n")
    slow_mv.chmod(0o755)
    keeper = subprocess.Popen(script, env=os.environ | {"PATH": f"{slow_mv.parent}:{os.environ['PATH']}"})
    try:
        deadline_s = time.monotonic() + 40
        told = tmp_path / "exit"
        while not (told.exists() and told.read_text()) and time.monotonic() < deadline_s:
            if (tmp_path / "pid.new").exists():  # as in a run, no kill comes while the keeper sets itself up
                subprocess.run(["pkill", "-KILL", "-P", str(keeper.pid)], check=False)
        assert told.read_text() == "137\n"
    finally:
        keeper.kill()
        keeper.wait()
