"""A run's copy of a Compose file shares no name or storage with the user's own project."""

import argparse
import json
import shlex
import tarfile
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock

import pytest

from splitbrain.harness.addons.compose import builds, isolation, project
from splitbrain.harness.addons.virtual.volumes import Volumes
from splitbrain.harness.clusters.bind_mounts import CopiedPaths
from splitbrain.harness.clusters.container_names import ContainerNames
from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.clusters.deployment import from_compose
from splitbrain.harness.clusters.docker import tags
from splitbrain.harness.definition import config
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import flags
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.process.command_cache import once_per_command
from splitbrain.harness.store import store
from tests.support.image_archives import entry, write_archive

NFS = {"driver_opts": {"type": "nfs", "device": ":/data"}}
BOUND = {"driver_opts": {"type": "none", "o": "bind", "device": "/srv/data"}}


@pytest.mark.parametrize(
    ("volume", "mode", "expected", "notice"),
    [
        (None, "rw", {}, ""),
        ({"name": "mine"}, "rw", {}, ""),
        ({"name": "mine"}, "ro", {}, ""),
        ({"name": "mine", "external": True}, "rw", {}, "db gets an empty volume in place of data"),
        ({"name": "mine", "external": True}, "ro", {"name": "mine", "external": True}, ""),
        (NFS, "rw", {}, "db gets an empty volume in place of data"),
        (NFS | {"name": "mine"}, "ro", NFS, ""),
        (BOUND | {"name": "mine"}, "rw", {}, ""),
    ],
)
def test_existing_volumes_are_only_read_or_are_announced(volume, mode, expected, notice):
    document = {"services": {"db": {"volumes": [f"data:/data:{mode}"]}}, "volumes": {"data": volume}}
    assert isolation.own_copy(document, {})["volumes"] == {"data": expected}
    assert "".join(isolation.notices(document)).partition(";")[0] == notice


def test_references_to_a_renamed_container_follow_it():
    services = {
        "db": {"container_name": "shop-db"},
        "api": {"external_links": ["shop-db:sql", "other"], "volumes_from": ["container:shop-db:rw"]},
        "sidecar": {"network_mode": "container:shop-db"},
    }
    document = {"services": services, "networks": {"default": {"name": "net"}}}
    own, deployment = isolation.own_copy(document, {}), from_compose(document)
    isolation.add_aliases(own, deployment, ContainerNames(deployment, ["shop"]))
    db, api, sidecar = own["services"].values()
    assert db == {"networks": {"default": {"aliases": ["db", "db.net", "shop-db", "shop-db.net"]}}}
    assert "shop-api-1" in api["networks"]["default"]["aliases"]
    assert (api["links"], api.get("external_links"), api["volumes_from"]) == (["db:sql"], None, ["db:rw"])
    assert sidecar == {"network_mode": "service:db"}
    assert own["networks"] == {"default": {}}


def test_the_output_of_compose_1_becomes_valid_input():
    service = {"dns": ["::1", "::1"], "command": ["-v", "-v"], "ports": [{"published": "1-2", "target": 3}]}
    own = isolation.own_copy({"services": {"db": service}}, {})
    assert own["services"]["db"] == {"dns": ["::1"], "command": ["-v", "-v"]}


def test_writing_to_the_volumes_of_another_container_is_rejected():
    with pytest.raises(ConfigError, match="volumes of your container mine; add :ro"):
        isolation.own_copy({"services": {"db": {"volumes_from": ["container:mine:rw"]}}}, {})


def test_a_copy_has_no_connection_to_the_machine():
    service = {"ports": ["80:80"], "pull_policy": "always", "volumes": ["/a$$b:/data:z", "bound:/more"]}
    document = {
        "services": {"db": service},
        "networks": {"x": {"external": True}},
        "volumes": {"bound": BOUND},
    }
    own = isolation.own_copy(document, {})
    isolation.replace_sources(own, lambda path: f"/copy{path}")
    assert set(own["services"]["db"]) == {"volumes"}
    assert own["services"]["db"]["volumes"] == ["/copy/a$$b:/data:rw", "/copy/srv/data:/more:rw"]
    assert (own["networks"], own["volumes"]) == ({"x": {}}, {"bound": {}})


def test_what_compose_5_prints_but_cannot_read_is_rewritten():
    api = {
        "depends_on": {"db": {"required": True}, "tracing": {"required": False}},
        "blkio_config": {"weight": 300, "device_read_bps": [{"Path": "/dev/sda", "Rate": "1024"}]},
    }
    own = isolation.own_copy({"services": {"api": api, "db": {}}}, {})
    assert own["services"]["api"] == {
        "depends_on": {"db": {"required": True}},
        "blkio_config": {"weight": 300, "device_read_bps": [{"path": "/dev/sda", "rate": "1024"}]},
    }


def test_overlapping_bind_mounts_share_one_copy(tmp_path):
    (tmp_path / "app/store").mkdir(parents=True)
    writer = Mount("bind", f"{tmp_path}/app", "/app")
    reader = Mount("bind", f"{tmp_path}/app/new/uploads", "/uploads", is_read_only=True)
    volumes = Volumes(tmp_path / "volumes", CopiedPaths([reader, writer], tmp_path / "app/store"))
    read, written = (volumes.source_of(mount, "api", tmp_path) for mount in (reader, writer))
    (written / "new/uploads/file").write_text("text")
    assert (read / "file").read_text() == "text"
    assert [path.name for path in (tmp_path / "app").iterdir()] == ["store"]
    assert not (written / "store").exists()


@pytest.mark.parametrize(
    ("dockerfile", "expected"),
    [
        ("FROM base", "FROM new"),
        ("from --platform=linux/amd64 docker.io/library/base:latest", "FROM --platform=linux/amd64 new"),
        ("ARG B=base\nFROM ${B}", "ARG B=base\nFROM new"),
        ("ARG GIVEN=other\nFROM $GIVEN:${TAG:-latest}", "ARG GIVEN=other\nFROM new"),
        ("FROM scratch\nCOPY --from=base /a /b", "FROM scratch\nCOPY --from=new /a /b"),
        ("FROM scratch AS base\nFROM base", None),
        ("FROM base:2", None),
        ("FROM base AS base\nFROM base", "FROM new AS base\nFROM base"),
        ("FROM \\ \r\n# why\r\n\r\n ba\\\r\nse AS a\r\nRUN x", "FROM new AS a\nRUN x"),
        ("# syntax=x\n# escape=`\nFROM `\n base", "# syntax=x\n# escape=`\nFROM new"),
        ('FROM x\nCOPY --link \\\n--from="base" a b', 'FROM x\nCOPY --link --from="new" a b'),
        ("FROM x\nRUN --mount=from=base,dst=$D ls", "FROM x\nRUN --mount=from=new,dst=$D ls"),
        ("FROM x\nRUN tool --from=base \\\nfrom base", None),
        (
            "FROM x\nRUN <<-'END'\nfrom base\n\tEND\nFROM base",
            "FROM x\nRUN <<-'END'\nfrom base\n\tEND\nFROM new",
        ),
        ("FROM x$GIVEN\nARG B=base\nFROM $B$GIVEN", None),
        *(
            (f"ARG {arguments}\nFROM {image}", f"ARG {arguments}\nFROM new")
            for arguments, image in [
                ("A=ba\nARG B=${A}se", "$B"),
                ("X='a b' A=\"ba\" B=se", '"$A$B"'),
                ("A=old\nARG A=base\nARG A", "${A:?missing}"),
                ("A= B=base", "${A:+x/}${A-x}${A:-${C:-$B}}"),
                ("A=x/y/ba B=se.1.2", "${A##*/}${B%%.*}"),
                ("A", "${TARGETARCH/amd*/base}"),
            ]
        ),
    ],
)
def test_an_image_is_based_on_the_new_build_of_another_service(dockerfile, expected, tmp_path):
    (tmp_path / "Dockerfile").write_text(dockerfile)
    build = {"context": str(tmp_path), "args": {"GIVEN": "base"}}
    bases = builds._redirect_bases(
        build, {"base:latest": "lib"}, {"lib": "new"}, tmp_path / "copy", {"TARGETARCH": "amd64"}
    )
    assert bases == ({"lib"} if expected else set())
    assert (tmp_path / build.get("dockerfile", "Dockerfile")).read_text() == (expected or dockerfile)


@pytest.mark.parametrize("context", ["docker-image://docker.io/library/base", "service:lib", "base"])
def test_an_additional_context_is_the_new_build_unless_it_is_a_directory(context, tmp_path):
    build = {"dockerfile_inline": "FROM base:latest", "additional_contexts": {"base": context}}
    bases = builds._redirect_bases(build, {"base:latest": "lib"}, {"lib": "new"}, tmp_path / "copy", {})
    expected = ({"lib"}, "docker-image://new") if ":" in context else (set(), context)
    assert (bases, build["additional_contexts"]["base"]) == expected
    assert "dockerfile" not in build


@pytest.mark.parametrize(
    "archived",
    [
        ["splitbrain-build-api:0123456789ab", "shop-api:latest"],
        ["shop_api:latest", "other-api:latest"],
        ["renamed-api:latest", "renamed-admin-api:latest"],
    ],
)
def test_a_built_image_is_found_in_the_archive_of_another_checkout(archived, monkeypatch):
    services = {name: {"build": {"context": "."}} for name in ("api", "admin-api")}
    monkeypatch.setattr(project, "document_of", lambda *_: {"services": services})
    names = builds.names_in_archive((Path("/shop/compose.yaml"),), "api", archived)
    assert set(map(tags.full_name, names)) & set(archived) == {archived[0]}


def test_only_our_own_old_tags_are_removed():
    client = mock.Mock()
    times = ["2020-01-01T00:00:00.123456789Z", *[datetime.now(UTC).isoformat()] * (tags.VERSIONS_KEPT + 1)]
    client.images.list.return_value = [
        mock.Mock(
            attrs={"Metadata": {"LastTagTime": time}}, tags=[f"ours:{number:012}", "ours:keep", "mine:1"]
        )
        for number, time in enumerate(times)
    ]
    tags.remove_old_versions(client, "ours")
    assert client.images.remove.mock_calls == [mock.call("ours:000000000000")]


def test_an_archive_is_loaded_without_its_tags(tmp_path):
    with (tmp_path / "copy.tar").open("wb") as copy:
        tags._copy_without_tags(write_archive(tmp_path / "a.tar", [entry("a", "b")], tag="mine:1"), copy)
    with tarfile.open(tmp_path / "copy.tar") as archive:
        assert set(json.load(archive.extractfile("manifest.json"))[0]) == {"Config", "Layers"}


@pytest.mark.parametrize("names", [["a.yaml"], ["b.yaml", "a.yaml", "c.yaml"]])
def test_repeated_files_keep_their_order_in_the_rerun_command(names, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    flags.add_run_flags(parser := argparse.ArgumentParser())
    words = ["--cluster", "compose", *(word for name in names for word in ("--file", name))]
    settings = config.load(None, flags.options_of(parser.parse_args(words)))
    assert settings.compose_files == tuple(tmp_path / name for name in names)
    assert isinstance(settings.compose_file, str) == (len(names) == 1)
    assert shlex.join(words) in flags.command_of(settings, 1)


def test_each_command_starts_with_an_empty_cache(cli):
    cached = once_per_command(lambda: object())  # noqa: PLW0108
    first = cached()
    assert cached() is first
    cli("bugs")
    assert cached() is not first


def test_a_file_called_latest_is_not_replaced(tmp_path):
    (tmp_path / "latest").write_text("mine")
    store.create(tmp_path, plans.draw(config.Config(time_limit_s=0.1), 1))
    assert (tmp_path / "latest").read_text() == "mine"
