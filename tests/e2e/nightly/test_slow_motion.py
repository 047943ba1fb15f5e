"""`confirm` rejects a fix that only waits longer, and blames no system for what slow faults rightly cause."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.search.nightly import quotas
from splitbrain.harness.search.reproduce import corpus, slow_motion, trials
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.nemesis.plan.faults import Latency, Pause
from splitbrain.nemesis.plan.schedule import FaultEvent
from tests.support import timed_bugs

PAUSE = FaultEvent(id="pause", start_ms=1000, stop_ms=4000, fault=Pause(aim="named", nodes=("n1",)))
SUITE = '[suites.s]\ncluster = "virtual"\nsystem = "store.py:Store"\nworkload = "set"\nfaults = []\ntime_limit_s = 2\n'
EXITS = """
    def start(self, node):  # a watchdog ends the server after 15 s
        return ["timeout", "--signal=SEGV", 15, *super().start(node)]
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("settings", "body", "expected"),
    [
        pytest.param("", "    drops_after_s = 15.0", (1, "known"), id="a longer wait"),
        pytest.param("", "    pass", (0, "fixed"), id="a fix"),
        pytest.param("fault_length_s = 0.5", "    drops_after_s = 15.0", (0, "fixed"), id="a declared bound"),
        pytest.param("", EXITS, (0, "fixed"), id="an exit in slow motion"),
    ],
)
def test_confirm_runs_the_saved_plan_slower(
    cli, tmp_path, host_tracer, monkeypatch, settings, body, expected
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Evidence, "needed", lambda *_, **__: 1)
    monkeypatch.setitem(quotas.SUITE_SEEDS, "checked", 1)
    shutil.copy(timed_bugs.__file__, tmp_path)
    Path("store.py").write_text(f"import timed_bugs\n\n\nclass Store(timed_bugs.Store):\n{body}\n")
    Path("splitbrain.toml").write_text(SUITE + settings)
    config = splitbrain.Config(
        cluster="virtual",
        system="store.py:Store",
        workload="set",
        nodes=1,
        faults=(),
        time_limit_s=6,
        rate_hz=20,
    )
    record = corpus.FailureRecord(
        suite="s", signature="set: lost (Store)", since="2026-01-02", found_by="", version=corpus.VERSION
    )
    corpus.save(Path("failures"), record, replace(splitbrain.draw_plan(config, 1), faults=(PAUSE,)))
    done = cli("confirm", "--jobs", 1, "--json")
    (finding,) = done.json["findings"]
    assert (done.returncode, finding["state"]) == expected
    assert ("8 times slower" in str(finding["notes"])) == (done.returncode == 1)


def slow_kinds(check="set", cluster="virtual", length_s=6, **suite):
    latency = replace(PAUSE, fault=Latency(aim="named", nodes=("n1",), delay_ms=100, jitter_ms=10))
    config = splitbrain.Config(cluster=cluster, faults=(), time_limit_s=length_s, rate_hz=1)
    plan = replace(splitbrain.draw_plan(config, 1), faults=(latency,))
    saved = trials.Kind("saved", "saved", config, lambda *_: trials.task_of(plan), plan=plan)
    return slow_motion.kinds_of(
        [saved], [trials.Kind("seeds", "suite", replace(config, **suite), None)], check
    )


@pytest.mark.parametrize(("rate", "count"), [(Evidence(5, 5), 1), (Evidence(5, 50), 9)])
def test_a_rare_failure_has_more_slow_trials(rate, count):
    slow = slow_kinds()[0]
    record = corpus.FailureRecord(suite="s", signature="", since="", found_by="", by_kind={"saved": rate})
    assert quotas.needed(record, [trials.Kind("saved", "saved", slow.config, None), slow])[slow.name] == count


def test_delays_and_timeouts_grow_with_the_times():
    plan = slow_kinds()[0].task(1, 0, None).plan
    (event,) = plan.faults
    assert (event.start_ms, event.stop_ms, event.fault.delay_ms, event.fault.jitter_ms) == (
        4000,
        16000,
        400,
        40,
    )
    assert (plan.config.time_limit_s, plan.config.op_timeout_ms) == (24, 4000)


@pytest.mark.parametrize(
    ("arguments", "count"),
    [
        ({"faults": ("kill:n1",)}, 3),
        ({"faults": ("mix(kill,latency:50ms)",)}, 3),
        ({"faults": ("duplicate:10%",)}, 3),
        ({"check": "recovery"}, 0),
        ({"check": "mine.py:InTime"}, 0),
        ({"cluster": "local"}, 0),
        ({"length_s": 50}, 1),
    ],
)
def test_which_failures_have_slow_trials(arguments, count):
    assert len(slow_kinds(**arguments)) == count
