"""Limits where control groups are systemd's, with a systemd-run of our own that says what a test wants."""

import subprocess

import pytest

from splitbrain.harness.clusters import machine
from splitbrain.harness.clusters.real.host import cgroups, scopes
from splitbrain.harness.clusters.real.host.cgroups import Groups, Limits
from splitbrain.harness.errors import SetupError


@pytest.fixture
def systemd(monkeypatch, tmp_path):
    """A machine whose tree is systemd's; give the script of its systemd-run."""
    (tmp_path / "cgroup.controllers").touch()
    monkeypatch.setattr(cgroups, "ROOT", tmp_path)
    monkeypatch.setattr(scopes, "BOOTED", tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")

    def says(script):
        program = tmp_path / "systemd-run"
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)

    return says


def test_each_node_gets_a_scope_and_no_group_is_made(systemd, tmp_path):
    systemd('[ "$*" != "${*#*sb-limits}" ] && exit 0; echo "$@"')
    groups = Groups(("n1",), Limits(0.5, 256))
    said = subprocess.run(
        groups.command("n1", ["node", "--port"]), capture_output=True, text=True, check=True
    )
    assert said.stdout.endswith("-p CPUQuota=50% -p MemoryMax=256M -p MemorySwapMax=0 -- node --port\n")
    assert "--scope" in said.stdout
    groups.remove()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["cgroup.controllers", "systemd-run"]


@pytest.mark.parametrize(
    ("script", "why"),
    [
        ("echo cpu.max; exit 3", r"does not delegate the controller 'cpu'.*Delegate=cpu memory pids"),
        ("echo no bus >&2; exit 1", r"systemd-run refuses \(no bus\); run as root, or leave --node-cpus"),
    ],
)
def test_limits_that_would_not_hold_are_refused(systemd, script, why):
    systemd(script)
    with pytest.raises(SetupError, match=why):
        Groups(("n1",), Limits(cpus=0.5))


def test_the_doctor_says_whose_the_groups_are(systemd, monkeypatch):
    monkeypatch.setattr(machine.scopes, "is_needed", lambda _root: True)
    assert machine.facts()["control groups"].value in ("version 2, by systemd", "none")
