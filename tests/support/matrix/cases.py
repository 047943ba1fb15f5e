"""Crosses the features of splitbrain in pairs, on a server whose verdict is known.

A case has one value of each factor. `covering_cases` draws cases until every pair of values has been in one, except for
pairs that cannot occur together, or with which a bug would not show.
"""

import itertools
import json
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).parent
ADAPTERS = {
    "register": "Registers",
    "set": "Objects",
    "set-full": "Objects",
    "counter": "Objects",
    "queue": "Queues",
}
POWER_LOSS = "survives = ('power-loss',)"
FACTORS = {
    "bug": ["none", "ageing", "detached", "late-sync", "stale+late-sync", "stale+freeze"],
    "workload": list(ADAPTERS),
    "command": ["run", "sweep", "sweep --as-stated", "sweep --swarm", "nightly"],
    "budget": ["", "1ms", "5s"],
    "faults": ["", "kill", "kill+pause"],
    "nodes": [1, 2, 3],
    "driver": ["AsksItsNode", "KnowsPrimary", "DiscoversPrimary", "HasClientRoles"],
    "declaration": [
        "pass",
        "is_eventually_consistent = True",
        "settle_s = 1",
        "is_application = True",
        "serves_with_majority = False",
        POWER_LOSS,
        "total_outage_needs_operator = True",
        "persists_data = False",
    ],
    "setting": [
        "",
        "keep_going = true",
        "stop_after_faults = true",
        "strict = true",
        "concurrency = 1",
        "keys = 1",
        "liveness = true",
    ],
    "accepts": [False, True],
}

#: Only the proof run of a basic check shows a missing sync, and a budget may end before that check.
NEEDS_OF_PROOF = {
    "workload": ["register", "set"],
    "command": ["sweep", "nightly"],
    "budget": [""],
    "faults": [""],
    "nodes": [1],
    "declaration": [POWER_LOSS],
}
#: For a value of one factor, the values that other factors must have.
NEEDS = {
    ("bug", "ageing"): {"setting": [one for one in FACTORS["setting"] if "stop_after_faults" not in one]},
    ("bug", "detached"): {"nodes": [2, 3]},
    ("bug", "late-sync"): NEEDS_OF_PROOF,
    ("bug", "stale+late-sync"): NEEDS_OF_PROOF | {"workload": ["register"], "accepts": [True]},
    ("bug", "stale+freeze"): {
        "workload": ["register", "set-full", "counter"],
        "accepts": [True],
        "setting": ["", "keep_going = true", "strict = true", "keys = 1", "liveness = true"],
        "declaration": [
            "pass",
            POWER_LOSS,
            "serves_with_majority = False",
            "total_outage_needs_operator = True",
        ],
    },
    ("driver", "HasClientRoles"): {"nodes": [3]},
    ("setting", "liveness = true"): {"nodes": [1, 2]},  # the majority must include the fixed primary
    ("command", "run"): {"budget": [""], "accepts": [False]},
}
#: A deadline is at least ten seconds away, and is then tested once a second. Any machine would finish these runs first.
MAIN = """
import sys
import importlib, importlib.util
folder = "search.sweep" if importlib.util.find_spec("splitbrain.harness.search") else "campaign"  # of 0.10.0
time_budget = importlib.import_module(f".{folder}.time_budget", "splitbrain.harness")
from splitbrain.harness.run import deadline
time_budget.QUICK_S = deadline.JUDGE_EVERY_S = 0.0
from splitbrain.harness.cli import main
sys.exit(main())
"""


class Case(NamedTuple):
    bug: str = "none"
    workload: str = "register"
    command: str = "sweep"
    budget: str = ""
    faults: str = ""
    nodes: int = 1
    driver: str = "AsksItsNode"
    declaration: str = "pass"
    setting: str = ""
    accepts: bool = False

    def __str__(self):
        return ", ".join(str(value) for value in self if value)

    def is_possible(self):
        for (factor, value), needs in NEEDS.items():
            if getattr(self, factor) != value:
                continue
            if any(getattr(self, other) not in allowed for other, allowed in needs.items()):
                return False
        return True

    def pairs(self):
        return set(itertools.combinations(enumerate(self), 2))


def draw_case(rng, bug, command):
    """Draw the other factors. The case may still be impossible."""
    values = FACTORS | NEEDS.get(("command", command), {}) | NEEDS.get(("bug", bug), {})
    values |= {"bug": [bug], "command": [command]}
    return Case(**{factor: rng.choice(values[factor]) for factor in FACTORS})


def covering_cases(seed):
    """Return cases that have all pairs of a large sample between them. Each adds as many new pairs as it can."""
    rng = random.Random(seed)
    candidates = {}
    for bug, command in [*itertools.product(FACTORS["bug"], FACTORS["command"])] * 80:
        case = draw_case(rng, bug, command)
        if case.is_possible():
            candidates[case] = case.pairs()
    missing = set().union(*candidates.values())
    cases = []
    while missing:
        best = max(candidates, key=lambda case: len(candidates[case] & missing))
        cases.append(best)
        missing -= candidates.pop(best)
    return cases


class Project:
    """A user's folder for one case. `checkout` has the splitbrain to run, if that is not the installed one."""

    def __init__(self, case, folder, checkout=None):
        self._case, self._folder = case, folder
        self._environment = os.environ | ({"PYTHONPATH": str(checkout)} if checkout else {})
        folder.mkdir(exist_ok=True)
        for name in ("store.py", "adapters.py"):
            shutil.copy(HERE / name, folder)

    def test(self, seed):
        """Run the command of the case with `--json`, and return the finished process."""
        return self._run(self.prepare(seed))

    def prepare(self, seed):
        """Write the adapter and the settings of the case, and return the arguments of its command."""
        case = self._case
        accepted = self._signature_to_accept() if case.accepts else ""
        settings = [f"faults = {json.dumps(case.faults.split('+'))}" if case.faults else "", case.setting]
        if case.command == "run":
            return self._write(case.bug, settings, "run", "--config", "test.toml", "--seed", seed)
        if case.command == "nightly":
            settings += ["runs = 1", f"[accept]\n{json.dumps(accepted)} = 'known'" if accepted else ""]
            options = ["--seed", seed, "--jobs", 1, "--budget", case.budget or "30s"]
            return self._write(case.bug, settings, "nightly", "test.toml", *options)
        options = ["--config", "test.toml", "--seeds", f"{seed}:{seed + 2}", "--jobs", 1, "--fail-fast"]
        options += ["--budget", case.budget] if case.budget else []
        options += ["--accept", accepted] if accepted else []
        return self._write(case.bug, settings, *case.command.split(), *options)

    def _signature_to_accept(self):
        """Return what a user would copy after a sweep that shows only the stale reads."""
        if "stale" not in self._case.bug:
            return "logs: an unrelated panic (Db)"
        options = ["--config", "test.toml", "--as-stated", "--fault", "none", "--seeds", 1, "--jobs", 1]
        (group,) = json.loads(self._run(self._write("stale", [], "sweep", *options)).stdout)["groups"]
        return group["signature"]

    def _write(self, bugs, settings, *arguments):
        case = self._case
        with (self._folder / "db.py").open("w") as adapter:
            adapter.write("from adapters import *\n")
            adapter.write(f"class Db({case.driver}, {ADAPTERS[case.workload]}):\n")
            adapter.write(f"    bugs = {bugs!r}\n    {case.declaration}\n")
        lines = [
            "system = 'db.py:Db'",
            "cluster = 'virtual'",
            f"workload = {case.workload!r}",
            f"nodes = {case.nodes}",
            "time_limit_s = 7",
            "rate_hz = 20",
            "unique_values = true",
            *settings,
        ]
        (self._folder / "test.toml").write_text("\n".join(lines) + "\n")
        return list(map(str, arguments))

    def _run(self, arguments):
        return subprocess.run(
            [sys.executable, "-c", MAIN, *arguments, "--json"],
            cwd=self._folder,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=900,
            check=False,
        )
