"""Each workload of Maelstrom with our own node for it, which is right, and with its twin, which is not."""

import argparse
import asyncio
import re
import shutil
from pathlib import Path

import msgspec
import pytest

import splitbrain
from splitbrain.harness.addons.maelstrom import command as maelstrom
from splitbrain.harness.addons.maelstrom.workloads import WORKLOADS
from splitbrain.harness.addons.maelstrom.workloads.messages import MistakeError
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.search import varied
from splitbrain.harness.search.shrink.edits import with_recovery_of
from tests.tiers import cases

NODES = Path(__file__).parents[5] / "examples" / "maelstrom"

#: What each mistake needs to show, and is harmless to who makes none.
FLAGS = {
    "broadcast": ["--loss", "0.3"],
    "lin-kv": ["--latency", "20", "--key-count", "2", "--concurrency", "8n", "--rate", "200"],
    "lin-mutex": ["--latency", "5"],
    "txn-list-append": ["--latency", "5"],
    "txn-rw-register": ["--latency", "5", "--concurrency", "4n", "--rate", "120"],
}


def judge(tmp_path, workload, program, *flags, recovery_s=1.0):
    """The verdict on three nodes after two seconds."""
    parser = argparse.ArgumentParser()
    maelstrom.add_arguments(parser)
    words = ["-w", workload, "--bin", str(NODES / program), "--node-count", "3", "--time-limit", "2"]
    args, _ = parser.parse_known_args([*words, "--rate", "60", "--seed", "1", *flags])
    config = msgspec.structs.replace(maelstrom.settings_of(args).config, recovery_s=recovery_s)
    return splitbrain.run(config, store_in=tmp_path)


@pytest.mark.parametrize("twin", ["", "_broken"])
@pytest.mark.parametrize("workload", cases(WORKLOADS, default=["broadcast", "lin-kv"]))
@pytest.mark.system
def test_a_node_is_valid_and_its_twin_is_not(tmp_path, workload, twin):
    run = judge(tmp_path, workload, workload.replace("-", "_") + twin + ".py", *FLAGS.get(workload, []))
    assert run.valid == ("invalid" if twin else "valid"), run.report


@pytest.mark.parametrize(
    ("workload", "program", "needs", "valid"),
    [
        ("echo", "echo.sh", "sed", "valid"),
        ("g-set", "g_set.js", "node", "valid"),
        ("g-set", "g_set_broken.js", "node", "invalid"),
    ],
)
@pytest.mark.system
def test_nodes_in_other_languages(tmp_path, workload, program, needs, valid):
    if shutil.which(needs) is None:
        pytest.skip(f"there is no {needs}")
    run = judge(tmp_path, workload, program)
    assert run.valid == valid, run.report


@pytest.mark.parametrize(
    ("right", "wrong", "anomaly"),
    [
        ("[first:]", "[first:-1]", "unseen"),
        ("[first:]", "[:0]", "unseen"),
        ('committed.get(body["key"])}', "99}", "commit-ahead"),
    ],
)
@pytest.mark.system
def test_logs_that_lose_their_ends_or_skip_messages_are_invalid(tmp_path, right, wrong, anomaly):
    node = tmp_path / "kafka.py"
    text = (NODES / "kafka.py").read_text()
    assert right in text
    node.write_text(text.replace(right, wrong))
    node.chmod(0o755)
    shutil.copy(NODES / "node.py", tmp_path)
    run = judge(tmp_path, "kafka", node)
    assert run.valid == "invalid", run.report
    assert f"  {anomaly} (" in run.report


@pytest.mark.long
@pytest.mark.system
def test_the_first_system_of_the_manual(tmp_path):
    """Its steps: an echo, nodes that tell nobody, nodes that tell once, and nodes that repeat what they know."""
    page = (NODES.parents[1] / "docs" / "maelstrom.md").read_text()
    echo, silent, telling, gossip, cases = re.findall(r"```python\n(.*?)```", page, re.DOTALL)

    def edited(text, *edits):
        for old, new in edits:
            assert old in text
            text = text.replace(old, new, 1)
        return text

    once = edited(silent, ('        case "broadcast":\n            seen.append(body["message"])\n', telling))
    again = edited(
        once,
        ('        case "topology":\n            neighbours = body["topology"][me]\n', cases),
        ("import sys\n", "import sys\nimport threading\nimport time\n"),
        ("for line in", gossip + "\n\nfor line in"),
    )
    steps = [
        ("echo", echo, [], "valid"),
        ("broadcast", silent, [], "invalid"),
        ("broadcast", once, [], "valid"),
        ("broadcast", once, ["--loss", "0.5"], "invalid"),
        ("broadcast", again, ["--loss", "0.5"], "valid"),
    ]
    for number, (workload, text, flags, valid) in enumerate(steps):
        node = tmp_path / f"node{number}.py"
        node.write_text(text)
        node.chmod(0o755)
        run = judge(tmp_path, workload, node, *flags, recovery_s=4.0)  # half of what is repeated is lost
        assert run.valid == valid, (number, run.report)


def test_every_workload_has_a_node_and_a_twin_that_names_its_mistake():
    for workload in WORKLOADS:
        name = workload.replace("-", "_")
        assert f'"""{workload}' in (NODES / f"{name}.py").read_text()
        assert re.search(r'""".*with a bug', (NODES / f"{name}_broken.py").read_text())


def test_tables_that_begin_with_zero_have_no_value_there():
    asked = [["r", 1, None], ["w", 1, 7], ["r", 1, None]]
    told = {"type": "txn_ok", "txn": [["r", 1, 0], ["w", 1, 7], ["r", 1, 7]]}
    assert WORKLOADS["txn-rw-register"].value("txn", None, asked, told) == [
        ["r", 1, None],
        ["w", 1, 7],
        ["r", 1, 7],
    ]


@pytest.mark.parametrize(
    "done", [[], [["r", 2, 1]], [["r", 1]], ["r"], [["w", 1, None]], [["r", 1, 3], ["r", 1, 3]]]
)
def test_a_transaction_is_answered_step_by_step(done):
    with pytest.raises(MistakeError, match="the protocol requires the same steps in the same order"):
        WORKLOADS["txn-list-append"].value("txn", None, [["r", 1, None]], {"type": "txn_ok", "txn": done})


@pytest.mark.parametrize("msgs", [[], {"1": 5}, {"1": [7]}, {"1": [[0]]}, {"1": [["0", 7]]}])
def test_polled_messages_have_offsets(msgs):
    class Client:
        def __init__(self):
            self.memory = {"offsets": {"1": 0}}

        async def rpc(self, body):
            return {"type": f"{body['type']}_ok", "msgs": msgs}

    with pytest.raises(MistakeError):
        asyncio.run(WORKLOADS["kafka"].invoke(Client(), "poll", None, ["1"]))


def test_seeds_and_smaller_plans_leave_nodes_the_time_to_agree():
    config = Config(
        system="maelstrom:/bin/true", workload="maelstrom:g-set", recovery_s=10.0, time_limit_s=1.0
    )
    assert varied(config, 3, ()) == config
    plan = plans.draw(config, 1)
    hasty = msgspec.structs.replace(plan, config=msgspec.structs.replace(config, recovery_s=0.0))
    assert with_recovery_of(hasty, plan).config.recovery_s == 10
    unread = msgspec.structs.replace(hasty, final=())
    assert with_recovery_of(unread, plan) == unread
