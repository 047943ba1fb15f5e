"""Linux is the oracle: a program prints the same on the real kernel and as a node of a virtual cluster.

The tracer of these tests is built with sanitizers, and with warnings as errors.
"""

import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.nemesis.linux.tracer import build_virtual_time
from tests.support.hosts import native_output, output_as_node

PROGRAMS = Path(__file__).parent / "programs"
PROBES = [sys.executable, "-S", PROGRAMS / "probes.py"]
#: The probes measure time, so the kernel itself runs them only on an idle machine.
ON_LINUX = (PROGRAMS / "probes.txt").read_text().splitlines()
STRICT = ("-Werror", "-fsanitize=address,undefined", "-fno-sanitize-recover=all")


@pytest.fixture
def tracer(host_tracer):
    return build_virtual_time(cache_directory(), *STRICT)


@pytest.mark.integration
def test_probes_on_a_virtual_host(tracer, tmp_path):
    assert sorted(output_as_node(tracer, tmp_path, PROBES).splitlines()) == ON_LINUX


@pytest.mark.system
@pytest.mark.exclusive
def test_probes_on_the_kernel(host_tracer, tmp_path):
    assert sorted(native_output(tmp_path / "native", PROBES).splitlines()) == ON_LINUX


@pytest.mark.integration
@pytest.mark.parametrize("scale", [1, pytest.param(30, marks=pytest.mark.long)])
@pytest.mark.parametrize(("kind", "seeds"), [("tcp", 50), ("udp", 50), ("timers", 5), ("files", 3)])
def test_generated_sequences(tracer, tmp_path, kind, seeds, scale):
    command = [sys.executable, "-S", PROGRAMS / "sequences.py", kind, 0, seeds * scale]
    native = native_output(tmp_path / "native", command).splitlines()
    assert native[-1] == "end"
    for here, there in zip(output_as_node(tracer, tmp_path, command).splitlines(), native, strict=True):
        assert here == there
