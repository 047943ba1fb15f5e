"""JSON lines have two general readers, for speed. They read the same operations from any file, or both reject it."""

import json
import random

import pytest

from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats.jsonl import parse_lines
from splitbrain.checkers.interpret import readers
from splitbrain.checkers.interpret.fields import NO_MAPPING
from splitbrain.checkers.interpret.maps import read_parsed
from splitbrain.checkers.interpret.parsed_origin import parsed_history

VALUES = (
    *(0, 1, -1, 12, "a", "é", "", None, True, False, 1.0, 1.5, "3", "\u2028", 1 << 70, 1e300),
    *([1, 2], ["x", 1], ["x", None], ["x", [1, 2]], {"a": 1}, []),
)
FS = ("read", "write", "cas", "txn")


def rows_of(rng):
    """Lines of a few clients, most of them well formed, with one or two oddities in the file."""
    rows, open_, keyed = [], {}, rng.random() < 0.3
    for place in range(rng.randrange(1, 12)):
        process = rng.randrange(3)
        if process in open_:
            f, key, value = open_.pop(process)
            kind = rng.choice(("ok", "ok", "info", "fail"))
            result = rng.choice(VALUES) if f == "read" and not keyed else value
        else:
            kind, f, key = "invoke", rng.choice(FS), None if keyed else rng.choice((None, "x", "y", 1))
            value = ["x", rng.choice(VALUES[:5])] if keyed else rng.choice(VALUES)
            value = (["x", None] if keyed else None) if f == "read" else value
            value = ["x", [1, 2]] if keyed and f == "cas" else value
            open_[process], result = (f, key, value), value
        row = {
            "index": place,
            "time_ns": place * rng.choice((1, 1, 1, 0)) + 1,
            "process": process,
            "type": kind,
            "f": f,
        }
        for name, one in (
            ("key", key),
            ("value", result),
            ("error", rng.choice((None, None, "mismatch")) if kind == "fail" else None),
        ):
            if one is not None or rng.random() < 0.1:
                row[name] = one
        rows.append(row)
    return rows


def spoil(rng, rows):
    """Something that people's programs do."""
    row = rng.choice(rows)
    name = rng.choice(list(row))
    for _ in range(rng.choice((0, 0, 1, 1, 2))):
        match rng.randrange(10):
            case 0:
                rng.shuffle(rows)
            case 1:
                row.pop(name, None)
            case 2:
                row[name] = rng.choice(VALUES)
            case 3:
                for one in rows:
                    one.pop("time_ns", None)
            case 4:
                for one in rows:
                    one["process"] = rng.choice((str, float, int))(rng.randrange(3))
            case 5:
                rows.insert(
                    0,
                    {
                        "index": 90,
                        "time_ns": 0,
                        "process": "nemesis",
                        "type": "info",
                        "f": "kill",
                        "value": rng.choice(VALUES),
                    },
                )
            case 6:
                row["other"] = rng.choice(VALUES)
            case 7:
                for one in rows:
                    one["index"] = 0
            case 8:
                row["revision"] = rng.choice((1, 2.0, None, "x"))
            case 9:
                for one in rows:
                    one["Value"] = one.pop("value", None)


def text_of(rng, rows):
    """As programs write it: with blanks, with escapes, with the names in any order."""
    blanks = rng.choice(((",", ":"), (",", ":"), (", ", ": ")))
    lines = []
    for row in rows:
        items = list(row.items())
        if rng.random() < 0.1:
            rng.shuffle(items)
        lines.append(json.dumps(dict(items), separators=blanks, ensure_ascii=rng.random() < 0.5))
    text = "\n".join(lines) + "\n"
    if rng.random() < 0.03:
        at = rng.randrange(len(text))
        text = text[:at] + rng.choice(("", ",", '"', "}", "0", "\n")) + text[at + 1 :]
    return text.encode()


def result(read):
    """Operations and notes, or that there are none."""
    try:
        history = parsed_history(read(), "h", "auto")
        return repr(history.operations), history.notes, history.timed
    except HistoryError:
        return "refused"


def compare(seed):
    """One file in both ways."""
    rng = random.Random(seed)
    rows = rows_of(rng)
    spoil(rng, rows)
    body = text_of(rng, rows)
    slow = result(lambda: read_parsed(parse_lines(body, "h"), "h", NO_MAPPING))
    assert result(lambda: readers.read(body, "jsonl", "h", NO_MAPPING)) == slow, (seed, body.decode())
    return slow


@pytest.mark.integration
def test_all_readers_tell_the_same():
    """And the files are not all refused."""
    found = [compare(seed) for seed in range(3000)]
    refused = found.count("refused")
    assert 300 < refused < 2500
