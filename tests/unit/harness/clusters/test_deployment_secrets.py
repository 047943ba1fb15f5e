"""The secrets of a deployment are masked, and its other text is not."""

import pytest

from splitbrain.harness.clusters.deployment_secrets import (
    _read_variables,
    register_container_secrets,
    register_secrets,
    register_unresolved_secrets,
)
from splitbrain.harness.clusters.log_masking import masked_afterwards
from splitbrain.harness.definition.config.credentials import masking


@pytest.mark.parametrize(
    "service",
    [
        {"environment": {"DB_PASSWORD": "plum$$tree", "UNSET": None}},
        {"environment": ["DATABASE=postgres://app:plum%24tree@db/shop"]},
        {"environment": {"NEO4J_AUTH": "neo4j/plum$$tree"}},
        {"environment": {"CACHE": "db:6379,password=plum$$tree,ssl=false"}},
        {"environment": {"JAVA_OPTS": "-Xmx1g -Ddb.password=plum$$tree -ea"}},
        {"env_file": [{"path": "app.env"}]},
        {"build": {"args": {"NPM_TOKEN": "plum$$tree"}}},
        {"command": "sh -c 'serve --requirepass plum$$tree'"},
        {"entrypoint": ["serve", "-password"], "command": ["plum$$tree"]},
        {"command": ["psql", "-c", "create user app password 'plum$$tree'"]},
        {"healthcheck": {"test": ["CMD", "/bin/mysqladmin", "ping", "-pplum$$tree"]}},
        {"healthcheck": {"test": "curl -u app:plum$$tree localhost||exit 1"}},
    ],
)
def test_a_secret_of_a_service_is_masked(tmp_path, service):
    (tmp_path / "app.env").write_text("export TOKEN='plum$tree' # made up\n")
    register_secrets({"services": {"api": service}}, tmp_path)
    assert masking.mask("app got plum$tree") == "app got ***"


def test_secrets_from_files_variables_and_containers_are_masked(tmp_path, monkeypatch):
    (tmp_path / ".env").write_text("PASSWORD=apricot # made up\nUNUSED_TOKEN=walnut\nFRUIT=damson\n")
    (tmp_path / "key").write_text("quince\n")
    monkeypatch.setenv("API_TOKEN", "medlar")
    secrets = {
        "a": {"file": "key"},
        "b": {"environment": "FRUIT"},
        "c": {"external": True},
        "d": {"file": "gone"},
    }
    register_secrets({"services": {"api": {"command": "serve apricot medlar"}}, "secrets": secrets}, tmp_path)
    register_container_secrets("db", {"Env": ["PGPASSWORD=cherry"], "Cmd": None})
    assert masking.known() == {"apricot", "damson", "quince", "medlar", "cherry"}


def test_the_secrets_of_a_malformed_file_are_masked(tmp_path):
    (tmp_path / "compose.yaml").write_text('services: {\n  DB_PASSWORD: "plum$-tree"\n')
    register_unresolved_secrets(tmp_path / "compose.yaml")
    assert masking.known() == {"plum$-tree"}


def test_settings_about_secrets_are_no_secrets(tmp_path):
    variables = {
        "ALLOW_EMPTY_PASSWORD": "true",
        "JWT_ALGORITHM": "HS256",
        "SECRET": "/run/secrets/a",
        "PWD": "/app",
    }
    command = 'mongod --auth --bind_ip_all; redis-cli -p 6379 -a "$$PASSWORD"; cp -a from to'
    register_secrets({"services": {"db": {"environment": variables, "command": command}}}, tmp_path)
    assert not masking.known()


@pytest.mark.parametrize("password", ["postgres", "panic", "error", "billing", "shop", "1234", "mismatch"])
def test_a_password_that_is_a_public_word_is_masked_only_as_a_password(tmp_path, password):
    variables = {"DB_USER": "shop", "DB_PASSWORD": password}
    register_secrets({"services": {"billing": {"environment": variables}}}, tmp_path)
    message = "panic: error 51234 in billing: mismatch of postgres://shop:{0}@db, PASSWORD={0}"
    assert masking.mask(message.format(password)) == message.format("***")


def test_the_start_of_a_secret_is_masked_in_a_truncated_error():
    masking.register("plumtree", "a test")
    assert masking.mask_truncated("plumtree or plumt") == "*** or ***"


def test_a_secret_that_is_found_during_a_run_is_masked_in_its_logs(tmp_path):
    (tmp_path / "nodes").mkdir()
    with masked_afterwards(tmp_path):
        masking.register("plumtree", "a test")
        (tmp_path / "nodes/api.log").write_text("plumtree")
    assert (tmp_path / "nodes/api.log").read_text() == "********"


def test_the_escapes_of_an_env_file(tmp_path):
    (tmp_path / ".env").write_text(r"""A="ab\"cd\\" # note""" + "\n" + r"B='e\'f\n'" + "\n" + r"C=g\n")
    assert _read_variables(tmp_path / ".env") == {
        "A": 'ab"cd\\',
        "B": "e'f\\n",
        "C": "g\\n",
    }
