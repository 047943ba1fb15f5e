"""The readers' limits at their real sizes, with little address space and a cap on CPU time."""

import gzip
import subprocess
import sys

import pytest

from splitbrain.checkers.formats import unpack
from splitbrain.harness.definition.plan import documents

pytestmark = pytest.mark.system
MIB = 1 << 20
PAIR = (
    b'{"process":0,"type":"invoke","f":"write","value":1}\n{"process":0,"type":"ok","f":"write","value":1}\n'
)


def splitbrain(*args, megabytes=1_000):
    """The exit code and the one line of standard error."""
    capped = ["sh", "-c", f'ulimit -v {megabytes}000 && ulimit -t 60 && exec "$@"', "sh"]
    done = subprocess.run(
        [*capped, sys.executable, "-m", "splitbrain", *map(str, args)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert "Traceback" not in done.stderr
    return done.returncode, done.stderr


def test_a_decompression_bomb_is_rejected_and_a_smaller_file_runs_out_of_memory(tmp_path):
    file, block = tmp_path / "h.jsonl.gz", gzip.compress(PAIR * (MIB // len(PAIR)))
    file.write_bytes(block * 4_300)
    code, message = splitbrain("check", file, megabytes=400)
    assert (code, "more than 512 MiB" in message) == (254, True)
    file.write_bytes(block * 511)
    code, message = splitbrain("check", file, megabytes=400)
    assert (code, "out of memory" in message) == (2, True)


@pytest.mark.parametrize(
    ("command", "limit", "text"),
    [
        (["check"], unpack.TEXT_BYTES_MAX, "is larger than 4 GiB"),
        (["replay"], documents.PLAN_BYTES_MAX, "exceeds the size limit of 1 GiB"),
        (
            ["run", "--time-limit", "1", "--fault-plan"],
            documents.FAULT_PLAN_BYTES_MAX,
            "exceeds the size limit of 64 MiB",
        ),
    ],
)
def test_a_file_one_byte_beyond_its_limit_is_rejected_unread(tmp_path, command, limit, text):
    with (tmp_path / "plan.json").open("wb") as file:
        file.truncate(limit + 1)
    code, message = splitbrain(*command, file.name, megabytes=400)
    assert (code, text in message) == (254, True), message


@pytest.mark.long
def test_the_longest_line(tmp_path):
    file, (first, second) = tmp_path / "h.jsonl", PAIR.splitlines()
    for extra, code in ((0, 0), (1, 254)):
        file.write_bytes(first.ljust(unpack.LINE_BYTES_MAX + extra) + b"\n" + second + b"\n")
        assert splitbrain("check", file, "--model", "register")[0] == code
        assert splitbrain("check", file, "--model", "register", "--online")[0] == code


@pytest.mark.long
def test_the_longest_fault_plan(tmp_path):
    file = tmp_path / "faults.json"
    kill = b'[{"id":"a","start_ms":200,"stop_ms":600,"fault":{"fault":"kill","aim":"named","nodes":["n1"]}}]'
    file.write_bytes(kill.ljust(documents.FAULT_PLAN_BYTES_MAX))
    assert (
        splitbrain("run", "--time-limit", 1, "--seed", 1, "--store", tmp_path, "--fault-plan", file)[0] == 0
    )
