"""The logs and the data that real nodes leave for locating a failure."""

import json
import subprocess

import pytest

from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.store import files, node_logs


def test_logs_are_merged_by_time_and_lines_before_the_failure_are_preferred(tmp_path):
    (tmp_path / "nodes").mkdir()
    (tmp_path / "nodes/n1.log").write_bytes(b"a\n\n\x1b[31mc\xff\r\ne")
    (tmp_path / "nodes/n2.log").write_text("b\nd\n")
    times = {"n1": [[1, 0], [3, 2000], [4, 9000]], "n2": [[1, 1000], [2, 3000]], "gone": [[1, 0]]}
    assert [*node_logs.read(tmp_path)] == []
    (tmp_path / files.LOG_TIMES).write_text(json.dumps(times))
    assert [line.text[0] for line in sorted(node_logs.read(tmp_path))] == [*"abcde"]
    assert [line[:3] for line in node_logs.nearest(node_logs.read(tmp_path), [2.4], 2)] == [
        (1, "n2", 1),
        (2, "n1", 3),
    ]


def test_a_panic_that_is_written_in_pieces_is_found_once(tmp_path):
    node = RealNode("n1", tmp_path / "n1.log")
    node.begin_incarnation()
    patterns, found = LogPatterns(["^panic: "], {"n1": node}), []
    for text in ("fine\npan", "fine\npanic: bad\n", "fine\npanic: bad\nfine\n"):
        node.log.write_text(text)
        found.append([(match.message, match.offset) for match in patterns.search_new()])
    assert found == [[], [("panic: bad", 5)], []]


@pytest.mark.parametrize("is_remote", [False, True])
@pytest.mark.parametrize(("with_data", "names"), [(False, {"x.log"}), (True, {"x.log", "a b", "c"})])
def test_the_smallest_files_are_kept_up_to_the_limit(tmp_path, monkeypatch, is_remote, with_data, names):
    monkeypatch.setattr(retention, "DATA_BYTES_MAX", 10)
    for name, size in {"a b": 3, "c": 5, "d": 6, "x.log": 50}.items():
        (tmp_path / name).write_bytes(bytes(size))
    folder = tmp_path / "copy" if is_remote else tmp_path
    if is_remote:
        script = retention.archive_script(tmp_path, ["*.log"], with_data=with_data)
        retention.unpack(subprocess.check_output(["sh", "-c", script]), folder)
    else:
        retention.tidy(folder, ["*.log"], with_data=with_data)
    assert {file.name for file in folder.iterdir()} == names


def test_last_output_does_not_join_incarnations(tmp_path):
    node = RealNode("n1", tmp_path / "n1.log")
    node.begin_incarnation()
    node.log.write_text("serving\nshutting down\n")
    node.begin_incarnation()
    assert node.last_output() == "nothing since its restart; before that / serving / shutting down"
    node.log.write_text("serving\nshutting down\nbad header\n")
    assert node.last_output() == "bad header"
