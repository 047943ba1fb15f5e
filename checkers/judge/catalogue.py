"""The checkers that are not models, by the names that a history's header and ``check --checker`` use.

Rules of this module
    1. A checker is a pure function from a history and its options to a `Verdict`. A malformed history raises a
       `HistoryError`. So does a response of an unknown form in a file; in a run, that makes the verdict ``unknown``.
    2. A history without the operations that a checker needs is ``unknown``, since nothing was checked.
    3. An operation that the checker does not know may have changed the state, so the verdict is ``unknown`` unless it
       failed. Every checker has the option ``ignore``, which lists operations to leave out, joined by ``+``. For
       transactions, the name of an anomaly there means the same as in ``allow``.
    4. Registers and counters start at the history's initial value. If there is one, checkers of objects that start
       empty return ``unknown``.
"""

from __future__ import annotations

import importlib
import math
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from types import MappingProxyType
from typing import Any

from splitbrain.checkers.budget import Budget, OverBudget, guarded, now_s
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import DELETE_RANGE, SCAN, CheckerCall, CheckerCallError, History
from splitbrain.checkers.history.calls import UnknownFormError, calls_of
from splitbrain.checkers.history.initial_rows import are_lists
from splitbrain.checkers.history.synonyms import in_terms_of
from splitbrain.checkers.history.ties import with_client_order
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.models.effects import Use
from splitbrain.checkers.plugins.user_checker import CheckerObject, is_own, run_own
from splitbrain.checkers.transactions import NOT_UNIQUE
from splitbrain.checkers.transactions.isolation import ANOMALIES, canonical, models_in
from splitbrain.checkers.verdict import ConfirmationScope, Verdict
from splitbrain.checkers.workloads import LOG_OPERATIONS
from splitbrain.checkers.workloads.sessions import GUARANTEES


@dataclass(frozen=True, slots=True)
class CheckerEntry:
    """The description of a built-in checker.

    Attributes:
        summary: the property that it checks.
        check: the function.
        options: its options with their defaults.
        knows: the names of the operations that it supports.
        any_name: whether it accepts operations of any name, and goes by their values.
        needs: the operations without which it cannot decide.
        is_linearizability: whether it checks linearizability, and so takes the argument ``confirm``.
        uses_real_time: whether it needs to know when operations began.
        uses: the parts of operations that it checks, if it ignores some (`checkers.judge.usage`).
        inferred: the options whose default is not passed, because it infers them from the history or requires them.
        is_search: whether it searches for an order of its own, and so takes the argument ``budget``.
        judges_prefixes: whether no later operation can undo a violation, so that a run may stop at it.
    """

    summary: str
    check: Callable[..., Verdict]
    options: Mapping[str, Any]
    knows: Collection[str] = ()
    any_name: bool = False
    needs: Collection[str] = ()
    is_linearizability: bool = False
    uses_real_time: bool = True
    uses: Mapping[str, Use] | None = None
    inferred: Collection[str] = ()
    is_search: bool = False
    judges_prefixes: bool = False


def _deferred(module: str, name: str) -> Callable[..., Verdict]:
    """Return a checker that is imported when it is called; importing all takes longer than most checks."""

    def check(history: History, **options: Any) -> Verdict:
        function = getattr(importlib.import_module(f"splitbrain.checkers.{module}"), name)
        verdict: Verdict = function(history, **options)
        return verdict

    return check


#: Values for `CheckerEntry.uses`: of these updates, the argument is checked and the result is not.
_ADDITIONS = {"add": Use.ARGUMENT, "subtract": Use.ARGUMENT}
_SET_UPDATES = {"add": Use.ARGUMENT, "remove": Use.ARGUMENT}


CHECKERS: Mapping[str, CheckerEntry] = MappingProxyType(
    {
        "list-append": CheckerEntry(
            "transactions that append to lists and read them, against a consistency model (as Elle)",
            _deferred("transactions.list_append", "check_list_append"),
            {"model": "strict-serializable", "allow": ""},
            ("txn", "append", "read"),
            any_name=True,
            uses={"append": Use.ARGUMENT},
            judges_prefixes=True,
        ),
        "rw-register": CheckerEntry(
            "transactions that read and write registers, against a consistency model (as Elle)",
            _deferred("transactions.rw_register", "check_rw_register"),
            {"model": "strict-serializable", "allow": ""},
            ("txn", "read", "write"),
            any_name=True,
            uses={"write": Use.ARGUMENT},
            judges_prefixes=True,
        ),
        "set": CheckerEntry(
            "every acknowledged element is in the last read",
            _deferred("workloads.sets", "check_set"),
            {},
            ("add", "broadcast", "read", "remove"),
            uses=_SET_UPDATES,
        ),
        "set-full": CheckerEntry(
            "an element stays visible once it was read or acknowledged; measures stale reads",
            _deferred("workloads.sets", "check_set_full"),
            {"linearizable": True},
            ("add", "broadcast", "read", "remove"),
            uses=_SET_UPDATES,
            judges_prefixes=True,
        ),
        "bank": CheckerEntry(
            "the balances of a bank always add up",
            _deferred("workloads.bank", "check_bank"),
            {"total": 100, "accounts": 0, "negative": False},
            ("read", "transfer"),
            inferred=("total",),
            judges_prefixes=True,
            uses={"transfer": Use.ARGUMENT},
        ),
        "counter": CheckerEntry(
            "every read of a counter is within its bounds",
            _deferred("workloads.counters", "check_counter"),
            {},
            ("add", "subtract", "read"),
            uses=_ADDITIONS,
            judges_prefixes=True,
        ),
        "eventual-set": CheckerEntry(
            "every node converges to all acknowledged elements",
            _deferred("workloads.convergence", "check_eventual_set"),
            {},
            ("add", "broadcast", "read", "final-read"),
            needs=("final-read",),
            uses=_SET_UPDATES,
        ),
        "eventual-counter": CheckerEntry(
            "every node converges to a possible sum",
            _deferred("workloads.convergence", "check_eventual_counter"),
            {},
            ("add", "subtract", "read", "final-read"),
            uses=_ADDITIONS,
            needs=("final-read",),
        ),
        "eventual-register": CheckerEntry(
            "every node converges to the same written value",
            _deferred("workloads.convergence", "check_eventual_register"),
            {},
            ("write", "delete", "read", "final-read"),
            uses={"write": Use.ARGUMENT},
            needs=("final-read",),
        ),
        "answered": CheckerEntry(
            "at least this fraction of the operations succeeded",
            _deferred("workloads.availability", "check_answered"),
            {"share": 1.0},
            any_name=True,
        ),
        "echo": CheckerEntry(
            "each response equals its request",
            _deferred("workloads.echoes", "check_echo"),
            {},
            ("echo",),
            uses_real_time=False,
        ),
        "unique-ids": CheckerEntry(
            "no identifier is issued twice",
            _deferred("workloads.counters", "check_unique_ids"),
            {},
            ("generate",),
            uses_real_time=False,
            judges_prefixes=True,
        ),
        "queue": CheckerEntry(
            "only enqueued elements are dequeued, in order",
            _deferred("workloads.queues", "check_queue"),
            {"fifo": False, "redelivery": False},
            ("enqueue", "dequeue", "drain"),
            uses={"enqueue": Use.ARGUMENT},
            judges_prefixes=True,
        ),
        "total-queue": CheckerEntry(
            "each enqueued element is dequeued exactly once",
            _deferred("workloads.queues", "check_total_queue"),
            {"redelivery": False},
            ("enqueue", "dequeue", "drain"),
            uses={"enqueue": Use.ARGUMENT},
        ),
        "log": CheckerEntry(
            "Kafka-style logs: consistent offsets and ordered polls",
            _deferred("workloads.logs", "check_log"),
            {"whole": False},
            LOG_OPERATIONS,
            judges_prefixes=True,
        ),
        "watch": CheckerEntry(
            "a watcher sees every change once, in order",
            _deferred("workloads.watches", "check_watch"),
            {},
            ("write", "delete", "watch"),
            judges_prefixes=True,
        ),
        "lease": CheckerEntry(
            "a key exists for as long as its lease lasts",
            _deferred("workloads.leases", "check_lease"),
            {"ttl_ms": 2000},
            ("hold", "renew", "drop", "look"),
            judges_prefixes=True,
        ),
        "session": CheckerEntry(
            "read-your-writes, monotonic reads and writes, writes-follow-reads",
            _deferred("workloads.sessions", "check_sessions"),
            {"guarantees": "+".join(GUARANTEES)},
            ("append", "read"),
            judges_prefixes=True,
            uses={"append": Use.ARGUMENT},
        ),
        "causal": CheckerEntry(
            "registers are causally consistent",
            _deferred("workloads.causal", "check_causal"),
            {"convergence": True},
            ("read", "write"),
            uses_real_time=False,
            uses={"write": Use.ARGUMENT},
            judges_prefixes=True,
        ),
        "sequential": CheckerEntry(
            "one order of all operations fits a model and keeps each process's order",
            _deferred("workloads.sequential", "check_sequential"),
            {"model": ""},
            any_name=True,
            uses_real_time=False,
            is_search=True,
        ),
        "monotonic": CheckerEntry(
            "counters and timestamps that only grow are never seen to decrease",
            _deferred("workloads.monotonic", "check_monotonic"),
            {"order": "realtime", "unique": True},
            any_name=True,
            judges_prefixes=True,
        ),
        "causal-reverse": CheckerEntry(
            "no read sees a write without those that ended before it",
            _deferred("workloads.forks", "check_causal_reverse"),
            {},
            ("read", "write"),
            uses={"write": Use.ARGUMENT},
            judges_prefixes=True,
        ),
        "long-fork": CheckerEntry(
            "no two reads see two writes in opposite orders",
            _deferred("workloads.forks", "check_long_fork"),
            {},
            ("read", "write", "txn"),
            judges_prefixes=True,
            uses={"write": Use.ARGUMENT},
        ),
        "g2": CheckerEntry(
            "of two inserts that exclude each other one succeeds",
            _deferred("workloads.forks", "check_g2"),
            {},
            ("insert",),
            judges_prefixes=True,
            uses={"insert": Use.ARGUMENT},
        ),
        "revisions": CheckerEntry(
            "revisions never repeat and never go backwards",
            _deferred("workloads.revisions", "check_revisions"),
            {"reads": "key"},
            any_name=True,
            judges_prefixes=True,
        ),
        etcd.CHECKER: CheckerEntry(
            "a report of etcd's robustness tests is linearizable, and its watches keep etcd's guarantees",
            _deferred("etcd.check", "check_etcd"),
            {},
            (*etcd.OPERATIONS.values(), etcd.WATCH),
            needs=("range",),
        ),
        "multi-register": CheckerEntry(
            "reads and writes of several registers at once are linearizable, with each key as an independent group",
            _deferred("workloads.groups", "check_multi_register"),
            {},
            ("txn",),
            any_name=True,
            is_linearizability=True,
            judges_prefixes=True,
        ),
    }
)
"""Every checker by its name."""

#: The checkers whose objects always start empty (rule 4).
_BEGIN_EMPTY = frozenset(
    {
        "list-append",
        "set",
        "set-full",
        "eventual-set",
        "queue",
        "total-queue",
        "session",
        "causal-reverse",
        "long-fork",
    }
)
_TYPE_DESCRIPTIONS = {bool: "true or false", int: "an integer", float: "a number", str: "a word"}


def run_checker(
    call: CheckerCall,
    history: History,
    *,
    confirm: ConfirmationScope = "none",
    seconds: float = math.inf,
    budget: Budget | None = None,
) -> Verdict:
    """Return the checker's verdict; `confirm` is as for `check_linearizable`.

    The verdict is ``unknown`` if the checker exceeds the budget, or without one the `seconds` of CPU time.

    Raises:
        CheckerCallError: there is no such checker, or it has no such option, or not of that kind.
        HistoryError: the history is malformed.
    """
    entry = CHECKERS.get(call.name)
    try:
        # A checker that searches is given the budget. Any other is interrupted by `guarded`.
        if entry is not None and (entry.is_linearizability or entry.is_search):
            # It enforces the budget itself, so that the budget does not interrupt its counterexample.
            return _run(call, history, confirm, budget or Budget())
        budget = (budget or Budget(seconds=seconds)).started()
        with guarded(budget, len(history)):
            return _run(call, history, confirm, budget)
    except (OverBudget, UnknownFormError) as error:
        # Rule 1: `is_parsed` tells a history that was read from a file from that of a run.
        if isinstance(error, UnknownFormError) and history.is_parsed:
            raise UnknownFormError(f"{history.source}: {error}") from None
        return Verdict(
            valid="unknown",
            code="over-budget" if isinstance(error, OverBudget) else "unsuitable-check",
            checker=call.name,
            cause=str(error),
        )


def _run(call: CheckerCall, history: History, confirm: ConfirmationScope, budget: Budget) -> Verdict:
    """Validate the call, prepare the history and the options, and run the checker."""
    # A user-defined checker is given as an object, or named as FILE.py:CLASS.
    if isinstance(call, CheckerObject) or is_own(call.name):
        return run_own(call, history)
    entry = CHECKERS.get(call.name)
    if entry is None:
        from difflib import get_close_matches  # noqa: PLC0415 - only for a mistake

        close = get_close_matches(call.name, CHECKERS, n=1)
        hint = f"did you mean {close[0]!r}?" if close else f"known checkers: {', '.join(CHECKERS)}"
        raise CheckerCallError(f"unknown checker {call.name!r}; {hint}")
    options, ignored_fs = _options(call, entry)
    client_fs = history.client_fs()
    if ignored_fs:
        history = _without(history, ignored_fs)
    # Rename synonyms to the operation names that the checker knows. The checkers of transactions (those with the option
    # `allow`) need that although they accept any name.
    if not entry.any_name or "allow" in entry.options:
        history = in_terms_of(history, entry.knows, client_fs)
    cause = _unsupported_operation(call.name, entry, history) or _unsupported_initial(call.name, history)
    if cause:
        return Verdict(valid="unknown", code="unsuitable-check", checker=call.name, cause=cause)
    if entry.is_linearizability:
        options |= {"confirm": confirm, "budget": budget}
    if entry.is_search:
        options["budget"] = budget
    # The checkers of transactions and of etcd take a time limit.
    if "allow" in entry.options or call.name == etcd.CHECKER:
        options["seconds"] = budget.seconds_left()
    defaults = {name: value for name, value in entry.options.items() if name not in entry.inferred}
    verdict = _checked(entry, history, defaults | options, budget)
    ignored_but_absent = sorted(ignored_fs - client_fs) if client_fs else []
    note = f"ignore={'+'.join(ignored_but_absent)} has no effect, because the history has no operation with such a name"
    return replace(verdict, notes=(*verdict.notes, note)) if ignored_but_absent else verdict


def _checked(entry: CheckerEntry, history: History, options: dict[str, Any], budget: Budget) -> Verdict:
    """Run a checker, several times if the history has ties or repeated values that it cannot handle itself."""
    check = partial(entry.check, **options)
    is_transactional = "allow" in options
    if entry.uses_real_time and not entry.is_linearizability and not is_transactional:
        # Equal times (ties) can hide a violation of a client's own order, so a pass may be checked again for that.
        return with_client_order(history, check, lambda found: found.valid == "invalid")
    if not is_transactional:
        return check(history)
    from splitbrain.checkers.transactions import rows, unrecorded_writes  # noqa: PLC0415 - only for transactions

    # In SQL and in Adya's definitions, only phantoms distinguish this level from serializability.
    allows_phantoms = all(canonical(name).endswith("repeatable-read") for name in models_in(options["model"]))
    history, verdict = _on_single_keys(entry, history, options, budget, sees_phantoms=not allows_phantoms)
    if verdict.valid == "invalid" and (
        cause := unrecorded_writes.why_writes_are_unknown(history, verdict.anomalies)
    ):
        return Verdict(
            valid="unknown",
            code="unsuitable-check",
            checker=verdict.checker,
            model=verdict.model,
            cause=cause,
        )
    if allows_phantoms and rows.has_ranges(history):
        note = "repeatable-read permits phantoms, so the keys that a scan omits were not checked"
        return replace(verdict, notes=(*verdict.notes, note))
    return verdict


def _on_single_keys(
    entry: CheckerEntry, recorded: History, options: Mapping[str, Any], budget: Budget, *, sees_phantoms: bool
) -> tuple[History, Verdict]:
    """Rewrite and check transactions. Their ranges are as narrow as the verdict allows; see `lifetimes`."""
    from splitbrain.checkers.transactions import lifetimes, rows  # noqa: PLC0415 - only for transactions

    def rewritten(may_narrow: Collection[str], slack: int = 0) -> History:
        history = rows.with_single_keys(
            recorded, sees_phantoms=sees_phantoms, may_narrow=may_narrow, slack=slack
        )
        if entry is CHECKERS.get("list-append"):
            return rows.without_initial_elements(history)
        return history

    def checked(history: History) -> Verdict:
        return _of_transactions(partial(entry.check, **options), history, options, budget)

    model = options["model"]
    history = rewritten((SCAN, DELETE_RANGE))
    verdict = checked(history)
    narrowed = rows.narrowed_steps(history)
    if not narrowed:
        return history, verdict
    if lifetimes.proving_model(model) == canonical(model) and not options["allow"]:
        return history, verdict

    if verdict.valid != "valid" and DELETE_RANGE in narrowed:  # a key that it left out may explain a read
        narrowed -= {DELETE_RANGE}
        history = rewritten(narrowed)
        verdict = checked(history)
    if verdict.valid != "valid" or not rows.narrowed_steps(history):
        return history, verdict

    for slack in (0, *lifetimes.slacks_of(model)):
        wider = history if slack == 0 else rewritten(narrowed, slack)
        if _passes_in_real_time(entry, lifetimes.with_slack(wider, slack, model), options, budget):
            return history, verdict
    history = rewritten(())
    return history, checked(history)


def _passes_in_real_time(
    entry: CheckerEntry, narrowed: History, options: Mapping[str, Any], budget: Budget
) -> bool:
    """Whether a history with narrowed ranges passes the model which makes that a proof."""
    from splitbrain.checkers.transactions.lifetimes import proving_model  # noqa: PLC0415 - only for transactions

    seconds = budget.seconds_left() / 2  # the rest is for the full history
    if seconds <= 0:
        return False
    stricter = {**options, "model": proving_model(options["model"]), "allow": "", "seconds": seconds}
    half = replace(budget, seconds=seconds, started_s=now_s())
    return _of_transactions(partial(entry.check, **stricter), narrowed, stricter, half).valid == "valid"


def _of_transactions(
    check: Callable[[History], Verdict], history: History, options: Mapping[str, Any], budget: Budget
) -> Verdict:
    verdict = check(history)
    if not (verdict.cause or "").endswith(NOT_UNIQUE):
        return verdict
    # The checker of transactions gave up, because the written values are not unique.
    from splitbrain.checkers.workloads.repeated_values import check_repeated  # noqa: PLC0415 - few histories need it

    return check_repeated(history, check, budget, model=options["model"], allow=options["allow"])


def _options(call: CheckerCall, entry: CheckerEntry) -> tuple[dict[str, Any], frozenset[str]]:
    """Return the options for the checker, and the names of the operations to ignore.

    Raises:
        CheckerCallError: the checker has no such option, or not of that kind.
    """
    options = {**call.options}
    ignored = options.pop("ignore", "")
    if not isinstance(ignored, str):
        raise CheckerCallError(
            f"option ignore of checker {call.name} is {ignored!r}; give operation names joined by +"
        )
    for name, value in options.items():
        if name not in entry.options:
            known = ", ".join(("ignore", *entry.options))
            raise CheckerCallError(f"checker {call.name} has no option {name!r}; its options are {known}")
        # A value must have the type of its default. The bank's total may have a fraction, although its default has
        # none.
        expected = float if name == "total" else type(entry.options[name])
        if type(value) is not expected and not (expected is float and type(value) is int):
            kind = _TYPE_DESCRIPTIONS[expected]
            raise CheckerCallError(f"option {name} of checker {call.name} is {value!r}; give {kind}")
    ignored_names = frozenset(filter(None, ignored.split("+")))
    # Rule 3: move the names of anomalies from `ignore` to `allow`.
    if "allow" in entry.options and ignored_names & ANOMALIES:
        options["allow"] = "+".join(filter(None, (options.get("allow"), *sorted(ignored_names & ANOMALIES))))
        ignored_names -= ANOMALIES
    return options, ignored_names


def checkers_that_know(operations: Iterable[str]) -> tuple[str, ...]:
    """Return the checkers that support all these operations, and need no others.

    >>> checkers_that_know(["generate"])
    ('unique-ids',)
    """
    wanted = frozenset(operations)
    return tuple(
        name
        for name, entry in CHECKERS.items()
        if wanted and wanted.issubset(entry.knows) and wanted.issuperset(entry.needs)
    )


def _without(history: History, ignored: frozenset[str]) -> History:
    """Return the history without the client operations of these names."""
    return history.with_lines(
        [op for op in history.lines if op.f not in ignored or type(op.process) is not int]
    )


def _unsupported_operation(checker: str, entry: CheckerEntry, history: History) -> str:
    """Describe the first unsupported operation that may have taken effect; return "" if there is none."""
    fs = history.client_fs()
    if entry.any_name or fs.issubset(entry.knows):
        return ""
    unknown = next(
        (call for call in calls_of(history) if call.f not in entry.knows and call.status != "fail"), None
    )
    if unknown is None:
        return ""
    known, ignore = ", ".join(entry.knows), f"{checker}:ignore={unknown.f}"
    names = ", ".join(checkers_that_know(fs))
    advice = f"These checkers support all operations of the history: {names}. " if names else ""
    return (
        f"checker {checker} supports only these operations: {known}. Operation {unknown.span} is {unknown.f!r}. "
        f"{advice}If {unknown.f!r} does not change the state, you can skip it with --checker {ignore}"
    )


def _unsupported_initial(checker: str, history: History) -> str:
    """Explain that the checker cannot use the history's initial value; return "" if that does not apply."""
    if checker not in _BEGIN_EMPTY or history.initial in (None, [], ()):
        return ""
    if checker == "list-append" and are_lists(history.initial):
        return ""
    return (
        f"the history has the initial value {show(freeze(history.initial), 40)}, but this checker "
        "requires objects that start empty; give a model, such as --model set, or for transactions a list for each key"
    )
