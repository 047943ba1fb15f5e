"""The guards of the quick tier."""

import sys

import pytest

from splitbrain.harness.search.nightly import settings
from tests.support import offline


def test_a_connection_to_another_machine_is_refused_and_recorded():
    with offline.outside_refused() as attempts, pytest.raises(OSError, match="must not reach"):
        sys.audit("socket.connect", None, ("192.0.2.1", 80))  # only the event; nothing is sent
    assert attempts == ["192.0.2.1"]


def test_reading_settings_needs_no_engine_and_preparing_their_clusters_does(tmp_path, absent_engine):
    (tmp_path / "db.toml").write_text('[suites.db]\ncluster = "docker"\ntime_limit_s = 10\nrate_hz = 1\n')
    suites = settings.read(tmp_path / "db.toml").suites
    assert not absent_engine.take_requests()
    settings.prepare_clusters(suites)
    assert absent_engine.take_requests()
