"""The database that the manual assumes its reader has. Here it is the Raft store under another name."""

import contextlib
import json
import os
import subprocess

from splitbrain.harness.addons.compose.project import compose_command

SERVER = """#!{python}
import argparse, os, subprocess, sys

parser = argparse.ArgumentParser()
parser.add_argument("--listen")
parser.add_argument("--data")
parser.add_argument("--peer", action="append")
args = parser.parse_args()
members = [f"--member=n{{i}}={{peer}}:7000,{{peer}}:7878" for i, peer in enumerate(args.peer)]
name = f"n{{args.peer.index(args.listen.partition(':')[0])}}"
command = ["-m", "splitbrain.raft", "--name", name, "--data-dir", f"{{args.data}}/raft", *members]
if name == "n0" and not os.path.exists(f"{{args.data}}/raft"):  # mydb forms its cluster by itself
    subprocess.Popen([sys.executable, "-m", "splitbrain.raft", "found", "--wait-s=120", *members])
os.execv(sys.executable, [sys.executable, *command])
"""
FOUND = "python3 -m splitbrain.raft found --wait-s=120 & "
DRIVER = """
import http.client, json, types


class NotLeader(Exception):
    pass


class connect:
    def __init__(self, address, timeout, retries=0):
        self._connection = http.client.HTTPConnection(address, 7878, timeout=timeout)
        self._connection.connect()

    def close(self):
        self._connection.close()

    def _request(self, method, path, body=None):
        self._connection.request(method, path, body and json.dumps(body[0]))
        response = self._connection.getresponse()
        text = response.read()
        if response.status in (307, 503):
            raise NotLeader(text)
        if response.status not in (200, 409):
            raise OSError(text)
        return response.status, json.loads(text)

    def status(self):
        return types.SimpleNamespace(is_leader=self._request("GET", "/status")[1]["role"] == "leader")

    def get(self, key):
        return self._request("GET", f"/v1/keys/{key}")[1]["value"]

    def put(self, key, value):
        self._request("PUT", f"/v1/keys/{key}", [value])

    def compare_and_set(self, key, old, new):
        return self._request("POST", f"/v1/keys/{key}", [{"expected": old, "new": new}])[0] == 200
"""
SERVICES = ("db1", "db2", "db3")


def compose_file(prefix=None):
    """Return a compose file of three nodes; with a prefix, their containers are `PREFIX-db1-1` and so on."""
    members = " ".join(f"{name}={name}:7000,{name}:7878" for name in SERVICES)
    services = {
        name: {
            "image": "splitbrain-node",
            "init": True,
            "hostname": name,
            "environment": {"RAFT_DATA_DIR": "/data", "RAFT_MEMBER": members},
            "command": [
                "sh",
                "-c",
                f"{FOUND if name == SERVICES[0] else ''}exec python3 -m splitbrain.raft --name {name}",
            ],
        }
        | ({"container_name": f"{prefix}-{name}-1"} if prefix else {})
        for name in SERVICES
    }
    return json.dumps({"version": "3.8", "services": services})


@contextlib.contextmanager
def installed(folder, scripts):
    """Write the server, the driver and `compose.yaml`, and start a deployment; yield its containers' prefix."""
    (folder / "mydb_driver.py").write_text(DRIVER)
    (folder / "compose.yaml").write_text(compose_file())
    (scripts / "mydb-server").write_text(SERVER.format(python=scripts / "python"))
    (scripts / "mydb-server").chmod(0o755)
    subprocess.run([scripts / "splitbrain", "images", "build"], check=True, capture_output=True)
    prefix = f"shop{os.getpid()}"
    (folder / "shop.yaml").write_text(compose_file(prefix))
    project = [*compose_command(), "--file", folder / "shop.yaml", "--project-name", prefix]
    try:
        subprocess.run([*project, "up", "--detach"], check=True, capture_output=True)
        yield prefix
    finally:
        subprocess.run([*project, "down", "--volumes", "--timeout", "0"], check=True, capture_output=True)


@contextlib.contextmanager
def image(folder, scripts):
    """Write the driver, and build an image that holds the server; yield its name."""
    (folder / "mydb_driver.py").write_text(DRIVER)
    subprocess.run([scripts / "splitbrain", "images", "build"], check=True, capture_output=True)
    (folder / "mydb-server").write_text(SERVER.format(python="/usr/bin/env python3"))
    (folder / "mydb-server").chmod(0o755)
    (folder / "Dockerfile").write_text("FROM splitbrain-node\nCOPY mydb-server /usr/local/bin/\n")
    name = f"splitbrain-test-mydb:{os.getpid()}"
    subprocess.run(["docker", "build", "--tag", name, folder], check=True, capture_output=True)
    try:
        yield name
    finally:
        subprocess.run(["docker", "image", "rm", name], check=True, capture_output=True)
