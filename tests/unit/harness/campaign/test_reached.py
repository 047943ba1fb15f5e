"""What a run has reached: the same states in every process, and more of them where more goes wrong."""

import json
import subprocess
import sys

import msgspec
import pytest

from splitbrain.harness import plan as plans
from splitbrain.harness.config import Config
from splitbrain.harness.shrink.attempt import attempt
from splitbrain.harness.subjects.coverage import Observer

SMALL = Config(nodes=3, concurrency=3, time_limit_s=1.0, rate_hz=20.0, recovery_s=0.3)


def run(seed, **changes):
    """The history of a seed, and what it has reached."""
    observer = Observer()
    plan = plans.draw(msgspec.structs.replace(SMALL, **changes), seed)
    ops = attempt(plan, prepare=observer.attach).ops
    return ops, observer.features(ops)


def test_looking_at_a_run_changes_nothing_and_sees_the_same_again():
    ops, features = run(3)
    assert ops == attempt(plans.draw(SMALL, 3)).ops
    assert run(3)[1] == features
    assert len(features) > 5
    assert list(features) == sorted(set(features))


@pytest.mark.integration
def test_the_same_states_have_the_same_numbers_in_another_process():
    code = (
        "import json; from splitbrain.harness.config import Config;"
        "from splitbrain.harness.subjects import Task, run_task;"
        "c = Config(nodes=3, concurrency=3, time_limit_s=1.0, rate_hz=20.0, recovery_s=0.3);"
        "from splitbrain.harness.subjects.prepare import Prepared;"
        "print(json.dumps(run_task(Task(Prepared(c), 3, keep=False)).features))"
    )
    found = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={"PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert [json.loads(text) for text in found] == [list(run(3)[1])]


def test_a_run_without_faults_reaches_less_than_one_with_them():
    calm, wild = run(3, faults=())[1], run(3)[1]
    assert len(calm) < len(wild)
    assert not set(calm) >= set(wild)
