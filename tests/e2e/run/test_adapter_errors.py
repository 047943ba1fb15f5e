"""A programming error in an adapter is never held against the server, and is no pass where it hides a check."""

from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.definition.drivers import adapter_errors
from tests.support import mistaken

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]


def run(store, mistake, adapter="Mistaken", **settings):
    settings = {"nodes": 3, "faults": (), "time_limit_s": 3, "rate_hz": 10, "keys": 1} | settings
    system = f"{mistaken.__file__}:{adapter}"
    options = {"mistake": mistake}
    return splitbrain.run(
        splitbrain.Config(cluster="virtual", system=system, system_options=options, seed=1, **settings),
        store_in=store,
    )


@pytest.mark.parametrize(
    ("mistake", "method", "source", "settings"),
    [
        pytest.param("read", "read", "key.decode()", {}, marks=pytest.mark.long),
        ("one-node", "read", "key.decode()", {}),
        ("write", "write", "self.log(key)", {"adapter": "RefusesAll", "rate_hz": 20}),
        ("leads", "leads", '["trem"]', {}),
        ("result", "read", "def read", {}),
        pytest.param("connect", "connect", "connect(node)", {}, marks=pytest.mark.long),
        ("write", "write", "self.log(key)", {"liveness": True, "liveness_bound_s": 1}),
    ],
)
def test_a_mistake_is_unknown_and_has_its_place(tmp_path, mistake, method, source, settings):
    result = run(tmp_path, mistake, **settings)
    name = "recovery" if mistake in ("leads", "write") and "liveness" not in settings else "harness"
    (check,) = (check for check in result.checks if check.name == name)
    assert check.code == adapter_errors.CODE
    assert method != "read" or all(check for check in result.checks if check.name == "recovery")
    place = adapter_errors.find(check.lines[0]).rpartition("(from the adapter's ")[2].removesuffix(")")
    assert (result.valid, place.rpartition(":")[0]) == ("unknown", f"`{method}`, at mistaken.py")
    assert source in Path(mistaken.__file__).read_text().splitlines()[int(place.rpartition(":")[2]) - 1]


def test_a_mistake_without_a_fault_is_no_pass_even_if_the_final_reads_work(tmp_path):
    result = run(tmp_path, "once", time_limit_s=1)
    assert [(check.name, check.code) for check in result.checks if not check] == [
        ("adapter", "adapter-error")
    ]


def test_reads_that_never_succeed_again_are_still_invalid(tmp_path):
    result = run(tmp_path, "timeout")
    assert [check.name for check in result.checks if check.valid == "invalid"] == ["recovery"]
