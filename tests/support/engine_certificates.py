"""The files of a DOCKER_CERT_PATH."""

import shutil
import subprocess


def write_certificates(folder):
    """Write one certificate for 127.0.0.1, which serves the engine, its client and as their CA."""
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -subj /CN=engine"
    files = "-addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem"
    subprocess.run(
        ["openssl", *request.split(), *files.split()], cwd=folder, capture_output=True, check=True, timeout=60
    )
    shutil.copy(folder / "cert.pem", folder / "ca.pem")
