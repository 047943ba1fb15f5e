"""A question offers lines to paste. None of them changes what the file says, and one gives the true verdict."""

import io
import random
import re
import shlex
from collections import Counter

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.interpret import scanning
from tests.support.history_files import as_csv, as_json_lines
from tests.tiers import cases

pytestmark = pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning")

#: For each field of a drawn log: a usual name, a compound one, and some that mean nothing to the reader.
NAMES = {
    "client": ("client", "op_client", "who", "actor"),
    "op": ("op", "op_type", "verb", "what"),
    "key": ("key", "input_key", "reg", "slot"),
    "argument": ("arg", "input_val", "sent", "payload"),
    "result": ("result", "response_value", "seen", "back"),
    "start": ("start", "t_invoke", "t0", "issued"),
    "end": ("end", "t_complete", "t1", "settled"),
}
VERBS = (("put", "get"), ("WRITE", "READ"), ("w", "r"), ("store_item", "fetch_item"))
EXTRA = "lane"
#: What the further field may be, and whether it matters.
MATTERS = {None: False, "counter": False, "label": False, "scope": True, "refusal": True}


def drawn_operations(rng, extra, *, is_faulty):
    """Return the operations of three clients. Each takes effect in its middle."""
    spelled = rng.choice([int, "v{}".format])
    operations = []
    for client in range(3):
        time = rng.randrange(1000, 1050)
        for _ in range(rng.randint(15, 25)):
            length = 2 * rng.randint(10, 40)
            operation = {"client": client, "is_write": rng.random() < 0.5, "key": rng.choice("pq")}
            operations.append(operation | {"start": time, "end": time + length, "label": rng.choice([0, 7])})
            time += length + rng.randint(1, 20)
    for number, is_write in enumerate((True, True, False)):
        start = 5000 + 100 * number
        operations.append(
            {"client": 0, "is_write": is_write, "key": "p", "start": start, "end": start + 50, "label": 0}
        )

    state = {}
    for number, one in enumerate(sorted(operations, key=lambda one: one["start"] + one["end"]), 100):
        place = one["key"], one["label"] if extra == "scope" else 0
        if not one["is_write"]:
            one["result"] = state.get(place)
            continue
        one["argument"] = spelled(number)
        if extra != "refusal" or one["label"] == 0:
            state[place] = one["argument"]
    if is_faulty:
        operations[-1]["result"] = operations[-3]["argument"]
    return sorted(operations, key=lambda one: one["end"])


def as_events(rows, names):
    events = []
    for row in rows:
        common = {name: cell for name, cell in row.items() if name not in (names["start"], names["end"])}
        events.append(common | {"step": "call", "at": row[names["start"]], names["result"]: None})
        events.append(common | {"step": "return", "at": row[names["end"]]})
    return sorted(events, key=lambda event: (event["at"], event["step"]))


def drawn_log(rng, extra, *, is_faulty):
    """Return the text of a log, and those of its fields that matter although they may be left over."""
    names = {field: rng.choice(choices) for field, choices in NAMES.items()}
    write, read = rng.choice(VERBS)
    fields = rng.sample(sorted(names), len(names))
    rows = []
    for number, one in enumerate(drawn_operations(rng, extra, is_faulty=is_faulty)):
        one["op"] = write if one["is_write"] else read
        rows.append({names[field]: one.get(field) for field in fields})
        if extra == "refusal":
            rows[-1][EXTRA] = one["label"] if one["is_write"] else 0
        elif extra is not None:
            rows[-1][EXTRA] = number if extra == "counter" else one["label"]
    mattering = [names["key"], EXTRA] if MATTERS[extra] else [names["key"]]
    form = rng.choice(["lines", "table", "bare table", "events"])
    if form == "events":
        return as_json_lines(as_events(rows, names)), mattering
    if form == "bare table":
        return as_csv(rows).partition("\n")[2], [f"col{list(rows[0]).index(name) + 1}" for name in mattering]
    return as_json_lines(rows) if form == "lines" else as_csv(rows), mattering


def offers_in(message):
    """Return the offers of a message in their order, each as values of ``--field``."""
    offers = re.findall(r"(?:--field (?:'[^']*'|[^\s;]+) ?)+", message)
    return [shlex.split(offer)[1::2] for offer in offers]


def outcome_of(text, fields=()):
    """Return the verdict and no offers, or "question" and its offers."""
    try:
        return check(io.StringIO(text), fields=fields).valid, []
    except HistoryError as error:
        return "question", offers_in(str(error))


def leads_to(truth, text, fields, rounds):
    outcome, offers = outcome_of(text, fields)
    if outcome != "question" or rounds == 0:
        return outcome == truth
    return any(leads_to(truth, text, [*fields, *offer], rounds - 1) for offer in offers)


@pytest.mark.integration
@pytest.mark.parametrize("count", cases([150, 3000], default=[150]))
def test_the_first_offer_misleads_only_by_ignoring_a_field_that_matters(count):
    paste_counts = Counter()
    for seed in range(count):
        rng = random.Random(f"offers {seed}")
        extra, is_faulty = rng.choice(list(MATTERS)), rng.random() < 0.5
        text, mattering = drawn_log(rng, extra, is_faulty=is_faulty)
        truth = "invalid" if is_faulty else "valid"

        fields, pasted = [], 0
        outcome, offers = outcome_of(text)
        while offers and pasted < 3:
            fields += offers[0]
            pasted += 1
            outcome, offers = outcome_of(text, fields)

        ignored = ",".join(field.removeprefix("ignore=") for field in fields if field.startswith("ignore="))
        ignores_what_matters = not set(mattering).isdisjoint(ignored.split(","))
        assert outcome == truth or ignores_what_matters, (seed, fields)
        rounds = 1 + len(mattering)  # the missing roles, and then each field that may be left over
        assert outcome == truth or leads_to(truth, text, [], rounds), (seed, fields)
        paste_counts[pasted] += 1
    assert min(paste_counts[1], paste_counts[2]) > count / 10, paste_counts
    assert paste_counts[3] == 0, paste_counts


def short_log(rng, *, is_key, is_faulty):
    """Return a few operations of two lanes, in each of which none overlap. The lanes are keys, or else clients."""
    rows = []
    for lane in "ab":
        time = rng.randrange(1000, 1050)
        for _ in range(rng.randint(0, 8)):
            length = 2 * rng.randint(10, 40)
            rows.append({EXTRA: lane, "op": rng.choice(["put", "get"]), "start": time, "end": time + length})
            time += length + rng.randint(1, 20)
    ending = [("a", "put"), ("a" if is_key else "b", "put"), ("a", "get")]
    for number, (lane, f) in enumerate(ending):
        rows.append({EXTRA: lane, "op": f, "start": 5000 + 100 * number, "end": 5050 + 100 * number})

    state = {}
    for number, row in enumerate(sorted(rows, key=lambda row: row["start"] + row["end"]), 100):
        key = row[EXTRA] if is_key else None
        if row["op"] == "put":
            state[key] = number
        row["value"] = state.get(key)
    if is_faulty:
        rows[-1]["value"] = rows[-3]["value"]
    return as_csv(rows)


@pytest.mark.integration
@pytest.mark.parametrize("count", cases([150, 3000], default=[150]))
def test_no_client_is_proposed_as_a_key_and_no_key_as_a_client(count):
    for seed in range(count):
        rng = random.Random(f"lanes {seed}")
        is_key, is_faulty = rng.random() < 0.5, rng.random() < 0.5
        text = short_log(rng, is_key=is_key, is_faulty=is_faulty)
        _, offers = outcome_of(text)

        right_offer = [f"key={EXTRA}"] if is_key else [f"process={EXTRA}"]
        assert offers == [] or offers[0] in (right_offer, [f"ignore={EXTRA}"]), seed
        truth = "invalid" if is_faulty else "valid"
        assert validity(text, *right_offer, model="register") == truth, seed
        if is_key and offers:
            assert right_offer in offers, seed


@pytest.mark.parametrize("client_field", [None, "client"])
def test_clients_that_see_only_their_own_writes_are_not_proposed_as_keys(client_field):
    rows = []
    for number in range(1, 40):
        lane = number % 3
        common = {EXTRA: lane, "value": number} | ({client_field: lane} if client_field else {})
        rows.append(common | {"op": "put", "start": 10 * number, "end": 10 * number + 4})
        rows.append(common | {"op": "get", "start": 10 * number + 20, "end": 10 * number + 24})
    assert offers_in(question_on(as_csv(rows)))[0] == [f"ignore={EXTRA}"]


@pytest.fixture(params=["scanned", "parsed"])
def _both_readers(request, monkeypatch):
    if request.param == "parsed":
        monkeypatch.setattr(scanning, "scan", lambda *_: None)


def op(f, value=None, **fields):
    return {"op": f, "key": "x"} | ({} if value is None else {"value": value}) | fields


def log(*operations):
    return as_json_lines(
        {"client": 0, "start": 2 * n + 1, "end": 2 * n + 2} | one for n, one in enumerate(operations)
    )


def question_on(text, model=None):
    with pytest.raises(AmbiguousHistoryError) as question:
        check(io.StringIO(text), model)
    return str(question.value)


def validity(text, *fields, model=None):
    return check(io.StringIO(text), model, fields=fields).valid


def test_the_phase_of_a_test_is_not_proposed_as_a_key():
    steps = [op(f, number, stage=number // 10) for number in range(1, 30) for f in ("put", "get")]
    assert offers_in(question_on(log(*steps)))[0] == ["ignore=stage"]


def test_a_question_is_a_table_and_a_line():
    text = "who,op,key,val,t0,t1\n1,put,k,17,100,140\n2,get,k,17,110,190\n1,get,k,17,150,170\n"
    text += "2,get,k,17,200,210\n2,get,k,17,220,230\n"
    assert question_on(text).splitlines() == [
        "history: no field is known to hold an operation's start, end or process",
        "  field  such as  role",
        "  who    1        process?",
        '  op     "put"    operation',
        '  key    "k"      key',
        "  val    17       value",
        "  t0     100      start?",
        "  t1     140      end?",
        "If that is right, add: --field call=t0 --field return=t1 --field process=who",
    ]


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize("fields", [[], ["outcome=result:ok=ok"]])
@pytest.mark.parametrize(("key", "verdict"), [("x", "valid"), ("never written", "invalid")])
def test_a_read_of_0_beside_a_word_for_its_outcome_stays_0(fields, key, verdict):
    steps = [op("put", 1), op("get", 1), op("put", 0), op("get", 0, key=key)]
    assert validity(log(*(step | {"result": "ok"} for step in steps)), *fields) == verdict


@pytest.mark.usefixtures("_both_readers")
def test_a_code_of_0_for_updates_leaves_a_read_of_0_alone():
    steps = [op("put", 0, result=1), op("put", 5, result=1), op("put", 6, result=0), op("get", result=5)]
    (offer, *_) = offers_in(question_on(log(*steps)))
    assert offer == ["outcome=result:0=fail,*=ok"]
    assert validity(log(*steps), *offer) == "valid"
    assert validity(log(*steps, op("get", result=0)), *offer) == "invalid"


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (1, "invalid")])
def test_the_offer_for_a_flag_fails_no_operation_that_never_sets_it(seen, verdict):
    text = log(op("put", 1, won=False), op("cas", [1, 2], won=True), op("get", seen, won=False))
    assert ["outcome=won"] in offers_in(question_on(text))
    assert validity(text, "outcome=won") == verdict


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize("fields", [[], ["outcome=applied:false=fail"]])
@pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (1, "invalid"), (None, "invalid")])
def test_a_flag_of_updates_says_nothing_about_reads(fields, seen, verdict):
    steps = [op("put", 1, applied=True), op("put", 2, applied=True), op("get", seen, applied=False)]
    assert validity(log(*(step | {"status": "ok"} for step in steps)), *fields) == verdict


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(("expected", "verdict"), [(9, "valid"), (1, "invalid")])
def test_an_answered_cas_that_was_not_applied_found_another_value(expected, verdict):
    steps = [op("put", 1, applied=True), op("cas", [expected, 2], applied=False), op("get", 1, applied=False)]
    assert validity(log(*(step | {"status": "ok"} for step in steps))) == verdict


@pytest.mark.usefixtures("_both_readers")
def test_the_only_fields_with_data_are_not_offered_to_be_ignored():
    text = log(op("put", sent="a"), op("put", sent="b"), op("get", back="a"))
    assert offers_in(question_on(text)) == [["argument=sent", "result=back"]]
    with pytest.raises(AmbiguousHistoryError, match="the value of each put was taken for null"):
        validity(text, "ignore=sent,back", "assume=zero-is-absent")


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize("absent", ["", -1, "-"])
@pytest.mark.parametrize("model", [None, "register"])
def test_a_placeholder_that_nothing_wrote_is_a_question_and_excuses_no_loss(absent, model):
    steps = [op("read", absent), op("write", 1), op("read", 1)]
    (offer, *_) = offers_in(question_on(log(*steps), model))
    assert validity(log(*steps), *offer) == "valid"
    assert validity(log(*steps, op("read", absent)), model=model) == "invalid"


def test_a_cas_may_expect_the_placeholder():
    text = log(op("read", -1), op("cas", [-1, 1]), op("read", 1))
    assert validity(text, *offers_in(question_on(text))[0]) == "valid"


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (0, "invalid")])
def test_a_cas_may_leave_out_the_initial_0_that_it_expects(seen, verdict):
    text = log(op("read", 0), op("cas", 1, ok=True), op("cas", 2, old=7), op("read", seen))
    assert "--assume zero-is-absent" in question_on(text)
    assert check(io.StringIO(text), initial=0, fields=["assume=zero-is-absent"]).valid == verdict


def test_push_and_pop_may_be_those_of_a_queue():
    pushes = [op("push", 1), op("push", 2), op("push", 3)]
    assert "valid with --model fifo-queue" in question_on(log(*pushes, op("pop", 1)))
    assert validity(log(*pushes, op("pop", 1)), model="fifo-queue") == "valid"
    assert validity(log(*pushes, op("pop", 3))) == "valid"
    assert validity(log(*pushes, op("pop", 2))) == "invalid"  # although an unordered queue allows it


def test_an_object_that_keeps_repeating_and_dropping_values_is_no_queue():
    def rounds(*steps):
        return log(*(op(f, 10 * n + value, key=None) for n in range(3) for f, value in steps))

    assert validity(rounds(("put", 1), ("put", 2), ("get", 2), ("get", 2))) == "valid"
    assert "--model fifo-queue" in question_on(rounds(("put", 2), ("get", 2), ("get", 2)))
    assert "--model fifo-queue" in question_on(rounds(("put", 1), ("put", 2), ("get", 2)))


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize("owners", [(None, None), ("a", "b")])
def test_null_beside_ok_may_be_the_refusal_of_a_lock(write, owners):
    def locks(result):
        first = op("lock", owners[0], client=0, start=1, end=2, result="OK")
        return write([first, op("lock", owners[1], client=1, start=3, end=4, result=result)])

    assert offers_in(question_on(locks(None))) == [["outcome=result:null=fail"]]
    assert validity(locks(None), "outcome=result:null=fail") == "valid"
    assert validity(locks("OK")) == "invalid"


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(("unlocked", "offers"), [("OK", [["outcome=result:null=fail"]]), (None, [])])
def test_null_is_offered_as_a_failure_only_if_no_unlock_would_fail_too(unlocked, offers):
    text = log(op("lock", result="OK"), op("lock", result=None, client=1), op("unlock", result=unlocked))
    assert offers_in(question_on(text)) == offers


@pytest.mark.parametrize(("is_free", "verdict"), [(False, "valid"), (True, "invalid")])
def test_other_names_of_operations_are_offered_their_usual_ones(is_free, verdict):
    text = log(op("tryLock", result=True), op("tryLock", result=is_free, client=1), op("unlock"))
    outcome, offers = outcome_of(text)
    assert (outcome, offers) == ("question", [["f=op:trylock=acquire"]])
    assert validity(text, *offers[0]) == verdict


@pytest.mark.parametrize("member", ["value", "body"])
@pytest.mark.parametrize(("seen", "verdict"), [("b", "valid"), ("a", "invalid")])
def test_a_wrapped_result_is_offered_by_its_path(member, seen, verdict):
    steps = [("write", "a", "a"), ("write", "b", "b"), ("read", None, {member: seen, "age": 1})]
    text = as_json_lines(
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, *values in steps
        for kind, value in zip(("invoke", "ok"), values, strict=True)
    )
    assert offers_in(question_on(text)) == [[f"result=value.{member}"]]
    assert validity(text, f"result=value.{member}", "ignore=value.age") == verdict


@pytest.mark.parametrize("names", [("get", "get"), ("begin", "get", "put", "commit")])
def test_a_field_of_every_operation_is_not_offered_as_the_result_of_reads_that_found_nothing(names):
    records = (
        {"process": 0, "f": name, "start": 10 * place, "end": 10 * place + 5, "lane": 1 if place else 2}
        | {"get": {"key": "k"}, "put": {"key": "k", "value": 1}}.get(name, {})
        for place, name in enumerate(names)
    )
    assert offers_in(question_on(as_json_lines(records)))[0] == ["ignore=lane"]


@pytest.mark.parametrize("column", ["error", "error_code"])
def test_an_error_that_may_be_a_status_of_success_is_a_question(column):
    text = log(op("put", 1), op("get", 1), op("put", 2) | {column: 204}, op("get", 1))
    offers = offers_in(question_on(text))
    assert [validity(text, *offer) for offer in offers] == ["invalid", "valid"]
