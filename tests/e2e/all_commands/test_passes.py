"""The whole output of a pass is short. That of `make docker` is in tests/system/test_cluster_docker.py."""

import shlex
import shutil

import pytest

from tests import manual
from tests.support.passes import whole_output


@pytest.fixture
def passing(cli, tmp_path):
    shutil.copytree(manual.ROOT / "examples/tinyraft", tmp_path / "examples/tinyraft")

    def run(command):
        done = cli(*shlex.split(command)[1:], cwd=tmp_path)
        assert done.returncode == 0, done
        return done.stdout

    return run


@pytest.mark.integration
def test_make_run(passing, golden):
    golden("tests/golden/pass-run.txt", whole_output(passing("splitbrain run --seed 1")))


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
def test_verify(passing, golden):
    output = passing("splitbrain verify examples/tinyraft/adapter.py:Tiny --cluster virtual")
    golden("tests/golden/pass-verify.txt", whole_output(output))


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
@pytest.mark.timeout(600)
def test_sweep(passing, golden):
    transcript = manual.transcripts("docs/sweeps.md")[1]
    output = passing(f"{transcript.command} --jobs 1")
    golden("tests/golden/pass-sweep.txt", whole_output(output))
    transcript.assert_matches(output, any_numbers=True)
