"""One run of the linearizability check: applies the algorithms to each key, and explains the first violation.

A *key* names one independent object, such as a register. To *refute* a key is to show that it is not linearizable. The
algorithms run from the cheapest to the most general, and each passes the keys that it cannot decide to the next:

    zones         registers in which each value is written once (`checkers.linear.registers`)
    intervals     register reads that are impossible by themselves (`checkers.linear.intervals`)
    unwritten     reads of an element that no operation added to its collection (`checkers.linear.containers`)
    containers    queues, stacks, sets and lists with unique values (`checkers.linear.containers`)
    revisions     responses with revision numbers (`checkers.linear.revisions`, `revision_conflicts`, `revision_search`)
    quick search  a short compiled search (`checkers.linear.easy_keys`)
    excerpts      long strings, near the place where that search was stuck (`checkers.linear.excerpts`)
    counts        counters that lose updates or go backwards (`checkers.linear.column_shortcuts`)
    search        the general search, interpreted or compiled (`checkers.linear.search`)

An algorithm that refutes a key records a `checkers.linear.refutations.Refutation`, which explains itself.

Cost is counted in *configurations* (also called steps), the nodes of a search. The `Budget` limits the whole check,
and each search gets a share of it as a `Meter`. A `Problem` is one key's operations, encoded for a search.

The *columns* of a history are its operations as parallel arrays of integers, one *row* for each operation
(`checkers.linear.columns`). The compiled algorithms work on them. To *decode* a row is to create its `Operation`.

Rules
    1. The verdict is fixed before the explanation is built, and stands even if that fails.
    2. Explanations, and algorithms that few histories need, are imported on first use: imports take longer than the
       check of a small file.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import Budget, OverBudget, guarded, now_s, overtime
from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.arrays import Column, full, take
from splitbrain.checkers.compiled.pairing import REGISTERS, STRINGS
from splitbrain.checkers.compiled.zones import FITS, VIOLATION
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.events import part_of, prefers_columns
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear import easy_keys, refutations
from splitbrain.checkers.linear.columns import ObjectColumns, columns_of, from_events
from splitbrain.checkers.linear.intervals import refute
from splitbrain.checkers.linear.problem import (
    Levels,
    Meter,
    Problem,
    compile_problem,
    groups_of,
    straight_steps_max,
)
from splitbrain.checkers.linear.registers import OrderError, solve
from splitbrain.checkers.linear.search import EASY_PER_OPERATION, Outcome, search
from splitbrain.checkers.linear.witness import WitnessError, replay, verify
from splitbrain.checkers.models import Model, Register, by_key, reaches_of, uses_revisions
from splitbrain.checkers.models.descriptions import described
from splitbrain.checkers.models.objects import Counter, Machine
from splitbrain.checkers.models.registers import ReportingKv
from splitbrain.checkers.models.revisions import RevisionKv, RevisionRegister
from splitbrain.checkers.models.validation import (
    ImpureError,
    ModelTimeout,
    NewTraitError,
    UserModel,
    check_purity,
    remarks_of,
)
from splitbrain.checkers.validity import Valid
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.note import Note
from splitbrain.checkers.verdict.words import counted

if TYPE_CHECKING:
    from splitbrain.checkers.linear import revisions
    from splitbrain.checkers.linear.explain import Explanation

#: The step limit of the interpreted search, before the model's states are tabulated for the compiled one.
_INTERPRETED_STEPS = 4_000
#: Extra time before `guarded` interrupts the check, so that `checkers.models.watchdog` can first report which call of
#: a user's model hangs.
USER_MODEL_PATIENCE_S = 3.0
#: For a key with more operations than this, only the clashing operations are decoded for the explanation.
_EXPLAINED_WHOLE_MAX = 4_000
#: The step limit for an excerpt of such a key.
_EXCERPT_STEPS = 20_000

#: Once a key has failed, the searches of all other keys share this many configurations.
_STEPS_AFTER_FAILURE = 10_000
#: With more operations, the quick search precedes the order of revisions, which needs an object for each operation.
_DECODED_FIRST_MAX = 10_000
#: The step limit of `checkers.linear.revision_search`.
_REVISION_STEPS_PER_OPERATION = 50

#: The search orders for each value of ``algorithm`` that forces one.
_ORDERS = {"wgl-dfs": ("dfs",), "jit-bfs": ("bfs",)}
_BOTH_ORDERS = ("dfs", "bfs")
#: The `Outcome.cause` for a key that the requested algorithm cannot decide.
WRONG_ALGORITHM = "algorithm"
#: Up to this many operations go to the general search even if a shortcut applies, since it explains violations better.
SHORT_HISTORY_MAX = 60
#: The outcome for a key that no search has started on.
_NOT_SEARCHED = Outcome(valid=None, level=0, configurations=0, algorithm="none")


class Check:
    """One run of `check_linearizable`: the keys, the budget, and the results so far.

    If the history has a columnar form, `Operation` objects are created only for the keys that need them.
    """

    def __init__(
        self, history: History, model: Model, budget: Budget, algorithm: str = "auto", *, explain: bool = True
    ) -> None:
        self.history = history
        self.model = model
        self.budget = budget
        self.algorithm = algorithm
        self.explain = explain
        self.orders = _ORDERS.get(algorithm, _BOTH_ORDERS)
        self.deadline_s = now_s() + budget.seconds_left()
        self.spent = 0  # configurations
        #: The algorithms that decided a key, as an ordered set.
        self.algorithms: dict[str, None] = {}
        #: The keys that are not linearizable, each with the evidence of the algorithm that refuted it.
        self.failing: dict[Hashable, refutations.Refutation] = {}
        self.undecided: dict[Hashable, Outcome] = {}
        #: The operations by key. With `columns`, this is filled on demand.
        self.groups: dict[Hashable, list[Operation]] = {}
        self.columns: ObjectColumns | None = None
        #: The result of the zones algorithm, by key number: `FITS` (linearizable), `VIOLATION`, or else undecided.
        self.status = full(0, 0)
        self.notes: list[str] = []
        #: The verified orders of keys that were searched operation by operation.
        self.proofs: dict[Hashable, Sequence[Operation]] = {}
        #: Which limit of the budget interrupted the check, as a message; empty if none did.
        self.overrun = ""
        #: The encoded operations of keys on which `_by_straight_search` gave up. The next search reuses their memoized
        #: model steps.
        self._encoded_problems: dict[Hashable, Problem] = {}

    @property
    def keys(self) -> list[Hashable]:
        """The keys of the objects that are checked separately."""
        return list(self.groups) if self.columns is None else self.columns.keys

    @property
    def count(self) -> int:
        """The number of operations."""
        if self.columns is None:
            return sum(map(len, self.groups.values()))
        return len(self.columns.f)

    def run(self) -> Verdict:
        """Check all keys and return the verdict."""
        patience_s = USER_MODEL_PATIENCE_S if isinstance(self.model, UserModel) else 0.0
        try:
            with guarded(self.budget, len(self.history), patience_s):
                self._decide()
        except OverBudget as error:
            self.overrun = str(error)
            self.undecided = {key: _NOT_SEARCHED for key in self.keys if key not in self.failing}
        check_purity(self.model)
        explanation = None
        if self.explain and self.failing:
            explanation = self._explain_within_budget(patience_s)

        valid: Valid
        cause = None
        if self.failing:  # one key is enough, whatever became of the others
            valid = "invalid"
        elif self.undecided or self.overrun:
            valid = "unknown"
            cause = self.overrun or self._cause()
        else:
            valid = "valid"
        is_unsuitable = any(outcome.cause == WRONG_ALGORITHM for outcome in self.undecided.values())
        failing_keys, unknown_keys = [], []
        for key in self.keys:
            if key in self.failing:
                failing_keys.append(show(key, KEY_CHARS))
            if key in self.undecided:
                unknown_keys.append(show(key, KEY_CHARS))
        verdict = Verdict(
            valid=valid,
            code="unsuitable-check" if is_unsuitable else "over-budget",
            model=self.model.name,
            algorithm="+".join(self.algorithms) or "none",
            operations=self.count,
            keys=len(self.keys),
            configurations=self.spent,
            cause=cause,
            failing_keys=tuple(failing_keys),
            unknown_keys=tuple(unknown_keys),
            notes=(*self.history.notes, *self.notes, *remarks_of(self.model)),
        )
        if explanation is None:
            return verdict
        return replace(
            verdict,
            evidence=explanation.lines,
            figure=explanation.figure,
            proof=explanation.proof,
            failing_index=explanation.failing_index,
            core=explanation.core,
        )

    def _decide(self) -> None:
        """Apply the algorithms from the cheapest on; each leaves the keys that it cannot decide to the next."""
        has_revision_columns = self.algorithm == "auto" and self._load_revision_columns()
        if not has_revision_columns:
            self._load()
        if not self.count:
            self.notes.append("every operation failed, so nothing could contradict the model")
        if has_revision_columns:  # no other algorithm on columns knows revisions
            self.search_all(self._by_revisions(self._by_revision_order()))
            return
        keys = self.keys
        if self.columns is None:
            keys = self._by_elements(self._by_unwritten(keys) if self.algorithm == "auto" else keys)
        self._decide_keys(keys)

    def _by_unwritten(self, keys: list[Hashable]) -> list[Hashable]:
        """Refute each collection that returned an element which was never added to it. Return the other keys."""
        from splitbrain.checkers.linear.containers import unwritten  # noqa: PLC0415  (rule 2)

        for key in keys:
            if found := unwritten(self.groups[key], self.model):
                self.algorithms.setdefault("containers")
                self.failing[key] = refutations.ByUnwritten(found)
        return [key for key in keys if key not in self.failing]

    def _by_elements(self, keys: list[Hashable]) -> list[Hashable]:
        """Decide each set whose elements are independent, one element at a time. Return the other keys."""
        from splitbrain.checkers.linear.sets import by_element  # noqa: PLC0415  (rule 2)

        remaining = []
        for key in keys:
            parts = by_element(self.groups[key], self.model)
            if parts is None or len(parts) < 2:
                remaining.append(key)
                continue
            elements = Check(self.history, self.model, self.budget, self.algorithm)
            elements.groups, elements.spent, elements.deadline_s = parts, self.spent, self.deadline_s
            elements._decide_keys(list(parts))
            self.spent = elements.spent
            self.algorithms |= elements.algorithms
            if elements.failing:
                element = next(iter(elements.failing))
                self.failing[key] = refutations.OfElement(parts[element])
            elif elements.undecided:
                self.undecided[key] = next(iter(elements.undecided.values()))
        return remaining

    def _decide_keys(self, remaining: list[Hashable]) -> None:
        """Apply the shortcuts that the model and the requested algorithm allow, and then the searches."""
        is_auto = self.algorithm == "auto"
        if self.columns is None:
            if is_auto or self.algorithm == "containers":
                remaining = self._by_containers(remaining)
        elif self.columns.kind == REGISTERS and (is_auto or self.algorithm == "zones"):
            remaining = self._by_intervals(self._by_zones()) if is_auto else self._by_zones()
        if is_auto and self.count > _DECODED_FIRST_MAX and self.history.has_revisions():
            remaining = remaining if uses_revisions(self.model) else self._by_quick_search(remaining)
        if is_auto or self.algorithm == "revisions":
            remaining = self._by_revisions(remaining)
        # Search the remaining keys, unless the user asked for one shortcut alone.
        if self.algorithm in {"zones", "containers", "revisions"}:
            self.undecided.update(dict.fromkeys(remaining, replace(_NOT_SEARCHED, cause=WRONG_ALGORITHM)))
        elif self.algorithm == "graph":
            self._by_graph(remaining)
        else:
            self.search_all(self._by_counts(self._by_quick_search(remaining)) if is_auto else remaining)

    def _load(self) -> None:
        """Load the operations, as columns if possible.

        Columns come straight from the events or, for registers only, from `Operation` objects. So a register has a
        choice, and the other models must try the events.
        """
        uses_events = prefers_columns(self.history) or type(self.model) is not Register
        if self.algorithm in {"auto", "zones"} and uses_events:
            self.columns = from_events(self.history, self.model)
        if self.columns is None:
            self.groups = groups_of(self.history, self.model)
            if by_key(self.model):
                self.columns = columns_of(self.groups, self.model)

    def _load_revision_columns(self) -> bool:
        """Load the columns of a long history of registers with revisions, and return whether it is one."""
        if type(self.model) is RevisionRegister and len(self.history) > 2 * SHORT_HISTORY_MAX:
            from splitbrain.checkers.linear.column_shortcuts import revision_columns  # noqa: PLC0415  (rule 2)

            self.columns = revision_columns(self.history, self.model)
        return self.columns is not None

    def _by_revision_order(self) -> list[Hashable]:
        """Accept the keys that are linearizable in the order of their revisions, and return the others."""
        from splitbrain.checkers.linear.column_shortcuts import keys_in_revision_order  # noqa: PLC0415  (rule 2)

        assert self.columns is not None, "they were loaded"
        if proved := keys_in_revision_order(self.columns):
            self.algorithms.setdefault("revisions")
        return [key for key in self.keys if key not in proved]

    def _by_counts(self, keys: list[Hashable]) -> list[Hashable]:
        """Refute long keys of counters, or explain those that have failed; return the keys that remain."""
        if self.columns is None or not isinstance(self.model, Counter) or not (keys or self.failing):
            return keys
        from splitbrain.checkers.linear.column_shortcuts import miscount  # noqa: PLC0415  (rule 2)

        for key in [*self.failing, *keys]:
            is_long = self.columns.size(key) > SHORT_HISTORY_MAX
            if is_long and (found := miscount(self.columns, key, returns_new=bool(self.model.returns_new))):
                self.algorithms.setdefault("counts")
                self.failing[key] = refutations.ByCounts(found)
        return [key for key in keys if key not in self.failing]

    def search_all(self, keys: Sequence[Hashable]) -> None:
        """Give each key a short search, then the undecided ones a full search, unless a key has already failed."""
        steps_left = _STEPS_AFTER_FAILURE
        for key in keys:
            if self.failing and self.algorithm == "auto":
                steps_left -= self._search_briefly(key, steps_left)
            elif not self._by_straight_search(key) and not self._by_sizes(key):
                self._search(key, *self.first_search(key))
        for key in [key for key in keys if key in self.undecided]:
            if not self.failing or self.algorithm != "auto":
                self._search(key, self.budget.configurations, self.compiled)

    def _search_briefly(self, key: Hashable, configurations: int) -> int:
        """Search a key after another has already failed, and return the number of configurations used."""
        before = self.spent
        self.undecided[key] = _NOT_SEARCHED
        # A search needs at least one step for each operation, so a smaller allowance would be wasted.
        if configurations > (len(self.groups[key]) if self.columns is None else self.columns.size(key)):
            self._search(key, min(configurations, _INTERPRETED_STEPS), self._interpreted_search)
        return self.spent - before

    def _by_straight_search(self, key: Hashable) -> bool:
        """Try to linearize the key with little backtracking, and return whether that succeeded.

        This is only for models whose steps run in Python, where each step is slow. Append-only models (`reaches_of`)
        are excluded, because the general search prunes them better.
        """
        if (
            self.algorithm != "auto"
            or not isinstance(self.model, UserModel | ReportingKv | RevisionKv)
            or reaches_of(self.model)
        ):
            return False
        from splitbrain.checkers.linear.compiled_search import straight_order  # noqa: PLC0415  (rule 2)

        operations = self.operations(key)
        meter = self._meter(key, min(straight_steps_max(len(operations)), self.budget.configurations // 2))
        if meter is None:
            return False
        problem = compile_problem(operations, self.model)
        order = straight_order(problem, meter)
        if order is None:
            self._encoded_problems[key] = problem
        return self._accept_order(key, order, meter)

    def _accept_order(self, key: Hashable, order: Sequence[Operation] | None, meter: Meter) -> bool:
        """Verify the order that a heuristic has found, and return whether it found one."""
        self.spent += meter.used
        if order is not None:
            self._record_outcome(
                key, Outcome(valid=True, level=0, configurations=meter.used, algorithm="wgl-dfs")
            )
            self._record_linearization(key, order, is_replay=True)
        return order is not None

    def _by_sizes(self, key: Hashable) -> bool:
        """Try the shortcuts for a long queue or stack history with ``size`` or ``peek``; return whether one decided.

        See `checkers.linear.observed_containers`.
        """
        if (
            self.algorithm != "auto"
            or type(self.model) is not Machine
            or len(self.operations(key)) <= SHORT_HISTORY_MAX
        ):
            return False
        from splitbrain.checkers.linear import observed_containers as observed  # noqa: PLC0415  (rule 2)

        operations = self.operations(key)
        if not observed.applies(self.model, operations):
            return False
        meter = self._meter(key, self.budget.configurations // 4)
        if meter is None:
            return False
        # First try to refute the key with a more lenient model, which only counts the elements.
        counting_model = observed.counting(self.model)
        outcome = self.compiled(compile_problem(operations, counting_model), meter, cells_max=0)
        self.spent += meter.used
        if outcome.valid is False:
            self._record_outcome(key, outcome)
            self.failing[key] = refutations.ByLenientModel(counting_model, outcome)
            return True
        # Then try to find a linearization for the real model.
        meter = self._meter(key, self.budget.configurations // 4)
        return meter is not None and self._accept_order(
            key, observed.guided_order(self.model, operations, meter), meter
        )

    def _by_zones(self) -> list[Hashable]:
        """Decide the registers whose values are written once, and return the other keys."""
        columns = self.columns
        assert columns is not None, "called for registers only"
        solution = solve(columns)
        self.status = solution.status
        remaining: list[Hashable] = []
        for number, (key, status) in enumerate(zip(columns.keys, solution.status, strict=True)):
            if status in (FITS, VIOLATION):
                self.algorithms.setdefault("zones")
            if status == VIOLATION:
                # `clash` has three entries for each key: the reason, and then the two values.
                values = solution.clash[3 * number + 1 : 3 * number + 3]
                self.failing[key] = refutations.ByZones(
                    values, is_long=columns.size(key) > _EXPLAINED_WHOLE_MAX
                )
            elif status != FITS:
                remaining.append(key)
        return remaining

    def _by_intervals(self, remaining: list[Hashable]) -> list[Hashable]:
        """Refute keys with `checkers.linear.intervals`, and return the others."""
        if not remaining:
            return remaining
        assert self.columns is not None, "called for registers only"
        refuted = refute(self.columns, self.status)
        for number, stale in refuted.items():
            key = self.columns.keys[number]
            self.algorithms.setdefault("intervals")
            self.failing[key] = refutations.ByIntervals(stale, is_short=self.count <= SHORT_HISTORY_MAX)
        return [key for key in remaining if key not in self.failing]

    def operations(self, key: Hashable) -> list[Operation]:
        """Return the operations of a key, which are made on first use."""
        if key not in self.groups:
            assert self.columns is not None, "without columns, the groups have all keys"
            self.groups[key] = self.operations_at(self.columns.operations_of(key))
        return self.groups[key]

    def operations_at(self, rows: Column) -> list[Operation]:
        """Return the operations at these rows of the columns, which must all belong to one key."""
        columns = self.columns
        assert columns is not None, "the places are from them"
        if columns.pairs is None:
            # The columns were built from `groups`, and `origin` indexes all their operations.
            operations = [operation for group in self.groups.values() for operation in group]
            return [operations[columns.origin[row]] for row in rows]
        # The columns were built from events. Make a history of just these rows' events; it has at most one group.
        part = part_of(self.history, columns.pairs.places(take(columns.origin, rows)))
        return next(iter(groups_of(part, self.model).values()), [])

    def _by_containers(self, keys: list[Hashable]) -> list[Hashable]:
        """Decide keys with `checkers.linear.containers`, and return the others."""
        from splitbrain.checkers.linear import containers  # noqa: PLC0415  (rule 2)

        remaining: list[Hashable] = []
        for key in keys:
            result = containers.decide(self.groups[key], self.model)
            if result is None:
                remaining.append(key)
                continue
            self.algorithms.setdefault("containers")
            if not result.valid:
                self.failing[key] = refutations.ByContainers(result)
        return remaining

    def _by_revisions(self, keys: list[Hashable]) -> list[Hashable]:
        """Decide keys with `checkers.linear.revisions`, and return the others."""
        if (
            not keys
            or not (by_key(self.model) or type(self.model) is RevisionKv)
            or not self.history.has_revisions()
        ):
            return keys
        from splitbrain.checkers.linear import revisions  # noqa: PLC0415  (rule 2)

        remaining: list[Hashable] = []
        for key in keys:
            operations = self.operations(key)
            result = revisions.decide(operations, self.model)
            if result is None or not self._accepts(result, key, operations):
                result = self.by_revision_model(key)
            if result is None:
                remaining.append(key)
                continue
            self.algorithms.setdefault("revisions")
            if not result.valid:
                self.failing[key] = refutations.ByRevisions(result)
        return remaining

    def by_revision_model(self, key: Hashable) -> revisions.Found | None:
        """Look for a conflict and then for an order, if the model is one of revisions."""
        if type(self.model) is not RevisionKv and type(self.model) is not RevisionRegister:
            return None
        from splitbrain.checkers.linear import revision_conflicts, revision_search, revisions  # noqa: PLC0415  (rule 2)

        operations = self.operations(key)
        if not revisions.has_revisions(operations):
            return None
        if conflict := revision_conflicts.find_conflict(operations, self.model):
            return conflict
        steps = min(
            _REVISION_STEPS_PER_OPERATION * len(operations), (self.budget.configurations - self.spent) // 2
        )
        meter = Meter(steps, self.budget.bytes_max, self.deadline_s)
        order = revision_search.revision_order(operations, self.model, meter)
        self.spent += meter.used
        return None if order is None else revisions.Found(order=tuple(order))

    def _accepts(self, result: revisions.Found, key: Hashable, operations: Sequence[Operation]) -> bool:
        """Whether the result of the revision check also holds for the model, which may ignore revisions.

        If the model ignores them, contradictory revisions only add a note to the verdict.
        """
        if result.valid:
            try:
                verify(result.order, operations, self.model)
            except WitnessError:
                return False
            return True
        if not uses_revisions(self.model) and not self.notes:
            where = "" if key is None else f"key {show(key, 40)}: "
            text = (
                f"{where}the revisions contradict each other: {result.why}. Model {self.model.name} "
                "ignores revisions; use --model revision-register if a read reports the revision of its value"
            )
            self.notes.append(Note(text, code="contradictory revisions"))
        return uses_revisions(self.model)

    def _by_graph(self, keys: list[Hashable]) -> None:
        """Decide the keys with `checkers.linear.graph` alone."""
        from splitbrain.checkers.linear import graph  # noqa: PLC0415 - imports networkx

        for key in keys:
            result = graph.search(
                graph.Window.whole(self.operations(key), self.model),
                self.model,
                steps_max=self.budget.configurations - self.spent,
                bytes_max=self.budget.bytes_max,
                deadline_s=self.deadline_s,
            )
            self.spent += result.steps
            self._record_outcome(
                key,
                Outcome(
                    result.is_linearizable, result.completions, result.steps, "graph", cause=result.limit
                ),
            )
            if result.is_linearizable is False and result.blocked is not None:
                self.failing[key] = refutations.ByGraph(result.blocked)

    def _by_quick_search(self, keys: list[Hashable]) -> list[Hashable]:
        """Decide keys with `checkers.linear.easy_keys`, and return the others."""
        if self.columns is None or not keys:
            return keys
        meter = Meter(self.budget.configurations // 2, self.budget.bytes_max, self.deadline_s)
        decided, stuck = easy_keys.decide(self.columns, keys, meter)
        self.spent += meter.used
        for key, is_linearizable in decided.items():
            self._record_outcome(
                key, Outcome(valid=is_linearizable, level=0, configurations=0, algorithm="wgl-dfs")
            )
        if self.columns.kind == STRINGS:
            self._by_excerpts(stuck)
        return [key for key in keys if key not in decided and key not in self.failing]

    def _by_excerpts(self, stuck: dict[Hashable, int]) -> None:
        """Refute long keys by an excerpt around the position in `stuck`, until the first failing key has one."""
        assert self.columns is not None, "the positions are from them"
        for key in list(self.failing)[:1] or stuck:
            if self.columns.size(key) <= _EXPLAINED_WHOLE_MAX:
                continue
            from splitbrain.checkers.linear.excerpts import excerpt_around  # noqa: PLC0415  (rule 2)

            excerpt = excerpt_around(stuck[key], self.columns, key, self.model, self.operations_at)
            meter = Meter(
                min(_EXCERPT_STEPS, self.budget.configurations - self.spent),
                self.budget.bytes_max,
                self.deadline_s,
            )
            outcome = search(compile_problem(excerpt, self.model), meter)
            self.spent += meter.used
            if outcome.valid is False:
                self._record_outcome(key, outcome)
                self.failing[key] = refutations.ByExcerpt(excerpt)
                return

    def first_search(self, key: Hashable) -> tuple[int, Callable[[Problem, Meter], Outcome]]:
        """Return the step limit and the search function for a key's first attempt."""
        count = len(self.operations(key))
        one_pass_steps = _INTERPRETED_STEPS + 4 * EASY_PER_OPERATION * count
        # For these models a transition table (the next state for each state and operation) would be too large.
        if isinstance(self.model, UserModel | ReportingKv) or reaches_of(self.model):
            return one_pass_steps, partial(self.compiled, cells_max=0)
        # A short key is often decided before a table would pay off.
        if count < _INTERPRETED_STEPS:
            return _INTERPRETED_STEPS, self._interpreted_search
        if isinstance(self.model, Register):
            return 2 * count, self.compiled
        # The states may be unbounded, so the table may cost only a fraction of one pass over the operations.
        return one_pass_steps, partial(self.compiled, cells_max=count // 4)

    def _interpreted_search(self, problem: Problem, meter: Meter) -> Outcome:
        return search(problem, meter, self.orders)

    def compiled(self, problem: Problem, meter: Meter, *, cells_max: int | None = None) -> Outcome:
        """Run the compiled search. It first tries to tabulate the model's transitions, in at most `cells_max` cells.

        Fall back to the interpreted search if this installation is not compiled, the model is append-only, or the
        problem is too large.
        """
        if not IS_COMPILED or reaches_of(self.model) is not None:
            return search(problem, meter, self.orders)
        from splitbrain.checkers.linear import compiled_search  # noqa: PLC0415 - only for hard keys

        if isinstance(self.model, RevisionKv):
            cells_max = 0  # its states are unbounded
        try:
            cells_max = compiled_search.CELLS_MAX if cells_max is None else cells_max
            return compiled_search.search(problem, meter, self.orders, cells_max=cells_max)
        except compiled_search.TooLarge:
            return search(problem, meter, self.orders)

    def _meter(self, key: Hashable, configurations: int) -> Meter | None:
        """Return the budget for a search of the key. If none is left, mark the key undecided and return None."""
        steps_left = self.budget.configurations - self.spent
        is_late = now_s() > self.deadline_s
        if is_late or (steps_left <= 0 and key in self.undecided):
            previous_outcome = self.undecided.get(key, _NOT_SEARCHED)
            self.undecided[key] = replace(previous_outcome, cause="seconds" if is_late else "configurations")
            return None
        return Meter(max(1, min(steps_left, configurations)), self.budget.bytes_max, self.deadline_s)

    def _search(
        self, key: Hashable, configurations: int, run_search: Callable[[Problem, Meter], Outcome]
    ) -> None:
        """Search the key for at most this many configurations, and record the outcome."""
        meter = self._meter(key, configurations)
        if meter is None:
            return
        problem = self._encoded_problems.pop(key, None) or compile_problem(self.operations(key), self.model)
        outcome = run_search(problem, meter)
        self.spent += meter.used
        self._record_outcome(key, outcome)
        if outcome.valid:
            self._record_linearization(key, replay(problem, Levels(problem), outcome.trail))

    def _record_linearization(
        self, key: Hashable, order: Sequence[Operation], *, is_replay: bool = False
    ) -> None:
        """Record a linearization, and raise `WitnessError` if it is wrong."""
        self.proofs[key] = order
        try:
            verify(order, self.operations(key), self.model, is_replay=is_replay)
        except WitnessError:
            check_purity(self.model)  # an impure model, rather than the search, may be to blame
            raise

    def _record_outcome(self, key: Hashable, outcome: Outcome) -> None:
        self.undecided.pop(key, None)
        if outcome.valid is None:
            self.undecided[key] = outcome
            return
        self.algorithms.setdefault(outcome.algorithm)
        if not outcome.valid:
            self.failing[key] = refutations.BySearch(outcome)

    # -- explanations ------------------------------------------------------------------------------------------------

    def _explain_within_budget(self, patience_s: float) -> Explanation:
        from splitbrain.checkers.linear.explain import Explanation  # noqa: PLC0415  (rule 2)

        try:
            with overtime(self.budget, patience_s):
                return self._explanation()
        except OverBudget as error:
            return Explanation((f"no counterexample was built, because the check {error}",))

    def _explanation(self) -> Explanation:
        """Explain the first failing key, according to the algorithm that refuted it."""
        from splitbrain.checkers.linear.explain import Explanation  # noqa: PLC0415  (rule 2)

        key, refutation = next(iter(self.failing.items()))
        try:
            self._describe_operations(key)
            return refutation.explain(self, key)
        except (ImpureError, NewTraitError, OrderError):  # these invalidate the verdict too
            raise
        except (Exception, ModelTimeout) as error:  # noqa: BLE001  (the verdict stands, even if it cannot be explained)
            return Explanation((f"the counterexample could not be built: {type(error).__name__}: {error}",))

    def explain_alone(self, key: Hashable, operations: list[Operation]) -> Explanation:
        """Check some operations that are not linearizable, as if they were all of this key, and explain them."""
        part = Check(self.history, self.model, replace(self.budget, started_s=None), self.algorithm)
        part.groups = {key: operations}
        part._decide_keys([key])
        return part._explanation()

    def _describe_operations(self, key: Hashable) -> None:
        from splitbrain.checkers.linear.explain.text import with_revision_text  # noqa: PLC0415  (rule 2)

        if isinstance(self.model, UserModel):
            self.groups[key] = [described(operation, self.model) for operation in self.operations(key)]
        elif uses_revisions(self.model):
            self.groups[key] = [with_revision_text(operation, key) for operation in self.operations(key)]

    def _cause(self) -> str:
        """Describe why the first undecided key is unknown."""
        key, outcome = next(iter(self.undecided.items()))
        if outcome.cause == WRONG_ALGORITHM:
            return f"the algorithm {self.algorithm} cannot decide this history: use --algorithm auto"
        problem = compile_problem(self.operations(key), self.model)
        return _describe_limit(problem, outcome, key, self.budget)


def _describe_limit(problem: Problem, outcome: Outcome, key: Hashable, budget: Budget) -> str:
    """Describe the limit that a search reached, its progress, and the remedies."""
    levels = Levels(problem)
    if not levels.rets:  # no operation returned, so the search would have succeeded as soon as it began
        return (
            f"the time limit of {budget.seconds:g} s was reached before the search began; raise it "
            "with --seconds"
        )
    level = min(outcome.level, len(levels.rets) - 1)
    returning = problem.operations[levels.rets[level]]
    pending_count = len(levels.pending[level])
    # Count the indeterminate operations that have been called so far. `Levels.bit` is 0 for those alone.
    indeterminate_count = sum(
        1
        for index, bit in enumerate(levels.bit)
        if not bit and problem.call[index] < problem.ret[levels.rets[level]]
    )
    where = "" if key is None else f" on key {show(key, 40)}"
    limit, option = {
        "configurations": (counted(budget.configurations, "step"), "--configurations"),
        "bytes": (f"{budget.bytes_max >> 20} MiB", "--mib"),
        "seconds": (f"{budget.seconds:g} s", "--seconds"),
    }[outcome.cause or "configurations"]
    return (
        f"the search reached its limit of {limit}{where}. It stopped at history index {returning.complete_index}, "
        "and found no violation before that index. "
        f"The cost grows with concurrent operations ({pending_count} at that index) "
        f"and with unknown outcomes ({indeterminate_count} so far). "
        f"Raise the limit (splitbrain check {option}), or use fewer clients or fewer operations per key"
    )
