"""Runs of unmodified servers, made up without starting any: a pass, and one for each way in which a check fails.

In each, three clients write and read one key for 8 s, and n2 is down from second 2 to second 3. A case then changes
what the harness has observed. So nothing depends on the machine, and judging a run takes milliseconds.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.system_profiles import DATABASE
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.liveness import LivenessRecord
from splitbrain.harness.definition.plan.operations import LivenessPlan
from splitbrain.harness.run import execute
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.history import online
from splitbrain.harness.store import files, store
from splitbrain.harness.store.ending import Ending, Reason
from splitbrain.harness.store.facts import (
    Delivery,
    DiskLoss,
    FaultRecord,
    LogMatch,
    Recovery,
    RunRecord,
    SilentNode,
)
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.harness.store.recorder import Recorder
from splitbrain.harness.store.replica_progress import Lag
from splitbrain.harness.store.replicas import Replicas
from splitbrain.nemesis.discards import Discard
from splitbrain.nemesis.live.proof import Evidence
from splitbrain.nemesis.node_exits import NodeExit
from splitbrain.nemesis.plan import faults, impacts
from splitbrain.nemesis.plan.schedule import FaultEvent

SECOND = 10**9
NODES = ("n1", "n2", "n3")
KILL = FaultEvent(id="f1", start_ms=2000, stop_ms=3000, fault=faults.Kill(aim="named", nodes=("n2",)))


class Db(splitbrain.System):
    port = 7000

    def start(self, node):
        return ["db"]

    def leads(self, node): ...
    def connect(self, node, timeout_s): ...
    def read(self, db, key): ...
    def write(self, db, key, value): ...


class LaggingDb(Db):
    is_eventually_consistent = True


@dataclass
class Case:
    """How a run differs from the pass.

    Attributes:
        record, settings, fault: fields of its `RunRecord`, its `Config` and its `FaultRecord`.
        completion: takes the second and the kind of an operation, and returns the fields of its completion that differ.
    """

    record: dict = field(default_factory=dict)
    settings: dict = field(default_factory=dict)
    fault: dict = field(default_factory=dict)
    completion: Callable[[float, str], dict] = lambda _at_s, _f: {}


def stale_read(at_s, f):
    return {"value": 1} if f == "read" and at_s == 5.5 else {}


def outage(from_s, to_s, kinds=("read", "write"), error="no leader"):
    def completion(at_s, f):
        return {"type_": "fail", "error": error} if from_s <= at_s < to_s and f in kinds else {}

    return completion


def replicas(*digests, lags=()):
    compared = Replicas()
    for node, digest in zip(NODES, digests, strict=False):
        compared.take(node, {"entry 9": {"key k": digest}}, 4 * SECOND)
    compared.lags = lags
    compared.lag_timeout_s = 60.0
    return compared


def crash(**fields):
    message = "n3 exited with code 1"
    ended = NodeExit("n3", 1, "status", message, at_ns=4 * SECOND, error="log is corrupt", **fields)
    return {"exits": [ended], "problems": [message]}


def power_loss(*unseen):
    discards = (Discard("store/j", SECOND, end=8), Discard("store/k", 2 * SECOND, end=8))
    return [DiskLoss("n2", 2 * SECOND, "power loss", discards, unseen)]


FACTS = {"first_leaders": {"n1": 1}, "quorums": {"writes": 8, "backed_writes": 8}}
LEADER = NodeEvent(0, "n1", "leader", {"term": 1})
PANIC = LogMatch("n3", 7, "panic: gap at 12", ("panic: gap at 12", "main.go:3"), excuse=None)
LAGGING = {"system": f"{__file__}:LaggingDb"}
MISTAKE = "NameError: x (from the adapter's `write`, at db.py:7)"

#: The name of each case begins with that of the check that it fails.
CASES = {
    "pass": Case(),
    "linearizable": Case(completion=stale_read, record={"disk_losses": power_loss()}),
    "linearizable-with-log": Case(settings={"with_log": True}),
    "revisions": Case(
        settings={"checkers": ("revisions",)},
        completion=lambda at_s, f: {"revision": 9 - int(at_s)} if f == "write" else {},
    ),
    "online": Case(completion=stale_read, settings={"online": True}),
    "agreement": Case(
        settings=LAGGING,
        completion=lambda at_s, f: {"value": 7} if f == "read" and at_s == 7.5 else {},
        record={"settled_index": 24, "assumed_settle_s": 2.0},
    ),
    "invariants": Case(
        {
            "violations": [InvariantViolation("Election Safety", "term 1 had 2 leaders: n1, n3")],
            "violated_ns": 4 * SECOND,
        }
    ),
    "replicas.differ": Case({"replicas": replicas("a", "a", "b")}),
    "replicas.behind": Case({"replicas": replicas("a", "a", lags=(Lag("n2", "entry 2", "n1", "entry 9"),))}),
    "replicas.unknown": Case({"replicas": replicas("a")}),
    "logs": Case(
        {"log_matches": [PANIC], "events": [LEADER, NodeEvent(4, "n3", "panic", {"line_number": 7})]}
    ),
    "recovery.node": Case({"recovery": Recovery(5, {"n2": "n2 is not ready (refused)"})}),
    "recovery.writes": Case(
        {"recovery": Recovery(5, {}, write_error="no leader")}, completion=outage(6, 8, ["write"])
    ),
    "adapter": Case({"profile": DATABASE}, completion=outage(1, 2, ["write"], MISTAKE)),
    "members.removal": Case({"recovery": Recovery(5, {}, not_removed=("n2",))}),
    "members.addition": Case({"recovery": Recovery(5, {}, not_added={"n2": "n1: refused"})}),
    "participation": Case({"silent_nodes": {"n3": SilentNode("403 denied", Delivery.NONE)}}),
    "declarations": Case({"stored_facts": FACTS | {"first_leaders": {"n1": None, "n3": None}}}),
    "decoding": Case(completion=outage(6, 7, ["read"], "JSONDecodeError: Expecting value")),
    "stats": Case(completion=outage(0, 8, ["write"])),
    "harness.signal": Case(crash(signal="SIGSEGV", function="save")),
    "harness.exit": Case(crash()),
    "harness.interrupt": Case({"ending": Ending(Reason.INTERRUPT, 8000)}),
    "availability": Case(completion=outage(1, 8), settings={"time_limit_s": 8}),
    "exercised": Case({"leader_changes": 0}, fault={"hit_leader": True}),
    "property": Case(
        {"stored_facts": FACTS | {"failed_assertions": {"sorted": "n3: the log is not sorted"}}}
    ),
    "disk": Case({"disk_losses": power_loss("io_uring")}),
    "faults": Case(fault={"evidence": Evidence("unproved", ("n2 still answered",))}),
    "liveness.phase": Case(
        {"liveness": LivenessRecord(LivenessPlan(("n1", "n2"), (), (), 3, 1000), {0: 1, 1: 3}, {0: "write"})}
    ),
    "liveness.stall": Case(completion=outage(20, 36), settings={"time_limit_s": 40}),
    "budget": Case({"ending": Ending(Reason.OVERTIME, 8000)}),
    "stopped.unconfirmed": Case({"ending": Ending(Reason.VIOLATION, 8000, "a stale read")}),
    "stopped.confirmed": Case(
        {"ending": Ending(Reason.VIOLATION, 8000, "a stale read")}, completion=stale_read
    ),
}


def sealed_run(case, folder):
    """Write the run's directory, judge the run, and return its `Execution`."""
    plan = _plan(case)
    run_dir = store.create(folder, plan)
    recorder = _history(case, plan, run_dir)
    record = _record(case, plan)
    execute.save_observations(plan, run_dir, record)
    judgement = judge.check_run(recorder.ops, resolve(plan.config), recorder, record)
    return execute.seal(plan, system_of(plan.config), run_dir, recorder, record, judgement, wall_s=1.0)


def _plan(case):
    settings = {
        "seed": 1,
        "cluster": "virtual",
        "system": f"{__file__}:Db",
        "nodes": 3,
        "concurrency": 3,
        "time_limit_s": 8,
        "faults": ("kill",),
        "require_effect": True,
        "failover_s": 0.5,
        "restart_s": 0.5,
    }
    empty = draw(Config(seed=1, nodes=3, time_limit_s=1, rate_hz=1, faults=()))
    return replace(empty, config=Config(**settings | case.settings), ops=(), final=(), faults=(KILL,))


def _history(case, plan, run_dir):
    now_ns = 0
    recorder = Recorder(
        run_dir / files.HISTORY,
        model="register",
        now_ns=lambda: now_ns,
        online=online.checker_for(plan, resolve(plan.config)),
    )
    stored = None
    for step in range(2 * int(plan.config.time_limit_s)):
        at_s = step / 2
        now_ns = step * SECOND // 2
        if at_s == 2:
            recorder.record("nemesis", "info", "start-kill", value=_nemesis_value("kill n2"))
        if at_s == 3:
            recorder.record("nemesis", "info", "stop-kill", value=_nemesis_value("restart n2"))
        f = "read" if step % 2 else "write"
        argument = None if f == "read" else int(at_s) + 1
        client = step % 3
        recorder.record(client, "invoke", f, "k", argument)
        completion = {"type_": "ok", "value": stored if f == "read" else argument, "node": NODES[client]}
        completion |= case.completion(at_s, f)
        now_ns += SECOND // 2 - 1000
        recorder.record(client, f=f, key="k", **completion)
        if f == "write" and completion["type_"] == "ok":
            stored = argument
    recorder.close()
    return recorder


def _nemesis_value(description):
    details = impacts.resolve(KILL.fault, NODES).details
    return json.loads(json.dumps({"event": KILL.id, "description": description, **details}))


def _record(case, plan):
    fault = {
        "description": "kill n2",
        "text": "n2 is killed",
        "started_ns": 2 * SECOND,
        "stopped_ns": 3 * SECOND,
        "evidence": Evidence("proved", ("n2 refused a connection",)),
        "killed": ("n2",),
        "impact": impacts.resolve(KILL.fault, NODES),
    }
    observed = {
        "faults": [FaultRecord(KILL, **fault | case.fault)],
        "nodes": NODES,
        "end_ns": int(plan.config.time_limit_s) * SECOND,
        "events": [LEADER],
        "stored_facts": FACTS,
        "violations": [],
        "replicas": replicas("a", "a", "a"),
        "log_matches": [],
        "recovery": Recovery(5, {}),
    }
    return RunRecord(**observed | case.record)
