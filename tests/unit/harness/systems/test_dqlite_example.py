"""examples/stores/dqlite_demo.py: its client against scripted responses, and its shim against a stub library."""

import io
import runpy
import shutil
import struct
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from splitbrain import Node, Refused

EXAMPLE = runpy.run_path(str(Path(__file__).parents[4] / "examples/stores/dqlite_demo.py"))
FAILURE, RESULT, ROWS = 0, 6, 7
ONE_CHANGE = (RESULT, struct.pack("<QQ", 1, 1))
STUB_LIBRARY = """
#include <stdio.h>
int NAME_node_set_snapshot_params(void *node, unsigned threshold, unsigned trailing) {
    return printf("%u %u ", threshold, trailing) < 0;
}
int NAME_node_start(void *node) { return printf("started") < 0; }
"""
STUB_DEMO = "int NAME_node_start(void *); int main(void) { return NAME_node_start(0); }"


def connection(*responses):
    received = b"".join(struct.pack("<II", len(body) // 8, kind) + body for kind, body in responses)
    with mock.patch("socket.create_connection"):
        db = EXAMPLE["Connection"]("127.0.0.1", 1)
    db.stream.read = io.BytesIO(received).read
    return db


@pytest.mark.parametrize(("rows", "value"), [(b"", None), (struct.pack("<Q8s", 3, b"42"), 42)])
def test_a_read_writes_first_and_decodes_its_row(rows, value):
    db = connection(ONE_CHANGE, (ROWS, struct.pack("<Q8s", 1, b"v") + rows + b"\xff" * 8))
    assert EXAMPLE["Dqlite"]().read(db, "k") == value


@pytest.mark.parametrize(
    ("message", "error"), [(b"database is locked", Refused), (b"leadership lost", ConnectionError)]
)
def test_only_a_lock_is_a_refusal(message, error):
    with pytest.raises(error):
        EXAMPLE["Dqlite"]().write(connection((FAILURE, struct.pack("<Q24s", 5, message))), "k", 1)


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and a C compiler")
@pytest.mark.parametrize(
    ("name", "entries", "output"),
    [("Dqlite", 0, "started"), ("Dqlite", 16, "16 16 started"), ("Cowsql", 128, "128 128 started")],
)
def test_snapshot_entries_reach_the_library_before_it_starts(tmp_path, monkeypatch, name, entries, output):
    system, node = EXAMPLE[name](), Node("n1", "127.0.0.1", str(tmp_path), {"n1": "127.0.0.1"})
    system.snapshot_entries = entries
    library = name.lower()
    for file, source in {"stub.c": STUB_LIBRARY, "demo.c": STUB_DEMO, **system.files(node)}.items():
        (tmp_path / file).write_text(source.replace("NAME", library))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for command in (
        ["cc", "-shared", "-fPIC", "-o", "stub.so", "stub.c"],
        ["cc", "-o", f"{library}-demo", "demo.c", "./stub.so"],
        *system.prepare(node),
    ):
        subprocess.run(command, check=True)
    assert subprocess.check_output(system.start(node), text=True, timeout=30) == output
