"""Operations of one client that end and begin at one time, which are not concurrent."""

import itertools
import random

import pytest

from splitbrain.checkers import read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.history import Op


def history(*rows):
    return [
        Op(i, time, process, type_, f, value=value) for i, (time, process, type_, f, value) in enumerate(rows)
    ]


def one_client(seen):
    return history(
        (10, 0, "invoke", "write", 1),
        (20, 0, "ok", "write", 1),
        (20, 0, "invoke", "read", None),
        (30, 0, "ok", "read", seen),
    )


def test_a_client_sees_what_it_wrote_at_the_same_time():
    assert check(one_client(1), "etcd-register").valid == "valid"
    assert check(one_client(None), "etcd-register").valid == "invalid"


def test_another_client_is_concurrent_with_both():
    """It asks when the first operation ends, and is answered when the second one begins."""
    for seen in (None, 1, 2):
        lines = history(
            (10, 0, "invoke", "write", 1),
            (20, 1, "invoke", "read", None),
            (20, 0, "ok", "write", 1),
            (20, 0, "invoke", "write", 2),
            (20, 1, "ok", "read", seen),
            (30, 0, "ok", "write", 2),
        )
        assert check(lines, "etcd-register").valid == "valid"


def test_where_two_clients_touch_nobody_knows_which_was_faster():
    """The second client may have read before the write was done, or after it; its times are those of the first."""
    lines = history(
        (10, 0, "invoke", "write", 1),
        (10, 1, "invoke", "read", None),
        (20, 0, "ok", "write", 1),
        (20, 1, "ok", "read", None),
        (20, 0, "invoke", "read", None),
        (20, 1, "invoke", "read", None),
        (30, 0, "ok", "read", 1),
        (30, 1, "ok", "read", None),
    )
    assert check(lines, "etcd-register").valid == "valid"


def test_operations_without_length_are_in_their_order():
    for seen, valid in ((2, "valid"), (1, "invalid")):
        lines = history(
            (5, 0, "invoke", "write", 1),
            (5, 0, "ok", "write", 1),
            (5, 0, "invoke", "write", 2),
            (5, 0, "ok", "write", 2),
            (5, 0, "invoke", "read", None),
            (5, 0, "ok", "read", seen),
            (6, 1, "invoke", "read", None),
            (7, 1, "ok", "read", 2),
        )
        assert check(lines, "etcd-register").valid == valid


@pytest.mark.parametrize("seed", range(20))
def test_a_correct_register_is_never_invalid_by_a_coarse_clock(seed):
    """Clients that ask again at once; each operation happens at a moment of its own, and the clock shows tens."""
    rng = random.Random(seed)
    events = []
    for process in range(4):
        at = rng.random()
        for _ in range(8):
            end = at + rng.uniform(0.1, 12)
            events.append([at, process, "invoke", end, rng.uniform(at, end)])
            at = end + 1e-9
    held, answers = None, {}
    for number, (at, process, _, _, _) in enumerate(sorted(events, key=lambda one: one[4])):
        writes = rng.random() < 0.5
        held = number if writes else held
        answers[process, at] = ("write", number, number) if writes else ("read", None, held)
    rows = []
    for at, process, _, end, _ in events:
        f, asked, told = answers[process, at]
        rows += [(at, process, "invoke", f, asked), (end, process, "ok", f, told)]
    rows.sort(key=lambda row: row[0])
    lines = history(*((int(at // 10) * 10, *rest) for at, *rest in rows))
    assert any(a.time_ns == b.time_ns for a, b in itertools.pairwise(lines))
    assert check(lines, "etcd-register").valid == "valid"


def test_it_is_so_for_files_too(tmp_path):
    file = tmp_path / "history.csv"
    file.write_text(
        "start,end,process,f,value\n10,20,0,write,1\n20,30,0,read,\n",
    )
    assert check(read_history(file), "etcd-register").valid == "invalid"
