"""Random files of JSON lines, EDN and Plume's format: the scanners against the general readers.

    python benchmarks/reader_fuzz.py --files 100000              from seed 0
    python benchmarks/reader_fuzz.py --seed 7 --files 1          one again
    python benchmarks/reader_fuzz.py --files 100000 --sanitize   with kernels built for ASan and UBSan (needs gcc)

Most files are well formed, with a few oddities; some have damaged bytes. Buffers are a few bytes long, so that they
end inside every kind of token. Where a scanner takes a file, the history, the choice of a checker and the verdict must
be those of the general reader. The exit code is 1 at the first difference, which is printed with its seed.
"""

from __future__ import annotations

import argparse
import collections
import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from splitbrain.checkers import HistoryError, compiled, parse_history
from splitbrain.checkers.check import judge
from splitbrain.checkers.events import Events
from splitbrain.checkers.formats import scanning
from splitbrain.checkers.formats.span_fields import CODES

USUAL = (0, 1, 2, 3, -1, "a", "b", {"a": [1], "b": {}})
ODD = (
    *("é", "", " a", ":a", "3", "\u2028", 'q"', "x" * 40, None, True, False, 1.0, 1.5, 1e300),
    *((1 << 61) - 1, 1 << 61, -(1 << 61), 1 << 63, 1 << 70, 9 * 10**18 + 7),
    *(
        [],
        [1, 2],
        ["x", None],
        ["x", [1, 2]],
        [1, 2, 3],
        {"a": 1},
        {"a": True},
        {"a": 1.0},
        {},
        [[[[[[[[[[1]]]]]]]]]],
        [["r", 1]],
        [1.5, 2],
    ),
)
OTHER_FIELDS = (
    "other",
    "final?",
    "result",
    "ok",
    "exception",
    "Value",
    "time_ms",
    "start",
    "end",
    "processes",
)
ANNOTATIONS = {
    "server": ("n1", "é", 0, None, {"a": 1}),
    "latency_ms": (0.25, 3, -1.5, ""),
    "meta": ({"server": "n1"}, {}, {"trace": {"ok": False}}, {"trace": [1]}),
}
RESPONSE_FIELDS = ANNOTATIONS | {
    "err": ("", "timeout", "ErrNoKey", "mismatch", False),
    "status": ("ok", "fail", "info", 200),
    "success": (True, False),
    "revision": (0, 1, 2),
}
EDN_WORDS = (
    "1N",
    "1.1M",
    "sym",
    '#inst "2024"',
    "\\a",
    "\\}",
    "#{1 2}",
    "(1 2)",
    "0x1F",
    "+1",
    "007",
    "#_ 1 2",
    "^:m [1]",
)
DAMAGE = (
    b"",
    b",",
    b'"',
    b"}",
    b"{",
    b"[",
    b"]",
    b"0",
    b"\n",
    b"\r",
    b" ",
    b";",
    b":",
    b"\\",
    b"\0",
    b"\xff",
    b"-",
    b"#",
)


def _request(rng, workload, fresh):
    """The f and the value of an invocation."""
    if workload in {"w", "append"}:
        steps = [rng.choice((["r", key, None], [workload, key, fresh])) for key in rng.sample((1, 2, "k"), 2)]
        return rng.choice(("txn", "txn", "txn", "txn", "read")), steps
    if workload == "strings":
        return rng.choice((("get", None), ("put", rng.choice("ab")), ("append", rng.choice("ab"))))
    if workload == "counter":
        return rng.choice((("read", None), ("add", rng.choice((1, 2)))))
    return rng.choice(
        (("read", None), ("write", rng.choice(USUAL)), ("cas", [rng.choice(USUAL), rng.choice(USUAL)]))
    )


def _response(rng, workload, f, value):
    if workload in {"w", "append"}:
        read = (
            rng.choice((None, rng.randrange(6)))
            if workload == "w"
            else rng.choice((None, [], [rng.randrange(6)]))
        )
        return [[kind, key, read if kind == "r" else written] for kind, key, written in value]
    if f in {"read", "get"}:
        return rng.choice({"strings": ("", "a", "ab"), "counter": (0, 1, 2)}.get(workload, (*USUAL, None)))
    return value


def random_rows(rng):
    """Events of a few clients, as maps."""
    workload = rng.choice(("register", "register", "keyed", "strings", "counter", "w", "append"))
    keys = (None,) if workload in {"keyed", "w", "append"} else rng.choice(((None,), ("x", "y", 1)))
    rows, pending, time_ns = [], {}, 1
    for place in range(rng.randrange(1, 14)):
        process, time_ns = rng.randrange(3), time_ns + rng.choice((1, 1, 1, 0))
        row = {"index": place, "time_ns": time_ns, "process": process}
        if process in pending:
            f, key, inner, value = pending.pop(process)
            row |= {"type": rng.choice(("ok", "ok", "ok", "info", "fail")), "f": f}
            value = _response(rng, workload, f, value) if row["type"] == "ok" else value
            if row["type"] != "ok" and rng.random() < 0.6:
                row["error"] = rng.choice(("mismatch", "timeout", "no leader"))
        else:
            f, value = _request(rng, workload, place)
            key, inner = rng.choice(keys), rng.choice("xy")
            pending[process] = f, key, inner, value
            row |= {"type": "invoke", "f": f}
        if workload == "keyed":
            value = [inner, *value] if f == "cas" and rng.random() < 0.3 else [inner, value]
        rows.append(row | {name: one for name, one in (("key", key), ("value", value)) if one is not None})
    return rows


def random_records(rng):
    """Records of whole operations, flat or nested as Porcupine's are."""
    workload = rng.choice(("register", "register", "strings", "strings", "counter", "w"))
    is_nested, has_codes, is_split = (rng.random() < 0.5 for _ in range(3))
    start, end = rng.choice(
        (("Call", "Return"), ("start", "end"), ("start_ms", "end_ms"), ("start_s", "end"))
    )
    clients = rng.choice(((0, 1, 2), (0, 1, 2), (None,), ("a", "1", 1, -1, None)))
    tick, answer = rng.choice((1, 1, 1, 0.25)), rng.choice(("value", "result", "Output"))
    rows, call = [], 0
    for place in range(rng.randrange(1, 9)):
        f, value = _request(rng, workload, place)
        call += rng.randrange(3)
        ret = (
            tick * (call + rng.randrange(3))
            if rng.random() < 0.9
            else rng.choice((None, -1, 99, (1 << 63) - 1))
        )
        request = {"Op": CODES.index(f) if has_codes and f in CODES else f, "Key": rng.choice("xy")}
        request |= {"old": value[0], "new": value[1]} if f == "cas" and is_split else {"value": value}
        response = {answer: _response(rng, workload, f, value)} if f in {"read", "get"} else {}
        if rng.random() < 0.3:
            name = rng.choice(list(RESPONSE_FIELDS))
            response[name] = rng.choice(RESPONSE_FIELDS[name])
        if rng.random() < 0.1:
            spoiled = rng.choice((request, response or request))
            spoiled[rng.choice(list(spoiled))] = rng.choice((*ODD, "timeout"))
        row = {"client": rng.choice(clients), start: tick * call, end: ret}
        rows.append(row | ({"Input": request, "Output": response} if is_nested else request | response))
    return rows[:: rng.choice((1, 1, -1))]


def spoil(rng, rows):
    """Do what people's programs do."""
    for _ in range(rng.choice((0, 0, 1, 1, 2))):
        row = rng.choice(rows)
        match rng.randrange(13):
            case 0:
                rng.shuffle(rows)
            case 1:
                row.pop(rng.choice(list(row)), None)
            case 2 | 3:
                row[rng.choice((*row, "value", "key", "error", "node"))] = rng.choice(ODD)
            case 4 | 5:
                name = rng.choice(("index", "time_ns"))
                for one in rows:
                    one.pop(name, None)
            case 6 | 7:
                note = {
                    "process": rng.choice(("nemesis", "nemesis", "c1", "2", "")),
                    "f": rng.choice(("kill", "write")),
                }
                note |= {"type": rng.choice(("info", "info", "ok", "invoke")), "value": rng.choice(ODD)}
                note |= {rng.choice(OTHER_FIELDS): rng.choice(ODD)} if rng.random() < 0.3 else {}
                rows.insert(
                    rows.index(row), {name: row[name] for name in ("index", "time_ns") if name in row} | note
                )
                for place, one in enumerate(rows):
                    one.update({"index": place} if "index" in one else {})
            case 8:
                name = rng.choice(OTHER_FIELDS)
                for one in rng.choice((rows, [row])):
                    one[name] = rng.choice((*USUAL, True, False, "timeout", {"a": 1}))
            case 9:
                row[rng.choice(("revision", "final", "node"))] = rng.choice((1, 2, None, True, False, "n1"))
            case 10:
                for one in rows:
                    one["index"] = 0
            case 11:
                row["time_ns"] = rng.choice((0, -5, 17 * 10**17))
            case 12:
                name = rng.choice(list(ANNOTATIONS))
                row[name] = rng.choice(ANNOTATIONS[name])


def _items(rng, row):
    items = list(row.items())
    if rng.random() < 0.1:
        rng.shuffle(items)
    return items + [rng.choice(items)] * (rng.random() < 0.01)


def as_json(rng, rows):
    comma, colon = rng.choice(((",", ":"), (",", ":"), (", ", ": "), ("\t,", " :")))
    lines = ['{"splitbrain":"history","version":1,"initial":0}'] * (rng.random() < 0.2)
    for row in rows:
        dumps = json.JSONEncoder(separators=(comma, colon), ensure_ascii=rng.random() < 0.5).encode
        lines.append(
            "{" + comma.join(f"{dumps(name)}{colon}{dumps(one)}" for name, one in _items(rng, row)) + "}"
        )
    end = rng.choice(("\n", "\n", "\r\n", "\n\n"))
    return end.join(lines) + rng.choice((end, end, ""))


def _edn(rng, value):
    if rng.random() < 0.003:
        return rng.choice(EDN_WORDS)
    if isinstance(value, list):
        return f"[{' '.join(_edn(rng, one) for one in value)}]"
    if isinstance(value, dict):
        return f"{{{' '.join(f':{name} {_edn(rng, one)}' for name, one in value.items())}}}"
    if isinstance(value, str) and value.isalpha() and rng.random() < 0.97:
        return f":{value}"
    return "nil" if value is None else json.dumps(value, ensure_ascii=False)


def as_edn(rng, rows):
    maps = []
    for row in rows:
        fields = (
            f":{'time' if name == 'time_ns' else name} {_edn(rng, one)}" for name, one in _items(rng, row)
        )
        before = rng.choice(("#jepsen.history.Op", "#other.Op ", "#_ 3 ", "; no {\n", "; ")) * (
            rng.random() < 0.05
        )
        maps.append(before + "{" + rng.choice((", ", " ", ",\n ")).join(fields) + "}")
    before, after = rng.choice(
        (*[("", "\n")] * 9, ("[", "]"), ("(", ")"), ("; a\n[", "]\n"), ("[", ""), ("", "]"))
    )
    return before + rng.choice(("\n", " ", "\r\n")).join(maps) + after


def as_plume(rng):
    lines, values = [], rng.sample(range(1, 40), 39)
    for transaction in rng.sample(range(-1, 9), rng.randrange(1, 10)):
        session = rng.randrange(3)
        for key in rng.sample(range(3), rng.randint(1, 2)):
            written = [line[2] for line in lines if line[:2] == ["w", key]]
            step = (
                ["w", key, values.pop()]
                if rng.random() < 0.5
                else ["r", key, rng.choice((0, values[-1], *written))]
            )
            lines.append([*step, session, transaction])
    if rng.random() < 0.4:
        lines.sort(key=rng.choice((lambda line: line[3], lambda _: rng.random())))
    if rng.random() < 0.05:
        rng.choice(lines)[rng.randint(1, 4)] = rng.choice((-7, "007", "-0", 10**18 - 1, 1 << 63, " 1"))
    return rng.choice(("\n", "\r\n", "\n\n")).join("{}({},{},{},{})".format(*line) for line in lines) + "\n"


def random_file(rng):
    """A format and the bytes of a file."""
    form = rng.choice(("jsonl", "jsonl", "edn", "edn", "plume"))
    is_whole = rng.random() < 0.4
    rows = random_records(rng) if is_whole else random_rows(rng)
    spoil(rng, rows)
    text = as_plume(rng) if form == "plume" else as_json(rng, rows) if form == "jsonl" else as_edn(rng, rows)
    if is_whole and rng.random() < 0.3:
        form, text = "json", json.dumps(rows, indent=rng.choice((None, 1)))
    data = text.encode()
    for _ in range(rng.choice((*[0] * 8, 1, 2))):
        at = rng.randrange(len(data))
        data = (
            data[:at] + rng.choice(DAMAGE) + data[at + rng.randrange(2) :]
            if rng.random() < 0.9
            else data[: at + 1]
        )
    return form, data


def outcome(data, form):
    """Everything that a user could notice, and whether the events stayed in columns."""
    try:
        history = parse_history(data, form)
    except HistoryError as error:
        return str(error), False
    is_in_columns = isinstance(history.lines, Events)
    try:
        judged = judge(history)
        verdict = judged.why, judged.verdict(history).lines()
    except ValueError as error:
        verdict = str(error)
    facts = {
        name: value for name, value in vars(history).items() if not callable(value) and name != "operations"
    }
    return (verdict, repr(sorted(facts.items()))), is_in_columns


def compare(seed):
    """Return the format and how the file was read.

    Raises:
        AssertionError: the readers differ.
    """
    rng = random.Random(f"readers {seed}")
    form, data = random_file(rng)
    with mock.patch.object(scanning, "BUFFER_BYTES", rng.choice((3, 17, 64, 64, 1 << 12))):
        scanned, is_in_columns = outcome(data, form)
    with mock.patch.object(scanning, "scan", return_value=None):
        general, _ = outcome(data, form)
    assert scanned == general, f"seed {seed}:\n{data.decode(errors='replace')}\n{scanned}\n{general}"
    return form, "columns" if is_in_columns else "rejected" if isinstance(general, str) else "objects"


def sanitized(command):
    """Run a command with kernels that are built for AddressSanitizer and UndefinedBehaviorSanitizer."""
    flags = ["-O1", "-g", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
    runtime = subprocess.run(
        ["gcc", "-print-file-name=libasan.so"], capture_output=True, text=True, check=True
    )
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(
            [sys.executable, "-P", Path(compiled.__file__).with_name("build.py"), folder, *flags], check=True
        )
        environment = os.environ | {
            "PYTHONPATH": folder,
            "PYTHONMALLOC": "malloc",
            "LD_PRELOAD": runtime.stdout.strip(),
            "ASAN_OPTIONS": "detect_leaks=0",  # Python frees little at its exit
        }
        return subprocess.run(command, env=environment, check=False).returncode


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--files", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=0, help="of the first file")
    parser.add_argument(
        "--sanitize", action="store_true", help="build the kernels with sanitizers, and use those"
    )
    options = parser.parse_args()
    if options.sanitize:
        return sanitized(
            [sys.executable, __file__, "--files", str(options.files), "--seed", str(options.seed)]
        )
    if not compiled.IS_COMPILED:
        parser.error(f"the kernels are not compiled: {compiled.WHY_INTERPRETED}")
    counts = collections.Counter(map(compare, range(options.seed, options.seed + options.files)))
    for (form, way), count in sorted(counts.items()):
        print(f"{form:6} {way:9} {count:8}")
    print(f"{counts.total()} files, no difference, with {sys.modules[compiled.EXTENSION].__file__}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
