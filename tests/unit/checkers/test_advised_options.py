"""Follows the advice of `check` on layouts, outcomes and orders, on a correct history and its faulty twin."""

import json
import re
import shlex

import pytest

OPTION = r"--(?:field|assume|order|model|checker|initial) (?:'[^']*'|\S*[^\s,;.)])"
ROUNDS_MAX = 4


def op(f, value=None, **fields):
    return {"f": f, "key": "k", "result" if f == "get" else "value": value, **fields}


def spans(*operations):
    return [
        {"process": n % 2, "start": 10 * n + 1, "end": 10 * n + 5, **one} for n, one in enumerate(operations)
    ]


def events(*operations, types=("invoke", "ok")):
    rows = []
    for n, one in enumerate(operations):
        request = {"process": n % 2, "f": one["f"], "key": one["key"], "value": one.get("value")}
        response = request | {"type": types[1]} | one | {"value": one.get("result", one.get("value"))}
        response.pop("result", None)
        rows += [request | {"type": types[0]}, response]
    return rows


def renamed(rows, **names):
    return [{names.get(name, name): value for name, value in row.items()} for row in rows]


def overwrite(is_faulty):
    return op("put", 7), op("get", 7), op("put", 8), op("get", 7 if is_faulty else 8)


def miss(is_faulty, **fields):
    """A read that finds nothing, which is wrong after the write."""
    operations = [op("get") | fields, op("put", 7), op("get", 7)]
    return operations[is_faulty:] + operations[:is_faulty]


def refusal(is_faulty, field, good, bad):
    return (
        op("put", 7, **{field: good}),
        op("put", 8, **{field: bad}),
        op("get", 7 + is_faulty, **{field: good}),
    )


def joined_logs(is_faulty):
    rows = [row | {"time": 10 * n} for n, row in enumerate(events(*overwrite(is_faulty)), 1)]
    return [row | {"index": n} for n, row in enumerate(sorted(rows, key=lambda row: row["process"]))]


def scan(result, **fields):
    return {"f": "scan", "key": "k", "result": result, **fields}


#: Each case makes either twin. If a message offers a choice, the pattern selects the options that are true of them.
CASES = {
    "key": (lambda bad: renamed(spans(*overwrite(bad), op("get", key="j")), key="obj"), "key="),
    "status code": (lambda bad: spans(*refusal(bad, "rc", 0, 17)), "=fail"),
    "status word": (
        lambda bad: spans(*refusal(bad, "state", "committed", "rolled_back")),
        "outcome=state$|=fail",
    ),
    "omitted flag": (lambda bad: spans(*refusal(bad, "acked", True, None)), "=fail|omitted"),
    "error of an absent key": (lambda bad: spans(*miss(bad, error="no row")), "absent="),
    "word for null": (lambda bad: spans(*miss(bad, result="nil")), "absent="),
    "zero for null": (lambda bad: spans(*miss(bad, result=0)), "zero|initial"),
    "initial string": (lambda bad: spans(*miss(bad, result="a b")), ""),
    "error of a cas": (
        lambda bad: spans(*overwrite(False), op("cas", [7 + bad, 9], type="fail", error="values differ")),
        "mismatch=",
    ),
    "previous values": (
        lambda bad: spans(op("put", 7), op("put", 8, prev=7), op("put", 9, prev=8 - bad), op("get", 9)),
        "result=|--model",
    ),
    "order": (joined_logs, "--order time"),
    "end of a range": (
        lambda bad: spans(op("put", 7), op("put", 8, key="m"), scan(["k", "m"][: 2 - bad], end_key="m")),
        "scan_last|assume atomic",
    ),
    "torn scan": (
        lambda bad: spans(op("put", 7), op("put", 8, key="k2"), scan(["k", "k2"][bad:], process=2, start=0)),
        "assume atomic",
    ),
    "falling revision": (
        lambda bad: spans(op("put", 7, revision=5), op("put", 8, revision=6 - 3 * bad), op("get", 8)),
        "--model",
    ),
    "revision of a scan": (
        lambda bad: spans(op("put", 7, revision=5), scan({"k": 7}, revision=5 - bad)),
        "--checker|assume atomic",
    ),
    "revision on two keys": (
        lambda bad: spans(op("put", 7, revision=2), op("put", 8, key="j", revision=3 - bad), scan({"k": 7})),
        "--model|assume atomic",
    ),
}


@pytest.mark.parametrize(("history", "truth"), CASES.values(), ids=CASES)
def test_advised_options_are_accepted_and_tell_the_twins_apart(tmp_path, cli, history, truth):
    paths = tmp_path / "correct.jsonl", tmp_path / "faulty.jsonl"
    for is_faulty, path in enumerate(paths):
        path.write_text("".join(json.dumps(row) + "\n" for row in history(bool(is_faulty))))
    given = []
    for _ in range(ROUNDS_MAX):
        results = [cli("check", path, *shlex.split(" ".join(given))) for path in paths]
        text = "".join(result.stdout + result.stderr for result in results)
        if [result.returncode for result in results] == [0, 1]:
            assert given, "the case needs no advice"
            return
        advised = dict.fromkeys(re.findall(OPTION, re.sub("note: model .* was chosen.*", "", text)))
        new = [option for option in advised if re.search(truth, option) and option not in given]
        assert new, f"after {given}: {text}"
        given += new
    pytest.fail(f"after {given}: {text}")
