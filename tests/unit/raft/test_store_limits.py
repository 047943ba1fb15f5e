"""Limits on the cost of a request in the state machine: both sides of each, rollback, replicas, and old logs."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.raft import keys, limits, sessions, watches
from splitbrain.raft.api import (
    BadSnapshot,
    Cas,
    Compare,
    Delete,
    Done,
    Get,
    Grant,
    If,
    LeaseInfo,
    OpenSession,
    OverLimit,
    Put,
    Range,
    Request,
    Revoke,
    Txn,
    Unknown,
    Watch,
)
from splitbrain.raft.kv import KeyValue, encode_clock, encode_command
from tests.support.raft_snapshots import restore, snapshot_of

QUOTA = 1 << 30
MIB = 1 << 20


class Store(KeyValue):
    """Applies commands with a quota, or with `quota=0` as earlier versions logged them."""

    seq = 0

    def run(self, command, quota=QUOTA, client="c"):
        self.seq += 1
        return self.apply(encode_command(Request(client, self.seq, command), 1, quota))

    def data(self):
        """The whole state but for the sessions, which remember a rejection too."""
        leases = {name: sorted(lease.keys) for name, lease in self.leases.leases.items()}
        in_order = [key for key, _ in self.keys.between("", None)]
        parts = self.parts() | {"sessions": None, "clock": None}
        return keys.canonical([parts, leases, in_order, self.used_bytes, self.leases.key_count])


def text(size):
    """A value whose JSON has this size."""
    return "a" * (size - 2)


@pytest.mark.parametrize(
    "reads",
    [
        lambda count: Txn((("w", "y", 1), *[("r", "x", None)] * count)),
        lambda count: If(then=(Put("y", 1), *[Get("x")] * count)),
        lambda count: If(then=(Put("y", 1), If(then=(Range("x", "y", detail=True),) * count))),
    ],
)
def test_a_transaction_reads_up_to_the_limit_and_beyond_it_changes_nothing(reads):
    store = Store()
    store.run(Put("x", text(MIB - len("x"))))
    before = store.data()
    assert str(limits.READ_BYTES_MAX) in store.run(reads(17)).reason
    assert store.data() == before
    assert isinstance(store.run(reads(16)), Done)
    assert store.value_of("y") == 1


def test_an_entry_of_an_earlier_version_keeps_its_writes():
    store = Store()
    store.run(Put("x", text(MIB)))
    reads = [("r", "x", None)] * 3_000
    assert isinstance(store.run(Txn(tuple(reads)), quota=0), OverLimit)
    answer = store.run(Txn((("append", "l", 1), *reads, ("append", "l", 2), ("w", "y", 3))), quota=0)
    assert isinstance(answer, Unknown)
    assert "the writes were applied" in answer.reason
    assert (store.value_of("l"), store.value_of("y"), store.keys.revision) == ([1, 2], 3, 2)


def test_a_rejection_is_repeated_to_a_retry_that_would_now_succeed():
    store = Store()
    entry = encode_command(Request("other", 1, Put("y", 1)), 0, 300)
    store.run(Put("x", 1))
    rejection = store.apply(entry)
    assert isinstance(rejection, OverLimit)
    store.run(Delete("x"))
    assert (store.apply(entry), store.value_of("y")) == (rejection, None)


def test_appends_stop_at_the_limit(monkeypatch):
    monkeypatch.setattr(limits, "READ_BYTES_MAX", 100)
    store = Store()
    store.run(Put("l", [text(94)]))
    assert isinstance(store.run(Txn((("append", "l", 1),) * 3)), OverLimit)
    assert isinstance(store.run(Txn((("append", "l", 1),) * 2)), Done)
    assert len(store.keys.text("l")) == 100


def test_a_range_without_pages_is_rejected_and_not_cut(monkeypatch):
    monkeypatch.setattr(limits, "READ_BYTES_MAX", 100)
    store = Store()
    store.run(Txn((("w", "a", text(49)), ("w", "b", text(49)), ("w", "c", text(200)))))
    assert len(store.query(Range("a", "c")).value) == 2
    assert isinstance(store.query(Range("a")), OverLimit)
    assert store.query(Get("c")).value == text(200)
    assert len(store.query(Range("a", detail=True)).value["records"]) == 3


def test_the_quota_stops_growth_only():
    store = Store()
    quota = limits.KEY_OVERHEAD_BYTES + len("x") + 50
    assert f"its quota is {quota}" in store.run(Put("x", text(51)), quota).reason
    assert isinstance(store.run(Put("x", text(50)), quota), Done)
    assert isinstance(store.run(Cas("x", text(50), text(40)), quota=1), Done)
    assert isinstance(store.run(Delete("x"), quota=1), Done)
    assert store.used_bytes == 0


def test_deletions_and_leased_keys_are_counted(monkeypatch):
    monkeypatch.setattr(limits, "KEYS_MAX", 3)
    store = Store()
    store.run(Grant(1, "l"))
    assert [type(store.run(Put(key, 1, "l"))) for key in "abcd"] == [Done, Done, Done, OverLimit]
    assert store.query(LeaseInfo("l")).value["keys"] == ["a", "b", "c"]
    store.run(Put("d", 1))
    assert "more than 3 keys" in store.run(Delete("", "")).reason
    assert store.run(Delete("b", "")).value == 3
    store.apply(encode_clock(10**6))
    assert (store.keys.records, store.leases.key_count) == ({}, 0)


def test_old_replies_leave_the_cache_alike_on_all_replicas_and_are_not_applied_again(monkeypatch):
    monkeypatch.setattr(sessions, "REPLIES_BYTES_MAX", 4_500)
    store, restored = Store(), Store()
    store.run(Put("x", text(2_000)))
    opened = store.run(OpenSession(60_000)).value["session"]
    txn = Txn((("append", "l", 1), ("r", "x", None)))
    entries = [encode_command(Request(client, 1, txn), 1) for client in ("z", opened, "b", "a")]
    answers = [store.apply(entry) for entry in entries[:2]]
    restore(restored, snapshot_of(store))
    for entry in entries[2:]:
        answers.append(store.apply(entry))
        restored.apply(entry)
    assert restored.digest() == store.digest()
    retries = [restored.apply(entry) for entry in entries]
    assert [type(answer) for answer in retries[:2]] == [Unknown, Unknown]
    assert retries[2:] == answers[2:]
    assert restored.value_of("l") == [1] * 4


@pytest.mark.parametrize("command", [If(then=(Get("x"),)), Txn((("r", "x", None),)), Cas("x", 0, 1)])
def test_a_large_reply_is_the_same_json_without_being_parsed(command):
    parsed, raw = Store(), Store()
    raw.raw_replies = True
    entry = encode_command(Request("r", 1, command))
    for store in (parsed, raw):
        store.run(Put("x", [text(limits.PARSED_BYTES_MAX)]))
    expected = msgspec.json.encode(parsed.apply(entry))
    for answer in (raw.apply(entry), raw.apply(entry)):
        assert "msgspec.Raw" in repr(answer)
        assert msgspec.json.encode(answer) == expected
    assert raw.digest() == parsed.digest()


def test_a_watch_gets_its_backlog_in_pages(monkeypatch):
    monkeypatch.setattr(keys, "PAGE_BYTES_MAX", 250)
    store = Store()
    for _ in range(5):
        store.run(Put("x", text(100)))
    pages = [store.events(Watch("x"), after).value for after in (0, 3)]
    assert [(page["revision"], len(page["events"])) for page in pages] == [(3, 3), (5, 2)]


def test_long_keys_count_towards_the_events_that_are_kept(monkeypatch):
    monkeypatch.setattr(keys, "EVENT_NAMES_BYTES_MAX", 300)
    store = Store()
    for count in (1, 2, 3, 4):
        store.run(Put("k" * 100, 1))
        assert store.keys.compacted == max(0, count - 3)


def test_many_watches_are_answered_over_several_turns_and_miss_nothing(monkeypatch):
    class Host:
        def call_later(self, delay_us, callback, *args):
            if not delay_us:
                turns.append(callback)

    monkeypatch.setattr(watches, "NOTIFY_EVENTS_MAX", 5)
    store, turns, answers = Store(), [], []
    waiting = watches.Watches(Host(), store, 10)
    for _ in range(6):
        waiting.add(Watch("", "", wait_ms=1), answers.append)
    for command in (Txn(tuple(("w", key, 1) for key in "abcd")), Put("e", 1)):
        store.run(command)
        waiting.notify()
    assert len(answers) == 2
    while turns:
        turns.pop()()
    assert ["".join(event["key"] for event in one.value["events"]) for one in answers] == ["abcd"] * 2 + [
        "abcde"
    ] * 4


@pytest.mark.parametrize("step_bytes", [1, 300])
def test_a_snapshot_in_batches_is_the_same_json_whatever_changes_meanwhile(step_bytes):
    store = Store()
    for command in (Grant(9, "l"), *(Put(key, text(20), "l") for key in "abcde"), Delete("a")):
        store.run(command)
    whole, digest = snapshot_of(store, 1 << 20), store.digest()
    pieces = store.snapshot(step_bytes)
    for command in (Put("b", 1), Delete("c"), Put("z", 1)):
        store.run(command)
    data = b"".join(pieces)
    assert data.count(b"\n") > 4
    assert data.replace(b"\n", b"") == whole
    restore(store, data)
    assert store.digest() == digest
    assert store.leases.key_count == 4


@pytest.mark.parametrize("data", [b"", b"{}", b'{"keys":"\xff"}', b'{"x":' + b"[" * 100_000])
def test_what_is_no_snapshot_is_reported(data):
    with pytest.raises(BadSnapshot, match="holds no state"):
        restore(KeyValue(), data)


KEYS = st.sampled_from(["a", "b", "c", "d\0", "\N{EURO SIGN}"])
ENDS = KEYS | st.just("")
VALUES = st.sampled_from([None, 1, 1.0, [], [[]], {"b": 1, "a": [2]}, text(30), [text(70)]])
LEASES = st.sampled_from(["", "", "l", "m"])
OPERATIONS = st.one_of(
    st.builds(Put, KEYS, VALUES, LEASES),
    st.builds(Delete, KEYS, st.none() | ENDS),
    st.builds(Get, KEYS, st.booleans()),
    st.builds(Range, KEYS, ENDS, st.integers(-1, 5), st.booleans()),
)
CONDITIONS = st.lists(st.builds(Compare, KEYS, st.just("value"), st.just("!="), VALUES), max_size=1).map(
    tuple
)
MICRO_OPERATIONS = st.lists(st.tuples(st.sampled_from(["r", "w", "append"]), KEYS, VALUES), max_size=8).map(
    tuple
)
COMMANDS = st.one_of(
    OPERATIONS,
    st.builds(Txn, MICRO_OPERATIONS),
    st.builds(If, CONDITIONS, st.lists(OPERATIONS, max_size=8).map(tuple)),
    st.builds(Cas, KEYS, VALUES, VALUES),
    st.builds(Grant, st.just(1_000), LEASES),
    st.builds(Revoke, LEASES),
)


@pytest.mark.integration
@settings(max_examples=120)
@given(st.lists(COMMANDS, min_size=5, max_size=12), st.sampled_from([600, 1_200, QUOTA]))
def test_generated_requests_are_decided_alike_and_a_rejected_one_changes_nothing(commands, quota):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "READ_BYTES_MAX", 120)
        patch.setattr(limits, "KEYS_MAX", 3)
        store, unlimited = Store(), Store()
        for command in (Grant(1_000, "l"), *commands):
            replica = Store()
            restore(replica, snapshot_of(store))
            replica.seq = store.seq
            before = store.data()
            entry = encode_command(Request("c", 1, command))
            at_risk = limits.may_exceed(
                command, len(store.keys.records), store.keys.size_bytes, len(entry), quota
            )
            answer = store.run(command, quota)
            assert (replica.run(command, quota), replica.digest()) == (answer, store.digest())
            assert replica.data() == store.data()
            if isinstance(answer, OverLimit):
                assert at_risk
                assert store.data() == before
            else:
                assert unlimited.run(command, quota=0) == answer
                assert unlimited.data() == store.data()


@settings(max_examples=60)
@given(st.lists(MICRO_OPERATIONS, max_size=3))
def test_appends_agree_with_python_lists(transactions):
    store, model = Store(), {}
    for ops in transactions:
        expected = []
        for kind, key, value in ops:
            held = model.get(key)
            if kind != "r":
                model[key] = value if kind == "w" else [*(held if isinstance(held, list) else []), value]
            expected.append([kind, key, held if kind == "r" else value])
        assert store.run(Txn(ops)).value == expected
        assert {key: record.value for key, record in store.keys.records.items()} == {
            key: keys.canonical(value) for key, value in model.items()
        }
