"""The emulated users, owners and permissions of a container agree with those of the kernel."""

import errno
import os
import subprocess
from pathlib import Path

import pytest

from tests.support.hosts import output_in_image
from tests.support.image_archives import entry, write_archive

SEQUENCES = "150"


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change users on the real kernel")
def test_generated_calls_have_the_results_of_linux(host_tracer, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    program, native = tmp_path / "identities", tmp_path / "native"
    subprocess.run(
        ["cc", "-static", "-o", program, Path(__file__).parent / "programs/identities.c"], check=True
    )
    native.mkdir()
    expected = subprocess.run(
        [program, SEQUENCES], cwd=native, capture_output=True, text=True, check=True
    ).stdout
    archive = write_archive(tmp_path / "image.tar", [entry("identities", program.read_bytes())])
    found = output_in_image(host_tracer, tmp_path / "run", archive, ["/identities", SEQUENCES])
    assert all(f" = {code} " in expected for code in (0, errno.EPERM, errno.EACCES))
    assert found.splitlines() == expected.splitlines()
