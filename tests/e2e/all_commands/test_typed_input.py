"""Commands accept what people type, or say what was meant."""

import json
import re

import pytest

from splitbrain import read_run
from splitbrain.nemesis.plan.families import FAMILIES
from splitbrain.nemesis.plan.faults import Latency, Loss
from splitbrain.nemesis.plan.kinds import SCRIPTS

SHORT = ("--time-limit", 3, "--rate", 20, "--seed", 1)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("run --sed 1", "unknown option --sed; did you mean --seed?"),
        ("run --time_limit=1", "did you mean --time-limit?"),
        ("run -seed 1", "did you mean --seed?"),
        ("check x --modle kv", "did you mean --model?"),
        ("store list --jsno", "did you mean --json?"),
        ("run seed 1", "unrecognized arguments: seed 1;"),
        ("run --zzz", "unknown option --zzz (if an earlier version had it, `splitbrain docs changelog`"),
        ("run --nemesis partition", "here it is --fault;"),
        ("run --node-count 3", "here it is --nodes;"),
        ("sweep --test-count 3", "here it is --seeds;"),
        ("run --test-count 3", "use `splitbrain sweep --seeds`"),
        ("check", "required: PATH;"),
        ("help rnu", "did you mean 'run'?"),
        ("run --fault latency:200", "or an amount with its unit, as in latency:200ms"),
        ("run --fault latency:10%", "must be a time"),
        ("run --fault loss:101%", "up to 100%"),
        ("run --fault reorder:100%", "their order stays"),
        ("run --fault kill:5s", "give --fault-length"),
        ("run --fault partition,kil", "did you mean 'kill'?"),
    ],
)
def test_a_mistake_names_what_was_meant(cli, tmp_path, words, message):
    code, _, error = cli(*words.split(), cwd=tmp_path)
    assert code == 254
    assert message in error


@pytest.mark.parametrize("command", [[], ["run"], ["store", "prune"]])
def test_help_is_a_command_too(cli, command):
    done = cli("help", *command)
    assert done.returncode == 0
    assert done.stdout == cli(*command, "--help").stdout


def plan_of(cli, folder, *words):
    done = cli("run", *SHORT, *words, cwd=folder)
    assert done.returncode == 0, done
    return read_run(folder / "store/latest").plan


def test_a_list_of_faults_is_the_same_as_several_flags(cli, tmp_path):
    flags = plan_of(cli, tmp_path, "--fault", "partition", "--fault", "mix(kill,pause)")
    assert plan_of(cli, tmp_path, "--fault", "partition, mix(kill,pause)") == flags


@pytest.mark.parametrize("fault", ["latency:n2:0.2s", "latency:200ms:n2", "mix(latency:n2:200ms)"])
def test_a_latency_has_its_amount_and_its_target(cli, tmp_path, fault):
    faults = {event.fault for event in plan_of(cli, tmp_path, "--fault", fault).faults}
    assert faults == {Latency(aim="named", nodes=("n2",), delay_ms=200)}


def test_a_loss_has_its_amount(cli, tmp_path):
    faults = [event.fault for event in plan_of(cli, tmp_path, "--fault", "loss:10%").faults]
    assert {(type(fault), fault.probability) for fault in faults} == {(Loss, 0.1)}


def test_the_example_of_a_latency_plan_delays_all_nodes(cli, tmp_path):
    [example] = re.findall(r"^\[.*", cli("faults", "latency").stdout, re.MULTILINE)
    (tmp_path / "plan.json").write_text(example)
    [event] = plan_of(cli, tmp_path, "--fault-plan", "plan.json", "--nodes", 3, "--time-limit", 20).faults
    assert event.fault == Latency(aim="all", nodes=("n1", "n2", "n3"), delay_ms=200)


def test_a_plan_by_hand_needs_only_what_its_author_means(cli, tmp_path):
    faults = [{"fault": "partition", "topology": "leader"}, {"fault": "kill", "nodes": ["n2"]}]
    events = [{"start_ms": 500, "stop_ms": 1500, "fault": fault} for fault in faults]
    (tmp_path / "plan.json").write_text(json.dumps(events))
    partition, kill = plan_of(cli, tmp_path, "--fault-plan", "plan.json").faults
    assert partition.id != kill.id
    assert kill.fault.aim == "named"


SUITE = 'budget = "1h"\n[suites.a]\nshare = 2\nworkload = "counter"\nnodes = 3\n'


def test_a_file_with_one_suite_runs_that_suite(cli, tmp_path):
    (tmp_path / "night.toml").write_text(SUITE)
    config = plan_of(cli, tmp_path, "--config", "night.toml").config
    assert (config.workload, config.nodes) == ("counter", 3)


@pytest.mark.parametrize("command", ["run", "sweep"])
@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            SUITE + "[suites.b]",
            "has the suites a and b; run one with `splitbrain nightly night.toml --suite a`",
        ),
        (SUITE + "versions = { x = {}, y = {} }", "has the suites a-x and a-y"),
        ("nodes = 3\n" + SUITE, "nodes is outside of any suite"),
        ("suites = 1", "there is no suite"),
        ('[suites]\nsystem = "etcd"', "suites.system is no table"),
        ('[[suites.db]]\nsystem = "etcd"', "suites.db is no table"),
    ],
)
def test_any_other_file_of_suites_is_explained(cli, tmp_path, command, text, message):
    (tmp_path / "night.toml").write_text(text)
    code, _, error = cli(command, "--config", "night.toml", cwd=tmp_path)
    assert code == 254
    assert message in error


def test_doctor_agrees_with_run_on_the_families(cli, tmp_path):
    out = cli("doctor", "--cluster", "sim").stdout
    assert f"supports 12 of the {len(FAMILIES)} families" in out
    assert "cannot inject stop, upgrade, failpoint" in out
    for family in ("stop", "upgrade", "failpoint"):
        assert cli("run", "--fault", family, cwd=tmp_path).returncode == 254


def test_the_scripts_of_sweeps_have_a_list_of_their_own(cli):
    assert re.findall(r"^  (\S+)", cli("faults", "scripts").stdout, re.MULTILINE) == list(SCRIPTS)
