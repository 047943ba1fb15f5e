"""The message for an option or a command that we lack: it is misspelt, or is one of another tool."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from difflib import get_close_matches

from splitbrain.harness.errors import IF_UPGRADED

#: Our counterpart of each option of Jepsen and Maelstrom that we spell differently.
COUNTERPARTS = {
    "--nemesis": "--fault",
    "--nemesis-interval": "--fault-interval",
    "--node-count": "--nodes",
    "--nodes-file": "--node HOST",
    "--username": "--node USER@HOST",
    "--ssh-private-key": "--ssh-key",
    "--latency": "--fault latency:200ms",
    "--p-loss": "--fault loss:10%",
    "--key-count": "--keys",
    "--max-writes-per-key": "--ops-per-key",
    "--recovery-time": "--recovery",
    "--leave-db-running": "--leave-running",
    "--consistency-models": "--option model=NAME",
    "--expected-consistency-model": "--option model=NAME",
    "--test-count": "--seeds",
    "-w": "--workload",
    "-n": "--node",
    "-r": "--rate",
}
#: For options that only another command has.
COMMANDS = {"--seeds": "sweep --seeds", "--test-count": "sweep --seeds", "--bin": "maelstrom --bin"}
#: Our counterpart of commands that other tools have.
OTHER_COMMANDS = {
    "ls": "store list",
    "show": "store show",
    "test": "run",
    "analyze": "check",
}
_SIMILARITY_MIN = 0.75


def unrecognized(words: Sequence[str], flags: Collection[str], common_flags: Collection[str]) -> str:
    """Describe the words that a command with these flags has not understood.

    >>> unrecognized(["--sed", "1"], ["--seed", "--settle"], ["--seed"])
    'unknown option --sed; did you mean --seed?'
    >>> unrecognized(["--nemesis=kill"], ["--fault"], [])
    'unknown option --nemesis; here it is --fault'
    >>> unrecognized(["--junitxml", "out.xml"], [], [])
    'unknown option --junitxml; `splitbrain nightly` writes nightly/junit.xml'
    >>> unrecognized(["seed", "1"], ["--seed"], [])
    'unrecognized arguments: seed 1'
    """
    typed = next((word.partition("=")[0] for word in words if word.startswith("-")), None)
    if typed is None:
        return f"unrecognized arguments: {' '.join(words)}"
    counterpart = COUNTERPARTS.get(typed, "")
    if "model" in counterpart and "--model" in flags:
        counterpart = "--model"
    if counterpart.partition(" ")[0] in flags:
        return f"unknown option {typed}; here it is {counterpart}"
    if typed.startswith("--junit"):
        return f"unknown option {typed}; `splitbrain nightly` writes nightly/junit.xml"
    if typed in COMMANDS:
        return f"unknown option {typed}; use `splitbrain {COMMANDS[typed]}`"
    spelled = f"--{typed.lstrip('-').replace('_', '-').lower()}"
    for candidates in (common_flags, flags):
        for close in get_close_matches(spelled, candidates, n=1, cutoff=_SIMILARITY_MIN):
            return f"unknown option {typed}; did you mean {close}?"
    return f"unknown option {typed} ({IF_UPGRADED})"
