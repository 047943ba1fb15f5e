"""What `--cluster external` and `--leave-running` reject before they contact anything."""

import pytest

pytestmark = pytest.mark.integration

EXTERNAL = ("run", "--cluster", "external", "--seed", "1")
#: Nothing is contacted; if a check broke, port 1 of this machine would refuse the connection.
NODE = ("--node", "127.0.0.1:1")
THREE = (*NODE, "--node", "127.0.0.2:1", "--node", "127.0.0.3:1")


@pytest.mark.parametrize(
    ("arguments", "remedy"),
    [
        ((*EXTERNAL, "--system", "etcd"), "--node HOST[:PORT]"),
        ((*EXTERNAL, "--system", "etcd", "--node", "127.0.0.1:99999"), "give HOST or HOST:PORT"),
        ((*EXTERNAL, "--system", "etcd", "--node", "app:hunter2@127.0.0.1"), "node is '...@127.0.0.1'"),
        ((*EXTERNAL, "--system", "etcd", *NODE, *NODE), "give each once"),
        ((*EXTERNAL, "--system", "etcd", *THREE, "--fault", "kill"), "docs/external.md"),
        ((*EXTERNAL, "--system", "etcd", *THREE, "--fault", "membership"), "is built in"),
        ((*EXTERNAL, "--system", "etcd", *THREE, "--fault", "replace-member"), "cannot stop a node"),
        ((*EXTERNAL, "--system", "sqlite", *NODE), "a library without a server"),
        ((*EXTERNAL, "--system", "mongodb:Sharded", *NODE), "with the routers as nodes"),
        (
            (*EXTERNAL, "--system", "mysql", *NODE, "--system-option", "delete_sql=delete from t"),
            "call the table kv",
        ),
        ((*EXTERNAL, *NODE, "--fault", "none"), "it has no adapter"),
        (("doctor", "--cluster", "external", *NODE), "splitbrain verify"),
        (("run", "--leave-running"), "--cluster docker or compose"),
    ],
)
def test_is_rejected_with_a_remedy(arguments, remedy, cli, tmp_path):
    result = cli(*arguments, cwd=tmp_path)
    assert result.returncode == 254
    assert remedy in result.stderr
    assert not list(tmp_path.iterdir())
