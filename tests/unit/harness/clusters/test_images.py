"""Images are unpacked as Docker would, and a hostile or damaged archive changes nothing outside the cache."""

import gzip
import importlib
import os
import shutil
import struct
import sys

import pytest

from splitbrain.harness.clusters.real.host.scratch import remove_tree
from splitbrain.harness.errors import ConfigError
from tests.support.image_archives import TIME_S, OciLayout, accounts, entry, write_archive

if sys.platform != "linux":
    pytest.skip("images need Linux", allow_module_level=True)


from splitbrain.harness.addons.virtual.images import cache, layer_store, tree


@pytest.fixture
def unpack(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(cache, "_locks", {})
    numbers = iter(range(100))
    yield lambda *given, **options: cache.from_archive(
        write_archive(tmp_path / f"{next(numbers)}.tar", *given, **options)
    )
    for descriptor in cache._locks.values():
        os.close(descriptor)


def listing(root):
    return {str(path.relative_to(root)) for path in root.rglob("*")} - {"dev", "proc", "sys"}


@pytest.mark.parametrize("compressed", [False, True])
def test_later_layers_replace_and_hide_files(unpack, compressed):
    first = [
        entry("a/old", "1"),
        entry("a/sub/old", "1"),
        entry("b/gone", "1"),
        entry("c/x", "1"),
        entry("d", "1"),
    ]
    second = [
        entry("a/sub/new", "2"),
        entry("a/.wh..wh..opq", ""),
        entry(".wh.b", ""),
        entry("c", "2"),
        entry("d"),
    ]
    root = unpack(first, second, compressed=compressed).root
    assert listing(root) == {"a", "a/sub", "a/sub/new", "c", "d"}
    assert ((root / "c").read_text(), (root / "d").is_dir()) == ("2", True)


def test_owners_modes_and_times_are_kept_without_setuid(unpack):
    root = unpack([entry("d", mode=0o500, owner=(70, 71)), entry("d/f", "", mode=0o4750, owner=(5, 6))]).root
    found = [(one.stat().st_mode & 0o7777, one.stat().st_mtime) for one in (root / "d", root / "d/f")]
    assert found == [(0o500, TIME_S), (0o750, TIME_S)]
    assert struct.unpack("=II", os.getxattr(root / "d", tree.OWNER_ATTRIBUTE)) == (70, 71)


def test_no_name_or_link_leads_outside(unpack, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir(mode=0o750)
    (outside / "kept").write_text("kept")
    first = [
        entry("was-directory", mode=0o777),
        entry("absolute", link=outside),
        entry("up", link="../" * 20),
    ]
    second = [
        entry("../../../escaped", "x"),
        entry("absolute/kept", "x"),
        entry(f"up{outside}/new", "x"),
        entry("absolute/.wh.kept", ""),
        entry("was-directory", link=outside),
        entry("file", link=outside / "kept"),
        entry("file", "x"),
        entry("etc", link=outside),
    ]
    root = unpack(first, second).root
    assert {path.name: path.read_text() for path in outside.iterdir()} == {"kept": "kept"}
    assert (outside.stat().st_mode & 0o777, (root / "escaped").exists()) == (0o750, True)
    with pytest.raises(ConfigError, match="cannot be read"):
        unpack([entry("link", hard_link=outside / "kept")])
    assert (outside / "kept").stat().st_nlink == 1


@pytest.mark.parametrize(
    ("layer", "options", "message"),
    [
        ([entry("a", link="a"), entry("a/b", "")], {}, "too many symbolic links"),
        ([entry(".wh...", "")], {}, "no valid whiteout"),
        ([entry("a", "x" * 2000)], {}, "more than"),
        ([], {"description": {"rootfs": {"diff_ids": ["sha256:0"]}}}, "does not have the digest"),
        ([], {"description": {"architecture": "arm64"}}, "linux/arm64"),
    ],
)
def test_a_bad_image_is_rejected_and_leaves_nothing(unpack, tmp_path, monkeypatch, layer, options, message):
    monkeypatch.setattr(layer_store, "BYTES_MAX", 1000)
    with pytest.raises(ConfigError, match=message):
        unpack(layer, **options)
    assert [path.name for path in (tmp_path / "cache/splitbrain/images").iterdir()] == ["lock"]


@pytest.mark.usefixtures("unpack")
def test_a_file_that_is_no_whole_archive_is_named(tmp_path):
    whole = write_archive(tmp_path / "whole.tar", [entry("a", os.urandom(50_000))]).read_bytes()
    for name, content in {
        "empty": b"",
        "text": b"FROM x\n",
        "cut": whole[:30_000],
        "gz": gzip.compress(whole)[:999],
    }.items():
        (tmp_path / name).write_bytes(content)
    for name in ("empty", "text", "cut", "gz", "missing"):
        with pytest.raises(ConfigError, match=f"archive .*{name} cannot be read"):
            cache.from_archive(tmp_path / name)
    assert cache.from_archive(tmp_path / "whole.tar", ["docker.io/library/test:1"]).root.is_dir()
    with pytest.raises(ConfigError, match="has test:1; write it with: docker save -o FILE other"):
        cache.from_archive(tmp_path / "whole.tar", ["other"])


def test_an_image_is_unpacked_once_and_the_oldest_unused_one_is_removed(unpack, monkeypatch):
    monkeypatch.setattr(cache, "CACHE_BYTES_MAX", 150)
    used, unused = (unpack([entry("a", text * 60)]) for text in "ab")
    inode = (used.root / "a").stat().st_ino
    os.close(cache._locks.pop(unused.root.parent))
    os.utime(used.root.with_name(cache.RECORD), (1, 1))
    os.utime(unused.root.with_name(cache.RECORD), (2, 2))
    unpack([entry("a", "c" * 100)])
    assert not unused.root.exists()
    assert (unpack([entry("a", "a" * 60)]).root / "a").stat().st_ino == inode


def test_removing_a_tree_does_not_follow_a_link_in_its_place(tmp_path):
    (tmp_path / "target").mkdir()
    (tmp_path / "target").chmod(0o755)
    (tmp_path / "link").symlink_to("target")
    remove_tree(tmp_path / "link")
    assert (tmp_path / "target").stat().st_mode & 0o777 == 0o755


def test_users_are_looked_up_as_docker_does(unpack):
    root = unpack(accounts()).root
    identities = {name: tree.find_account(root, name).identity for name in ("", "app", "70:extra", "9")}
    assert identities == {"": (0, 0, 0), "app": (70, 71, 71, 72), "70:extra": (70, 72, 72), "9": (9, 0, 0)}
    with pytest.raises(LookupError, match="no user nobody"):
        tree.find_account(root, "nobody")


def content_of(file, *names):
    return (cache.from_archive(file, names).root / "a").read_text()


zstd = importlib.import_module("compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd")


def zstd_in_frames(data):
    skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x"
    return skippable + zstd.compress(data[:700]) + zstd.compress(data[700:]) + skippable


@pytest.mark.usefixtures("unpack")
@pytest.mark.parametrize("compress", [bytes, gzip.compress, zstd.compress, zstd_in_frames])
def test_an_oci_archive_and_its_layers_may_be_compressed(tmp_path, compress):
    layout = OciLayout()
    image = layout.image([entry("a", "1")], compress)
    assert content_of(layout.write(tmp_path / "oci.tar", image, compress=compress)) == "1"


@pytest.mark.usefixtures("unpack")
def test_a_name_or_digest_selects_this_platform_in_nested_indexes(tmp_path):
    layout = OciLayout()
    native, arm = layout.image([entry("a", "native")]), layout.image([], architecture="arm64")
    attestation = layout.image([], os="unknown", architecture="unknown")
    signature = layout.blob({"config": layout.blob({}) | {"mediaType": "application/vnd.oci.empty.v1+json"}})
    unsaved = {"digest": "sha256:0"}
    inner = layout.index(arm, layout.image([], variant="v3"), unsaved, native, attestation, signature)
    outer = layout.index(inner) | {"annotations": {"io.containerd.image.name": "docker.io/library/db:1"}}
    assert content_of(layout.write(tmp_path / "one.tar", outer)) == "native"

    other = layout.image([entry("a", "other")]) | {
        "annotations": {"org.opencontainers.image.ref.name": "db:2"}
    }
    file = layout.write(tmp_path / "two.tar", outer, other)
    for name in ("db:1", f"db@{outer['digest']}", f"db:1@{inner['digest']}", f"db:2@{native['digest']}"):
        assert content_of(file, name) == "native"
    assert content_of(file, "db:2") == "other"
    for names, message in (
        ([], "a single image"),
        (["db:1@sha256:1"], "not the digest"),
        ([f"db@{arm['digest']}"], "is for linux/arm64"),
    ):
        with pytest.raises(ConfigError, match=message):
            content_of(file, *names)


@pytest.mark.usefixtures("unpack")
def test_a_damaged_oci_archive_is_rejected(tmp_path):
    layout = OciLayout()
    image = layout.image([], lambda data: zstd.compress(data)[:4] + b"\xff" * 20)
    with pytest.raises(ConfigError, match="cannot be read"):
        content_of(layout.write(tmp_path / "layer.tar", image))
    layout.blobs[image["digest"]] += b" "
    with pytest.raises(ConfigError, match="does not have the digest"):
        content_of(layout.write(tmp_path / "manifest.tar", image))


@pytest.mark.usefixtures("unpack")
def test_an_archive_that_is_rewritten_with_its_old_time_is_read_again(tmp_path):
    for text in ("old", "new" * 9000):
        file = write_archive(tmp_path / "db.tar", [entry("a", text)])
        os.utime(file, (TIME_S, TIME_S))
        assert content_of(file, "test:1") == text


def test_trimming_spares_a_directory_that_is_no_entry(unpack, monkeypatch):
    monkeypatch.setattr(cache, "CACHE_BYTES_MAX", 0)
    original = unpack([entry("a", "1")]).root.parent
    backup = shutil.copytree(original, original.with_name("backup"))
    unpack([entry("a", "2")])
    assert backup.exists()


LARGE = "x" * layer_store.SHARED_BYTES_MIN
BASE = [entry("d/large", LARGE), entry("d/small", "1"), entry("d/\udcff", "2"), entry("gone", LARGE)]


def test_a_layer_is_unpacked_once_and_outlasts_its_first_image(unpack, capsys, monkeypatch):
    old = unpack(BASE, [entry("d/.wh..wh..opq", "x"), entry("gone", "new")])
    assert "layer 1 of 2: unpacking" in capsys.readouterr().err
    os.close(cache._locks.pop(old.root.parent))
    monkeypatch.setattr(cache, "CACHE_BYTES_MAX", 0)
    new = unpack(BASE, [entry(".wh.gone", "")]).root
    assert "layer 1 of 2: cached" in capsys.readouterr().err
    assert not old.root.exists()
    assert listing(new) == {"d", "d/large", "d/small", "d/\udcff"}
    assert [(new / "d" / name).read_text() for name in ("large", "small", "\udcff")] == [LARGE, "1", "2"]
    twice = unpack(BASE, BASE).root
    assert (twice / "d/large").samefile(new / "d/large")
    assert ((twice / "gone").read_text(), (twice / "d/small").stat().st_nlink) == (LARGE, 1)


@pytest.mark.parametrize("name", ["0", layer_store.INDEX, layer_store.SMALL_FILES])
def test_a_damaged_layer_in_the_cache_is_unpacked_again(unpack, name):
    next(unpack(BASE).root.parent.glob(f"{cache.LAYERS}/*/{name}")).write_text("")
    root = unpack(BASE, []).root
    assert [(root / "d" / name).read_text() for name in ("large", "small")] == [LARGE, "1"]


def test_a_cached_layer_counts_towards_the_limits(unpack, monkeypatch):
    monkeypatch.setattr(layer_store, "FILES_MAX", len(BASE))
    unpack(BASE)
    with pytest.raises(ConfigError, match="more than"):
        unpack(BASE, [entry("a")])
