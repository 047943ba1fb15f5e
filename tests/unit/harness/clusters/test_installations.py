"""Which files of `--binaries` reach a container, and which of them stay out of the cached image."""

import pytest

from splitbrain import Config
from splitbrain.harness.clusters.docker import installations
from splitbrain.harness.errors import ConfigError


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "root").mkdir()
    return tmp_path / "root"


def create(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)


def selected(root, binaries="bin"):
    """Return the names of the files for the image, and of those for each container."""
    selection = installations.select(Config(binaries=str(root / binaries), store=str(root / "store")))
    return [{str(path.relative_to(root)) for path in paths} for paths in selection]


PROJECT = {
    "bin/db": 'exec java -cp "$(dirname $0)/../libs/*" --config "$base/.db.conf"',
    "lib/db.so": "",
    "libs/db.jar": "",
    ".db.conf": "",
    "conf/log.xml": "",
    ".env": "",
    ".git/index": "",
    ".venv/bin/python": "",
    "store/run": "",
}


def test_a_separate_installation_is_copied_whole(root):
    create(root, PROJECT)
    (root / "plugins").mkdir()
    in_image, in_containers = selected(root)
    assert in_image == {"bin/db", "lib/db.so", "libs/db.jar", ".db.conf", "conf/log.xml", ".env", "plugins"}
    assert in_containers == set()


def test_a_project_stays_out_of_the_image_except_for_folders_that_a_program_names(root, monkeypatch):
    create(root, PROJECT)
    monkeypatch.chdir(root / "conf")
    in_image, in_containers = selected(root)
    assert in_image == {"bin/db", "lib/db.so", "libs/db.jar"}
    assert in_containers == {".db.conf", "conf/log.xml"}


def test_of_a_home_directory_only_named_entries_are_copied(root, monkeypatch):
    create(root, PROJECT)
    monkeypatch.setenv("HOME", str(root))
    in_image, in_containers = selected(root)
    assert in_image == {"bin/db", "lib/db.so", "libs/db.jar"}
    assert in_containers == {".db.conf"}


@pytest.mark.parametrize("is_shared", [True, False])
def test_a_virtual_environment_is_copied_if_a_program_names_it(root, monkeypatch, is_shared):
    create(root, {"bin/db": "exec $base/.venv/bin/python", ".venv/bin/python": ""})
    monkeypatch.chdir(root if is_shared else root.parent)
    in_image, _ = selected(root)
    assert in_image == {"bin/db", ".venv/bin/python"}


def test_a_link_names_the_folder_of_its_target(root, monkeypatch):
    create(root, {"bin/other": "", "release/db": ""})
    (root / "bin/db").symlink_to("../release/db")
    monkeypatch.chdir(root)
    in_image, _ = selected(root)
    assert in_image == {"bin/db", "bin/other", "release/db"}


def test_unnamed_entries_are_copied_up_to_a_limit_the_smallest_first(root, monkeypatch):
    create(root, {"bin/db": "", "a/file": "x" * 9, "b/file": "x" * 4, "c": "x" * 5, "d/file": "x" * 99})
    monkeypatch.chdir(root)
    monkeypatch.setattr(installations, "UNNAMED_BYTES_MAX", 10)
    _, in_containers = selected(root)
    assert in_containers == {"b/file", "c"}


def test_a_build_directory_of_cargo_brings_the_folders_of_its_libraries(root):
    program = "\x7fELF\0$ORIGIN/deps\0/src/target/release/build/x.rs"
    create(root, {".cargo-lock": "", "db": program, "deps/libdb.so": "", "build/x.rs": ""})
    in_image, _ = selected(root, ".")
    assert in_image == {".cargo-lock", "db", "deps/libdb.so"}


@pytest.mark.parametrize(("limit", "value"), [("FILES_MAX", 2), ("BYTES_MAX", 10)])
def test_a_limit_first_leaves_out_data_and_then_rejects_the_installation(root, monkeypatch, limit, value):
    monkeypatch.setattr(installations, limit, value)
    create(root, {"bin/db": "x", "lib/db.so": "x", "data/table": "x" * 20})
    in_image, _ = selected(root)
    assert in_image == {"bin/db", "lib/db.so"}

    create(root, {"lib/large.so": "x" * 20})
    with pytest.raises(ConfigError, match="give a directory with only the server"):
        selected(root)


@pytest.mark.parametrize("large", ["data/table", "data"])
def test_an_entry_that_a_script_seems_to_name_is_left_out_if_it_is_too_large(root, monkeypatch, large):
    monkeypatch.setattr(installations, "BYTES_MAX", 99)
    create(root, {"bin/db": "exec $base/libs/db $1/data", "libs/db": "x", large: "x" * 100})
    monkeypatch.chdir(root)
    assert selected(root) == [{"bin/db", "libs/db"}, set()]


def test_the_programs_of_the_operating_system_are_not_copied():
    with pytest.raises(ConfigError, match="would replace a container's own"):
        installations.select(Config(binaries="/usr/bin"))
