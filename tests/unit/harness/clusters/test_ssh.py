"""Hosts as users name them."""

import getpass

import pytest

from splitbrain.harness.clusters.ssh.connections import Host, parse_host
from splitbrain.harness.clusters.ssh.site import Site
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.linux.network import Staying

pytest.importorskip("paramiko", reason="no paramiko; install the extra ssh")


@pytest.fixture
def settings(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    file = tmp_path / ".ssh" / "config"
    file.parent.mkdir()
    return file


def test_what_a_node_does_not_say_stands_in_the_configuration_of_ssh(settings):
    settings.write_text(
        "Host db1\n  HostName 10.0.0.1\n  User ann\n  Port 2222\n  IdentityFile /keys/db\n"
        "Host far\n  ProxyJump gate\n"
    )
    assert parse_host("db1") == Host("ann", "10.0.0.1", 2222, "", ("/keys/db",))
    assert parse_host("bob@db1:22=10.9.9.9") == Host("bob", "10.0.0.1", 22, "10.9.9.9", ("/keys/db",))
    assert parse_host("db2") == Host(getpass.getuser(), "db2", 22, "")
    with pytest.raises(
        ConfigError, match=r"'far' is reached through another host \(gate, .*run splitbrain on"
    ):
        parse_host("far")


def test_settings_that_cannot_be_read_are_told(settings):
    settings.write_text("Host db1\n  nonsense\n")
    with pytest.raises(ConfigError, match=r"~/.ssh/config cannot be read: .*fix it"):
        parse_host("db1")


def test_connections_outlive_the_healing_of_the_network():
    """Logs are fetched after it. Each run ended without a verdict when healing had closed them."""
    assert not issubclass(Site, Staying)
