"""What tests demand of the verdict of a run under faults, on machines that have other work as well."""

import json
import time
from pathlib import Path

PLANNED = (
    {"fault": "partition", "topology": "one", "nodes": ["n1"]},
    {"fault": "latency", "delay_ms": 50.0, "aim": "one", "nodes": ["n1"]},
    {"fault": "kill", "aim": "one", "nodes": ["n1"]},
    {"fault": "pause", "aim": "one", "nodes": ["n1"]},
)
# Whether enough was tested: what a busy machine may leave open.
OF_COVERAGE = {"availability", "exercised", "faults", "stats"}


class TestedTooLittle(Exception):
    """A run without a verdict, because too little was tested; `until_all_was_seen` runs it again."""

    __test__ = False


class Repeated(UserWarning):
    """A run was repeated; pytest lists these in its summary, so that retries are counted."""


def wait_for_answers(store, seconds=120):
    """Wait until the newest run in that store has recorded a successful operation."""
    history, deadline_s = Path(store) / "latest" / "history.jsonl", time.monotonic() + seconds
    while not (history.exists() and b'"type":"ok"' in history.read_bytes()):
        assert time.monotonic() < deadline_s, "no operation succeeded"
        time.sleep(0.05)


def demand_valid(code, summary, said=""):
    """The run is valid; one in which nothing was wrong but too little tested is no pass, and is to be repeated."""
    if (code, summary["valid"]) == (0, True):
        return
    checks = json.loads((Path(summary["run_dir"]) / "results.json").read_text())["checks"]
    open_ = {name: check for name, check in checks.items() if check["valid"] is not True}
    assert (code, summary["valid"]) == (2, "unknown"), (open_, said)
    assert open_.keys() <= OF_COVERAGE, (open_, said)
    raise TestedTooLittle(open_)


def one_after_another(directory, planned=PLANNED):
    """Options of a run in which each fault has its time and a majority is always whole, also on a slow machine."""
    faults = [
        {
            "id": f"f{number}",
            "start_ms": 1000 + 3000 * number,
            "stop_ms": 3000 + 3000 * number,
            "fault": fault,
        }
        for number, fault in enumerate(planned)
    ]
    file = Path(directory) / "faults.json"
    file.write_text(json.dumps(faults))
    return ["--nodes", "3", "--time-limit", "14", "--rate", "60", "--seed", "5", "--fault-plan", str(file)]
