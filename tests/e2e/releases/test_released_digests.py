"""An upgrade is no change of the tested code: the digests that releases have stored still match, until an edit."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain import Config
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.search import migrations
from splitbrain.harness.search.nightly import settings as nightly_settings
from splitbrain.harness.search.nightly import tested_code
from splitbrain.harness.search.nightly.migrations import with_todays_digests
from splitbrain.harness.search.reproduce.corpus import FailureRecord
from splitbrain.harness.search.subjects.code_version import PlanCode, file_sha256
from splitbrain.harness.store import version
from tests.support.command import user_code_unloaded

ADAPTERS = Path(__file__).parents[2] / "released/1cfa17a6/programs/base_classes.py"
#: What 0.9.0 and 0.10.0 computed for a sweep of each of these adapters on `docker`.
OF_SWEEPS = {
    "Web": ("6d7192450bc484a7", "edba9eeb99decb51"),
    "Cli": ("475a45133fc157a9", "d760b5d4f918096a"),
    "Cache": ("8c7b88d04ca5db1a", "3c0c4eff000ea199"),
    "Table": ("272ee34ba57cebf1", "38ec823afbc6888e"),
    "Tuned": ("56ec98d5a6ba5e7c", "16382bc195bb7333"),
}
SUITE = """
[suites.web]
cluster = "external"
hosts = ["127.0.0.1:1"]
system = "base_classes.py:Web"
rate_hz = 5
faults = []
"""
#: What they computed for that suite.
OF_SUITE = ("522598ec76e0a077", "fe0a8f429cb96df5")


@pytest.fixture
def adapters(tmp_path):
    with user_code_unloaded():
        yield Path(shutil.copy(ADAPTERS, tmp_path))


def edit(file):
    file.write_text(file.read_text() + "# edited\n")


def code_of(adapters, name):
    config = Config(cluster="docker", system=f"{adapters}:{name}", nodes=1, faults=(), time_limit_s=1)
    return PlanCode(plans.draw(config, 1))


def suite_code(folder, text=SUITE):
    (folder / "splitbrain.toml").write_text(text)
    settings = nightly_settings.read(folder / "splitbrain.toml")
    (suite,) = settings.suites
    return tested_code.read(settings, suite, plans.draw(suite.config.replace(time_limit_s=1), 1))


@pytest.mark.parametrize("name", OF_SWEEPS)
def test_the_digest_of_an_earlier_sweep_matches_until_the_adapter_is_edited(adapters, name):
    for stored_digest in OF_SWEEPS[name]:
        assert migrations.is_digest_of(stored_digest, code_of(adapters, name))
    edit(adapters)
    for stored_digest in OF_SWEEPS[name]:
        assert not migrations.is_digest_of(stored_digest, code_of(adapters, name))


@pytest.mark.parametrize("name", OF_SWEEPS)
def test_no_move_of_our_classes_changes_what_a_stored_digest_means(adapters, name, monkeypatch):
    def after_move(cls):
        file = file_of(cls)
        return file and (file.with_name("moved.py") if version.is_own(file) else file)

    today, file_of = code_of(adapters, name), version.file_of
    monkeypatch.setattr(migrations, "file_of", after_move)
    monkeypatch.setattr("splitbrain.harness.search.subjects.code_version.file_of", after_move)
    moved = code_of(adapters, name)
    assert moved.digest == today.digest
    for stored_digest in OF_SWEEPS[name]:
        assert migrations.is_digest_of(stored_digest, moved)


def test_the_next_upgrade_keeps_todays_digest(adapters, monkeypatch):
    def after_upgrade(path):
        return b"another content" if version.is_own(path) else file_sha256(path)

    today = code_of(adapters, "Tuned")
    monkeypatch.setattr("splitbrain.harness.search.subjects.code_version.file_sha256", after_upgrade)
    upgraded = code_of(adapters, "Tuned")
    assert upgraded.digest == today.digest


@pytest.mark.parametrize("stored_digest", OF_SUITE)
def test_a_saved_failure_gets_todays_digest_only_if_the_code_is_the_same(adapters, stored_digest):
    failure = FailureRecord(suite="web", signature="a signature", since="2027-01-02", found_by="0.9.0")
    failure = replace(failure, code=stored_digest, failing_code=stored_digest)
    same = suite_code(adapters.parent)
    assert with_todays_digests(failure, same).code == same.digest
    assert with_todays_digests(failure, same).failing_code == same.digest

    other_settings = suite_code(adapters.parent, SUITE.replace("rate_hz = 5", "rate_hz = 6"))
    assert with_todays_digests(failure, other_settings) == failure
    edit(adapters)
    assert with_todays_digests(failure, suite_code(adapters.parent)) == failure


@pytest.mark.parametrize(("package", "is_tested"), [("raft", True), ("harness", False)])
def test_of_splitbrain_only_the_raft_store_can_be_tested_code(tmp_path, monkeypatch, package, is_tested):
    def digest_of_sources(*packages):
        return repr([sources[name] for name in packages])

    sources = dict.fromkeys(version.PACKAGES, "before")
    monkeypatch.setattr(version, "source_sha256", digest_of_sources)
    before = suite_code(tmp_path, "[suites.built-in]").digest
    sources[package] = "after"
    has_changed = suite_code(tmp_path, "[suites.built-in]").digest != before
    assert has_changed is is_tested


def test_the_stored_programs_of_a_failure_lose_only_the_files_of_splitbrain():
    base_class = migrations.releases()[-1].files["http.py"]
    programs = {"server": "cb4d23e4c2a8", "http.py": base_class[:12]}
    assert migrations.without_own_files(programs) == {"server": "cb4d23e4c2a8"}
