"""Models of users, and what can be wrong with them: never a pass, and always a sentence that says what to mend."""

import contextlib
import re
import runpy
import signal
import sys
import time
from dataclasses import dataclass, field

import pytest

from splitbrain.checkers import Budget, History, Op, check_linearizable
from splitbrain.checkers.check import check
from splitbrain.checkers.history.values import FALSE
from splitbrain.checkers.linear.linearization import linearizations
from splitbrain.checkers.models.effects import Effect, Inconsistent
from splitbrain.checkers.models.validation import ModelError

ROWS = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", 1)]
FINE = [Op(n, n + 1, 0, kind, f, None, value) for n, (kind, f, value) in enumerate(ROWS)]


class Max:
    """The one of docs/own-model.md."""

    name = "max"

    def initial(self):
        return 0

    def step(self, state, operation):
        if operation.f == "write":
            return max(state, operation.argument)
        return state if operation.result == state else Inconsistent(f"the maximum is {state}")


def test_it_works_as_it_is():
    assert check_linearizable(FINE, Max()).valid == "valid"
    stale = [*FINE[:3], Op(3, 4, 0, "ok", "read", None, 0)]
    verdict = check_linearizable(stale, Max())
    assert verdict.valid == "invalid"
    assert any("the maximum is 1" in line for line in verdict.evidence)


class Plain:
    def __init__(self, value):
        self.value = value


@dataclass(frozen=True)
class Frozen:
    value: int


class Growing(list):
    def __hash__(self):
        return len(self)


@dataclass(frozen=True)
class Uncompared:
    seen: list = field(default_factory=list, compare=False)

    def append(self, value):
        self.seen.append(value)


def failing(_self, _state, _operation):
    raise KeyError("oops")


def forgetful(_self, state, operation):
    if operation.f == "write":
        max(state, operation.argument)


calls = iter(range(1_000))


def in_place(_self, state, _operation):
    state.append(1)
    return state


MISTAKES = {
    "a list": (
        list,
        lambda _self, state, operation: [*state, operation.argument],
        r"state \[\].* not hashable.*tuple",
    ),
    "a list later": (
        tuple,
        lambda _self, state, _operation: list(state),
        r"write 1 .*state \[\].* not hashable",
    ),
    "it fails": (int, failing, r"max failed at write 1 .*in the state 0 with KeyError: 'oops'"),
    "two arguments": (int, lambda _self, state: state, r"failed at write 1 .*TypeError"),
    "the class": (
        int,
        lambda _self, _state, _operation: Inconsistent,
        r"the class Inconsistent.*with a reason",
    ),
    "a bool": (
        int,
        lambda _self, _state, operation: operation.result == 1,
        r"returned True at write 1.*the next state",
    ),
    "porcupine's pair": (
        int,
        lambda _self, state, _operation: (True, state),
        r"returned \(True, 0\) at write 1",
    ),
    "a state and a reason": (
        tuple,
        lambda _self, state, _operation: (state, Inconsistent("no")),
        r"returned \(\(\), Inconsistent.* at write 1.*the next state",
    ),
    "a counter": (
        int,
        lambda _self, _state, _operation: next(calls),
        r"not pure: at write 1 .*returned 0, then 1",
    ),
    "identity": (
        lambda: Plain(0),
        lambda _self, _state, _operation: Plain(1),
        r"compare by identity.*frozen",
    ),
    "changed in place": (Growing, in_place, r"mutated the state"),
    "changed outside its hash": (Uncompared, in_place, r"mutated the state"),
}


@pytest.mark.parametrize(("initial", "step", "message"), MISTAKES.values(), ids=MISTAKES)
def test_a_mistake_is_unknown_and_told(initial, step, message):
    """With the operation, the state, and what to do."""
    made = type("Mistaken", (Max,), {"initial": lambda _self: initial(), "step": step})()
    verdict = check_linearizable(FINE, made)
    assert verdict.valid == "unknown"
    assert verdict.cause
    with pytest.raises(AssertionError, match=message):
        raise AssertionError(verdict.cause)
    assert "splitbrain" not in verdict.cause


@pytest.mark.parametrize(
    ("says", "message"),
    [
        ({"write": Effect.PURE}, r"says PURE, .* made it 1 at write 1"),
        ({"write": Effect.OVERWRITE}, r"says OVERWRITE, whose new state .* made it 1 and 2 at write 1"),
        (
            {"read": Effect.OVERWRITE},
            r"returned OVERWRITE, .* possible in every state, but step\(\) rejected it at read",
        ),
    ],
)
def test_an_effect_that_is_not_so(says, message):
    """The searches rest on what a model says of its steps."""
    made = type("Said", (Max,), {"effect": lambda _self, operation: says.get(operation.f, Effect.GENERAL)})()
    rows = [("invoke", "write", 2), ("ok", "write", 2), *ROWS[:3], ("ok", "read", 2)]
    lines = [Op(n, n + 1, 0, kind, f, None, value) for n, (kind, f, value) in enumerate(rows)]
    assert check_linearizable(lines, Max()).valid == "valid"
    two = [Op(n, n + 1, n // 2, kind, f, None, value) for n, (kind, f, value) in enumerate(rows[:4])]
    both = [two[0], two[2], two[1], two[3]]  # one after the other, in either order
    overlapping = [Op(n, n + 1, op.process, op.type, op.f, None, op.value) for n, op in enumerate(both)]
    stale = [*lines[:-1], Op(5, 6, 0, "ok", "read", None, 1)]
    causes = [check_linearizable(history, made).cause or "" for history in (FINE, lines, overlapping, stale)]
    assert any(re.search(message, cause) for cause in causes), causes


@pytest.mark.parametrize("said", ["PURE", None])
def test_an_effect_that_is_none_is_said(said):
    """It is the model's fault, with what to mend."""
    made = type("Said", (Max,), {"effect": lambda _self, _operation: said})()
    cause = check_linearizable(FINE, made).cause or ""
    assert "(index 0): return a splitbrain.Effect" in cause


def test_a_step_that_forgets_to_return_is_noted():
    """None may be a state; so it is one, and the verdict says so."""
    made = type("Forgetful", (Max,), {"step": forgetful})()
    verdict = check_linearizable(FINE, made)
    assert any("returned None at write 1" in note for note in verdict.notes)
    assert not check_linearizable(FINE, Max()).notes


def test_states_that_are_values_are_fine():
    """Frozen classes, and booleans where the first state is one."""
    made = type(
        "Framed",
        (Max,),
        {
            "initial": lambda _self: Frozen(0),
            "step": lambda _self, _state, operation: Frozen(operation.argument or 1),
        },
    )()
    assert check_linearizable(FINE, made).valid == "valid"
    lock = type(
        "Lock", (Max,), {"initial": lambda _self: False, "step": lambda _self, state, _operation: not state}
    )()
    assert check_linearizable(FINE, lock).valid == "valid"


@pytest.mark.parametrize(
    ("model", "message"),
    [
        (Max, r"Max is a class: pass an instance, Max\(\)"),
        (None, "None is not a model: it has no name"),
        (type("Nameless", (), {"initial": int, "step": max})(), "it has no name.*docs/own-model.md"),
        (type("Stuck", (), {"name": "stuck", "initial": int})(), "it has no step"),
    ],
)
def test_what_is_no_model(model, message):
    """Said before anything is checked."""
    with pytest.raises(TypeError, match=message):
        check_linearizable(FINE, model)


@pytest.mark.parametrize(
    "history", ["history.jsonl", [1], None, [{"process": 0, "type": "invoke", "f": "read"}]]
)
def test_what_is_no_history(history):
    """The path of one, and whatever else has no lines."""
    with pytest.raises(TypeError, match=r"read_history\(path\)"):
        check_linearizable(history, "register")


def test_a_model_is_named_by_its_file(tmp_path):
    """`splitbrain.check` takes the names that the command line takes, and a stored header may have."""
    (tmp_path / "mine.py").write_text(
        "from splitbrain import Inconsistent\n\n\nclass Ones:\n    name = 'ones'\n\n"
        "    def initial(self):\n        return 1\n\n"
        "    def step(self, state, operation):\n"
        "        return state if operation.result == 1 else Inconsistent('is no one')\n"
    )
    place = f"{tmp_path / 'mine.py'}:Ones"
    for seen, valid in ((1, "valid"), (2, "invalid")):
        lines = [Op(0, 1, 0, "invoke", "read"), Op(1, 2, 0, "ok", "read", value=seen)]
        assert check(lines, place).valid == check(History.of(lines, model=place)).valid == valid
    with pytest.raises(ValueError, match="has no Twos"):
        check(lines, place.replace("Ones", "Twos"))


@pytest.fixture
def impatient_watchdog(monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.models.watchdog.PATIENCE_S", 0.1)


def never_returns(_self, state, operation):
    while operation.f == "read":
        with contextlib.suppress(Exception):
            state += 1
    return state


@pytest.mark.integration
@pytest.mark.usefixtures("impatient_watchdog")
def test_a_step_that_never_returns_ends_with_the_budget():
    """It names the operation, and nothing is left of the timer."""
    handlers = [signal.getsignal(number) for number in (signal.SIGPROF, signal.SIGVTALRM)]
    made = type("Loop", (Max,), {"name": "loop", "step": never_returns})()
    verdict = check_linearizable(FINE, made, budget=Budget(seconds=0.2))
    assert verdict.valid == "unknown"
    assert re.search(
        r"step of the model loop does not return at read \(index 2\) in the state 0", verdict.cause
    )
    assert [signal.getsignal(number) for number in (signal.SIGPROF, signal.SIGVTALRM)] == handlers
    assert signal.getitimer(signal.ITIMER_PROF) == signal.getitimer(signal.ITIMER_VIRTUAL) == (0, 0)


@pytest.mark.integration
@pytest.mark.usefixtures("impatient_watchdog")
def test_a_step_that_hangs_while_shorthands_are_chosen_ends_with_the_budget():
    made = type("Loop", (Max,), {"step": never_returns})()
    verdict = check([{"f": "read", "value": "a", "start": 1, "end": 2}], made, budget=Budget(seconds=0.2))
    assert (verdict.valid, "budget of 0.2 s" in verdict.cause) == ("unknown", True)


@pytest.mark.integration
@pytest.mark.usefixtures("impatient_watchdog")
def test_an_effect_that_never_returns_is_told_too():
    """The searches ask it before any step."""

    def effect(_self, _operation):
        while True:
            pass

    made = type("Loop", (Max,), {"effect": effect})()
    cause = check_linearizable(FINE, made, budget=Budget(seconds=0.1)).cause
    assert "effect of the model max does not return at write 1 (index 0)" in cause
    with pytest.raises(ModelError, match="does not return"):
        linearizations(FINE, made, budget=Budget(seconds=0.1))


@pytest.mark.integration
@pytest.mark.usefixtures("impatient_watchdog")
def test_the_signals_of_others_are_left_alone():
    """One that is used is not taken; with the other one the step is ended all the same."""
    calls = []
    previous = signal.signal(signal.SIGPROF, lambda *_: calls.append(1))
    signal.setitimer(signal.ITIMER_PROF, 0.01, 0.01)
    try:
        made = type("Loop", (Max,), {"step": never_returns})()
        assert "does not return" in check_linearizable(FINE, made, budget=Budget(seconds=0.2)).cause
        assert signal.getitimer(signal.ITIMER_PROF)[1] > 0
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, previous)
    assert len(calls) > 5


@pytest.mark.integration
def test_slow_steps_that_return_are_not_ended():
    """They may go on for longer than the budget, as while a counterexample is made."""

    def slow(self, state, operation):
        until = time.process_time() + 0.1
        while time.process_time() < until:
            pass
        return Max.step(self, state, operation)

    made = type("Slow", (Max,), {"step": slow})()
    assert check_linearizable(FINE, made, budget=Budget(seconds=0.05)).cause is None


@pytest.mark.parametrize("late", range(1, 12))
def test_impurity_that_shows_late_leaves_no_verdict(late):
    """The search says invalid; then the step answers otherwise while the counterexample is made."""

    class Late(Max):
        asked = 0

        def step(self, state, operation):
            self.asked += 1
            if operation.f == "write":
                return operation.argument + (self.asked if self.asked > late else 0)
            return super().step(state, operation)

    verdict = check_linearizable([*FINE[:3], Op(3, 4, 0, "ok", "read", None, 0)], Late())
    assert verdict.valid == "unknown"
    assert "not pure" in verdict.cause


def told(*rows):
    """A history of one client."""
    lines = []
    for f, value in rows:
        at = len(lines)
        lines.append(Op(at, at, 0, "invoke", f, None, None if f == "read" else value))
        lines.append(Op(at + 1, at + 1, 0, "ok", f, None, value))
    return lines


class Sum(Max):
    """It keeps in `self` what belongs into the state."""

    name = "sum"

    def initial(self):
        self.n = 0
        return 0

    def step(self, state, operation):
        if operation.f == "add":
            self.n += operation.argument
            return state
        return state if operation.result == self.n else Inconsistent(f"it is {self.n}")


class SumOfClass(Sum):
    log = []  # noqa: RUF012

    def initial(self):
        return 0

    def step(self, state, operation):
        if operation.f == "add":
            self.log.append(operation.argument)
            return state
        return state if operation.result == sum(self.log) else Inconsistent("wrong")


class Latest(Sum):
    def step(self, state, operation):
        if operation.f == "add":
            self.n = operation.argument
            return state
        return state if operation.result == self.n else Inconsistent("wrong")


class Slotted:
    __slots__ = ("n",)
    name, initial, step = "slotted", Sum.initial, Sum.step


class Returned(Sum):
    def step(self, state, operation):
        self.n += 1
        return self.n


total = 0


class Global(SumOfClass):
    def step(self, state, operation):
        global total  # noqa: PLW0603
        if operation.f == "add":
            total += operation.argument
            return state
        return state if operation.result == total else Inconsistent("wrong")


@pytest.mark.parametrize("seen", [16, 8, 3, 99])
@pytest.mark.parametrize(
    ("made", "place"),
    [
        (Sum, "self.n"),
        (SumOfClass, "SumOfClass.log"),
        (Latest, "self.n"),
        (Slotted, "self.n"),
        (Returned, "self.n"),
        (Global, "total"),
    ],
)
def test_a_state_that_is_kept_elsewhere_leaves_no_verdict(made, place, seen):
    """Neither valid nor invalid; the cause names where it is."""
    verdict = check_linearizable(told(("add", 5), ("add", 3), ("read", seen)), made())
    assert verdict.valid == "unknown"
    assert "not pure" in verdict.cause
    assert f"{place}" in verdict.cause
    assert "changed" in verdict.cause


def test_a_cache_and_a_count_are_no_state():
    """They change no answer, and are there when the check is over."""

    class Caching(Max):
        def __init__(self):
            self.count = 0
            self.known = {}
            self.seen = []
            self.by = max

        def step(self, state, operation):
            self.count += 1
            self.seen.append(operation)
            if operation.f == "write":
                pair = (state, operation.argument)
                return self.known.setdefault(pair, self.by(pair))
            fits = self.known.setdefault((state, operation.invoke_index), operation.result == state)
            return state if fits else Inconsistent(f"after {self.count} calls it is {state}")

    for seen, valid in ((5, "valid"), (3, "invalid"), (8, "invalid")):
        model = Caching()
        lines = told(("write", 5), ("write", 3), ("read", seen))
        assert check_linearizable(lines, model).valid == valid
        assert model.count == len(model.seen) > 3
        assert model.known[0, 5] == 5


def asked(*rows):
    """A history of one client, by f, argument and result."""
    lines = []
    for f, argument, result in rows:
        at = len(lines)
        lines.append(Op(at, at, 0, "invoke", f, None, argument))
        lines.append(Op(at + 1, at + 1, 0, "ok", f, None, result))
    return lines


def stepping(start, step):
    given = {
        "name": "own",
        "initial": lambda _self: start,
        "step": lambda _self, state, operation: step(state, operation),
    }
    return type("Own", (), given)()


def register(wrong, start=None):
    """A register that returns something else than Inconsistent(reason) where a read is wrong."""

    def step(state, operation):
        if operation.f == "write":
            return operation.argument
        return state if operation.result == state else wrong(state, operation)

    return stepping(start, step)


def adding(state, operation):
    total = state + operation.argument
    return total if operation.result == total else "wrong"


def queue(state, operation):
    if operation.f == "push":
        return (*state, operation.argument)
    return state[1:] if state and operation.result == state[0] else "not the first"


def members(state, operation):
    if operation.f == "add":
        return state | {operation.argument}
    return state if bool(operation.result) == (operation.argument in state) else "it is not so"


def mapping(state, operation):
    if operation.f == "put":
        key, value = operation.argument
        return tuple(sorted({**dict(state), key: value}.items()))
    return state if operation.result == dict(state).get(operation.argument) else "another value"


def swapping(state, operation):
    if operation.f == "write":
        return operation.argument
    old, new = operation.argument
    return new if state == old else f"expected {state}"


def expected(state, _operation):
    return f"expected {state}"


WRITE_5, READ_99 = ("write", 5, 5), ("read", None, 99)
REASONS = {
    "a sentence": (register(expected), [WRITE_5, READ_99]),
    "at the start": (register(expected), [READ_99]),
    "of zero": (register(expected, 0), [READ_99]),
    "with the answer": (register(lambda state, o: f"expected {state}, got {o.result}"), [WRITE_5, READ_99]),
    "a word": (register(lambda *_: "stale"), [WRITE_5, READ_99]),
    "nothing": (register(lambda *_: None, 0), [WRITE_5, READ_99]),
    "of a text": (register(expected, ""), [("write", "a b", None), ("read", None, "c")]),
    "a sum": (stepping(0, adding), [("add", 1, 7)]),
    "a queue": (stepping((), queue), [("push", 3, None), ("pop", None, 4)]),
    "not in a set": (stepping(frozenset(), members), [("add", 3, None), ("has", 3, False)]),
    "in a set": (stepping(frozenset(), members), [("add", 3, None), ("has", 4, True)]),
    "a map": (stepping((), mapping), [("put", ["a", 7], None), ("get", "a", 8)]),
    "a swap": (stepping(0, swapping), [WRITE_5, ("cas", [3, 4], None)]),
}


@pytest.mark.parametrize(("model", "rows"), REASONS.values(), ids=REASONS)
def test_a_reason_is_no_state(model, rows):
    """It was taken for one, and the wrong answer for a right one."""
    verdict = check_linearizable(asked(*rows), model)
    assert verdict.valid == "unknown"
    assert "does so for any wrong result: return Inconsistent(" in verdict.cause


def correct(state, operation):
    """A register that may also be opened, closed, put at the end of, and learnt from."""
    answers = {
        "write": lambda: operation.argument,
        "open": lambda: state if operation.result == FALSE else "open",
        "close": lambda: "closed" if operation.result else state,
        "append": lambda: f"{state or ''}{operation.argument},",
        "cas": lambda: operation.argument[1] if operation.argument[0] == state else Inconsistent("other"),
        "learn": lambda: operation.result,
        "ship": lambda: "shipped",
    }
    if operation.f in answers:
        return answers[operation.f]()
    return state if operation.result == state else Inconsistent(f"it is {state}")


@pytest.mark.parametrize(
    "rows",
    [
        [WRITE_5, ("write", "a b", None), ("read", None, "a b"), ("write", "expected 5", None)],
        [("open", None, True), ("read", None, "open"), ("close", None, True), ("read", None, "closed")],
        [("append", 3, None), ("append", 4, None), ("read", None, "3,4,")],
        [WRITE_5, ("cas", [5, "a b"], None), ("read", None, "a b"), ("cas", ["a b", None], True)],
        [("learn", None, "x y"), ("read", None, "x y"), ("ship", 1, "done"), ("read", None, "shipped")],
    ],
)
@pytest.mark.parametrize("start", [None, 0, "new"])
def test_a_text_can_be_a_state(rows, start):
    """Whatever the state was before; a wrong answer is still found."""
    model = stepping(start, correct)
    rows = [("write", None, None), *rows]
    assert check_linearizable(asked(*rows), model).valid == "valid"
    assert check_linearizable(asked(*rows, ("read", None, "no")), model).valid == "invalid"


def test_a_sentence_that_may_be_a_state_is_noted():
    """Nothing proves that it is a reason."""

    def take(state, operation):
        return state - operation.argument if state >= operation.argument else "too little there"

    verdict = check_linearizable(asked(("take", 30, None)), stepping(10, take))
    assert any("to reject the operation, return Inconsistent(reason)" in note for note in verdict.notes)


@pytest.mark.parametrize("seen", ["memory.seen", "memory.get()", "get()"])
def test_data_in_a_module_beside_the_model_is_impure(tmp_path, monkeypatch, seen):
    (tmp_path / "memory.py").write_text("seen = set()\ndef get(): return seen\n")
    (tmp_path / "model.py").write_text(
        "import memory\nfrom memory import get\nfrom splitbrain import Inconsistent\n"
        "def step(self, state, operation):\n"
        f"    if operation.f == 'write': {seen}.add(operation.argument)\n"
        f"    return state if operation.f == 'write' or operation.result in {seen} else Inconsistent('no')\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    step = runpy.run_path(str(tmp_path / "model.py"))["step"]
    del sys.modules["memory"]

    verdict = check_linearizable(FINE, type("Seen", (Max,), {"step": step})())

    assert verdict.valid == "unknown"
    assert "seen" in verdict.cause
