"""Scans as programs record them, and the declaration that they are atomic."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from splitbrain import Recorder
from splitbrain.checkers import HistoryError, model_by_name, read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.linear.anomalies import NEVER_WRITTEN, OUT_OF_BOUNDS
from splitbrain.checkers.linear.linearization import linearizations
from splitbrain.checkers.linear.scans import TORN_SCAN
from splitbrain.checkers.verdict.strength import WeakPassWarning
from splitbrain.harness.run.checks.history.linearizable import check_model

ATOMIC, NON_ATOMIC = "assume=atomic-scans", "assume=non-atomic-scans"
STORED = {"j": 4, "k1": 1, "k2": 2, "k3": 3}
PUTS = [{"f": "put", "key": key, "value": value} for key, value in STORED.items()]


def in_sequence(*records: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"process": 0, "call": 2 * n + 1, "return": 2 * n + 2, **one} for n, one in enumerate(records)]


def as_events(records: list[dict[str, Any]]) -> list[dict[str, Any]]:
    events = []
    for record in records:
        request = {name: value for name, value in record.items() if name not in {"call", "return", "result"}}
        response = {"process": 0, "f": record["f"], "value": record.get("result", record.get("value"))}
        events += [request | {"type": "invoke"}, response | {"type": "ok"}]
    return events


def written(path: Path, records: list[dict[str, Any]]) -> Path:
    path.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    return path


@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize(
    ("fields", "keys"),
    [
        ({"prefix": "k"}, "k1 k2 k3"),
        ({"f": "list", "prefix": "k"}, "k1 k2 k3"),
        ({"key": "k1", "range_end": "k3"}, "k1 k2"),
        ({"f": "range", "key": "k2", "range_end": "\0"}, "k2 k3"),
        ({"prefix": "k", "range_end": "k3"}, "k1 k2"),
        ({"prefix": "k", "start_after": "k1"}, "k2 k3"),
        ({"key": "k", "limit": 2}, "k1 k2"),
        ({"key": "k", "limit": 9}, "k1 k2 k3"),
        ({"key": "k", "limit": 2, "reverse": True}, "k3 k2"),
        ({"key": "k1", "value": {"last": "k2"}}, "k1 k2"),
        ({"value": {"keys": ["j", "k2", "other"]}}, "j k2"),
        ({"f": "mget", "keys": ["j", "k2"]}, "j k2"),
        ({"f": "mget", "key": ["j", "k2"]}, "j k2"),
    ],
)
def test_a_bound_decides_what_must_be_listed(
    tmp_path: Path, fields: dict[str, Any], keys: str, has_events: bool
) -> None:
    def verdict(names: list[str]) -> str:
        records = in_sequence(*PUTS, {"f": "scan", **fields, "result": {key: STORED[key] for key in names}})
        return check(written(tmp_path / "history.jsonl", as_events(records) if has_events else records)).valid

    assert verdict(keys.split()) == "valid"
    assert verdict(keys.split()[1:]) == "invalid"
    assert verdict(list(STORED)) == "invalid"


@pytest.mark.parametrize(
    ("fields", "correct", "faulty"),
    [
        ({"key": "k"}, ["k1", "k2", "k3"], ["k1", "k3"]),
        ({"key": "k"}, ["k1", "k2", "k3"], ["k1", "k2", "k3", "k4"]),
        ({"key": "j"}, [["j", 4]], [["j", 1]]),
        ({"key": "j"}, [{"Key": "j", "Value": 4}], [{"Key": "j", "Value": 1}]),
        ({"key": "k", "has_more": True}, ["k1"], ["k2"]),
        ({"f": "mget", "value": ["k2", "other"]}, [2, None], [None, 2]),
    ],
)
def test_a_result_may_be_a_list(fields: dict[str, Any], correct: list[Any], faulty: list[Any]) -> None:
    histories = (
        in_sequence(*PUTS, {"f": "scan", **fields, "result": result}) for result in (correct, faulty)
    )
    assert [check(history).valid for history in histories] == ["valid", "invalid"]


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ({"key": "k", "offset": 1}, "offset"),
        ({"key": "k", "delimiter": "/"}, "delimiter"),
        ({"key": "k", "value": {"step": 2}}, "step"),
        ({"key": "k", "limit": "two"}, "limit"),
        ({"key": "k*"}, r"k\*"),
        ({"key": "k1", "end_key": "k3"}, "scan_last=end_key"),
        ({"key": "k1", "limit": 3}, "start_key"),
    ],
)
def test_an_unclear_bound_is_rejected_by_name(fields: dict[str, Any], name: str) -> None:
    with pytest.raises(HistoryError, match=name):
        check(in_sequence(*PUTS, {"f": "scan", **fields, "result": {"k1": 1, "k2": 2, "k3": 3}}))


@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize("name", ["start_index", "start_at", "end_at", "as_of_time", "max_seq", "min_code"])
def test_a_bound_with_the_name_of_an_annotation_is_rejected(
    tmp_path: Path, name: str, has_events: bool
) -> None:
    def file_with(field: str) -> Path:
        records = in_sequence(*PUTS, {"f": "scan", "key": "j", field: 7, "result": {"j": 4}})
        return written(tmp_path / "history.jsonl", as_events(records) if has_events else records)

    with pytest.raises(AmbiguousHistoryError, match=f"ignore={name}"):
        check(file_with(name))
    assert check(file_with(name), fields=[f"ignore={name}"]).valid == "valid"
    assert check(file_with("latency_ms")).valid == "valid"


@pytest.mark.parametrize("bounds", [{"key": "k"}, {"key": "", "value": {"limit": 3}}])
def test_a_key_outside_the_bounds_is_named_as_such(tmp_path: Path, bounds: dict[str, Any]) -> None:
    path = written(
        tmp_path / "history.jsonl", as_events(in_sequence(*PUTS, {"f": "scan", **bounds, "result": STORED}))
    )
    verdict = check(path)
    assert (verdict.anomaly_names, verdict.proof) == ((OUT_OF_BOUNDS,), (8,))
    failure = check_model(read_history(path).lines, model_by_name("kv")).failure
    assert (failure.anomaly, failure.operations, failure.reason) == (NEVER_WRITTEN, (8,), verdict.reason)


def test_any_field_can_be_mapped_to_a_bound() -> None:
    history = in_sequence(*PUTS, {"f": "scan", "key": "k1", "bis": "k2", "result": ["k1", "k2"]})
    assert [check(history, fields=[f"scan_{role}=bis"]).valid for role in ("last", "end")] == [
        "valid",
        "invalid",
    ]


def test_the_only_value_of_a_bounded_scan_is_its_result() -> None:
    scan = {"f": "scan", "key": "k1", "range_end": "k2", "value": {"k1": 1}}
    assert check(in_sequence(*PUTS, scan, {"f": "get", "key": "j", "result": 4})).valid == "valid"


def torn() -> list[dict[str, Any]]:
    updates = [{"f": "put", "key": key, "value": value} for value in (1, 2) for key in ("k1", "k2")]
    scan = {"process": 1, "f": "scan", "key": "k", "result": {"k1": 1, "k2": 2}, "call": 0, "return": 20}
    return [*in_sequence(*updates), scan]


@pytest.mark.parametrize("model", [None, "kv"])
def test_a_strict_check_passes_scans_that_are_valid_as_atomic_ones(model: str | None) -> None:
    *updates, scan = torn()
    verdict = check([*updates, scan | {"result": {"k1": 2, "k2": 1}}], model, strict=True)
    assert (verdict.valid, verdict.unchecked) == ("valid", ())


def test_a_torn_scan_needs_a_declaration() -> None:
    with pytest.raises(AmbiguousHistoryError, match="--assume atomic-scans"):
        check(torn(), "kv")
    assert check(torn(), "kv", strict=True, fields=[NON_ATOMIC]).valid == "valid"
    assert check(torn(), fields=[ATOMIC]).anomaly_names == (TORN_SCAN,)
    assert check(torn(), checkers="sequential").valid == "invalid"


@pytest.mark.parametrize("model", ["revision-register", "revision-kv"])
def test_a_model_of_revisions_checks_them_and_atomic_scans(model: str) -> None:
    def history(*revisions: int) -> list[dict[str, Any]]:
        *puts, scan = torn()
        return [*(put | {"revision": one} for put, one in zip(puts, revisions, strict=True)), scan]

    assert check(history(2, 3, 4, 5), model, fields=[NON_ATOMIC]).valid == "valid"
    assert check(history(2, 3, 4, 5), model, fields=[ATOMIC]).anomaly_names == (TORN_SCAN,)
    assert check(history(4, 5, 2, 3), model, fields=[NON_ATOMIC]).valid == "invalid"
    with pytest.raises(AmbiguousHistoryError, match="--model revision-register"):
        check(history(4, 5, 2, 3))


def test_an_option_overrides_the_header(tmp_path: Path) -> None:
    header = {"splitbrain": "history", "version": 1, "fields": [ATOMIC]}
    path = written(tmp_path / "history.jsonl", [header, *torn()])
    assert [check(path, fields=fields).valid for fields in ([], [NON_ATOMIC])] == ["invalid", "valid"]
    assert list(linearizations(read_history(path, fields=[NON_ATOMIC]), "kv")) == ["k1", "k2"]


def test_a_scan_counts_as_a_read() -> None:
    scan, failed_get = {"f": "scan", "key": "j"}, {"f": "get", "key": "j", "error": "timeout"}
    assert check(in_sequence(*PUTS, scan | {"error": "timeout"}), "kv").code == "no-success"
    assert check(in_sequence(*PUTS, scan | {"result": {"j": 4}}, failed_get)).valid == "valid"
    with pytest.warns(WeakPassWarning):
        check(in_sequence(*PUTS, {"f": "scan", "key": "other", "result": {}}))
    assert not check(in_sequence(*PUTS, {"f": "delete", "key": "j"}, scan | {"result": {}})).warnings


def test_the_revision_of_a_scan_is_checked() -> None:
    def history(revision: int) -> list[dict[str, Any]]:
        puts = [put | {"revision": number} for number, put in enumerate(PUTS, 1)]
        return in_sequence(*puts, {"f": "scan", "key": "", "result": STORED, "revision": revision})

    for model in (None, "revision-register", "revision-kv"):
        assert check(history(4), model, strict=True, fields=[ATOMIC]).valid == "valid"
        with pytest.raises(AmbiguousHistoryError, match="--checker revisions"):
            check(history(3), model, fields=[NON_ATOMIC])
    assert check(history(4), strict=True, fields=[NON_ATOMIC]).valid == "valid"
    assert [check(history(revision), checkers="revisions").valid for revision in (3, 4)] == [
        "invalid",
        "valid",
    ]


@pytest.mark.parametrize(("has_transaction", "valid"), [(False, "invalid"), (True, "valid")])
def test_a_sqlite_reader_that_pages_needs_a_transaction(
    tmp_path: Path, has_transaction: bool, valid: str
) -> None:
    recorder = Recorder(tmp_path / "history.jsonl", "kv", fields=[ATOMIC])
    with (
        closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as writer,
        closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as reader,
    ):
        writer.executescript("pragma journal_mode = wal; create table kv (k primary key, v)")

        def put_all(value: int) -> None:
            for key in ("k1", "k2"):
                with recorder.operation("put", key=key, value=value, client="writer"):
                    writer.execute("replace into kv values (?, ?)", (key, value))

        put_all(1)
        with recorder.operation("scan", key="k", client="reader") as scan:
            reader.execute("begin" if has_transaction else "")
            scan.result = reader.execute("select k, v from kv order by k limit 1").fetchall()
            put_all(2)
            scan.result += reader.execute("select k, v from kv where k > 'k1'").fetchall()
    assert recorder.check().valid == valid


def test_a_recorder_passes_undeclared_scans_that_are_atomic_and_stays_strict_otherwise(
    tmp_path: Path,
) -> None:
    recorder = Recorder(tmp_path / "history.jsonl", "kv")
    with recorder.operation("put", key="k1", value=1):
        pass
    with recorder.operation("scan", key="k") as scan:
        scan.result = {"k1": 1}
    verdict = recorder.check()
    assert verdict.valid == "valid"
    assert not verdict.unchecked
    with recorder.operation("put", key="k1", value=2) as put:
        put.result = 77
    with pytest.raises(HistoryError):
        recorder.check()


@pytest.mark.integration
def test_the_history_of_a_run_declares_its_atomic_scans(cli, tmp_path: Path) -> None:
    options = ("--option", "scan=true", "--option", "paged_scans=false", "--fault", "none", "--time-limit", 1)
    assert cli("run", "--seed", 1, *options, cwd=tmp_path).returncode == 0
    header = (tmp_path / "store/latest/history.jsonl").read_text().partition("\n")[0]
    assert ATOMIC in header
    assert cli("check", "store/latest", cwd=tmp_path).returncode == 0
