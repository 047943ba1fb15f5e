"""The ways in which correct nodes say that they have nothing; none of them hides a loss."""

import pytest

from tests.unit.harness.addons.maelstrom.programs import GOSSIP, HEAD, READY, lines_of, run

LOG = """
    elif t == "send":
        time.sleep(0.05); log = state.setdefault(b["key"], [])
        reply(type="send_ok", offset=len(log)); log.append([len(log), b["msg"]])
    elif t == "poll" and b["offsets"].keys() <= state.keys() - {lost}:
        reply(type="poll_ok", msgs={{key: state[key][at:] for key, at in b["offsets"].items()}})
    elif t == "poll": reply(type="error", code=20, text="no such log")
    else: reply(type=t + "_ok", offsets=None)
"""


@pytest.mark.integration
@pytest.mark.parametrize(("messages", "verdict"), [("list(state) or None", "valid"), ("None", "invalid")])
def test_null_is_an_empty_list(node, tmp_path, messages, verdict):
    program = node(HEAD, READY, GOSSIP.replace("list(state)", messages))
    found = run(program, tmp_path, "--latency", 200, workload="broadcast")
    assert found.valid == verdict
    assert any(op.type == "ok" and op.f == "read" and not op.value for op in lines_of(found))


@pytest.mark.parametrize(("lost", "verdict"), [("set()", "valid"), ("{*list(state)[:1]}", "invalid")])
def test_a_log_that_the_load_never_reached_need_not_exist(node, tmp_path, lost, verdict):
    found = run(node(HEAD, READY, LOG.format(lost=lost)), tmp_path, workload="kafka", nodes=1, rate=1000)
    assert found.valid == verdict
