"""A host's key is trusted exactly if ssh trusts it. Both connect to a server on the loopback interface."""

import contextlib
import shutil
import socket
import subprocess
import threading

import paramiko
import pytest

from splitbrain.harness.addons.ssh.connections import pool_for
from splitbrain.harness.errors import ConfigError, SetupError

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        shutil.which("ssh") is None, reason="no ssh; on Debian: apt-get install openssh-client"
    ),
]

UNKNOWN, CHANGED, REVOKED = "is not in known_hosts", "is not the one", "is revoked"
VALID = "-h -n 127.0.0.1"
#: known_hosts, the options with which the host's key is signed if it is, and the rejection.
CASES = [
    ("{name} {host}", VALID, None),
    ("{name} {ecdsa}", VALID, None),
    ("127.0.0.1 {host}", VALID, None),
    ("# hash\n{name} {host}", VALID, None),
    ("{name} {other}\n \tx,{name}\t{host} \xff\r\n", VALID, None),
    ("@revoked * {other}\n@cert-authority x {ca}\n@new x\n|1|x y z\n[127.?.*]:* {host}", VALID, None),
    ("*,!*127.0.0.1* {host}\n#,* {host}\n[127.0.0.1]:1 {host}", VALID, UNKNOWN),
    ("* ssh-new AAAA\n* ssh-rsa !\n* {host:.52}\n*", VALID, UNKNOWN),
    ("{name} {other}\n127.0.0.1 {host}", None, CHANGED),
    ("{name} {host}\n@revoked * {host}", VALID, REVOKED),
    ("{name} {host}\n@revoked * {ca}", VALID, REVOKED),
    ("@cert-authority * {ca}", VALID, None),
    ("@cert-authority * {ca}\n{name} {other}", "-h", None),
    ("@cert-authority * {host}", VALID, UNKNOWN),
    ("@cert-authority * {ca}\n@revoked * {ca}", VALID, REVOKED),
    ("@cert-authority * {ca}\n@revoked * {host}", VALID, REVOKED),
    ("@cert-authority * {ca}", "-h -n other", "does not list"),
    ("@cert-authority * {ca}\n{name} {host}", "-h -n other", None),
    ("@cert-authority * {ca}", "-h -V 20200101:20200102", "has expired"),
    ("@cert-authority * {ca}", "-n 127.0.0.1", "is for a user"),
]


def keygen(*arguments):
    subprocess.run(["ssh-keygen", "-q", *arguments], check=True, capture_output=True)


@pytest.fixture
def keys(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text(f"UserKnownHostsFile {tmp_path}/known\nGlobalKnownHostsFile none\n")
    for name in ("host", "other", "ca", "ecdsa"):
        keygen("-t", "ecdsa" if name == "ecdsa" else "ed25519", "-N", "", "-f", name)
    return {file.stem: file.read_text().strip() for file in tmp_path.glob("*.pub")}


@contextlib.contextmanager
def server(connections, damage=bytes):
    """Yield the port of a server that presents the host's keys and certificate, and lets no user in."""
    certified = paramiko.Ed25519Key(filename="host")
    with contextlib.suppress(ValueError):  # there is none
        certified.load_certificate("host-cert.pub")
    certified.asbytes = lambda: damage(certified.public_blob.key_blob)

    def serve():
        for _ in range(connections):
            with paramiko.Transport(listener.accept()[0]) as transport:
                transport.add_server_key(paramiko.Ed25519Key(filename="host"))
                transport.add_server_key(paramiko.ECDSAKey(filename="ecdsa"))
                if certified.public_blob:
                    transport.server_key_dict[certified.public_blob.key_type] = certified
                transport.start_server(threading.Event(), paramiko.ServerInterface())
                transport.join()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1]
        thread.join()


def error_of(port):
    pool = pool_for(["n1"], [f"127.0.0.1:{port}"], "other", None)
    with contextlib.closing(pool), pytest.raises(SetupError) as error:
        pool.connect("n1")
    return str(error.value)


@pytest.mark.parametrize(("known", "signing", "rejection"), CASES)
def test_a_key_is_trusted_if_ssh_trusts_it(keys, tmp_path, known, signing, rejection):
    if signing:
        keygen("-s", "ca", "-I", "test", *signing.split(), "host.pub")
    with server(2) as port:
        (tmp_path / "known").write_text(known.format(name=f"[127.0.0.1]:{port}", **keys), "latin-1")
        if known.startswith("# hash"):
            keygen("-H", "-f", "known")
        command = f"ssh -F .ssh/config -o BatchMode=yes -o PubkeyAuthentication=no -p {port} 127.0.0.1 true"
        ssh = subprocess.run(command.split(), capture_output=True, text=True, check=False)
        error = error_of(port)
    assert ("Host key verification failed" if rejection else "Permission denied") in ssh.stderr
    assert (rejection or "authentication failed") in error


def test_a_certificate_with_a_wrong_signature_is_rejected(keys, tmp_path):
    keygen("-s", "ca", "-I", "original", "-h", "host.pub")
    (tmp_path / "known").write_text(f"@cert-authority * {keys['ca']}")
    with server(1, lambda blob: blob.replace(b"original", b"modified")) as port:
        assert UNKNOWN in error_of(port)


@pytest.mark.parametrize(
    ("file", "error"), [("/dev/null", "authentication failed"), ("~/.ssh/known_hosts", CHANGED)]
)
def test_a_stale_key_counts_only_in_a_configured_file(keys, tmp_path, file, error):
    (tmp_path / ".ssh/config").write_text(f"UserKnownHostsFile {file}\nStrictHostKeyChecking no\n")
    with server(1) as port:
        (tmp_path / ".ssh/known_hosts").write_text(f"[127.0.0.1]:{port} {keys['other']}")
        assert error in error_of(port)


def test_a_missing_file_of_the_option_is_named(tmp_path):
    with pytest.raises(ConfigError, match="missing: No such file"):
        pool_for(["n1"], ["127.0.0.1"], None, str(tmp_path / "missing"))
