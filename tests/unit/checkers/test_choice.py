"""The check that a history gets when its user names none."""

from __future__ import annotations

import pytest

from splitbrain.checkers import HistoryError, parse_history, read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.judge.decision import judge


def edn(*operations):
    """Operations in a row, each as ``(process, f, argument, result)`` with an optional type and extra fields."""
    lines = []
    for process, f, argument, result, *rest in operations:
        ending, extra = (*rest, *("ok", "")[len(rest) :])
        lines.append(f"{{:process {process}, :type :invoke, :f :{f}, :value {argument} {extra}}}")
        lines.append(f"{{:process {process}, :type :{ending}, :f :{f}, :value {result} {extra}}}")
    return "\n".join(lines) + "\n"


def txn(process, steps, *ending):
    return (process, "txn", steps, steps, *ending)


def judged(text, model=None):
    history = parse_history(text.encode())
    result = judge(history, model)
    return result.why, result.verdict(history)


LOST_UPDATE = edn(txn(0, "[[:r 1 nil] [:w 1 1]]"), txn(1, "[[:r 1 nil] [:w 1 2]]"))
WRITE_SKEW = edn(txn(0, "[[:r 1 nil] [:w 2 1]]"), txn(1, "[[:r 2 nil] [:w 1 1]]"))
WRITTEN = edn((0, "write", 1, 1), (1, "read", "nil", 1))
NULL_READ = edn((0, "write", 1, 1), (1, "read", "nil", "nil"))
FINAL = ("ok", ":final? true")
LAGGING_COUNTER = edn((0, "add", 4, 4), (1, "read", "nil", 0), (1, "read", "nil", 4, *FINAL))
LAGGING_SET = edn((0, "add", 4, 4), (1, "read", "nil", "[]"), (1, "read", "nil", "[4]"))


@pytest.mark.parametrize(
    ("text", "chosen", "valid"),
    [
        (LOST_UPDATE, "checker rw-register:model=strict-serializable", "invalid"),
        (LOST_UPDATE.replace(":r ", ":read ").replace(":w ", ":write "), "checker rw-register", "invalid"),
        (edn(txn(0, "[[:w 1 9]]", "fail"), txn(1, "[[:r 1 9]]")), "checker rw-register", "invalid"),
        (
            edn(txn(0, "[[:w 1 9]]"), txn(0, "[[:w 1 9]]"), txn(1, "[[:r 1 nil]]")),
            "checker rw-register",
            "invalid",
        ),
        (edn(txn(0, "[[:append 1 1]]"), txn(1, "[[:r 1 [1]]]")), "checker list-append", "valid"),
        (edn((0, "generate", "nil", 7), (1, "generate", "nil", 7)), "checker unique-ids", "invalid"),
        (edn((0, "echo", '"a"', '{:type "echo_ok", :echo "a"}')), "checker echo", "valid"),
        (edn((0, "echo", '"a"', '{:type "echo_ok", :echo "b"}')), "checker echo", "invalid"),
        (edn((0, "broadcast", 1, 1), (1, "read", "nil", "[]")), "checker set-full", "invalid"),
        (LAGGING_COUNTER, "checker eventual-counter", "valid"),
        (
            LAGGING_COUNTER.replace(":value 4 :final", ":value 3 :final"),
            "checker eventual-counter",
            "invalid",
        ),
        (edn((0, "put", 1, 1), (1, "get", "nil", 1)), "model kv", "valid"),
        (edn((0, "lock", "nil", "nil"), (0, "unlock", "nil", "nil")), "model mutex", "valid"),
        (edn((0, "acquire", '"a"', '"a"'), (1, "release", '"b"', '"b"')), "model owned-mutex", "invalid"),
        (
            edn((0, "acquire", "[1 nil]", "[1 nil]"), (1, "acquire", "[2 nil]", "[2 nil]")),
            "model mutex",
            "valid",
        ),
        (
            edn((0, "acquire", "nil", 5), (0, "release", 5, 5), (1, "acquire", "nil", 5)),
            "model fenced",
            "invalid",
        ),
        (edn((0, "add", 2, 2), (1, "add", 2, 4)), "model add-and-get", "valid"),
        (edn((0, "add", 2, 0), (1, "add", 2, 2), (1, "add", 3, 4)), "model get-and-add", "valid"),
        (edn((0, "increment", "nil", 2), (1, "increment", "nil", 2)), "model add-and-get", "invalid"),
        (edn((0, "add", 5, 5), (1, "contains", 5, "false")), "model set ", "invalid"),
        (
            edn((0, "add", 5, "true"), (1, "remove", 5, "false"), (1, "add", 5, "false")),
            "model set-with",
            "invalid",
        ),
        (
            edn((0, "enqueue", 1, 1), (0, "dequeue", "nil", 1), (0, "drain", "nil", ":exhausted")),
            "checker total",
            "valid",
        ),
        (edn((0, "write", "0x1f", "0x1f"), (1, "read", "nil", 31)), "model register", "valid"),
        (edn((0, "write", 1, 1, "info"), (1, "read", "nil", "nil", "fail")), "model register", "unknown"),
    ],
)
def test_the_shape_of_the_operations_chooses(text, chosen, valid):
    why, verdict = judged(text)
    assert (why[: len(chosen)], verdict.valid) == (chosen, valid)


def test_a_weaker_guarantee_that_holds_is_named_with_its_option():
    _, verdict = judged(WRITE_SKEW)
    assert verdict.valid == "invalid"
    assert "valid with --checker rw-register:model=snapshot-isolation" in verdict.notes[0]
    assert judged(WRITE_SKEW, "snapshot-isolation")[1].valid == "valid"
    assert judged(LOST_UPDATE, "snapshot-isolation")[1].valid == "invalid"
    assert "valid with --checker set-full:linearizable=false" in judged(LAGGING_SET)[1].notes[0]
    assert "invalid with --model counter" in judged(LAGGING_COUNTER)[1].notes[0]


@pytest.mark.parametrize(
    ("text", "holds", "fails"),
    [
        (
            edn(
                *[(0, f, '"a"', '"a"') for f in ("acquire", "acquire", "release", "release")],
                (1, "acquire", '"b"', '"b"'),
            ),
            "reentrant-mutex",
            "owned-mutex",
        ),
    ],
)
def test_meanings_that_disagree_are_refused_with_both_options(text, holds, fails):
    with pytest.raises(HistoryError, match="depends on what the operations mean") as error:
        judged(text)
    assert f"--model {holds}" in str(error.value)
    assert f"--model {fails}" in str(error.value)
    assert (judged(text, holds)[1].valid, judged(text, fails)[1].valid) == ("valid", "invalid")


def test_the_total_of_a_bank_is_asked_for():
    sixty = (0, "read", "nil", "{0 20, 1 40}")
    verdict = judged(edn(sixty), "bank")[1]
    assert (verdict.valid, "bank:total=60" in verdict.cause) == ("unknown", True)
    assert check(parse_history(edn(sixty).encode()), checkers="bank:total=60").valid == "valid"
    assert judged(edn(sixty, (0, "read", "nil", "{0 20, 1 41}")), "bank")[1].valid == "invalid"


def test_causal_order_needs_no_invocations_but_needs_processes():
    completions = (
        "{:process 0 :type :ok :f :write :value [:a 1]} {:process 1 :type :ok :f :read :value [:a 1]}"
    )
    history = parse_history(completions.encode())
    assert (check(history, checkers="causal").valid, check(history).valid) == ("valid", "unknown")
    nameless = [
        {"f": "write", "value": 1, "start": 1, "end": 2},
        {"f": "read", "value": 1, "start": 3, "end": 4},
    ]
    with pytest.raises(HistoryError, match="--field process="):
        check(nameless, checkers="causal")


def store(tmp_path, name, history, *, settings=None, results=None):
    """Write the folder of a Jepsen run."""
    folder = tmp_path / name / "20260101T000000.000Z"
    folder.mkdir(parents=True)
    (folder / "history.edn").write_text(history)
    (folder / "test.jepsen").write_text("")
    if settings is not None:
        log = f'2026-01-01 00:00:00,1 INFO jepsen.core: Running test:\n{{:password "secret"\n {settings}}}\n'
        (folder / "jepsen.log").write_text(log + "2026-01-01 00:00:01,1 INFO :total-amount 5\n")
    if results is not None:
        (folder / "results.edn").write_text(results)
    return folder


PASSED = "{:workload {:valid? true %s}, :valid? true}"
TRANSFER = (1, "transfer", "{:from 0}", "{:from 0}")


@pytest.mark.parametrize(
    ("name", "history", "settings", "results", "valid"),
    [
        (
            "txn",
            LOST_UPDATE,
            ":workload :txn-rw-register\n :consistency-models (:read-committed)",
            None,
            "valid",
        ),
        ("txn", LOST_UPDATE, ":consistency-models [:serializable]", PASSED % "", "invalid"),
        ("txn", LOST_UPDATE, ":consistency-models [:unheard-of]", None, "invalid"),
        ("lin-kv", WRITTEN, None, None, "valid"),
        ("etcd", WRITTEN, None, PASSED % ":model #knossos.model.Register{:value 1}", "valid"),
        (
            "zk",
            edn((0, "read", "nil", 0)),
            None,
            PASSED % ":model #knossos.model.Register{:value 0}",
            "valid",
        ),
        ("zk", edn((0, "read", "nil", 0), (0, "write", 1, 1)), None, PASSED % "", "invalid"),
        ("g-set", LAGGING_SET, None, None, "valid"),
        ("sets", LAGGING_SET, None, PASSED % ":stable-count 1", "valid"),
        ("sets", LAGGING_SET, None, "{:valid? false, :stable-count 1}", "invalid"),
        ("sets", LAGGING_SET, None, None, "invalid"),
        ("bank", edn((0, "read", "nil", "{0 60}"), TRANSFER), ":total-amount 60", None, "valid"),
        ("bank", edn((0, "read", "nil", "{0 100}"), TRANSFER), ":total-amount 60", None, "invalid"),
        ("reads", edn((0, "read", "nil", "nil")), None, "{:stats {:valid? false}, :valid? false}", "unknown"),
        ("reads", edn((0, "read", "nil", "nil")), None, "{:cut", "valid"),
    ],
)
def test_the_stored_test_chooses(tmp_path, name, history, settings, results, valid):
    verdict = check(read_history(store(tmp_path, name, history, settings=settings, results=results)))
    assert verdict.valid == valid
    assert "secret" not in str(verdict.lines())


def test_neither_a_stored_test_nor_a_model_excuses_a_read_of_null(tmp_path):
    with pytest.raises(HistoryError, match="invalid with --model etcd-register"):
        check(read_history(store(tmp_path, "lin-kv", NULL_READ)))
    text = edn(txn(0, "[[:write 1 9]]"), txn(0, "[[:write 1 9]]"), txn(1, "[[:read 1 nil]]"))
    with pytest.raises(HistoryError, match="invalid with --model strict-multi-register"):
        judged(text, "multi-register")


def test_several_paths_are_checked_one_by_one(cli, tmp_path):
    good, bad, other = tmp_path / "good.edn", tmp_path / "bad.edn", tmp_path / "notes.txt"
    good.write_text(LAGGING_COUNTER)
    bad.write_text(LOST_UPDATE)
    other.write_text("no history\n")
    result = cli("check", good, str(store(tmp_path, "lin-kv", WRITTEN)))
    assert result.returncode == 0
    assert "checker eventual-counter was chosen" in result.stdout
    result = cli("check", good, bad)
    assert result.returncode == 1
    assert "2 histories" in result.stdout
    assert cli("check", good, other).returncode == 254
    assert cli("check", good, tmp_path / "missing.edn").returncode == 254
    assert cli("check", good, bad, "--online").returncode == 254
