"""Fault schedules that several system tests use."""

import json


def double_vote_options(directory):
    """Options of a run in which a node that forgets its vote nearly always votes twice in one term.

    All three nodes are killed four times, and each time another pair restarts. A leader needs the votes of both, so
    neither writes the new term, and the next pair elects a leader of the same term. Only the node that was also in the
    previous pair has the newest log: no vote is split, and each pair has another leader.
    """
    faults = []
    for number, absent in enumerate(["n3", "n1", "n2", "n3"]):
        start_ms = 1000 + 4500 * number
        for nodes, stop_ms in ((["n1", "n2", "n3"], start_ms + 1500), ([absent], start_ms + 5000)):
            kill = {"fault": "kill", "aim": "named", "nodes": nodes}
            faults.append({"id": f"f{len(faults)}", "start_ms": start_ms, "stop_ms": stop_ms, "fault": kill})
    (directory / "faults.json").write_text(json.dumps(faults))
    options = ["--nodes", "3", "--time-limit", "20", "--rate", "20", "--seed", "1", "--json"]
    return [*options, "--fault-plan", str(directory / "faults.json")]
