"""Chooses a model or checker, the *target*, for a history whose user names none.

Rules of this module
    1. The evidence is, in this order: the header, the Jepsen test that is stored beside the history, and the shape of
       the operations.
    2. If the evidence leaves the guarantee open, the strictest usual one is chosen. The weaker ones are its *rivals*,
       and a note names the first that holds.
    3. If it leaves the meaning of an operation open, the rival is *decisive*: if that disagrees, the history is
       rejected as ambiguous.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.formats.stored_test import StoredTest, stored_test
from splitbrain.checkers.history import (
    READS,
    WRITES,
    CheckerCall,
    History,
    HistoryError,
    Op,
    is_transaction,
    step_name,
    why_empty,
)
from splitbrain.checkers.history.assumptions import (
    Alternative,
    Assumption,
    Doubt,
    assume_field,
    option_of,
)
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import RANGE_NAMES
from splitbrain.checkers.history.synonyms import FINAL_READ, SPELLINGS, STATEMENTS, in_terms_of, synonym_in
from splitbrain.checkers.judge.results import REPORTING_SET, Evidence
from splitbrain.checkers.judge.unknown_operations import advice_on_names
from splitbrain.checkers.judge.usage import ignored_argument, ignored_evidence
from splitbrain.checkers.models import Model, model_by_name, uses_of
from splitbrain.checkers.models.registers import REPORTING_KV

#: The name of a model, or a checker with its options.
Target = str | CheckerCall

#: Each model with the operations that it knows. The first that knows all operations of a history is chosen.
_MODEL_BY_FS: tuple[tuple[frozenset[str], str], ...] = (
    (frozenset({"read", "write"}), "register"),
    (frozenset({"read", "write", "cas"}), "cas-register"),
    (frozenset({"get", "put", "append"}), "string-kv"),
    (frozenset({"get", "put", "read", "write", "cas", "delete", *RANGE_NAMES}), "kv"),
    (frozenset({"get", "read", "versioned-put"}), "versioned-kv"),
    (frozenset({"txn"}), "multi-register"),
    (frozenset({"enqueue", "dequeue", "peek", "size"}), "fifo-queue"),
    (frozenset({"push", "pop", "peek", "size"}), "stack"),
    (frozenset({"acquire", "release"}), "mutex"),
    (frozenset({"acquire", "renew", "release"}), "lease"),
    (frozenset({"read", "append"}), "append-list"),
    (frozenset({"read", "get", "add", "remove", "contains", "size"}), "set"),
    (frozenset({"read", "get", "add", "subtract", "write", "put", "set", "cas"}), "counter"),
)
#: Operations that only one workload has, and its checker (docs/workloads.md). That must know the other operations too.
_CHECKER_BY_F: tuple[tuple[frozenset[str], CheckerCall], ...] = (
    (frozenset({"transfer"}), CheckerCall("bank")),
    (frozenset({"generate"}), CheckerCall("unique-ids")),
    (frozenset({"echo"}), CheckerCall("echo")),
    (frozenset({"broadcast"}), CheckerCall("set-full", {"linearizable": False})),
    (frozenset({"send", "subscribe", "assign"}), CheckerCall("log")),
    (frozenset({"drain"}), CheckerCall("total-queue")),
    (frozenset({"watch"}), CheckerCall("watch")),
    (frozenset({"hold", "drop", "look"}), CheckerCall("lease")),
)
#: The rivals of strict serializability, in the order in which they are tried.
_WEAKER_ISOLATION = (
    "strong-session-serializable",
    "serializable",
    "snapshot-isolation",
    "causal",
    "read-atomic",
    "read-committed",
    "read-uncommitted",
)
_EVENTUAL_SET = CheckerCall("set-full", {"linearizable": False})


def _rival(
    target: Target, meaning: str, against: str = "invalid", *, is_decisive: bool = False
) -> Assumption:
    """Return the assumption that another target does not apply.

    Args:
        target: the other model or checker.
        meaning: when it would be the right one, as a clause that starts with "if".
        against: the verdict of the chosen target after which the rival is tried.
        is_decisive: see rule 3.
    """
    alternatives = (Alternative(target=target, meaning=meaning),)
    if is_decisive:
        return Doubt("what the operations mean", (against,), alternatives, topic=meaning)
    return Assumption("the guarantee", (against,), alternatives, is_advice=True)


class Choice(msgspec.Struct, frozen=True):
    """How a history is checked, and why.

    Attributes:
        target: the model or checker.
        why: the evidence, as a sentence.
        rivals: tried in order, until one disagrees.
        convention: a model with the same guarantee whose results mean something else, such as ``get-and-add`` for
            ``add-and-get``. It replaces a target that does not pass, if it finds no violation or a later one.
        fallback: used if the target cannot decide.
        test: the test that is stored beside the history.
        is_named: whether the caller, the header or the stored test names the target.
        is_sequential: whether the model is checked for sequential consistency.
    """

    target: Target | Model
    why: str
    rivals: tuple[Assumption, ...] = ()
    convention: Choice | None = None
    fallback: str | None = None
    test: StoredTest | None = None
    is_named: bool = False
    is_sequential: bool = False

    @property
    def assumptions(self) -> tuple[Assumption, ...]:
        """The rivals, each with the option that confirms the choice."""
        option = option_of(self.target) if self.rivals else ""
        return tuple(
            replace(rival, chosen=f"was taken from {option}", remedy=option) for rival in self.rivals
        )


def choose(history: History) -> Choice:
    """Choose by the rules of the module.

    Raises:
        HistoryError: nothing fits the operations.
    """
    if history.model is not None:
        return Choice(
            history.model,
            f"model {history.model}, which is named in the header of the history file",
            is_named=True,
        )
    test = stored_test(history.source)
    shape = _Shape(history)
    choice = shape.choice()
    if test is not None:
        of_test = _by_test(test, shape, choice)
        choice = replace(of_test or choice, test=test, is_named=of_test is not None)
    return choice


def choose_by_shape(history: History) -> Choice:
    """Choose by the operations alone.

    Raises:
        HistoryError: nothing fits them.
    """
    return _Shape(history).choice()


def default_model(history: History) -> tuple[str, str]:
    """Return the best model for a history and the reason, for callers that only check linearizability.

    Raises:
        HistoryError: no model fits the operations.
    """
    choice = choose(history) if history.model is not None else choose_by_shape(history)
    if isinstance(choice.target, str):
        return choice.target, choice.why
    if choice.target.name == "rw-register":
        return "strict-multi-register", _reason_for("strict-multi-register", sorted(history.client_fs()))
    listed = ", ".join(sorted(history.client_fs()))
    raise HistoryError(
        f"{_source_prefix(history)}no linearizability model fits the operations in this history ({listed}); use "
        f"{option_of(choice.target)}"
    )


def choose_sequential(history: History) -> Choice:
    """Choose for a check of sequential consistency.

    Raises:
        HistoryError: no model fits the operations.
    """
    from splitbrain.checkers.workloads import sequential  # noqa: PLC0415 - rarely needed

    if any(is_transaction(op.value) for op in history.samples):
        return Choice(CheckerCall(transaction_checker(history), {"model": sequential.NAME}), "")
    if default_model(history)[0] in {"register", "cas-register"}:  # they let a read of null pass
        return Choice(sequential.default_register(history), "", is_named=history.model is not None)
    choice = choose(history) if history.model is not None else choose_by_shape(history)
    return replace(choice, rivals=tuple(rival for rival in choice.rivals if not rival.is_advice))


def transaction_checker(history: History) -> str:
    """Return the checker for the transactions of a history: of lists if any appends, else of registers."""
    appends = (
        op.f == "append"
        or (is_transaction(op.value) and any(str(step[0]).endswith("append") for step in op.value))
        for op in _sample_invocations(history)
    )
    return "list-append" if any(appends) else "rw-register"


def has_transactions(history: History) -> bool:
    """Whether there are transactions, beside which only `STATEMENTS` stand."""
    if history.client_fs() <= STATEMENTS.keys():
        return False
    values = [op.value for op in _sample_invocations(history) if op.f not in STATEMENTS]
    return all(value == [] or is_transaction(value) for value in values) and (
        any(values) or len(history.client_fs()) > 1
    )


def has_ranges_or_deletes(history: History) -> bool:
    """Whether there are transactions, and anything else than their reads and writes of single keys."""
    return has_transactions(history) and any(
        op.f in STATEMENTS or any(step_name(step) not in ("r", "w", "append") for step in op.value)
        for op in _sample_invocations(history)
    )


def _source_prefix(history: History) -> str:
    return f"{history.source}: " if history.source else ""


def _invocations(history: History) -> Iterator[Op]:
    return (op for op in history.lines if op.type == "invoke" and type(op.process) is int)


def _sample_invocations(history: History) -> Iterator[Op]:
    return (op for op in history.samples if op.type == "invoke" and type(op.process) is int)


def _reason_for(target: Target, fs: Sequence[str], extra_clause: str = "") -> str:
    """Return the sentence that explains a choice by the operations `fs`; `extra_clause` is a further clause for it."""
    kind, _, name = option_of(target).removeprefix("--").partition(" ")
    return (
        f"{kind} {name} was chosen because it fits the operations ({', '.join(fs)}){extra_clause}. Use --{kind} "
        "to choose another"
    )


def _usual_names(names: set[str]) -> set[str]:
    """Replace synonyms where only that makes the operations those of a model, as for ``add`` beside ``poll``."""
    # A poll or an insert without other updates belongs to the log or G2 workload, not to a queue or set.
    is_workload = names <= {"poll", "insert", "read"}
    if not is_workload and not any(known >= names for known, _ in _MODEL_BY_FS):
        for known, _ in _MODEL_BY_FS:
            if (usual := {synonym_in(known, f) or f for f in names}) <= known:
                return usual
    return names


def _fits_a_model(fs: set[str]) -> bool:
    names = _usual_names({SPELLINGS.get(f, f) for f in fs})
    return any(known >= names for known, _ in _MODEL_BY_FS)


class _Shape:
    """The names and values of a history's operations, from which a target is inferred."""

    def __init__(self, history: History) -> None:
        self.history = history
        #: The names of the operations as recorded.
        self.fs = sorted(history.client_fs())
        #: The same names in the spelling that the models use.
        self.names = _usual_names({SPELLINGS.get(f, f) for f in self.fs})

    def choice(self) -> Choice:
        if not self.fs and why_empty(self.history) is not None:
            return Choice("register", "")  # with any model the answer is that nothing was checked
        if self._is_of_transactions() or has_transactions(self.history):
            return self._choose_transactions()
        # Take the first model that knows all names. Then refine it by the values, and add rivals.
        names = {"read" if f == FINAL_READ else f for f in self.names}
        model = next((model for known, model in _MODEL_BY_FS if known >= names), None)
        if model == "counter" and names.isdisjoint({"add", "subtract"}):
            model = "kv"
        if model is None or (model == "multi-register" and self._is_kafka()):
            return self._choose_workload()
        if names <= {*READS, *WRITES, "set", "cas", "delete"} and (
            "previous_values" in self.history.ignored or self._evidence_beyond("kv") is Evidence.CLEAR
        ):
            return self._choice_of(REPORTING_KV, "; in this model, updates return what the key held")
        refine = {
            "register": self._choose_register,
            "cas-register": self._choose_register,
            "string-kv": self._choose_strings,
            "mutex": self._choose_lock,
            "set": self._choose_collection,
            "counter": self._choose_collection,
            "fifo-queue": self._choose_queue,
            "stack": self._choose_stack,
        }.get(model, self._choice_of)
        choice = refine(model)
        if names == {"put", "get"} and all(op.key is None for op in self._sample()):
            meaning = "if get takes the oldest element, as from Python's Queue"
            verdicts = ("invalid",) if self._keeps_and_overwrites() else ("valid", "invalid")
            queues = [_rival("fifo-queue", meaning, against, is_decisive=True) for against in verdicts]
            return replace(choice, rivals=(*queues, *choice.rivals))
        return (
            replace(choice, rivals=(*self._rivals_for_empty_objects(), *choice.rivals))
            if names <= READS
            else choice
        )

    def _keeps_and_overwrites(self) -> bool:
        """Whether several values are read twice, and several never, although later ones are.

        A broken queue may repeat elements, or lose them. An object that keeps doing both is a register.
        """
        written = [hashable(op.value) for op in _invocations(self.history) if op.f == "put"]
        reads = Counter(hashable(op.value) for op in self.history.lines if (op.type, op.f) == ("ok", "get"))
        repeated = [value for value, count in Counter(written).items() if reads[value] > count]
        while written and written[-1] not in reads:  # a queue may still hold these
            written.pop()
        return len(repeated) > 1 and len(set(written) - reads.keys()) > 1

    def _rivals_for_empty_objects(self) -> Iterator[Assumption]:
        """Yield a rival for a history of only reads, whose 0 or empty list may come from a new counter or set."""
        results = (op.value for op in self._sample() if op.type == "ok" and op.value is not None)
        first = next(results, None)
        if first is not False and first in (0, [], (), frozenset()):
            model = "counter" if first == 0 else "set"
            yield _rival(model, f"if the object is a {model} that was never updated", is_decisive=True)

    def _choice_of(self, target: Target, extra_clause: str = "", *rivals: Assumption) -> Choice:
        """Return the choice of this target; `extra_clause` is a further clause for its explanation."""
        return Choice(target, _reason_for(target, self.fs, extra_clause), rivals)

    def _choose_workload(self) -> Choice:
        """Choose a workload's checker for operations that fit no model, or raise a `HistoryError` with advice."""
        from splitbrain.checkers.judge.catalogue import checkers_that_know  # noqa: PLC0415 - most histories need no catalogue

        # A checker passes over an unknown operation that failed.
        effective = {op.f for op in self._sample() if op.type in ("ok", "info")}
        fitting = checkers_that_know(effective or self.fs)
        for own_fs, checker in _CHECKER_BY_F:
            if own_fs & self.names and checker.name in fitting:
                stricter = _rival(CheckerCall("set-full"), "if every read must be up to date", "valid")
                return self._choice_of(checker, "", *([stricter] if checker == _EVENTUAL_SET else []))
        if self._is_kafka():
            return self._choice_of(CheckerCall("log"))
        if self._is_g2():
            return self._choice_of(CheckerCall("g2"))

        # For the operations of these two, the values would have chosen them.
        checkers = " or ".join(name for name in checkers_that_know(self.fs) if name not in ("log", "g2"))
        remedy = f"give --checker {checkers}" if checkers else advice_on_names(self.history, _fits_a_model)
        raise HistoryError(
            f"{_source_prefix(self.history)}no model fits the operations in this history "
            f"({', '.join(self.fs)}); {remedy}"
        )

    def _is_g2(self) -> bool:
        """Whether each operation inserts into one of two tables, as ``insert [null, 7]`` does in Jepsen's G2 test.

        That pair may follow its key, as in ``[3, [null, 7]]``.
        """
        for op in _sample_invocations(self.history):
            match op.f, op.value:
                case "insert", [None, _] | [_, None] | [_, [None, _] | [_, None]]:
                    continue
            return False
        return True

    def _is_kafka(self) -> bool:
        """Whether operations have the steps of the Kafka workload."""
        steps = (step for op in _invocations(self.history) if isinstance(op.value, list) for step in op.value)
        return any(
            isinstance(step, list) and step[:1] in (["send"], [":send"], ["poll"], [":poll"])
            for step in steps
        )

    def _is_of_transactions(self) -> bool:
        values = (op.value for op in _sample_invocations(self.history) if op.value != [] or op.f != "txn")
        # There is at least one value, and all are transactions. An empty txn is no evidence.
        return is_transaction(next(values, None)) and all(map(is_transaction, values))

    def _choose_transactions(self) -> Choice:
        name = transaction_checker(self.history)
        level = "strong-session-serializable" if self.history.format == "plume" else "strict-serializable"
        weaker = [
            _rival(CheckerCall(name, {"model": model}), "if your system promises only that isolation level")
            for model in _WEAKER_ISOLATION
            if model != level
        ]
        choice = self._choice_of(CheckerCall(name, {"model": level}), "", *weaker)
        # Plume's files have no real time, hence the weaker level above. If it is undecided, causal is tried.
        if self.history.format == "plume":
            causal = _rival(
                CheckerCall(name, {"model": "causal"}),
                "if your system promises only that isolation level",
                "unknown",
            )
            return replace(choice, rivals=(*choice.rivals, causal))
        if name == "list-append" or has_ranges_or_deletes(self.history):
            return choice
        first = next(op.value for op in _sample_invocations(self.history) if op.value)
        if str(first[0][0]).removeprefix(":") in {"read", "write"} and self._repeats_values():
            # Knossos spells steps so; its tests start with values that they do not record.
            return self._choice_of("multi-register", "; this model allows any initial value for a key")
        return replace(choice, fallback="strict-multi-register")

    def _repeats_values(self) -> bool:
        """Whether transactions write the same value to the same key more than once."""
        writes = [
            hashable([op.key, *step[1:]])
            for op in _invocations(self.history)
            for step in op.value
            if str(step[0]).removeprefix(":") in {"w", "write"}
        ]
        return len(set(writes)) < len(writes)

    def _choose_register(self, model: str) -> Choice:
        """Choose the meaning of a read of null: any value, as in Knossos, or an absent key, as elsewhere."""
        if self.history.format in {"edn", "jepsen-log"}:
            return self._choice_of(
                model, "; in this model, a read that returns null is consistent with any value"
            )
        lenient = Alternative(
            (assume_field("nulls"), assume_field("reasons")),
            target=model,
            meaning="if a read of null and a failed cas say nothing about the value",
        )
        rival = Assumption("the guarantee", ("invalid",), (lenient,), is_advice=True)
        return self._choice_of(
            "etcd-register", "; in this model, a read of null means that the key is absent", rival
        )

    def _choose_strings(self, model: str) -> Choice:
        """Choose for get, put and append: the model of strings if the first update has one, else lists or ``kv``."""
        first = next((op.value for op in self._sample() if op.type == "invoke" and op.f not in READS), "")
        if isinstance(first, str):
            return self._choice_of(model)
        return self._choice_of("append-list" if "append" in self.names else "kv")

    def _sample(self) -> Iterator[Op]:
        """Yield the sample events of clients."""
        return (op for op in self.history.samples if type(op.process) is int)

    def _evidence_beyond(self, model: str) -> Evidence:
        """Return how clearly the results that the model would ignore show the object's state."""
        uses = uses_of(model_by_name(model)) or {}
        return ignored_evidence(in_terms_of(self.history, uses, self.fs), model, uses)

    def _choose_lock(self, model: str) -> Choice:
        uses = uses_of(model_by_name(model)) or {}
        tokens = [
            op.value
            for op in self.history.lines
            if op.type == "ok" and SPELLINGS.get(op.f, op.f) == "acquire"
        ]
        if_reentrant = "if the holder may acquire the lock again"
        if self._evidence_beyond(model) and all(type(token) is int for token in tokens):
            reentrant = _rival("reentrant-fenced-mutex", if_reentrant, is_decisive=True)
            expiring = _rival("lease", "if the lock expires")
            return self._choice_of(
                "fenced-mutex", "; in this model, acquire returns a fencing token", reentrant, expiring
            )
        has_owners = any(op.value is not None for op in _invocations(self.history))
        reentrant = _rival("reentrant-mutex", if_reentrant, is_decisive=has_owners)
        if ignored_argument(in_terms_of(self.history, uses, self.fs), uses):
            return self._choice_of(
                "owned-mutex", "; in this model, an operation's value names the lock's owner", reentrant
            )
        owned = _rival("owned-mutex", "if only the process that acquired the lock may release it", "valid")
        return self._choice_of(model, "", reentrant, owned)

    def _choose_queue(self, model: str) -> Choice:
        return self._choice_of(
            model, "", _rival("unordered-queue", "if the order of elements does not matter")
        )

    def _choose_stack(self, model: str) -> Choice:
        queue = _rival("fifo-queue", "if pop takes the oldest element", is_decisive=True)
        return self._choice_of(model, "", queue)

    def _choose_collection(self, model: str) -> Choice:
        """Choose between sets and counters, which both have ``add`` and ``read``."""
        first_read_result = None
        for op in self._sample():
            is_read = op.f in READS or op.f == FINAL_READ
            if is_read and op.type == "ok" and op.value is not None:
                first_read_result = op.value
                break
        if isinstance(first_read_result, dict) and self.fs == ["inc", "read"]:  # Jepsen's monotonic workload
            return self._choice_of(CheckerCall("monotonic"))

        if model != "set":
            is_set = False
        elif self.names & {"remove", "contains", "size"}:  # a counter has none of these
            is_set = True
        elif first_read_result is not None:
            is_set = isinstance(first_read_result, list | tuple | set | frozenset)
        else:
            is_set = self._looks_like_elements()
        model = "set" if is_set else "counter"

        # Final reads are made after the system had time to converge, so they suggest eventual consistency.
        if self.names <= {"add", "subtract", "read", FINAL_READ} and self._has_final_reads():
            stricter = _rival(model, "if every read must be up to date", "valid")
            return self._choice_of(
                CheckerCall(f"eventual-{model}"),
                "; this checker requires only the final reads to be up to date",
                stricter,
            )

        if is_set:
            if self._evidence_beyond(model) is Evidence.CLEAR:
                return self._choice_of(
                    REPORTING_SET, "; in this model, add and remove return whether they changed the set"
                )
            return self._choice_of(model, "", _rival(_EVENTUAL_SET, "if reads may be stale"))

        # A returned number may be the counter's value after the addition, or before it.
        if self._evidence_beyond(model) and self._updates_return(int, float):
            clause = "; in this model, an addition returns the counter's value"
            returns_new = self._choice_of("add-and-get", clause)
            returns_old = self._choice_of("get-and-add", clause)
            return replace(returns_new, convention=returns_old)
        if not self.names <= {*READS, "add", "subtract"}:
            return self._choice_of(model, "")
        bounds = _rival(
            CheckerCall("counter"),
            "if a read may return any value between the lowest and the highest possible sum",
        )
        return self._choice_of(model, "", bounds)

    def _has_final_reads(self) -> bool:
        return FINAL_READ in self.names or any(op.final for op in self.history.samples)

    def _looks_like_elements(self) -> bool:
        """Whether the additions are those of a set rather than a counter, in a history without reads."""
        if "add" not in self.fs or any(
            not isinstance(op.value, int | float | None) for op in _invocations(self.history)
        ):
            return "add" in self.fs
        return not (self._evidence_beyond("counter") and self._updates_return(int))

    def _updates_return(self, *kinds: type) -> bool:
        """Whether some update other than a write returns a value of one of these types."""
        excluded_fs = {*READS, *WRITES, "contains", "size"}
        return any(
            type(op.value) in kinds
            for op in self.history.samples
            if op.type == "ok" and op.f not in excluded_fs
        )


def _by_test(test: StoredTest, shape: _Shape, choice: Choice) -> Choice | None:
    """Return the check that the stored test ran, where that is known and fits the operations."""
    target = choice.target
    name = target if isinstance(target, str) else target.name
    is_knossos = test.name == "lin-kv" or test.reports("knossos.model", ":analyzer ")
    # A test that ran Knossos confirms the model, so no rival is decisive any more.
    if isinstance(target, str) and is_knossos:
        rivals = tuple(replace(rival, is_advice=True) for rival in choice.rivals)
        return replace(
            choice,
            why=f"{choice.why}; the Jepsen test {test.name} also checked linearizability, with Knossos",
            rivals=rivals,
        )
    if name in {"list-append", "rw-register"}:
        call = _isolation_of(test, name)
    elif name == "bank":
        settings = {"total": test.setting("total-amount"), "negative": test.setting("negative-balances?")}
        call = CheckerCall(
            name, {option: value for option, value in settings.items() if isinstance(value, int)}
        )
    else:
        call = _collection_checker(test, shape)
    if call is None:
        return None
    kind = option_of(call).removeprefix("--")
    return Choice(
        call,
        f"{kind} was chosen because the Jepsen test {test.name} used it; use --checker to choose another",
    )


def _isolation_of(test: StoredTest, checker: str) -> CheckerCall | None:
    """Return the checker of transactions that the test used; None if its isolation levels are missing or unknown."""
    from splitbrain.checkers.transactions.isolation import is_model  # noqa: PLC0415 - only for transactions

    named: Any = test.setting("consistency-models") or test.setting("expected-consistency-model")
    models = sorted(
        str(model).removeprefix(":") for model in ([named] if isinstance(named, str) else named or ())
    )
    if test.reports(":early-read-count") and checker == "rw-register":
        return CheckerCall("long-fork")
    return (
        CheckerCall(checker, {"model": "+".join(models)}) if models and all(map(is_model, models)) else None
    )


def _collection_checker(test: StoredTest, shape: _Shape) -> CheckerCall | None:
    """Return the checker of sets, counters or queues that the test used, which the keys of its results identify."""
    if shape.names <= {"enqueue", "dequeue", "drain"}:
        return CheckerCall("total-queue") if test.reports(":recovered") else None
    if not shape.names <= {"add", "broadcast", "read"}:
        return None
    # Jepsen does not store the option of set-full. A run that passed has no stale element, or allowed them.
    set_full = _EVENTUAL_SET if test.recorded()[0] == "valid" else CheckerCall("set-full")
    # Pairs of a condition and a checker. The first whose condition holds is chosen.
    evidence = (
        (
            test.name in {"g-counter", "pn-counter"} or test.reports(":final-reads"),
            CheckerCall("eventual-counter"),
        ),
        (test.name in {"g-set", "broadcast"}, _EVENTUAL_SET),
        (test.reports(":stable-count"), set_full),
        (test.reports(":recovered"), CheckerCall("set")),
        (test.reports(":reads [", ":reads\n"), CheckerCall("counter")),
    )
    return next((call for fits, call in evidence if fits), None)
