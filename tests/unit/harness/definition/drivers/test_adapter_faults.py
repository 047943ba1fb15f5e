"""Plans with user-defined faults, upgrades and destructive faults; and the search of the nodes' logs."""

from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness import clusters
from splitbrain.harness.clusters.real import log_patterns
from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition import config, plan
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver
from splitbrain.harness.definition.drivers.contract import PANICS
from splitbrain.harness.definition.drivers.custom_faults import faults_of
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.run.checks.nodes.logs import check_node_logs
from splitbrain.harness.run.faults.roles import Roles
from splitbrain.harness.search.subjects import fitting
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.plan.faults import Custom, DiskDamage, PowerLoss, Upgrade
from splitbrain.nemesis.plan.schedule import FaultEvent
from tests.support.planning import fitted

STORE = Path(__file__).parents[4] / "support" / "file_store.py"
DESTRUCTIVE = ("bit-flip", "truncate", "lying-disk", "misdirected-write")
TIMED = {"failover_s": 1.5, "restart_s": 2.0}


def drawn(*faults, seed=1, **settings):
    return plan.draw(config.load(None, {"faults": faults, "rate_hz": 1.0} | settings), seed)


def on_etcd(*faults, **settings):
    return drawn(*faults, **{"system": "etcd", "cluster": "local"} | settings)


def victims(events):
    return {node for event in events for node in event.fault.nodes}


# -- destructive faults -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("nodes", [3, 4, 5, 7])
@pytest.mark.parametrize("faults", [DESTRUCTIVE, ("phases(bit-flip,bit-flip,mix(truncate,lying-disk))",)])
def test_destructive_faults_together_hit_a_minority(nodes, faults):
    counts = {len(victims(drawn(*faults, seed=seed, nodes=nodes).faults)) for seed in range(10)}
    assert max(counts) == (nodes - 1) // 2


def test_the_user_can_ask_for_more_or_fewer_damaged_nodes():
    assert [
        len(victims(drawn("bit-flip", "truncate", damaged_nodes=count).faults)) for count in (1, 4, 5)
    ] == [1, 4, 5]
    with pytest.raises(ConfigError, match="damaged nodes is 6; give at most the number of nodes, 5"):
        drawn("bit-flip", damaged_nodes=6)


def test_a_destructive_user_defined_fault_shares_that_minority(tmp_path):
    source = "import splitbrain\nclass Db(splitbrain.System):\n"
    (tmp_path / "db.py").write_text(
        f"{source}  @splitbrain.fault(destructive=True)\n  def erase(self, node): ...\n"
    )
    events = drawn("erase", "truncate", system=f"{tmp_path}/db.py:Db", cluster="local", nodes=3).faults
    assert ({event.kind for event in events}, len(victims(events))) == ({"erase", "truncate"}, 1)


def test_a_replay_under_other_leaders_damages_no_further_node():
    damage = DiskDamage(aim="one", nodes=("n1",), damage="truncate", amount=1)
    event, roles = (
        FaultEvent(id="a", start_ms=0, stop_ms=1, fault=damage, leader="n1"),
        Roles(("n1", "n2", "n3")),
    )
    assert victims(roles.aim(event, leader) for leader in ("n2", "n3", "n1")) == {"n2"}


def test_the_first_power_loss_of_a_fitted_run_hits_all_nodes():
    assert {on_etcd("power-loss", seed=seed, **TIMED).faults[0].fault.aim for seed in range(5)} == {"all"}


def test_a_nats_stream_that_vanishes_after_it_was_polled_is_invalid():
    choices = Choices(config.load(None, {"system": "nats", "cluster": "local", "workload": "log"}), ())
    fitting.propose_system_defaults(choices, print)
    settings = choices.config
    calls = [
        ("send", "k", 7, [1, 7]), ("poll", None, ["k"], {"k": [[1, 7]]}),
        ("assign", None, {"keys": ["k"]}, {"keys": ["k"]}), ("poll", None, ["k"], {}),
    ]  # fmt: skip
    ops = [
        splitbrain.Op(2 * at + step, 2 * at + step, at // 2, outcome, f, key=key, value=values[step])
        for at, (f, key, *values) in enumerate(calls)
        for step, outcome in enumerate(("invoke", "ok"))
    ]
    assert [check.valid for check in check_workload(ops, resolve(settings))] == ["invalid"]


# -- user-defined faults ----------------------------------------------------------------------------------------


def test_user_defined_faults_are_drawn_composed_and_stored(tmp_path):
    stored = on_etcd("mix(compact,replace-member)", "kill")
    assert {event.kind for event in stored.faults} == {"compact", "replace-member", "kill"}
    assert {event.fault.arguments["keep"] for event in stored.faults if event.kind == "compact"} <= {
        0,
        10,
        100,
    }
    (tmp_path / "plan.json").write_bytes(plan.encode(stored))
    assert plan.read(tmp_path / "plan.json").faults == stored.faults == on_etcd(*stored.config.faults).faults


def test_an_unknown_name_lists_the_faults_of_the_system():
    with pytest.raises(
        ConfigError, match=r"did you mean 'compact'.*adds .*compact, defragment, replace-member"
    ):
        on_etcd("compcat")
    with pytest.raises(ConfigError, match="unknown fault 'compact'"):
        drawn("compact")


@pytest.mark.parametrize(
    ("name", "options", "message"),
    [
        ("kill", {}, "Db.kill cannot be called 'kill'"),
        ("own", {"aim": "some"}, r"has the aim \['some'\]; give one or more of one, leader"),
        ("own", {"choices": {"size": (1,)}}, "give it the parameters self, node, size"),
        ("own", {"choices": {"size": "big"}}, "has the choices 'big' for size; give a list"),
        ("own", {"choices": {"size": [object()]}}, "give a list of numbers, strings or booleans"),
        ("own", {"timeout_s": 0}, "has the timeout 0"),
    ],
)
def test_a_fault_that_cannot_work_is_rejected(name, options, message):
    system = type("Db", (splitbrain.System,), {name: splitbrain.fault(**options)(lambda self, node: None)})
    with pytest.raises(ConfigError, match=message):
        faults_of(system())


def test_a_fault_is_still_a_method_and_a_subclass_can_override_its_undo():
    class Db(splitbrain.System):
        @splitbrain.fault
        def freeze(self, node):
            return f"froze {node}"

        @freeze.undo
        def thaw(self, node):
            return "base"

    class Other(Db):
        def thaw(self, node):
            return "override"

    assert Other().freeze("n1") == "froze n1"
    assert [faults_of(one)["freeze"].bound(one, "undo")("n1") for one in (Db(), Other())] == [
        "base",
        "override",
    ]


ONE = {"aim": "one", "nodes": ("n1",)}


@pytest.mark.parametrize(
    ("system", "fault", "settings", "message"),
    [
        (
            "Maintained",
            Custom(**ONE, name="vacuum"),
            {},
            "defines no fault 'vacuum'; it defines checkpoint, compact",
        ),
        ("Maintained", Custom(**ONE, name="checkpoint"), {}, r"has the arguments \[\]; give \['level'\]"),
        ("Maintained", Upgrade(**ONE), {}, "give the directory of its programs with --upgrade-to"),
        ("Maintained", Upgrade(**ONE), {"upgrade_to": "/nowhere"}, "has no server_version"),
        ("Versioned", Upgrade(**ONE), {"upgrade_to": "/nowhere"}, "/nowhere has no program file-store"),
        (
            "",
            Custom(**ONE, name="compact"),
            {},
            "raft cannot be tested with the fault 'compact': it needs a system with an adapter",
        ),
        ("", PowerLoss(**ONE, before_sync=2), {}, "before_sync needs a FUSE disk, but it is missing"),
        ("", PowerLoss(**ONE), {"disk_backend": "fuse"}, "the disk backend is 'fuse', but it is missing"),
    ],
)
def test_a_plan_that_cannot_be_performed_is_rejected(monkeypatch, system, fault, settings, message):
    monkeypatch.setattr(fuse_disks, "why_unavailable", lambda _cluster: "it is missing")
    monkeypatch.setattr(ExternalDriver, "installed_programs", lambda *_: [])
    empty = drawn(system=f"{STORE}:{system}" if system else "raft", cluster="local", nodes=1, **settings)
    with pytest.raises((ConfigError, SetupError), match=message):
        clusters.check(replace(empty, faults=(FaultEvent(id="a", start_ms=0, stop_ms=1, fault=fault),)))


def test_without_fuse_a_go_program_is_rejected_with_what_is_missing(monkeypatch):
    monkeypatch.setattr(fuse_disks.mount, "has_binding", lambda: False)
    monkeypatch.setattr(fuse_disks, "why_unavailable", fuse_disks.why_unavailable.__wrapped__)
    monkeypatch.setattr(ExternalDriver, "installed_programs", lambda *_: [])
    with pytest.raises(
        ConfigError, match=r"needs a FUSE disk; but the package mfusepy is not installed; pip.*\[fuse\]"
    ):
        clusters.check(on_etcd("power-loss"))


# -- upgrades ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("timing", [{}, TIMED])
@pytest.mark.parametrize(("kind", "versions"), [("upgrade", ["new"]), ("upgrade-downgrade", ["new", "old"])])
def test_an_upgrade_reaches_every_node_once_and_one_at_a_time(kind, versions, timing):
    for seed in range(10):
        whole = on_etcd(kind, "partition", seed=seed, **timing)
        steps = [event for event in whole.faults if event.kind == kind]
        assert [event.fault.to for event in steps] == [version for version in versions for _ in whole.nodes]
        assert len({(event.fault.to, event.fault.nodes) for event in steps}) == len(steps)
        assert all(steps[at].stop_ms < steps[at + 1].start_ms for at in range(len(steps) - 1))


def test_a_second_version_is_never_ignored():
    settings = config.load(None, {"system": "etcd", "cluster": "local", "upgrade_to": "/new"} | TIMED)
    assert fitted(settings, ()).faults == (*config.DEFAULT_FAULTS, "upgrade")
    with pytest.raises(ConfigError, match="no fault uses it; add --fault upgrade"):
        fitted(replace(settings, faults=("kill",)), ("faults",))


# -- logs -------------------------------------------------------------------------------------------------------


class Log:
    def __init__(self, folder):
        self.file = folder / "n1.log"
        self.node = RealNode("n1", self.file)
        self.node.begin_incarnation()
        self.patterns = LogPatterns(PANICS, {"n1": self.node})

    def write(self, text):
        with self.file.open("ab") as file:
            file.write(text.encode() + b"\xff\n")

    def check(self):
        (check,) = check_node_logs(RunRecord(log_matches=self.patterns.search()))
        return check


@pytest.mark.parametrize(
    ("line", "valid"),
    [
        ("panic: runtime error: index out of range [3] with length 2", "invalid"),
        ("fatal error: concurrent map writes", "invalid"),
        ("thread 'tokio-runtime-worker' (71) panicked at src/log.rs:80:9:", "invalid"),
        ("server: log.c:80: append: Assertion `index > 0' failed.", "invalid"),
        ("==71==ERROR: AddressSanitizer: heap-use-after-free", "invalid"),
        ('Exception in thread "main" java.lang.AssertionError: term', "invalid"),
        ("option panic: false; no assertion failed", "valid"),
    ],
)
def test_panics_of_common_runtimes_are_findings(tmp_path, line, valid):
    log = Log(tmp_path)
    log.write(f"{'x' * 2 * log_patterns.LINE_BYTES_MAX}\n{line}\nnext line")
    check = log.check()
    assert check.valid == valid
    assert valid == "valid" or ("in line 2 of nodes/n1.log" in check.lines[0] and check.lines[1] == line)


def test_a_panic_is_excused_only_while_the_disk_fails_or_after_damage(tmp_path):
    log = Log(tmp_path)
    log.node.expose("disk-error")
    log.write("panic: no space left\n" * 3 * log_patterns.MATCHES_MAX)
    log.node.begin_incarnation()
    assert log.check().valid == "valid"
    assert "no space left" in log.check().lines[0]
    log.write("panic: log is out of order")
    log.node.expose("damaged-data")
    log.node.begin_incarnation()
    log.write("panic: bad checksum")
    assert [match.message[:10] for match in log.patterns.search() if not match.is_excused] == ["panic: log"]
    assert log.check().valid == "invalid"


@pytest.mark.parametrize(
    ("patterns", "message"),
    [
        ("PANIC", "give a list of strings"),
        (["(oops"], "is not a regular expression"),
        (["a|"], "matches every line"),
    ],
)
def test_bad_log_patterns_are_rejected(patterns, message):
    with pytest.raises(ConfigError, match=message):
        ExternalDriver(type("Db", (splitbrain.System,), {"log_patterns": patterns})(), "db")
