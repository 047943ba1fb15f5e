"""The harness works with an engine on another machine, and with Podman."""

import asyncio
import http.server
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import threading
import time
from unittest import mock

import pytest
from docker.errors import APIError

from splitbrain.harness.addons.compose import deployed, project
from splitbrain.harness.clusters.docker import engine, inside, local_files
from splitbrain.harness.clusters.docker import node as docker_node
from splitbrain.harness.clusters.real.faults.shims import KINDS, ShimFiles
from splitbrain.harness.clusters.real.host import docker_context
from splitbrain.harness.clusters.real.host.process import monotonic_ahead_ns
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import clock, disk, owners
from splitbrain.nemesis.linux.programs import Order
from splitbrain.nemesis.target import ClockRule, DiskRule
from tests.support.engine_certificates import write_certificates


class EchoEngine(http.server.BaseHTTPRequestHandler):
    """Its command prints its request together with the HTTP headers, and its input once that has ended."""

    def do_GET(self):
        state = {"ApiVersion": "1.41", "Id": "7", "Running": False, "ExitCode": 3}
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(state).encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.path.endswith("/start"):
            self.server.first_output = inside.HEADER.pack(2, len(body)) + body
            self.do_GET()
            return
        self.wfile.write(b"HTTP/1.1 101 UPGRADED\r\n\r\n" + self.server.first_output)
        given = self.rfile.read()
        self.wfile.write(inside.HEADER.pack(1, len(given)) + given)


@pytest.fixture
def echo_engine(request, monkeypatch, tmp_path):
    with http.server.HTTPServer(("127.0.0.1", 0), EchoEngine) as server:
        monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{server.server_port}")
        if request.param == "tls":
            if not shutil.which("openssl"):
                pytest.skip("openssl is not installed")
            (tmp_path / "public").mkdir()
            write_certificates(tmp_path)
            write_certificates(tmp_path / "public")
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.options |= getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
            context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
            monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
            monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
            monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "public/ca.pem"))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield
        server.shutdown()


@pytest.mark.integration
@pytest.mark.parametrize("echo_engine", ["plain", "tls"], indirect=True)
def test_exec_needs_no_docker_command(echo_engine, monkeypatch):
    monkeypatch.setenv("PATH", "")
    given = os.urandom(8 << 20)
    done = subprocess.run(
        engine.exec_in("n1", ["tc"], "0"), input=given, capture_output=True, check=False, timeout=60
    )
    assert (done.returncode, done.stdout == given) == (3, True), done.stderr
    assert [json.loads(done.stderr)[field] for field in ("Container", "User", "Cmd")] == ["n1", "0", ["tc"]]


@pytest.mark.integration
@pytest.mark.parametrize("echo_engine", ["tls"], indirect=True)
@pytest.mark.parametrize("folder", ["public", "absent"])
def test_only_the_engines_own_ca_is_trusted(echo_engine, monkeypatch, tmp_path, folder):
    engine.connect_engine().close()
    monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path / folder))
    with pytest.raises(SetupError, match=r"no TLS connection.*check that DOCKER_CERT_PATH"):
        engine.connect_engine()


@pytest.mark.parametrize("sockets", [["podman/podman.sock"], ["docker.sock", "podman/podman.sock"]])
def test_podman_is_used_only_without_docker(monkeypatch, tmp_path, sockets):
    create_files(tmp_path, *sockets)
    monkeypatch.setattr(docker_context, "DEFAULT_ENGINE", f"unix://{tmp_path}/docker.sock")
    for name, value in {"DOCKER_HOST": "", "DOCKER_CONTEXT": "default", "XDG_RUNTIME_DIR": tmp_path}.items():
        monkeypatch.setenv(name, str(value))
    assert docker_context.engine_address() == f"unix://{tmp_path / sockets[0]}"


@pytest.mark.parametrize("is_podman", [False, True])
def test_a_restarted_node_is_paused_as_early_as_the_engine_allows(is_podman):
    state, paused_at_start = {"Running": True, "Paused": False, "StartedAt": "1"}, []
    network = {"Networks": {"default": {"IPAddress": "10.0.0.1"}}}
    container = mock.Mock(
        attrs={"State": state, "HostConfig": {"NetworkMode": ""}, "NetworkSettings": network}
    )
    container.pause, container.unpause = lambda: state.update(Paused=True), lambda: state.update(Paused=False)

    def start_helper(*_):
        if is_podman and state["Paused"]:
            raise APIError("internal libpod error")
        paused_at_start.append(state["Paused"])

    with mock.patch.object(deployed, "EXIT_NOTICE_S", 0):
        deployed.Deployed(mock.Mock(), {"db": container}, mock.Mock(start_helper=start_helper)).start_paused(
            "db"
        )
    assert (paused_at_start, state["Paused"]) == ([not is_podman], True)


def test_a_project_has_a_valid_name_and_an_owner_without_proc(monkeypatch, tmp_path):
    monkeypatch.setattr(owners, "PROC", tmp_path)
    monkeypatch.setattr(project, "compose_command", tuple)
    name = project.Project([tmp_path / "compose.yaml"]).name
    assert re.fullmatch("[a-z0-9-]+", name)
    monkeypatch.setenv("TZ", "EST5")
    assert not project.is_leftover(name)
    assert not project.is_leftover(re.sub(r"ps\w+", "sat-jan-2-10-00-00-2027", name))  # of an earlier release
    assert project.is_leftover(re.sub(r"ps\w+", "ps00000000", name)) or not shutil.which("ps")


def test_a_signal_is_sent_by_name_because_macos_has_other_numbers():
    containers = mock.Mock(has_direct_access=False)
    docker_node.send(containers, "n1", signal.SIGCONT)
    assert "; signal SIGCONT " in containers.run.call_args.args[1]


@pytest.mark.parametrize("offset_ns", [0, 10**14, -(10**14)])
def test_the_monotonic_clock_of_another_kernel_is_measured(offset_ns):
    async def shell(_script):
        return str(time.monotonic_ns() + offset_ns)

    assert asyncio.run(monotonic_ahead_ns(shell)) == pytest.approx(offset_ns, rel=1e-3)


def test_mirrored_control_files_keep_what_the_shims_wrote(tmp_path):
    (remote := tmp_path / "remote").mkdir()
    files, skew, rule = (
        ShimFiles(tmp_path, ["n1"]),
        ClockRule(offset_ms=-5),
        DiskRule(sync_error=1, lying_sync=0.5),
    )

    async def shell(_node, script):
        return await asyncio.to_thread(subprocess.check_output, ["sh", "-c", script], cwd=remote, text=True)

    async def main():
        await files.mirror(KINDS, shell)
        shim = disk.MappedRule(remote / "n1.disk")
        for _ in range(2):
            await files.set_crash_point("n1", "after-sync")
            assert shim.is_armed("after-sync")
            shim.disarm()
            shim.count("crash")
        await files.set_disk("n1", rule)
        await files.set_clock("n1", skew)
        assert (shim.read(), shim.is_armed("after-sync"), clock.read_rule(remote / "n1.clock")) == (
            rule,
            False,
            skew,
        )
        assert await files.disk_fault_counts("n1") == {"crash": 2}

    asyncio.run(main())


def create_files(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    return sorted(folder / name for name in names)


def test_only_named_files_of_the_project_are_copied(tmp_path):
    wanted = create_files(tmp_path, "src/main.py", "src/log.py", "src/net/__init__.py", "my db.conf", "a.jar")
    create_files(tmp_path, "adapter.py", "src/notes.txt")
    command = [
        "/bin/sh",
        f"exec python3 {tmp_path}/src/main.py",
        f"--config={tmp_path}/my db.conf",
        f".:{tmp_path}/a.jar",
    ]
    assert local_files.named_files(Order("/data", [command]), f"{tmp_path}/adapter.py:Db") == wanted


def test_a_program_of_macos_is_rejected(tmp_path):
    (tmp_path / "db").write_bytes(bytes.fromhex("cffaedfe0c000001"))
    with pytest.raises(ConfigError, match="db was built for macOS"):
        local_files.require_linux_programs([tmp_path / "absent", tmp_path / "db"])
