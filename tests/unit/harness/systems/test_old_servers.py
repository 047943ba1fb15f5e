"""A server that was compiled from an earlier release gets only the requests that it knows."""

import pytest

from splitbrain.harness.config import Config
from splitbrain.harness.systems.capabilities import capabilities_of
from splitbrain.harness.systems.tuning import system_of
from tests.manual import ROOT

NEW = {"digests", "delete", "scan", "atomic_scans", "power-loss", "disk-error", "clock"}


@pytest.mark.parametrize(
    ("system", "source", "added"),
    [
        ("hashicorp_raft", "raftkv.go", NEW),
        ("nuraft", "nuraftkv.cc", NEW | {"options", "member-changes", "wipes", "transfers"}),
    ],
)
def test_the_program_decides_the_capabilities(tmp_path, system, source, added):
    def capabilities(folder, content):
        program = tmp_path / folder / source.partition(".")[0]
        program.parent.mkdir()
        program.write_bytes(b"\x7fELF" + content)
        program.chmod(0o755)
        driver = system_of(Config(cluster="virtual", system=system, binaries=str(program.parent)))
        assert driver.name == system
        return {item.name for item in capabilities_of(driver.adapter) if item.is_on}

    today = (ROOT / "harness/systems/servers" / source).read_bytes()
    assert capabilities("new", today) - capabilities("old", b"") == added
