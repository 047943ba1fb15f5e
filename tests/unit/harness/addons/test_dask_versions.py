"""A sweep rejects Dask workers whose code differs from the caller's."""

from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from splitbrain.harness.addons.dask import pool as dask
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import version


def version_with(**changes):
    with mock.patch.object(version, "current", return_value=replace(version.current(), **changes)):
        return dask.version()


def client_of(**versions):
    return SimpleNamespace(run=lambda function, **options: versions)


def test_one_worker_with_other_code_and_the_same_version_number_is_rejected():
    client = client_of(first=dask.version(), second=version_with(source_sha256="f" * 64))
    with pytest.raises(ConfigError, match=r"worker second has splitbrain .*fffffff"):
        dask._check_worker_versions(client, "scheduler")


def test_the_same_code_from_another_commit_is_accepted():
    dask._check_worker_versions(client_of(first=version_with(commit="0" * 40)), "scheduler")


def test_a_worker_that_joins_later_with_other_code_runs_no_seed():
    work = mock.Mock()
    with pytest.raises(ConfigError, match="fffffff"):
        dask._run_on_worker(version_with(source_sha256="f" * 64), "sweep", work, None)
    work.assert_not_called()
