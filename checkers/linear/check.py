"""One run of the linearizability check: its objects, what has decided about each, and what is told of those that fail.

Rules of this module
    1. The verdict stands before anything is explained, even if it cannot be.
    2. `checkers.linear.explain` is imported where there is something to tell.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.compiled import jit
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.linear import containers, revisions
from splitbrain.checkers.linear.intervals import Stale, refute
from splitbrain.checkers.linear.problem import (
    NEVER,
    Budget,
    Levels,
    Meter,
    Problem,
    compile_problem,
    groups_of,
    now_s,
)
from splitbrain.checkers.linear.registers import PLAIN, Backend, RegisterColumns, columns_of, solve
from splitbrain.checkers.linear.search import Outcome, search
from splitbrain.checkers.linear.witness import WitnessError, replay, verify
from splitbrain.checkers.linear.zones import FITS, VIOLATION
from splitbrain.checkers.models import Model, Register, by_key, reaches_of, uses_revisions
from splitbrain.checkers.models.vetted import Endless, ImpureError, ProcessUsedError, look_back, remarks_of
from splitbrain.checkers.values import show
from splitbrain.checkers.verdict import KEY_CHARS, Validity, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.linear.columns import KeyParts
    from splitbrain.checkers.linear.explain import Explanation

#: From that many lines on histories of registers are read into arrays and checked by compiled code: where that must
#: be compiled first, where it must be loaded, and where it is loaded already.
_COLUMNS_LINES_COLD, _COLUMNS_LINES_WARM, _COLUMNS_LINES_LOADED = 400_000, 100_000, 2_000
#: What the plain search tries before the compiled one, by the same three: as much as takes as long as to load it.
_PLAIN_COLD, _PLAIN_WARM, _PLAIN_LOADED = 100_000, 12_000, 1_000
#: Shorter objects go to the plain search first, whatever is loaded.
_COLUMNS_OPERATIONS = 200
#: Where all of the compiled code was used before, so many lines of a history, and operations of an object, are enough.
_COLUMNS_LINES_USED, _COLUMNS_OPERATIONS_USED = 100, 24

_ORDERS = {"wgl-dfs": ("dfs",), "jit-bfs": ("bfs",)}
_BOTH = ("dfs", "bfs")
_PARTS = {"dfs": "deep", "bfs": "levelwise"}
#: Cause of an `Outcome` of a key that the algorithm which the user asked for does not fit.
NOT_THIS = "algorithm"
#: So many operations are searched even where it is known already which of them clash: the search tells more.
SHORT = 60


class Check:
    """One run of `check_linearizable`: its objects, its budget and what it has found.

    Operations of a long history of registers are made only for the keys that need them (`operations`).
    """

    def __init__(
        self, history: History, model: Model, budget: Budget, algorithm: str = "auto", *, explain: bool = True
    ) -> None:
        self.history = history
        self.model = model
        self.budget = budget
        self.algorithm = algorithm
        self.explain = explain
        self.orders = _ORDERS.get(algorithm, _BOTH)
        self.deadline_s = now_s() + budget.seconds
        self.spent = 0
        self.algorithms: dict[str, None] = {}
        self.failing: dict[Hashable, Outcome | None] = {}
        self.undecided: dict[Hashable, Outcome] = {}
        self.groups: dict[Hashable, list[Operation]] = {}
        self.columns: RegisterColumns | None = None
        self.parts: KeyParts | None = None
        self.clashes: dict[Hashable, list[int]] = {}
        self.status: Any = None
        self.stale: dict[Hashable, Stale] = {}
        self.found: dict[Hashable, containers.Found] = {}
        self.misordered: dict[Hashable, revisions.Found] = {}
        #: For each key that the graph checker refuted, the operation whose completion it could not pass.
        self.blocked: dict[Hashable, Operation] = {}
        self.notes: list[str] = []
        self.places: dict[Hashable, Any] = {}
        #: The verified orders of keys that were searched operation by operation.
        self.proofs: dict[Hashable, Sequence[Operation]] = {}
        self.backend: Backend = PLAIN
        self._prepare()

    def _prepare(self) -> None:
        """Columns for registers (see `checkers.linear.zones`), straight from the lines of a long history."""
        model = self.model
        if (
            isinstance(model, Register)
            and len(self.history.lines) >= self._lines_for_columns()
            and jit.installed()
        ):
            from splitbrain.checkers.linear.columns import register_columns  # noqa: PLC0415  (numpy only for long histories)

            self.columns = register_columns(self.history, model)
            if self.columns is not None:
                self._ready("zones")
                self.backend = jit.Compiled()
        if self.columns is None:
            self.backend = PLAIN
            self.groups = groups_of(self.history, model)
            if by_key(model):
                self.columns = columns_of(self.groups, model)

    def _lines_for_columns(self) -> int:
        if self._used():
            return _COLUMNS_LINES_USED
        if len(self.history.lines) < _COLUMNS_LINES_LOADED:
            return _COLUMNS_LINES_LOADED
        return jit.by_readiness("zones", _COLUMNS_LINES_COLD, _COLUMNS_LINES_WARM, _COLUMNS_LINES_LOADED)

    def _used(self) -> bool:
        """Whether this process has used all of the compiled code that registers need."""
        return jit.used("zones", "expand", "replay", *(_PARTS[order] for order in self.orders))

    @property
    def keys(self) -> list[Hashable]:
        """The objects that are checked apart."""
        return list(self.groups) if self.columns is None else self.columns.keys

    @property
    def count(self) -> int:
        """How many operations there are."""
        if self.columns is None:
            return sum(map(len, self.groups.values()))
        return len(self.columns.f)

    def run(self) -> Verdict:
        """The verdict."""
        if not self.count:
            self.notes.append("every operation failed, so nothing could contradict the model")
        left = self.keys
        if self.columns is not None and self.algorithm in {"auto", "zones"}:
            left = self._by_zones()
            if self.algorithm == "auto":
                left = self._by_intervals(left)
        elif self.columns is None and self.algorithm in {"auto", "containers"}:
            left = self._by_containers()
        if self.algorithm in {"auto", "revisions"}:
            left = self._by_revisions(left)
        if self.algorithm in {"zones", "containers", "revisions"}:
            self.undecided.update(dict.fromkeys(left, Outcome(None, 0, 0, "none", cause=NOT_THIS)))
            left = []
        if self.algorithm == "graph":
            self._by_graph(left)
        else:
            self.search_all(self._by_columns(left))
        look_back(self.model)
        explanation = self._explanation() if self.explain and self.failing else None
        valid: Validity = "invalid" if self.failing else "unknown" if self.undecided else "valid"
        return Verdict(
            valid=valid,
            model=self.model.name,
            algorithm="+".join(self.algorithms) or "none",
            operations=self.count,
            keys=len(self.keys),
            configurations=self.spent,
            cause=self._cause() if valid == "unknown" else None,
            failing_keys=tuple(show(key, KEY_CHARS) for key in self.keys if key in self.failing),
            unknown_keys=tuple(show(key, KEY_CHARS) for key in self.keys if key in self.undecided),
            evidence=explanation.lines if explanation else (),
            figure=explanation.figure if explanation else None,
            notes=(*self.history.notes, *self.notes, *remarks_of(self.model)),
        )

    def search_all(self, keys: Iterable[Hashable]) -> None:
        """Searches these keys, the hard ones last."""
        for key in keys:
            self._search(key, self._plain_share())
        for key in list(self.undecided):
            self._search_hard(key)

    def _by_zones(self) -> list[Hashable]:
        """The keys that it cannot decide: not registers with values written once."""
        columns = self.columns
        assert columns is not None, "called for registers only"
        solution = solve(columns, self.backend)
        self.status = solution.status
        left: list[Hashable] = []
        for number, (key, status) in enumerate(zip(columns.keys, solution.status, strict=True)):
            if status in (FITS, VIOLATION):
                self.algorithms.setdefault("zones")
            if status == VIOLATION:
                self.failing[key] = None
                self.clashes[key] = [int(value) for value in solution.clash[3 * number + 1 : 3 * number + 3]]
            elif status != FITS:
                left.append(key)
        return left

    def _by_intervals(self, left: list[Hashable]) -> list[Hashable]:
        """The keys that it does not refute: see `checkers.linear.intervals`."""
        if not left:
            return left
        assert self.columns is not None, "called for registers only"
        found = refute(self.columns, self.status, self.backend)
        for number, stale in found.items():
            key = self.columns.keys[number]
            self.algorithms.setdefault("intervals")
            self.failing[key] = None
            self.stale[key] = stale
        return [key for key in left if key not in self.stale]

    def operations(self, key: Hashable) -> list[Operation]:
        """The operations of a key; of a long history they are made when somebody asks."""
        if key not in self.groups:
            self.groups[key] = groups_of(self.key_parts().part(key), self.model).get(key, [])
        return self.groups[key]

    def key_parts(self) -> KeyParts:
        """The lines of each key of a long history."""
        if self.parts is None:
            assert self.columns is not None, "groups hold all keys where there are no columns"
            from splitbrain.checkers.linear.columns import KeyParts  # noqa: PLC0415  (only for long histories)

            self.parts = KeyParts(self.history, self.columns)
        return self.parts

    def _by_containers(self) -> list[Hashable]:
        """The keys that it cannot decide: see `checkers.linear.containers`."""
        left: list[Hashable] = []
        for key, operations in self.groups.items():
            found = containers.decide(operations, self.model)
            if found is None:
                left.append(key)
                continue
            self.algorithms.setdefault("containers")
            if not found.valid:
                self.failing[key] = None
                self.found[key] = found
        return left

    def _by_revisions(self, left: list[Hashable]) -> list[Hashable]:
        """The keys that it cannot decide: see `checkers.linear.revisions`."""
        if not left or not by_key(self.model) or not tells_revisions(self.history):
            return left
        still: list[Hashable] = []
        for key in left:
            operations = self.operations(key)
            found = revisions.decide(operations, self.model)
            if found is None or not self._accepts(found, key, operations):
                still.append(key)
                continue
            self.algorithms.setdefault("revisions")
            if not found.valid:
                self.failing[key] = None
                self.misordered[key] = found
        return still

    def _accepts(self, found: revisions.Found, key: Hashable, operations: Sequence[Operation]) -> bool:
        """Whether what the revisions say is what the model says."""
        if found.valid:
            try:
                verify(found.order, operations, self.model)
            except WitnessError:
                return False
            return True
        if not uses_revisions(self.model) and not self.notes:
            where = "" if key is None else f"key {show(key, 40)}: "
            self.notes.append(
                f"{where}the revisions contradict each other: {found.why}. "
                f"The model {self.model.name} ignores revisions; "
                "--model revision-register checks them"
            )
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
            self._settle(
                key,
                Outcome(
                    result.is_linearizable, result.completions, result.steps, "graph", cause=result.limit
                ),
            )
            if result.is_linearizable is False and result.blocked is not None:
                self.blocked[key] = result.blocked

    def _ready(self, part: str) -> None:
        """Loads or compiles a part; what that takes is no fault of the history."""
        began_s = now_s()
        jit.prepare(part)
        self.deadline_s += now_s() - began_s

    def _by_columns(self, left: list[Hashable]) -> list[Hashable]:
        """The keys that are not for the compiled search on columns; of the others long ones are searched at once."""
        columns = self.columns
        chosen = [key for key in left if self._for_columns(key)]
        if columns is None or not chosen:
            return left
        for part in ("expand", *(_PARTS[order] for order in self.orders)):
            self._ready(part)
        from splitbrain.checkers.linear.register_search import batches, search_keys  # noqa: PLC0415  (imports numba)

        for batch in batches(chosen, [len(self.places[key]) for key in chosen]):
            meters = {key: self._meter(key, self.budget.configurations, len(batch)) for key in batch}
            tasks = {key: (self.places[key], meter) for key, meter in meters.items() if meter is not None}
            outcomes = search_keys(columns, list(tasks.values()), self.orders)
            for (key, (_, meter)), outcome in zip(tasks.items(), outcomes, strict=True):
                self.spent += meter.used
                self._settle(key, outcome)
        searched = set(chosen)
        return [key for key in left if key not in searched]

    def _for_columns(self, key: Hashable) -> bool:
        columns = self.columns
        if self.backend is PLAIN or columns is None or key in self.undecided:
            return False
        if not self.places:
            from splitbrain.checkers.linear.columns import places_by_key  # noqa: PLC0415  (only for long histories)

            self.places = places_by_key(columns)
        count = len(self.places[key])
        return count >= (_COLUMNS_OPERATIONS_USED if self._used() else _COLUMNS_OPERATIONS) and (
            jit.warm("deep") or count >= _COLUMNS_LINES_WARM // 20
        )

    def _plain_share(self) -> int:
        """Objects that only grow have too many states for tables, and the plain search looks ahead for them."""
        if reaches_of(self.model) is not None:
            return self.budget.configurations
        if self.count <= SHORT and not jit.used("deep"):
            return _PLAIN_WARM  # which is as quick as to find out what is compiled
        return jit.by_readiness("deep", _PLAIN_COLD, _PLAIN_WARM, _PLAIN_LOADED)

    def _search_hard(self, key: Hashable) -> None:
        """Compiled where that can be had; the plain search has gone on for long."""
        if self.undecided[key].cause == NOT_THIS or reaches_of(self.model) is not None:
            return
        by = self.compiled if jit.installed() else self._plain
        self._search(key, self.budget.configurations, by=by)

    def _plain(self, problem: Problem, meter: Meter) -> Outcome:
        return search(problem, meter, self.orders)

    def compiled(self, problem: Problem, meter: Meter) -> Outcome:
        """The compiled search, or the plain one for what does not fit into it."""
        began_s = now_s()
        for part in ("expand", *(_PARTS[order] for order in self.orders)):
            jit.prepare(part)
        from splitbrain.checkers.linear import compiled_search  # noqa: PLC0415  (imports numba)

        meter.deadline_s += now_s() - began_s
        try:
            return compiled_search.search(problem, meter, self.orders)
        except compiled_search.TooLarge:
            return search(problem, meter, self.orders)

    def _meter(self, key: Hashable, configurations: int, at_once: int = 1) -> Meter | None:
        """What a search of the key may use, of so many at once; None where nothing is left, which is then said."""
        left = self.budget.configurations - self.spent
        late = now_s() > self.deadline_s
        if late or (left <= 0 and key in self.undecided):
            before = self.undecided.get(key, Outcome(None, 0, 0, "none"))
            self.undecided[key] = replace(before, cause="seconds" if late else "configurations")
            return None
        bytes_max = max(1, self.budget.bytes_max // at_once)
        return Meter(max(1, min(left, configurations) // at_once), bytes_max, self.deadline_s)

    def _search(
        self, key: Hashable, configurations: int, by: Callable[[Problem, Meter], Outcome] | None = None
    ) -> None:
        meter = self._meter(key, configurations)
        if meter is None:
            return
        operations = self.operations(key)
        problem = compile_problem(operations, self.model)
        outcome = (by or self._plain)(problem, meter)
        self.spent += meter.used
        self._settle(key, outcome)
        if outcome.valid:
            self.proofs[key] = replay(problem, Levels(problem), outcome.trail)
            try:
                verify(self.proofs[key], operations, self.model)
            except WitnessError:
                look_back(self.model)  # the fault may be the model's
                raise

    def _settle(self, key: Hashable, outcome: Outcome) -> None:
        self.undecided.pop(key, None)
        if outcome.valid is None:
            self.undecided[key] = outcome
            return
        self.algorithms.setdefault(outcome.algorithm)
        if not outcome.valid:
            self.failing[key] = outcome

    # -- what is told of what is not valid ---------------------------------------------------------------------------

    def _explanation(self) -> Explanation:  # noqa: PLR0911 - one for each algorithm
        """Of the first key that is wrong."""
        from splitbrain.checkers.linear.explain import Explanation, explain  # noqa: PLC0415  (rule 2)

        key, outcome = next(iter(self.failing.items()))
        name = key if by_key(self.model) else None
        try:
            if key in self.blocked:
                return self._blocked(key, name)
            if key in self.misordered:
                return self._misordered(key, name)
            if key in self.stale:
                return self._stale(key, name)
            if key in self.found:
                return self._wrong_values(key, name)
            if outcome is None:
                return self._clash(key, name)
            if not outcome.recent:
                # The search on columns says that there is an end, not yet which states it was reached in.
                problem = compile_problem(self.operations(key), self.model)
                outcome = self.compiled(
                    problem, Meter(2 * self.budget.configurations, self.budget.bytes_max, NEVER)
                )
            return explain(self.operations(key), self.model, name, outcome)
        except (ImpureError, ProcessUsedError):  # then the verdict does not stand either
            raise
        except (Exception, Endless) as error:  # noqa: BLE001  (the verdict stands, even if it cannot be explained)
            return Explanation((f"the counterexample could not be built: {type(error).__name__}: {error}",))

    def _blocked(self, key: Hashable, name: Hashable) -> Explanation:
        """Explain a verdict of the graph checker: by a minimal counterexample, else by the completion that fails."""
        from splitbrain.checkers.linear.explain import explain, explain_told, failed_search  # noqa: PLC0415  (rule 2)

        operations, blocked = self.operations(key), self.blocked[key]
        outcome = failed_search(operations, self.model)
        if outcome is not None:
            return explain(operations, self.model, name, outcome)
        why = f"no order of the operations up to index {blocked.complete_index} explains [{blocked.invoke_index}]"
        return explain_told([blocked], self.model, name, len(operations), [why], summary=why)

    def _clash(self, key: Hashable, name: Hashable) -> Explanation:
        """Of a long history only the operations that clash are made."""
        from splitbrain.checkers.linear.explain import explain_clash, explain_part  # noqa: PLC0415  (rule 2)

        if key in self.groups:
            return explain_clash(self.groups[key], self.model, name)
        parts = self.key_parts()
        part = parts.clash(self.clashes[key])
        operations = groups_of(part, self.model).get(key, []) if part is not None else []
        return explain_part(operations, self.model, name, parts.size(key))

    def _stale(self, key: Hashable, name: Hashable) -> Explanation:
        """A short history is searched, which tells more."""
        from splitbrain.checkers.linear.explain import (  # noqa: PLC0415  (rule 2)
            explain,
            explain_told,
            failed_search,
            seen_value,
            stale_arrows,
            stale_summary,
            stale_words,
        )

        stale, columns = self.stale[key], self.columns
        assert columns is not None, "found in columns"
        if len(columns.f) <= SHORT:
            operations = self.operations(key)
            outcome = failed_search(operations, self.model)
            if outcome is not None:
                return explain(operations, self.model, name, outcome)
        places = sorted(place for place in stale if place >= 0)
        if self.backend is PLAIN:  # then the columns were made of the operations
            every = [operation for group in self.groups.values() for operation in group]
            part = [every[columns.origin[place]] for place in places]
            count = len(self.groups[key])
        else:
            part = groups_of(self.key_parts().chosen(places), self.model)[key]
            count = self.key_parts().size(key)
        seen, writer, shown = (part[places.index(place)] if place >= 0 else None for place in stale)
        assert seen is not None, "it is what was found"
        if writer is None and seen_value(seen) != self.model.initial():
            part, shown = [seen], None  # nobody wrote it, whatever was there
        why = stale_words(seen, writer, shown)
        summary, arrows = stale_summary(seen, shown), stale_arrows(seen, writer, shown)
        return explain_told(part, self.model, name, count, why, summary=summary, arrows=arrows)

    def _wrong_values(self, key: Hashable, name: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_part, failed_search  # noqa: PLC0415  (rule 2)

        operations = self.operations(key)
        part, values = containers.smallest(operations, self.model, self.found[key])
        # What an open take may have got is part of the proof; of very many of them a search may not get through.
        wider = containers.with_open_takes(operations, part)
        if len(wider) > len(part) and failed_search(wider, self.model) is not None:
            part = wider
        told = values if any(operation.f == "read" for operation in part) else ()
        return explain_part(part, self.model, name, len(operations), values=told, recorded=operations)

    def _misordered(self, key: Hashable, name: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_told  # noqa: PLC0415  (rule 2)

        found = self.misordered[key]
        return explain_told(
            found.clash, self.model, name, len(self.operations(key)), [found.why], summary=found.why
        )

    def _cause(self) -> str:
        """Why the first undecided key is unknown."""
        key, outcome = next(iter(self.undecided.items()))
        if outcome.cause == NOT_THIS:
            return f"the algorithm {self.algorithm} cannot decide this history: use --algorithm auto"
        problem = compile_problem(self.operations(key), self.model)
        return _how_far(problem, outcome, key if by_key(self.model) else None, self.budget)


def tells_revisions(history: History) -> bool:
    """Whether any answer says which change it made or saw."""
    lines: Any = history.lines
    if hasattr(lines, "tells_revisions"):
        return bool(lines.tells_revisions())
    return any(op.revision is not None for op in lines)


def _how_far(problem: Problem, outcome: Outcome, key: Hashable, budget: Budget) -> str:
    """Says what ran out, what is proved, where it is hard and what to lower."""
    levels = Levels(problem)
    if not levels.rets:  # then the search has not even begun: what never returned may never have happened
        return f"ran out of its budget of {budget.seconds:g} s before the search: raise the budget"
    level = min(outcome.level, len(levels.rets) - 1)
    returning = problem.operations[levels.rets[level]]
    pending = len(levels.pending[level])
    infos = sum(
        1
        for place, bit in enumerate(levels.bit)
        if not bit and problem.call[place] < problem.ret[levels.rets[level]]
    )
    amount = {
        "configurations": f"{budget.configurations} configurations",
        "bytes": f"{budget.bytes_max >> 20} MiB of configurations",
        "seconds": f"{budget.seconds:g} s",
    }[outcome.cause or "configurations"]
    where = "" if key is None else f" on key {show(key, 40)}"
    reached = f"linearizable up to completion {outcome.level} of {len(levels.rets)}"
    there = f"where {pending} operations are open and {infos} earlier ones never returned"
    return (
        f"ran out of its budget of {amount}{where}; {reached} (index {returning.complete_index}), {there}: "
        "raise the budget, or run fewer clients or fewer operations per key"
    )
