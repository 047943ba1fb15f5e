"""The files of `init` go through a first night, a red second night, and a green one."""

import json
import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images
from tests.support import synced_server

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(2400)]

FORGETS = ("FORGETS = False", "FORGETS = True")
OPERATIONS = """
    def add(self, api, key, element):
        api.request("POST", f"/{key}", str(element))
        api.getresponse().read()

    def elements(self, api, key):
        api.request("GET", f"/{key}")
        return [int(word) for word in api.getresponse().read().split()]

    def is_settled(self, api):
        return True

"""
CLIENT = """
    def connect(self, node, timeout_s):
        return splitbrain.adapters.Http(node.address, self.port, timeout_s)

    def read(self, db, key):
        return db.find(f"/kv/{key}")

    def write(self, db, key, value):
        db.ask("PUT", f"/kv/{key}", value)
"""
POSTGRES = """#!/bin/sh
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
FORGETS=false
test -d db || { initdb -U test db && echo "host all all all trust" > db/pg_hba.conf; } || exit
test -e made || { echo "CREATE DATABASE test" | postgres --single -D db postgres && touch made; } || exit
$FORGETS && echo "TRUNCATE kv" | postgres --single -D db test
exec postgres -D db -h '*' -k ''
"""


def edit(file, old, new):
    text, count = re.subn(old, lambda _: new, file.read_text(), flags=re.DOTALL)
    assert count, (file, old)
    file.write_text(text)


def program(folder, name, text):
    (folder / name).write_text(text)
    (folder / name).chmod(0o755)
    return folder / name


def database(cli, folder, protocol):
    """Each of these functions returns the file of the system under test, and the edit that gives it a bug."""
    source = f"#!{sys.executable} -S\n{Path(synced_server.__file__).read_text()}"
    assert cli("init", "kv", *(["--protocol", protocol] if protocol else []), cwd=folder).returncode == 0
    edit(folder / "kv.toml", "nodes = 3", "nodes = 1")
    if protocol == "redis":
        script = "#!/bin/sh\nexec redis-server --protected-mode no --appendfsync always --appendonly yes\n"
        return program(folder, "kv-server", script), ("appendonly yes", "appendonly no")
    if protocol == "sql":
        settings = '    user = "nobody"\n    remove_if_empty = ("db/postmaster.pid",)\n'
        edit(folder / "kv.py", r"(?=    port = )", settings)
        return program(folder, "kv-server", POSTGRES), ("FORGETS=false", "FORGETS=true")
    if not protocol:
        edit(folder / "kv.py", r'f"--name={node.name}", ', "")
        edit(folder / "kv.py", r"\n    def connect.*", CLIENT)
        edit(folder / "kv.py", r"import splitbrain\n", "import splitbrain.adapters\n")
    program(folder, "kv-cli", source)
    return program(folder, "kv-server", source), FORGETS


def library(cli, folder, _):
    assert cli("init", "kv", "--embedded", cwd=folder).returncode == 0
    return folder / "kv.py", ("return path", 'self.session(path).execute("DELETE FROM kv"); return path')


def application(cli, folder, keys):
    shutil.copy(synced_server.__file__, folder / "server.py")
    service = {
        "image": images.BASE,
        "dns": "127.0.0.1",
        "command": "python3 -S /server.py --listen=0.0.0.0:8080",
        "working_dir": "/data",
        "expose": ["8080"],
        "volumes": ["./server.py:/server.py:ro", "data:/data"],
    }
    (folder / "c.yaml").write_text(json.dumps({"services": {"api": service | keys}, "volumes": {"data": {}}}))
    assert cli("init", "kv", "--compose", "c.yaml", cwd=folder).returncode == 0
    edit(folder / "kv.py", r"\n    def add.*(?=    # def is_settled)", OPERATIONS)
    edit(folder / "kv.toml", '"kv.py:Pings"', '"set"')
    return folder / "server.py", FORGETS


@pytest.mark.parametrize(
    ("write", "variant"),
    [
        (library, ""),
        *((database, protocol) for protocol in ("", "http", "redis", "sql", "command")),
        (application, {}),
        (application, {"sysctls": {"net.core.somaxconn": "99"}}),
    ],
    ids=["embedded", "plain", "http", "redis", "sql", "command", "virtual", "compose"],
)
def test_a_first_night_a_red_night_and_a_green_one(cli, tmp_path, monkeypatch, request, write, variant):
    if write is application:
        request.getfixturevalue("engine")
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    system, (right, wrong) = write(cli, tmp_path, variant)

    def expect(code, *words):
        done = cli(*words, cwd=tmp_path)
        assert done.returncode == code, done.stdout + done.stderr

    expect(0, "nightly", "kv.toml", "--budget", "30s")
    edit(system, right, wrong)
    expect(1, "nightly", "kv.toml", "--budget", "60s")
    for folder in (tmp_path / "failures").iterdir():
        expect(1, "shrink", folder, "--budget", "5m")
    edit(system, re.escape(wrong), right)
    expect(0, "confirm", "--budget", "20m")
    expect(0, "nightly", "kv.toml", "--budget", "30s")
