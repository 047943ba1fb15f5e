"""Isolation, masking and the check of keys cover every container of a Compose file."""

import re
from pathlib import Path

import pytest

from splitbrain.harness.addons.compose import bind_copies, builds, isolation, project
from splitbrain.harness.clusters.container_spec import container_of
from splitbrain.harness.clusters.deployment_secrets import register_secrets
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.process.command_cache import begin_command

FILE = Path("/shop/compose.yaml")
#: For each place of a container, the document that has given settings there.
DOCUMENTS = {
    "services.web": lambda settings: {"services": {"web": settings}},
    "services.web.pre_start[0]": lambda settings: {"services": {"web": {"pre_start": [settings]}}},
    "services.web.post_start[0]": lambda settings: {"services": {"web": {"post_start": [settings]}}},
    "services.web.pre_stop[1]": lambda settings: {"services": {"web": {"pre_stop": [{}, settings]}}},
    "services.web.develop.watch[0].exec": lambda settings: {
        "services": {"web": {"develop": {"watch": [{"exec": settings}]}}}
    },
    "jobs.seed": lambda settings: {"services": {"web": {}}, "jobs": {"seed": settings}},
}
everywhere = pytest.mark.parametrize("place", DOCUMENTS)


@pytest.fixture
def resolve_to(monkeypatch):
    """Let Compose seem to print a document."""

    def resolve_to(document):
        monkeypatch.setattr(project, "document_of", lambda *_: document)

    begin_command()
    yield resolve_to
    begin_command()


@everywhere
def test_a_writable_bind_mount_is_copied(place):
    own = isolation.own_copy(DOCUMENTS[place]({"volumes": ["/shop/certs:/certs"]}), {})
    assert isolation.writable_sources(own) == ["/shop/certs"]

    isolation.replace_sources(own, lambda path: f"/copy{path}")
    assert isolation.writable_sources(own) == ["/copy/shop/certs"]


@everywhere
def test_a_volume_that_is_a_directory_is_copied(place):
    volumes = {"data": {"driver_opts": {"o": "bind", "device": "/srv/data"}}}
    own = isolation.own_copy(DOCUMENTS[place]({"volumes": ["data:/data"]}) | {"volumes": volumes}, {})
    assert isolation.writable_sources(own) == ["/srv/data"]


@everywhere
def test_a_written_external_volume_is_replaced_and_announced(place):
    document = DOCUMENTS[place]({"volumes": ["prod:/data"]}) | {"volumes": {"prod": {"external": True}}}
    assert isolation.own_copy(document, {})["volumes"] == {"prod": {}}
    (notice,) = isolation.notices(document)
    assert "gets an empty volume in place of prod" in notice


@everywhere
def test_a_read_only_mount_is_looked_for_on_the_engine(place, resolve_to):
    resolve_to(DOCUMENTS[place]({"volumes": ["/shop/certs:/certs:ro"]}))
    assert [mount.source for mount in bind_copies.mounts_of(FILE)] == ["/shop/certs"]


@everywhere
def test_no_port_is_published_and_no_tag_is_moved(place):
    settings = {"ports": ["80:80"], "pull_policy": "refresh", "pull_refresh_after": "1h"}
    own = isolation.own_copy(DOCUMENTS[place](settings), {})
    assert own == DOCUMENTS[place]({}) | {"networks": {}, "volumes": {}}


@everywhere
def test_the_volumes_of_the_users_container_are_not_written(place):
    with pytest.raises(ConfigError, match="volumes of your container mine; add :ro"):
        isolation.own_copy(DOCUMENTS[place]({"volumes_from": ["container:mine"]}), {})


@everywhere
def test_copies_with_a_privileged_container_could_meet(place):
    assert isolation.uses_the_machine(DOCUMENTS[place]({"privileged": True}))


@everywhere
@pytest.mark.parametrize(
    "settings",
    [
        {"environment": {"SEED_TOKEN": "plumtree"}},
        {"environment": {"SHELL_PASSWORD": None}},
        {"environment": ["SHELL_PASSWORD"]},
        {"command": ["seed", "--password", "plumtree"]},
    ],
)
def test_a_secret_is_masked(place, settings, tmp_path, monkeypatch):
    monkeypatch.setenv("SHELL_PASSWORD", "plumtree")
    monkeypatch.setenv("UNNAMED_TOKEN", "walnut")
    register_secrets(DOCUMENTS[place](settings), tmp_path)
    assert masking.known() == {"plumtree"}


def test_a_config_from_a_variable_is_searched(tmp_path, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "plumtree")
    monkeypatch.setenv("SETTINGS", "port 1\nrequirepass walnut")
    configs = {"a": {"environment": "DB_PASSWORD"}, "b": {"environment": "SETTINGS"}}
    register_secrets({"configs": configs}, tmp_path)
    assert masking.known() == {"plumtree", "walnut"}


def test_steps_and_jobs_run_the_new_build(resolve_to):
    web = {"image": "shop", "build": {"context": "."}, "pre_start": [{"image": "shop"}, {"image": "other"}]}
    jobs = {"seed": {"image": "shop:latest"}, "report": {"image": "report", "build": {"context": "."}}}
    resolve_to(document := {"services": {"web": web}, "jobs": jobs})

    own = isolation.own_copy(document, {name: f"new-{by}" for name, by in builds.builders(FILE).items()})

    assert own["services"]["web"]["pre_start"] == [{"image": "new-web"}, {"image": "other"}]
    assert own["jobs"] == {"seed": {"image": "new-web"}, "report": {"image": "new-report"}}


def test_a_repeated_step_runs_twice():
    steps = [{"command": ["count"]}, {"command": ["count"]}]
    own = isolation.own_copy({"services": {"web": {"pre_start": steps}}}, {})
    assert own["services"]["web"]["pre_start"] == steps


def test_a_job_keeps_its_dependency_on_a_job():
    jobs = {"migrate": {}, "seed": {"depends_on": {"migrate": {}}}}
    assert isolation.own_copy({"services": {}, "jobs": jobs}, {})["jobs"] == jobs


@everywhere
@pytest.mark.parametrize(
    ("settings", "key"),
    [
        ({"teleport": True}, "teleport"),
        ({"volumes": ["/a", {"target": "/b", "bind": {"teleport": True}}]}, "volumes[1].bind.teleport"),
        ({"networks": {"x-front": {"teleport": True}}}, "networks.x-front.teleport"),
    ],
)
def test_an_unknown_key_of_a_container_is_rejected(place, settings, key, resolve_to):
    resolve_to(DOCUMENTS[place](settings))
    with pytest.raises(ConfigError, match=re.escape(f"{FILE}: splitbrain does not know {place}.{key};")):
        project.deployment_of(FILE)


@pytest.mark.parametrize(
    ("section", "place"),
    [
        ({"functions": {"a": {"image": "a"}}}, "functions"),
        ({"volumes": {"data": {"clone_of": "prod"}}}, "volumes.data.clone_of"),
    ],
)
def test_an_unknown_key_outside_the_containers_is_rejected(section, place):
    with pytest.raises(ConfigError, match=re.escape(f"does not know {place};")):
        isolation.own_copy({"services": {"web": {}}} | section, {})


@everywhere
@pytest.mark.parametrize(
    ("settings", "key", "remedy"),
    [
        ({"use_api_socket": True}, "use_api_socket", "mount the socket"),
        ({"provider": {"type": "cloud"}}, "provider", "an image"),
        ({"models": {"llm": None}}, "models", "as a service"),
        ({"triggers": {"schedule": [{"cron": "0 3 * * *"}]}}, "triggers.schedule", "a profile"),
    ],
)
def test_what_cannot_be_isolated_is_rejected(place, settings, key, remedy):
    with pytest.raises(ConfigError, match=f"{re.escape(place)}.{key} .*; .*{remedy}"):
        isolation.own_copy(DOCUMENTS[place](settings), {})


@everywhere
def test_extensions_and_the_users_own_names_are_free(place, resolve_to):
    settings = {
        "x-mine": {"provider": "me"},
        "environment": {"provider": "me"},
        "logging": {"options": {"teleport": "yes"}, "x-mine": 1},
        "use_api_socket": False,
    }
    resolve_to(DOCUMENTS[place](settings) | {"x-defaults": {"teleport": True}})
    assert list(project.deployment_of(FILE).nodes) == ["web"]


def test_a_model_that_no_container_uses_is_not_pulled():
    assert "models" not in isolation.own_copy({"services": {}, "models": {"llm": {"model": "a"}}}, {})


def test_virtual_leaves_hooks_to_docker():
    settings = {"pre_start": [{"command": ["a"]}], "umask": "0077", "pull_refresh_after": "1h"}
    assert container_of(settings, {}).unsupported == ("pre_start", "umask")
