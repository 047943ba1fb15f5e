"""Parts of small Maelstrom nodes, and how to run them."""

import argparse
import sys

import msgspec

import splitbrain
from splitbrain.checkers import read_history
from splitbrain.harness.addons.maelstrom import command as maelstrom

HEAD = (
    f"#!{sys.executable} -S\n"
    """
import json, os, sys, time
me, nodes, state, neighbours = None, [], {}, []
def send(dest, **body):  # in one call: print writes the line feed by itself, and another thread comes between
    sys.stdout.write(json.dumps({"src": me, "dest": dest, "body": body}) + "\\n"); sys.stdout.flush()
for line in sys.stdin:
    m = json.loads(line); b = m["body"]; t = b["type"]
    def reply(**body):
        send(m["src"], in_reply_to=b["msg_id"], **body)
    if t == "init":
        me, nodes = b["node_id"], b["node_ids"]
"""
)
READY = '        reply(type="init_ok")\n'
ECHO = '    elif t == "echo": reply(type="echo_ok", echo=b["echo"])\n'
GOSSIP = """
    elif t == "topology": neighbours = b["topology"][me]; reply(type="topology_ok")
    elif t == "read": reply(type="read_ok", messages=list(state))
    else:
        if b["message"] not in state:
            state[b["message"]] = True
            for one in neighbours: send(one, type="gossip", message=b["message"])
        if t == "broadcast": reply(type="broadcast_ok")
"""


def config_of(*words):
    parser = argparse.ArgumentParser()
    maelstrom.add_arguments(parser)
    args, _ = parser.parse_known_args([*map(str, words)])
    return maelstrom.settings_of(args).config


def run(program, tmp_path, *flags, workload="echo", nodes=2, seconds=2, rate=20):
    words = ("-w", workload, "--bin", program, "--node-count", nodes, "--time-limit", seconds, "--rate", rate)
    config = config_of(*words, "--seed", 1, *flags)
    return splitbrain.run(msgspec.structs.replace(config, recovery_s=1.0), store_in=tmp_path / "store")


def results(found):
    return msgspec.json.decode((found.directory / "results.json").read_bytes())


def lines_of(found):
    return read_history(found.directory / "history.jsonl").lines
