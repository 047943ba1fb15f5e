"""Hosts as users name them."""

import asyncio
import functools
import getpass
import shutil
from unittest import mock

import pytest

from splitbrain.harness.addons.ssh import site as ssh_site
from splitbrain.harness.addons.ssh.hosts import parse_host
from splitbrain.harness.addons.ssh.site import HostFacts, Site
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.reach import Staying


@pytest.fixture
def settings(monkeypatch, tmp_path):
    if shutil.which("ssh") is None:
        pytest.skip("no ssh; on Debian: apt-get install openssh-client")
    monkeypatch.setenv("HOME", str(tmp_path))
    file = tmp_path / ".ssh" / "config"
    file.parent.mkdir()
    return file


def test_what_a_node_does_not_say_stands_in_the_configuration_of_ssh(settings):
    key = settings.with_name("key-ann")
    key.touch()
    settings.write_text(
        "Host db1\n  HostName 10.0.0.1\n  User ann\n  Port 2222\n"
        "  IdentityFile ~/.ssh/key-%r\n  IdentityFile /keys/missing\n"
        "Host far\n  ProxyJump gate\n"
    )
    assert parse_host("db1")[:5] == ("ann", "10.0.0.1", 2222, "", (str(key),))
    assert parse_host("bob@db1:22=10.9.9.9")[:4] == ("bob", "10.0.0.1", 22, "10.9.9.9")
    assert parse_host("db2")[:5] == (getpass.getuser(), "db2", 22, "", ())
    with pytest.raises(
        ConfigError, match=r"'far' is reached through another host \(gate, .*run splitbrain on"
    ):
        parse_host("far")


def test_include_match_and_host_key_settings_mean_what_they_mean_to_ssh(settings):
    known, included = settings.with_name("lab-hosts"), settings.with_name("lab.conf")
    known.touch()
    included.write_text(
        f"Match originalhost db1 user bob\n  Port 2200\n  UserKnownHostsFile {known}\n  HostKeyAlias lab\n"
        "  IdentitiesOnly yes\n  StrictHostKeyChecking accept-new\n"
    )
    settings.write_text(f"Include {included}\n")
    host = parse_host("bob@db1")
    assert (host.port, host.known_hosts[0], host.key_alias) == (2200, str(known), "lab")
    assert (host.keys_only, host.accepts_new_key) == (True, True)
    other = parse_host("ann@db1")
    assert (other.port, other.accepts_new_key) == (22, False)


def test_a_machine_without_openssh_is_told_to_install_it(monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(SetupError, match="install OpenSSH's client"):
        parse_host("db1")


def test_settings_that_cannot_be_read_are_told(settings):
    settings.write_text("Host db1\n  nonsense\n")
    with pytest.raises(ConfigError, match=r"~/.ssh/config cannot be read: .*fix it"):
        parse_host("db1")


def test_equal_hosts_share_one_build_of_the_shims(monkeypatch):
    builds, under_way = [], []

    @functools.cache
    def build(*arguments):
        builds.append(arguments)
        return b"a bundle"

    async def call(work, *arguments):
        """Like threads, let every other call begin before this one ends."""
        under_way.append(work)
        await asyncio.sleep(0)
        assert under_way.count(build) <= 1
        under_way.remove(work)
        return work(*arguments)

    monkeypatch.setattr(ssh_site, "_build_bundle", build)
    site = Site(mock.Mock(hosts=dict.fromkeys(["n1", "n2", "n3"]), call=call))
    site.facts = dict.fromkeys(site.nodes, HostFacts("", "x86_64", "3.11", "", ()))
    monkeypatch.setattr(site, "_install", mock.Mock())
    asyncio.run(site.install(["clock"], {}))
    assert builds == [("3.11", "x86_64", ("clock",))]


def test_connections_outlive_the_healing_of_the_network():
    """Logs are fetched after it. Each run ended without a verdict when healing had closed them."""
    assert not issubclass(Site, Staying)


@pytest.mark.parametrize(
    ("value", "names"),
    [
        ("", ["known_hosts"]),
        ("none", []),
        ("/dev/null", []),
        ('~/.ssh/missing "~/.ssh/a b" %d/.ssh/%k-%p', ["a b", "db1-22"]),
    ],
)
def test_user_known_hosts_file_replaces_the_default(settings, value, names):
    for name in ("known_hosts", "a", "a b", "db1-22"):
        settings.with_name(name).touch()
    settings.write_text(value and f"UserKnownHostsFile {value}\n")
    files = [file for file in parse_host("db1").known_hosts if file.startswith(str(settings.parent))]
    assert files == [str(settings.with_name(name)) for name in names]


@pytest.mark.usefixtures("settings")
@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("raft@db1:2222=10.0.0.1", ("raft", "db1", 2222, "10.0.0.1")),
        ("raft@::1", ("raft", "::1", 22, "")),
        ("raft@[::1]:2222", ("raft", "::1", 2222, "")),
    ],
)
def test_the_parts_of_a_node(text, parts):
    assert parse_host(text)[:4] == parts
