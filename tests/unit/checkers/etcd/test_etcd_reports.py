"""etcd's robustness reports: correct ones are valid, each broken guarantee is named, and nothing is dropped."""

import json
import random
import zipfile

import pytest

from splitbrain.checkers import Budget, HistoryError, read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.etcd import replay
from splitbrain.checkers.etcd.check import check_etcd
from splitbrain.checkers.interpret import etcd
from splitbrain.checkers.interpret.files import write_history
from tests.support.etcd_reports import COMPACTED, FUTURE, Server, generate, is_linearizable, put, txn, write
from tests.tiers import cases


def verdict_of(operations, watches=(), **options):
    located = ([etcd.Located(one, "record") for one in records] for records in (operations, watches))
    return check_etcd(etcd.read_report(*located, "report"), **options)


def sequential(*requests):
    """Return the operations of one client that sends these requests to a correct server."""
    server = Server()
    operations = [
        {"ClientId": 0, "Input": one, "Call": 10 * n, "Output": server.apply(one), "Return": 10 * n + 5}
        for n, one in enumerate(requests, 1)
    ]
    return json.loads(json.dumps(operations))


def get(key, **options):
    return {"Type": "range", "Range": {"Start": key, **options}}


def lease(verb, number):
    return {"Type": f"lease{verb}", f"Lease{verb}": {"LeaseID": number}}


def compact(revision):
    return {"Type": "compact", "Compact": {"Revision": revision}}


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([15, 1000], default=[15]))
def test_correct_reports_are_valid_with_and_without_watches(seeds):
    for seed in range(seeds):
        operations, watches = generate(seed)
        assert verdict_of(operations, watches).valid == "valid", seed
        assert verdict_of(operations).valid == "valid", seed


def numbers_in(value):
    """Yield each container and key of a number or flag in a response."""
    for key, part in value.items() if isinstance(value, dict) else enumerate(value):
        if isinstance(part, dict | list):
            yield from numbers_in(part)
        elif isinstance(part, int) and part >= 0:
            yield value, key


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([100, 5000], default=[100]))
def test_verdicts_of_mutated_reports_agree_with_brute_force(seeds):
    outcomes = set()
    for seed in range(seeds):
        rng = random.Random(seed)
        operations, _ = generate(seed, length=9, timeouts=0.35)
        victim = rng.choice(operations)
        numbers = list(numbers_in(victim["Output"]))
        if numbers and rng.random() < 0.6:
            owner, key = rng.choice(numbers)
            value = owner[key]
            owner[key] = not value if isinstance(value, bool) else max(1, value + rng.choice([-1, 1]))
        elif rng.random() < 0.5:
            operations.remove(victim)
        elif victim["Input"]["Type"] != "leaseGrant":
            shift = rng.choice([-40, 40])
            victim.update(Call=victim["Call"] + shift, Return=victim["Return"] + shift)
        verdict = verdict_of(operations)
        if "nothing to check" not in (verdict.cause or ""):
            assert verdict.valid == ("valid" if is_linearizable(operations) else "invalid"), seed
            outcomes.add(verdict.valid)
    assert outcomes == {"valid", "invalid"}


EVERY = {"End": "z"}
WRITES = (txn(put("a", 1)), txn(put("b", 2)), txn(put("a", 3)))
OLD_A = {"KVs": [{"Key": "a", "Value": {"Value": "1"}, "ModRevision": 2, "Version": 1}], "Count": 1}
ONE_PUT = {"Failure": False, "Results": [{}]}


@pytest.mark.parametrize(
    ("anomaly", "requests", "response"),
    [
        ("stale read", [get("a")], {"Range": OLD_A, "Revision": 4}),
        ("stale revision", [get("a")], {"Range": OLD_A, "Revision": 3}),
        ("duplicate revision", [txn(put("c", 4))], {"Txn": ONE_PUT, "Revision": 4}),
        ("unexplained revision", [txn(put("c", 4))], {"Txn": ONE_PUT, "Revision": 10**18}),
        ("missing key", [get("a", Revision=3, **EVERY)], {"Range": OLD_A, "Revision": 4}),
        ("wrong count", [get("a", Revision=3, Limit=1, **EVERY)], {"Range": OLD_A, "Revision": 4}),
        ("wrong range", [get("c", Revision=2)], {"Range": OLD_A, "Revision": 4}),
        ("wrong value", [get("a", Revision=1)], {"Range": OLD_A, "Revision": 4}),
        ("future read", [get("a", Revision=5)], {"Range": OLD_A, "Revision": 4}),
        ("compacted revision", [compact(3), get("a", Revision=2)], {"Range": OLD_A, "Revision": 4}),
        ("compacted revision", [compact(3), compact(2)], {"Compact": {}, "Revision": -1}),
        ("wrong refusal", [compact(3)], {"ClientError": COMPACTED}),
        ("wrong refusal", [compact(3)], {"ClientError": FUTURE}),
        (
            "wrong condition",
            [txn(put("a", 4), conditions=[{"Key": "a", "ExpectedRevision": 2}])],
            {"Txn": ONE_PUT, "Revision": 5},
        ),
        (
            "lease",
            [lease("Grant", 7), lease("Revoke", 7), txn(put("c", 4, 7))],
            {"Txn": ONE_PUT, "Revision": 5},
        ),
        ("lease", [lease("Grant", 7), txn(put("c", 4, 7)), lease("Revoke", 7)], {"Revision": 5}),
    ],
)
def test_a_wrong_response_is_named(anomaly, requests, response):
    operations = sequential(*WRITES, *requests)
    assert verdict_of(operations).valid == "valid"
    operations[-1]["Output"] = response
    verdict = verdict_of(operations)
    assert (verdict.valid, list(verdict.anomalies)) == ("invalid", [anomaly])
    assert verdict.figure.boxes


def watched():
    """Return operations, and a watch whose responses are revisions 2, 3 (two keys), 4, 5, and progress to 5."""
    server = Server()
    requests = (txn(put("a", 1)), txn(put("a", 2), put("b", 2)), txn(put("a", 3)), txn(put("b", 4)))
    for request in requests:
        server.apply(request)
    responses = [{"Events": events, "Time": 100} for events in server.events]
    watch = {
        "Request": {"Key": "", "Revision": 2, "WithPrefix": True, "WithPrevKV": True},
        "Responses": [*responses, {"IsProgressNotify": True, "Revision": 5, "Time": 100}],
    }
    return sequential(*requests), json.loads(json.dumps(watch))


def first_event(watch, response):
    return watch["Responses"][response]["Events"][0]


WATCH_MUTATIONS = [
    ("ordered", lambda watch, sent: sent.insert(2, sent.pop(3))),
    ("unique", lambda watch, sent: sent.insert(2, sent[2])),
    ("reliable", lambda watch, sent: sent.pop(2)),
    ("reliable", lambda watch, sent: first_event(watch, 2).update(Value={"Value": "9"})),
    ("reliable", lambda watch, sent: sent[0].update(Time=1)),
    ("atomic", lambda watch, sent: sent.insert(2, {"Events": [sent[1]["Events"].pop()]})),
    ("atomic", lambda watch, sent: sent[1]["Events"].pop()),
    ("resumable", lambda watch, sent: sent.pop(0)),
    ("resumable", lambda watch, sent: watch["Request"].update(Revision=3)),
    ("bookmarkable", lambda watch, sent: sent.insert(3, sent.pop(4))),
    ("bookmarkable", lambda watch, sent: sent.pop(3)),
    ("bookmarkable", lambda watch, sent: sent[4].update(Revision=4)),
    ("prev-kv", lambda watch, sent: first_event(watch, 2)["PrevValue"].update(ModRevision=2)),
    ("is-create", lambda watch, sent: first_event(watch, 2).update(IsCreate=True)),
    ("filter", lambda watch, sent: watch["Request"].update(Key="a")),
]


@pytest.mark.parametrize(("guarantee", "mutate"), WATCH_MUTATIONS)
@pytest.mark.parametrize("timeouts", [(), (1, 2)])
def test_a_broken_watch_guarantee_is_named(guarantee, mutate, timeouts):
    operations, watch = watched()
    for number in timeouts:
        operations[number]["Output"] = {"Error": "timeout"}
    witness = watched()[1]
    assert verdict_of(operations, [witness, watch]).valid == "valid"
    mutate(watch, watch["Responses"])
    verdict = verdict_of(operations, [witness, watch])
    assert (verdict.valid, list(verdict.anomalies)) == ("invalid", [f"watch {guarantee}"])


def test_an_event_that_nobody_wrote_is_invalid():
    operations, watch = watched()
    assert list(verdict_of(operations[:-1], [watch]).anomalies) == ["unexplained revision"]


def test_is_create_is_checked_where_false_is_left_out_but_not_where_it_was_never_recorded():
    operations, watch = watched()
    events = [event for response in watch["Responses"] for event in response.get("Events", ())]
    for event in events:
        if not event["IsCreate"]:
            del event["IsCreate"]
    assert verdict_of(operations, [watch]).valid == "valid"
    del events[0]["IsCreate"]
    assert verdict_of(operations, [watch]).valid == "invalid"
    del events[2]["IsCreate"]
    assert verdict_of(operations, [watch]).valid == "valid"


def test_a_long_value_equals_its_hash():
    operations = sequential(txn(put("a", "x" * 20)), get("a"))
    digest = 0x811C9DC5
    for _ in range(20):
        digest = (digest ^ ord("x")) * 0x01000193 % 2**32
    for value, expected in ((digest, "valid"), (digest + 1, "invalid")):
        operations[1]["Output"]["Range"]["KVs"][0]["Value"] = {"Hash": value}
        assert verdict_of(operations).valid == expected


def unobserved_timeouts(*then):
    """Return 24 writes that timed out, of which 12 happened unobserved, and then these requests."""
    operations = sequential(*(txn(put(f"t{n}", n)) for n in range(12)), *then)
    lost = sequential(*(txn(put(f"u{n}", n)) for n in range(12)))
    for operation in (*operations[:12], *lost):
        operation["Output"] = {"Error": "timeout"}
    return [*lost, *operations]


def test_a_violation_after_many_timeouts_needs_no_search():
    operations = unobserved_timeouts(txn(put("a", 1)), get("a"))
    assert verdict_of(operations).valid == "valid"
    operations[-1]["Output"]["Range"] = {"Count": 0}
    assert list(verdict_of(operations).anomalies) == ["missing key"]


def test_a_search_that_reaches_its_bound_is_unknown(monkeypatch):
    operations = unobserved_timeouts(get("t", Limit=1, **EVERY))
    operations[-1]["Output"]["Range"]["Count"] = 13
    monkeypatch.setattr(replay.Replay.run, "__defaults__", (200,))
    verdict = verdict_of(operations)
    assert (verdict.valid, "reached its limit" in verdict.cause) == ("unknown", True)


def test_a_report_without_an_answer_is_unknown():
    assert verdict_of(unobserved_timeouts()).valid == "unknown"


def test_a_report_is_read_from_its_directory_an_archive_and_a_converted_history(tmp_path):
    operations, watches = generate(0)
    folder = write(tmp_path / "report", operations, watches)
    assert check(folder).valid == check(folder, "revision-kv", budget=Budget()).valid == "valid"
    del watches[0]["Responses"][0]
    write(folder, operations, watches)
    with zipfile.ZipFile(tmp_path / "report.zip", "w") as archive:
        for file in folder.glob("*/*"):
            archive.write(file, file.relative_to(tmp_path))
    write_history(tmp_path / "history.jsonl", read_history(folder))
    for name in ("report", "report.zip", "history.jsonl"):
        assert check(tmp_path / name).valid == check(tmp_path / name, "revision-kv").valid == "invalid"
    assert "(client-9/watch.json, line 1)" in "".join(check(folder).evidence)
    assert check(folder, fields=["ignore=watch.json"]).valid == "valid"


@pytest.mark.parametrize(
    ("mutate", "message"),
    [
        (lambda one: one["Input"]["Range"].update(Serializable=True), "--field ignore=Serializable"),
        (lambda one: one["Input"].update(Type="moveLeader"), "moveLeader"),
        (lambda one: one["Input"].update(Type="txn"), "no Txn"),
        (lambda one: one["Output"].update(PartialResponse=True), "partial response"),
        (lambda one: one["Output"].update(ClientError="no space"), "no space"),
        (lambda one: one["Output"].pop("Revision"), "nor a Revision"),
        (lambda one: one.update(Return=1), "returned before its call"),
    ],
)
def test_what_is_not_modelled_is_refused(tmp_path, mutate, message):
    operations = sequential(*WRITES, get("a"))
    mutate(operations[-1])
    with pytest.raises(HistoryError, match=rf"client-0/operations.json, line \d+ .*{message}"):
        check(write(tmp_path, operations))


def test_an_unknown_field_can_be_ignored(tmp_path):
    operations = sequential(*WRITES, get("a"))
    operations[-1]["Output"]["RaftTerm"] = 2
    assert check(write(tmp_path, operations), fields=["ignore=RaftTerm"]).valid == "valid"


def test_a_part_of_a_report_is_refused(tmp_path):
    write(tmp_path, *generate(0))
    with pytest.raises(HistoryError, match="one client of an etcd report"):
        check(tmp_path / "client-0" / "operations.json")
    file = tmp_path / "client-9" / "watch.json"
    file.write_text(file.read_text()[:-50])
    with pytest.raises(HistoryError, match="not complete JSON"):
        check(tmp_path)
