"""`splitbrain.Recorder` and its pytest fixture."""

import asyncio
import csv
import enum
import fcntl
import itertools
import json
import os
import pickle
import re
import shutil
import struct
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import make_dataclass
from decimal import Decimal
from pathlib import Path
from types import MappingProxyType, SimpleNamespace
from xml.parsers import expat

import attrs
import msgspec
import pytest

import splitbrain
from splitbrain import HistoryError, Recorder
from splitbrain.harness.testing import shared_history
from splitbrain.harness.testing.recorder_fixture import PathClaims, Recorders

GUIDE = (Path(__file__).parents[4] / "docs/recording.md").read_text()


@pytest.fixture
def path(tmp_path):
    return tmp_path / "history.jsonl"


@pytest.fixture
def recorder(path):
    return Recorder(path, "kv", definite=ConnectionRefusedError)


def write(recorder, value, **options):
    with recorder.operation("write", key="x", value=value, **options):
        pass


def read(recorder, result):
    with recorder.operation("read", key="x") as operation:
        operation.result = result


def processes(recorder):
    return [event.process for event in recorder.history().lines if event.type == "invoke"]


@pytest.mark.parametrize(
    ("error", "outcome", "valid"),
    [
        (TimeoutError(), "info", "valid"),
        (asyncio.CancelledError(), "info", "valid"),
        (ConnectionRefusedError(), "fail", "invalid"),
        (PermissionError(), "fail", "invalid"),
    ],
)
def test_an_exception_is_indeterminate_unless_declared(recorder, error, outcome, valid):
    with pytest.raises(type(error)), recorder.operation("write", key="x", value=1, definite=PermissionError):
        raise error
    read(recorder, 1)
    assert recorder.history().lines[1].type == outcome
    assert len(set(processes(recorder))) == (2 if outcome == "info" else 1)
    assert recorder.check().valid == splitbrain.check(recorder.path, strict=True).valid == valid


@pytest.mark.parametrize("as_result", [False, True])
@pytest.mark.parametrize(
    ("old", "swapped", "valid"),
    [(1, True, "valid"), (1, False, "invalid"), (0, False, "valid"), (0, True, "invalid")],
)
def test_the_answer_of_a_cas_is_checked(recorder, old, swapped, valid, as_result):
    write(recorder, 1)
    with recorder.operation("cas", key="x", value=[old, 2]) as operation:
        if as_result:
            operation.result = swapped
        elif not swapped:
            operation.fail("mismatch")
    read(recorder, 2 if swapped else 1)
    assert recorder.check().valid == valid


def test_each_thread_is_one_process(recorder):
    store, all_started = {}, threading.Barrier(4)

    def client(number):
        all_started.wait()
        for value in range(number, 100, 4):
            with recorder.operation("write", key="x", value=value):
                store["x"] = value
            with recorder.operation("read", key="x") as operation:
                operation.result = store["x"]

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(client, range(4)))
    assert [event.index for event in recorder.history().lines] == list(range(400))
    assert len(set(processes(recorder))) == 4
    recorder.assert_valid()


def test_each_task_is_one_process_unless_the_client_is_named(recorder):
    async def client(name):
        with recorder.operation("write", key="x", value=1, client=name):
            await asyncio.sleep(0)

    async def main():
        for name in (None, None, "a", "a"):
            await asyncio.create_task(client(name))
        await asyncio.gather(client("a"), client("a"))
        await client("a")

    asyncio.run(main())
    assert processes(recorder) == [0, 2, 4, 4, 4, 9, 4]


TIMEOUT = object()


@pytest.mark.parametrize(
    ("check", "steps", "valid"),
    [
        (
            "owned-mutex",
            [("acquire", None, None), ("acquire", None, TIMEOUT), ("release", None, None)],
            "valid",
        ),
        ("owned-mutex", [("acquire", None, TIMEOUT), ("release", None, None)], "valid"),
        ("session", [("append", 1, 1), ("read", None, TIMEOUT), ("read", None, [])], "invalid"),
        ("session", [("append", 1, TIMEOUT), ("append", 2, 2), ("read", None, [2, 1])], "valid"),
        *(
            (check, steps, valid)
            for check in ("kv", "sequential", "causal")
            for steps, valid in [
                ([("write", 1, 1), ("write", 2, 2), ("write", 3, TIMEOUT), ("read", None, 1)], "invalid"),
                ([("write", 1, TIMEOUT), ("write", 2, 2), ("read", None, 2), ("read", None, 1)], "valid"),
            ]
        ),
    ],
)
def test_a_named_client_outlasts_a_timeout_whose_operation_stays_concurrent(path, check, steps, valid):
    recorder = Recorder(path, check) if check in {"kv", "owned-mutex"} else Recorder(path, checkers=check)
    for f, value, result in steps:
        with suppress(TimeoutError), recorder.operation(f, key="x", value=value, client="alice") as operation:
            if result is TIMEOUT:
                raise TimeoutError
            operation.result = result
    assert recorder.check().valid == splitbrain.check(path, strict=True).valid == valid


KILLED_WORKERS = """
import multiprocessing, os, sys, splitbrain

def work(recorder, number):
    for count in range(100):
        with recorder.operation("write", key="x", value=f"{number}-{count}"):
            if count == 99:
                os.kill(os.getpid(), 9)

if __name__ == "__main__":
    recorder = splitbrain.Recorder("history.jsonl", "kv")
    with recorder.operation("write", key="x", value="first"):
        pass
    for number in range(3):
        multiprocessing.get_context(sys.argv[1]).Process(target=work, args=(recorder, number)).start()
"""


@pytest.mark.integration
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_killed_processes_leave_a_usable_file(path, method):
    path.with_name("main.py").write_text(KILLED_WORKERS)
    subprocess.run([sys.executable, "main.py", method], cwd=path.parent, check=True)
    recorder = Recorder(path, "kv", append=True)
    assert (len(processes(recorder)), len(set(processes(recorder)))) == (301, 4)
    read(recorder, "1-99")
    assert recorder.check().valid == "valid"
    read(recorder, "first")
    assert recorder.check().valid == "invalid"


@pytest.mark.parametrize("lost_bytes", [1, 2, 3000])
def test_a_partial_line_is_removed(recorder, path, lost_bytes):
    write(recorder, "v" * 3000)
    path.write_bytes(path.read_bytes()[:-lost_bytes])
    read(pickle.loads(pickle.dumps(recorder)), None)
    assert [event.type for event in recorder.history().lines] == ["invoke", "invoke", "ok"]
    assert recorder.check().valid == "valid"


def test_a_second_recorder_cannot_hide_operations(recorder, path):
    read(recorder, "never written")
    for _ in range(2):
        read(Recorder(path, "kv"), None)
    with pytest.raises(HistoryError, match="append=True"):
        recorder.check()
    with pytest.raises(HistoryError, match="other settings"):
        Recorder(path, "counter", append=True)


@pytest.mark.usefixtures("stale_link_counts")
def test_a_replaced_file_is_noticed_at_the_next_operation(recorder, path):
    write(recorder, 1)
    Recorder(path, "kv")
    with pytest.raises(HistoryError, match="was replaced"):
        write(recorder, 2)


def test_recorders_of_one_file_continue_each_others_indexes(recorder, path):
    other = Recorder(path, "kv", append=True)
    for value in range(9):
        write(other if value % 3 else recorder, value)
    events = [json.loads(line) for line in path.read_text().splitlines()[1:]]
    assert [event["index"] for event in events] == list(range(18))
    assert all(one["time_ns"] < later["time_ns"] for one, later in itertools.pairwise(events))


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_forked_child_does_not_keep_the_lock_of_its_parent(recorder, path):
    write(recorder, 1)
    (descriptor,) = recorder._file._idle
    fcntl.flock(descriptor.number, fcntl.LOCK_EX)
    started, may_end = os.pipe(), os.pipe()
    if not (child := os.fork()):
        os.write(started[1], b".")
        os._exit(len(os.read(may_end[0], 1)))
    os.read(started[0], 1)
    descriptor.reset()  # as the death of the parent would
    try:
        with path.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    finally:
        os.write(may_end[1], b".")
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1
        for end in (*started, *may_end):
            os.close(end)


def test_another_file_is_not_replaced(path):
    path.write_text("notes")
    for other in (path, path.parent):
        with pytest.raises(HistoryError, match="is not a recorded history"):
            Recorder(other, "kv")
    with pytest.raises(HistoryError, match="cannot be written"):
        Recorder(path / "below", "kv")
    assert path.read_text() == "notes"


def test_the_wait_for_the_lock_is_bounded(recorder, path, monkeypatch):
    monkeypatch.setattr(shared_history, "LOCK_TIMEOUT_S", 0.01)
    with path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(HistoryError, match="was locked"):
            write(recorder, 1)


@pytest.mark.parametrize(
    ("written", "result"), [("é", "é".encode()), (1.5, Decimal("1.50")), ({"a": [1, 2]}, {b"a": {2, 1}})]
)
def test_values_of_drivers_equal_their_json(recorder, written, result):
    write(recorder, written)
    read(recorder, result)
    assert recorder.check().valid == "valid"


@pytest.mark.parametrize("result", [object(), float("nan"), {1: "a", "1": "b"}])
def test_a_value_without_json_is_an_error(recorder, result):
    with pytest.raises(HistoryError, match="cannot be recorded"):
        read(recorder, result)


@pytest.mark.parametrize(
    "container",
    [
        make_dataclass("Row", ["_cell"]),
        attrs.make_class("Row", ["_cell"]),
        msgspec.defstruct("Row", ["cell"], frozen=True),
        lambda cell: MappingProxyType({"cell": cell}),
        lambda cell: enum.Enum("Choice", {"ONLY": cell}).ONLY,
    ],
)
def test_values_are_normalized_inside_containers(recorder, container):
    write(recorder, container([{0, 8}, "a", {1.5, 2}]))
    read(recorder, container([{8, 0}, b"a", {Decimal("1.50"), 2}]))
    assert recorder.check().valid == "valid"
    read(recorder, container("other"))
    assert recorder.check().valid == "invalid"
    with pytest.raises(HistoryError, match="finite"):
        read(recorder, container(float("nan")))


def test_a_read_without_a_result_is_an_error(recorder):
    with pytest.raises(HistoryError, match=r"op\.result"), recorder.operation("read"):
        pass


@pytest.mark.parametrize(
    ("f", "options", "response"),
    [
        ("read", {}, {}),
        ("read", {}, {"result": object()}),
        ("read", {}, {"result": 1, "revision": object()}),
        ("read", {"key": object()}, {}),
        ("cas", {"value": [1, "\ud800"]}, {}),
        ("write", {"node": object()}, {}),
        ("write", {"definite": "KeyError"}, {}),
    ],
)
def test_a_suppressed_error_of_the_recorder_fails_the_check(recorder, f, options, response):
    write(recorder, 1)
    read(recorder, 1)
    with suppress(HistoryError, TypeError), recorder.operation(f, **options) as operation:
        for name, value in response.items():
            setattr(operation, name, value)
    assert recorder.history().lines[-1].error.startswith("RecorderError: ")
    with pytest.raises(HistoryError, match="RecorderError"):
        recorder.check()


class RowError(TypeError):
    pass


class DecodeError(Exception):
    """The exception of a user's own codec."""


class ShortRecordError(struct.error):
    pass


def wrapping(error, cause, link="__cause__"):
    setattr(error, link, cause)
    return error


@pytest.mark.parametrize(
    ("error", "fields", "outcome"),
    [
        (RowError("x" * 300), [], "refused"),
        (struct.error("bad"), [], "refused"),
        (struct.error("offset beyond the closed range"), [], "refused"),
        (ShortRecordError(), [], "refused"),
        (csv.Error("bad"), [], "refused"),
        (expat.error("bad"), [], "refused"),
        (wrapping(RuntimeError("failed"), csv.Error()), [], "refused"),
        (shutil.Error("busy"), [], "valid"),
        (DecodeError("bad"), [], "refused"),
        (wrapping(RuntimeError("failed"), DecodeError("bad")), [], "refused"),
        (DecodeError("x"), ["absent=DecodeError: x"], "invalid"),
        (wrapping(RuntimeError("failed"), RowError()), [], "refused"),
        (wrapping(RuntimeError("failed"), UnicodeError(), "__context__"), [], "refused"),
        (ExceptionGroup("tasks", [TimeoutError(), IndexError()]), [], "refused"),
        (wrapping(RuntimeError("busy"), IndexError(), "__context__"), [], "valid"),
        (wrapping(BrokenPipeError(), AttributeError()), [], "valid"),
        (RowError("x"), ["absent=RowError*"], "invalid"),
        (RowError("x"), ["absent=RowError: x"], "invalid"),
    ],
)
def test_a_subclass_or_wrapper_does_not_hide_a_programming_error(path, error, fields, outcome):
    recorder = Recorder(path, "kv", fields=fields)
    write(recorder, 1)
    read(recorder, 1)
    with pytest.raises(type(error)), recorder.operation("read", key="x"):
        raise error
    if outcome == "refused":
        with pytest.raises(HistoryError, match=type(error).__name__):
            recorder.check()
    else:
        assert recorder.check().valid == outcome


def test_an_exception_from_before_the_operation_is_not_its_origin(recorder):
    try:
        int("no number")
    except ValueError:
        with suppress(RuntimeError), recorder.operation("write", value=1):
            raise RuntimeError("busy") from None
    assert recorder.history().lines[-1].error == "RuntimeError: busy"


def test_credentials_in_an_error_are_masked(recorder, path):
    with recorder.operation("write", value=1) as operation:
        operation.info("redis://app:hunter2hunter2@db is down")
    assert "@db is down" in path.read_text()
    assert "hunter2" not in path.read_text()


@pytest.mark.parametrize(("field", "valid"), [("absent=KeyError*", "invalid"), ("ignore=reasons", "valid")])
def test_an_error_that_may_mean_a_lost_key_must_be_declared(path, field, valid):
    def lose_key(recorder):
        write(recorder, 1)
        read(recorder, 1)
        with pytest.raises(KeyError), recorder.operation("read", key="x"):
            raise KeyError("x")
        return recorder.check()

    with pytest.raises(HistoryError, match="absent="):
        lose_key(Recorder(path, "kv"))
    assert lose_key(Recorder(path, "kv", fields=[field])).valid == valid


@pytest.mark.parametrize(("seen", "valid"), [([1], "valid"), ([2], "invalid")])
def test_a_checker_can_replace_the_model(path, seen, valid):
    recorder = Recorder(path, checkers="list-append:model=serializable")
    for request, response in ((["append", "x", 1],) * 2, (["r", "x", None], ["r", "x", seen])):
        with recorder.operation("txn", value=[request]) as operation:
            operation.result = [response]
    assert recorder.check().valid == splitbrain.check(path).valid == valid


def test_tests_that_name_one_path_keep_their_histories(tmp_path, path):
    def start_test(worker, value):
        config = SimpleNamespace(workerinput={"testrunuid": "run"})
        recorders = Recorders(tmp_path, PathClaims(config, tmp_path / worker))
        recorder = recorders.create("kv", path=path)
        write(recorders.create("kv", path=path, append=True), value)
        return recorders, recorder.path

    (first, first_path), (_, second_path) = start_test("gw0", 1), start_test("gw1", 2)
    first.release_paths()
    assert start_test("gw0", 3)[1] == first_path == path != second_path
    histories = map(splitbrain.read_history, tmp_path.glob("*.jsonl"))
    assert sorted([op.argument for op in history.operations] for history in histories) == [[1], [2], [3]]


MORE_TESTS = """
import pytest

def test_nothing_recorded(splitbrain_recorder):
    splitbrain_recorder("kv")

def test_weak(splitbrain_recorder):
    recorder = splitbrain_recorder("kv")
    with recorder.operation("write", key=1, value=1), recorder.operation("read", key="1") as read:
        read.result = None

def test_skipped(splitbrain_recorder):
    splitbrain_recorder("kv")
    pytest.skip()

@pytest.fixture
def read_in_teardown(splitbrain_recorder):
    recorder = splitbrain_recorder("kv")
    yield recorder
    with recorder.operation("read") as read:
        read.result = 1

def test_late(read_in_teardown):
    with read_in_teardown.operation("read") as read:
        read.result = None
"""


@pytest.mark.integration
def test_the_fixture_passes_the_example_of_the_guide_and_fails_a_broken_one(tmp_path):
    example, without_pytest, *_ = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
    (tmp_path / "test_good.py").write_text(example + without_pytest + MORE_TESTS)
    (tmp_path / "test_broken.py").write_text(example.replace("REPLACE", "INSERT OR IGNORE"))
    command = [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / 'temporary'}"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert re.findall(r"^(?:FAILED|ERROR) \S+", output, re.MULTILINE) == [
        "FAILED test_broken.py::test_reads_see_the_latest_write",
        "FAILED test_good.py::test_nothing_recorded",
        "ERROR test_good.py::test_late",
    ]
    assert "stale read" in output
    assert "test_good.py::test_weak" in output.partition("warnings summary")[2]
    assert "linearizable" in Path(re.search(r"^page: (.*)", output, re.MULTILINE)[1]).read_text()
