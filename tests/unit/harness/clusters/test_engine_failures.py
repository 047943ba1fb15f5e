"""An engine with the certificates of Docker's manual is trusted, and one that fails gets a message."""

import contextlib
import http.server
import shutil
import ssl
import subprocess
import threading

import pytest
import urllib3.util.ssl_

from splitbrain.harness.addons.compose import provider as compose
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.errors import SetupError

pytestmark = pytest.mark.integration

#: The CA has no `keyUsage`. The engine's certificate is for 127.0.0.1 alone.
CERTIFICATES = """
key="-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
openssl req -x509 $key -keyout ca-key.pem -out ca.pem -subj /CN=authority -days 2
echo subjectAltName=IP:127.0.0.1 > extensions
openssl req $key -keyout key.pem -subj /CN=engine |
  openssl x509 -req -CA ca.pem -CAkey ca-key.pem -set_serial 1 -days 2 -out cert.pem -extfile extensions
"""


class BrokenEngine(http.server.BaseHTTPRequestHandler):
    """It tells its version, and fails every other request."""

    def do_GET(self):
        if self.path.endswith(("/version", "/_ping")):
            status, body = 200, b'{"ApiVersion": "1.41", "Version": "20.10.0", "Arch": "amd64"}'
        else:
            status, body = 500, b'{"message": "the disk is on fire"}'
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def port(monkeypatch, tmp_path):
    """Serve a `BrokenEngine` over TLS, and make it the engine of this process."""
    if not shutil.which("openssl"):
        pytest.skip("openssl is not installed")
    subprocess.run(["sh", "-ec", CERTIFICATES], cwd=tmp_path, capture_output=True, check=True, timeout=60)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    with http.server.HTTPServer(("127.0.0.1", 0), BrokenEngine) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
        monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.usefixtures("port")
def test_a_ca_without_key_usage_is_trusted_on_a_strict_python(monkeypatch):
    create = urllib3.util.ssl_.create_urllib3_context

    def as_on_python_3_13(*arguments, **options):
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr("urllib3.util.ssl_.create_urllib3_context", as_on_python_3_13)
    monkeypatch.setattr("urllib3.connection.create_urllib3_context", as_on_python_3_13)
    with contextlib.closing(connect_engine()) as client:
        assert client.version()["Version"] == "20.10.0"


def test_a_certificate_for_another_name_is_refused(port, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"tcp://localhost:{port}")
    with pytest.raises(SetupError, match=r"no TLS connection.*localhost"):
        connect_engine()


@pytest.mark.usefixtures("port")
@pytest.mark.parametrize(
    "command",
    [
        "run --cluster docker",
        "run --cluster docker --system etcd --image etcd",
        "run --cluster compose --system etcd --node a --node b --node c",
        "run --cluster virtual --system etcd --image etcd",
        "sweep --cluster docker --seeds 1 --jobs 1",
        "images build",
    ],
)
def test_an_error_of_the_engine_is_quoted_without_a_traceback(cli, tmp_path, command):
    done = cli(*command.split(), cwd=tmp_path)
    assert done.returncode in (254, 255)
    assert "the disk is on fire" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.usefixtures("port")
def test_the_search_for_leftovers_reports_an_error_of_the_engine():
    assert compose.sweep() == ["could not look for Compose projects: the disk is on fire"]
