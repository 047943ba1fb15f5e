"""Input that a check does not use is reported, and refused if it could change the verdict."""

from __future__ import annotations

import json

import pytest

from splitbrain.checkers import HistoryError, Op, parse_history
from splitbrain.checkers.check import check
from splitbrain.checkers.judge.stream import check_stream


def spans(*operations):
    """Whole operations, one after another."""
    return [
        {"client": 0, "start": 2 * n + 1, "end": 2 * n + 2, **fields} for n, fields in enumerate(operations)
    ]


def events(*operations):
    """Two lines for each of ``(f, value, fields of the completion, fields of both lines)``."""
    lines = []
    for f, value, ending, *both in operations:
        common = {"process": 0, "f": f, **(both[0] if both else {})}
        lines.append({"type": "invoke", "value": None if f in {"read", "get"} else value, **common})
        lines.append({"type": "ok", "value": value, **common, **ending})
    return lines


def put(value, **fields):
    return {"op": "put", "key": "x", "value": value, **fields}


def get(value, **fields):
    return {"op": "get", "key": "x", "value": value, **fields}


def go(f, value="", *, version=None, **output):
    """An operation as Go writes it for Porcupine."""
    given = {"Op": f, "Key": "x", "Value": value} | ({} if version is None else {"Version": version})
    return {"Input": given, "Output": output}


def go_cas(old, new, **output):
    return {"Input": {"Op": "cas", "Key": "x", "Old": old, "New": new}, "Output": output}


@pytest.mark.parametrize(
    ("lines", "mapping", "valid"),
    [
        (spans({"op": "lock", "owner": "a"}, {"op": "unlock", "owner": "b"}), "argument=owner", "invalid"),
        (
            spans({"op": "lock", "token": 5}, {"op": "unlock"}, {"op": "lock", "token": 3}),
            "result=token",
            "invalid",
        ),
        (spans(*[{"op": "add", "value": 1, "now": n} for n in (1, 2, 2)]), "result=now", "invalid"),
        (spans({"op": "increment", "delta": 5}, {"op": "read", "value": 5}), "argument=delta", "valid"),
        (spans(put("a", table="t"), get("a", table="u")), "key=table", "invalid"),
        (spans(put("a", ok=True), put("b", ok=False), get("b", ok=True)), "outcome=ok:false=info", "valid"),
        (spans(put("a"), put("b", status="lost it"), get("a")), "outcome=status:lost_it=info", "valid"),
        (events(("write", 1, {}, {"reg": "x"}), ("read", 1, {}, {"reg": "y"})), "key=reg", "invalid"),
        (
            events(("write", 1, {}), ("write", 2, {"error": "timeout"}), ("read", 1, {})),
            "error=error",
            "valid",
        ),
        (events(("write", 1, {}), ("read", 1, {"result": 3})), "result=result", "invalid"),
    ],
)
def test_a_field_that_could_change_the_verdict_is_refused_with_a_mapping(lines, mapping, valid):
    with pytest.raises(HistoryError) as error:
        check(lines)
    assert mapping in str(error.value)
    assert check(lines, fields=[mapping]).valid == valid


def test_values_that_no_mapping_can_use_are_refused():
    with pytest.raises(HistoryError, match="no write is invoked with a value"):
        check(events(("write", None, {"value": 5}), ("read", 5, {})))
    appended = spans(go("put", "a"), go("append", "b", Value="zzz"))
    with pytest.raises(HistoryError, match=r'the append on .* returns "zzz"'):
        check(appended)
    assert check(appended, fields=["ignore=results"]).valid == "valid"
    headed = [{"splitbrain": "history", "author": "me"}, *events(("write", 1, {}))]
    assert check(headed).notes == ('the check ignored the field "author" of the header',)


@pytest.mark.parametrize("form", ["jsonl", "edn"])
def test_fast_readers_see_a_field_that_appears_late(form):
    lines = events(*[("write", n, {}) for n in range(200)], ("write", 200, {"ok": False}), ("read", 199, {}))
    if form == "jsonl":
        text = "".join(
            json.dumps({"index": n, "time_ns": n + 1} | line) + "\n" for n, line in enumerate(lines)
        )
    else:
        text = "".join(
            f"{{:process 0, :type :{line['type']}, :f :{line['f']}, :value {json.dumps(line['value'])}"
            f"{', :ok false' * ('ok' in line)}}}\n".replace("null", "nil")
            for line in lines
        )
    with pytest.raises(HistoryError, match="outcome=ok:false=fail"):
        parse_history(text.encode())
    assert check(parse_history(text.encode(), fields=["outcome=ok:false=fail"])).valid == "valid"


@pytest.mark.parametrize(
    ("mapping", "message"),
    [
        ("colour=x", "the roles are"),
        ("key", "is not ROLE=FIELD"),
        ("outcome=op:put=great", "great is not an outcome"),
        ("key=missing", "'missing', but no record has that field.* are client"),
        ("outcome=size", "size 10, which is not a known outcome"),
    ],
)
def test_a_wrong_mapping_is_explained(mapping, message):
    with pytest.raises(HistoryError, match=message):
        check(spans(put("a", size=10)), fields=[mapping])


def test_a_named_process_counts_in_lines_from_memory():
    rows = [(0, "write", 1), (0, "write", 2), ("final", "read", 1), ("admin", "compact", None)]
    lines = [
        Op(2 * n + at, 0, *row[:1], kind, row[1], None, row[2])
        for n, row in enumerate(rows)
        for at, kind in enumerate(("invoke", "ok"))
    ]
    verdict = check(lines)
    assert (verdict.valid, verdict.notes[-1]) == (
        "invalid",
        "the check ignored the lines of the non-client process admin",
    )


def test_lines_of_a_log_that_are_not_read():
    log = "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\nstarting\n"
    assert check(parse_history(log.encode())).notes == ("the check ignored 1 log line with no operation",)
    skipped = (log + '"c1"\t:invoke\t:read\tnil\n"c1"\t:ok\t:read\t7\n').encode()
    with pytest.raises(HistoryError, match="line 4, which looks like an operation"):
        check(parse_history(skipped))
    assert check(parse_history(skipped, fields=["ignore=lines"])).valid == "valid"


def test_a_file_of_a_client_that_is_not_read(tmp_path):
    client = tmp_path / "client-1"
    client.mkdir()
    (client / "operations.json").write_text(
        "".join(json.dumps(line) + "\n" for line in spans(put("a"), get("a")))
    )
    (client / "events.json").write_text('[{"seen": "b"}]')
    with pytest.raises(HistoryError, match=r"the file client-1/events\.json is not used"):
        check(tmp_path)
    assert check(tmp_path, fields=["ignore=events.json"]).valid == "valid"


STALE = events(("write", 1, {}), ("write", 2, {}), ("read", 1, {}, {"process": 1}))
FRESH = events(("write", 1, {}), ("read", 1, {}, {"process": 1}))


def shuffled(lines, name, order):
    return [lines[n] | {name: n + 1 if name == "time" else n} for n in order]


@pytest.mark.parametrize(
    ("lines", "is_decided"),
    [
        (STALE, True),
        (FRESH, True),
        (events(("write", 1, {"type": "info"})), True),
        (events(("write", 1, {}), ("read", None, {}, {"process": "final"})), True),
        (events(("write", 1, {}), ("read", None, {}, {"process": "7"})), True),
        ([one | {"key": "k"} for one in events(("get", "", {}), ("put", "a", {}), ("get", "a", {}))], True),
        (events(("put", "a", {}), ("get", "a", {}), ("get", "a", {})), False),
        (shuffled(STALE, "index", [0, 1, 4, 5, 2, 3]), False),
        (shuffled(FRESH, "index", [2, 3, 0, 1]), False),
        (shuffled(FRESH, "time", [2, 3, 0, 1]), False),
        (events(("write", 1, {}), ("write", 2, {"ok": False}), ("read", 1, {})), False),
        (
            events(
                ("write", 1, {}, {"slab": "x"}),
                ("write", 2, {}, {"slab": "y"}),
                ("read", 1, {}, {"slab": "x"}),
            ),
            False,
        ),
        ([{"splitbrain": "history", "checkers": [{"name": "causal"}]}, *STALE], False),
        ([FRESH[0], *FRESH], False),
    ],
)
def test_online_agrees_with_the_whole_file_or_refuses(lines, is_decided):
    data = [json.dumps(line).encode() + b"\n" for line in lines]
    if is_decided:
        assert check_stream(data, "h", is_finite=True).valid == check(parse_history(b"".join(data))).valid
    else:
        with pytest.raises(HistoryError, match=r"--online|line 2, index 1"):
            check_stream(data, "h", is_finite=True)


def test_online_takes_a_mapping():
    lines = events(("write", 1, {}, {"reg": "x"}), ("read", 1, {}, {"reg": "y"}))
    data = [json.dumps(line).encode() + b"\n" for line in lines]
    assert check_stream(data, "h", fields=["key=reg"], is_in_order=True).valid == "invalid"
    assert check_stream(data, "h", fields=["ignore=reg"]).valid == "valid"
    with pytest.raises(HistoryError, match="needs the whole history"):
        check_stream(data, "h", fields=["outcome=reg"])
