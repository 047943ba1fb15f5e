"""Linux is the oracle: a program prints the same on the real kernel and as a node of a virtual cluster.

The tracer of these tests is built with sanitizers, and with warnings as errors.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.nemesis.linux.tracer import build_virtual_time
from tests.support.hosts import native_output, output_as_node, output_in_image, run_on_hosts
from tests.support.image_archives import entry, write_archive

PROGRAMS = Path(__file__).parent / "programs"
PROBES = [sys.executable, "-S", PROGRAMS / "probes.py"]
#: The probes measure time, so the kernel itself runs them only on an idle machine.
ON_LINUX = (PROGRAMS / "probes.txt").read_text().splitlines()
STRICT = ("-O1", "-Werror", "-fsanitize=address,undefined", "-fno-sanitize-recover=all")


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


@pytest.mark.integration
def test_trapped_instructions_leave_sigsegv_as_it_was(tracer, tmp_path):
    program = tmp_path / "traps"
    subprocess.run(["cc", "-pthread", "-o", program, PROGRAMS / "traps.c"], check=True)
    native = native_output(tmp_path / "native", [program]).splitlines()
    assert native[-1] == "end"
    assert output_as_node(tracer, tmp_path, [program]).splitlines() == native


@pytest.mark.integration
def test_the_tracer_keeps_no_closed_descriptor_open(tracer, tmp_path):
    command = [sys.executable, "-S", PROGRAMS / "descriptors.py"]
    native = native_output(tmp_path / "native", command).splitlines()
    assert native[-1] == "end"
    assert output_as_node(tracer, tmp_path, command).splitlines() == native


def build_go(directory):
    sources = shutil.copytree(PROGRAMS / "masked", directory / "masked")
    subprocess.run(["go", "mod", "init", "masked"], cwd=sources, check=True)
    subprocess.run(["go", "build"], cwd=sources, check=True)
    return [sources / "masked"]


@pytest.mark.system
@pytest.mark.long
@pytest.mark.skipif(not shutil.which("go"), reason="needs go")
def test_the_monitor_of_go_sleeps_only_while_it_is_not_needed(tracer, tmp_path):
    program = tmp_path / "monitor"
    subprocess.run(["go", "build", "-o", program, PROGRAMS / "monitor.go"], check=True)
    work = {}
    for is_lazy in (False, True):
        machines = run_on_hosts(tracer, tmp_path / str(is_lazy), [[program]], avoids_idle_work=is_lazy)
        waits_ms = dict(line.split() for line in machines.log_file("n1").read_text().splitlines())
        assert int(waits_ms["stuck"]) < 60  # of virtual time
        assert int(waits_ms["busy"]) < 60
        work[is_lazy] = machines.hosts["n1"].work
    assert work[True] < 0.7 * work[False]


def build_java(directory):
    library = directory / "masked.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, PROGRAMS / "masked/thread.c"], check=True)
    subprocess.run(["javac", "-d", directory, PROGRAMS / "masked/Masked.java"], check=True)
    return ["java", "-cp", directory, "Masked", library]


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize(("compiler", "build"), [("go", build_go), ("javac", build_java)])
def test_a_runtime_keeps_its_handler_beside_a_native_thread(tracer, tmp_path, compiler, build):
    if not shutil.which(compiler):
        pytest.skip(f"needs {compiler}")
    command = build(tmp_path)
    for output in (native_output(tmp_path / "native", command), output_as_node(tracer, tmp_path, command)):
        assert output.splitlines()[-1:] == ["caught"]


@pytest.mark.integration
@pytest.mark.parametrize("where", ["kernel", "host", "container"])
def test_device_numbers_predict_whether_a_rename_works(host_tracer, tracer, tmp_path, monkeypatch, where):
    program = tmp_path / "devices"
    subprocess.run(["cc", "-static", "-o", program, PROGRAMS / "devices.c"], check=True)
    if where == "kernel":
        output = native_output(tmp_path / "native", [program, ".", ".."])
    elif where == "host":
        output = output_as_node(
            tracer, tmp_path, [program, "/dev/shm/node", "/dev/shm/tmp", "/dev/shm", "/tmp", "/var/tmp"]
        )
    else:
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        archive = write_archive(tmp_path / "image.tar", [entry("devices", program.read_bytes())])
        output = output_in_image(
            host_tracer, tmp_path / "run", archive, ["/devices", ".", "/", "/dev/shm", "/dev"]
        )
    assert output == "end\n"
