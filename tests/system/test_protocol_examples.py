"""Each example of a base class passes `verify` and a short sweep on its real server."""

import shutil
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("adapter", "program", "remedy"),
    [
        ("couchdb_http.py:CouchDb", "couchdb", ".ci/prepare servers couchdb"),
        ("kvrocks_redis.py:Kvrocks", "kvrocks", ".ci/prepare servers kvrocks"),
        ("h2_sql.py:H2", "/usr/share/java/h2.jar", "apt-get install libh2-java"),
        ("etcd_command.py:Etcdctl", "etcdctl", "apt-get install etcd-client"),
    ],
)
def test_an_example(cli, tmp_path, adapter, program, remedy):
    system, options = f"{ROOT}/examples/protocols/{adapter}", ["--cluster", "local"]
    if (binaries := ROOT / "build/servers" / Path(program).name / "bin").is_dir():
        options += ["--binaries", binaries]
    elif not (shutil.which(program) or Path(program).is_file()):
        pytest.skip(f"no server of an example; install it with: {remedy}")
    done = cli("verify", system, *options, cwd=tmp_path)
    assert done.returncode == 0, done
    nodes = ["--nodes", 3] if program == "etcdctl" else []
    done = cli("sweep", "--system", system, *options, *nodes, "--seeds", 3, "--time-limit", 15, cwd=tmp_path)
    assert done.returncode == 0, done
