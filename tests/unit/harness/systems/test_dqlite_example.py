"""The client of examples/stores/dqlite_demo.py, against scripted responses."""

import io
import runpy
import struct
from pathlib import Path
from unittest import mock

import pytest

from splitbrain import Refused

EXAMPLE = runpy.run_path(str(Path(__file__).parents[4] / "examples/stores/dqlite_demo.py"))
FAILURE, RESULT, ROWS = 0, 6, 7
ONE_CHANGE = (RESULT, struct.pack("<QQ", 1, 1))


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
