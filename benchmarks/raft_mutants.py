"""Which share of mechanical mutants of the store does a default sweep kill?

    python benchmarks/raft_mutants.py RESULTS.jsonl [--half tuning|held-out] [--sample 200] [--seeds 100]

A mutant is one small change to one function of `MODULES` (see `mutations`). The sample is the start of all mutants in
the order of a seeded hash of their names, and is dealt in turn to a tuning half and a held-out half. Survivors are
listed for the tuning half only. Do not tune the search on the other half; after doing so, choose a new `--sample-seed`.

Each mutant runs in a forked process, in which the function's code object is replaced; no file changes. It is killed if
the sweep is not valid. The first seed that rules out a pass ends the sweep and gives the outcome:

    invalid    a check failed
    crash      a node or the harness raised an exception
    unknown    a seed, or the sweep as a whole, has no verdict for another reason
    timeout    a seed used more than `SEED_CPU_S`

Runs are deterministic, so a seed in which the changed code never gives another value goes as it does without the
change. One instrumented sweep of the correct store finds these seeds for all mutants, and they are not run again.
A survivor is `dormant` if that holds for every seed.

Results are appended to the file, and the same command continues an interrupted measurement.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import copy
import functools
import gc
import hashlib
import importlib
import os
import pkgutil
import resource
import signal
import sys
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, TypeVar

import msgspec

import splitbrain
from splitbrain.harness.commands.sweep import SEEDS_DEFAULT
from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.seeds import seed_range
from splitbrain.harness.store.failure import CRASH
from splitbrain.raft import core
from splitbrain.raft.core import Options

T = TypeVar("T")
Edit = Callable[[Any], ast.AST]

MODULES = (
    *(f"core.{module.name}" for module in pkgutil.iter_modules(core.__path__)),
    "wal",
    "kv",
    "keys",
    "leases",
    "sessions",
)
HALVES = ("tuning", "held-out")
KILLED = ("invalid", "crash", "unknown", "timeout")
SEED_CPU_S = 10.0  # the slowest seed of the correct store takes less than one second
MEMORY_BYTES = 6 << 30
DEFAULT_SWEEP = Task(Prepared(Config(), (), "search"), 0, keep=False)

_PAIRS: Sequence[tuple[Any, Any]] = (
    (ast.Lt, ast.LtE), (ast.Gt, ast.GtE), (ast.Eq, ast.NotEq), (ast.Is, ast.IsNot), (ast.In, ast.NotIn),
    (ast.Add, ast.Sub), (ast.Mult, ast.FloorDiv), ("min", "max"), ("any", "all"),
)  # fmt: skip
_OPPOSITE = {a: b for pair in _PAIRS for a, b in (pair, pair[::-1])}
#: Assertions, error messages and types are not behaviour of the store.
_UNTOUCHED = (ast.Assert, ast.Raise, ast.JoinedStr, ast.pattern, ast.arguments)
_PURE_NODES = (
    ast.Name, ast.Attribute, ast.Constant, ast.Compare, ast.BoolOp, ast.BinOp, ast.UnaryOp, ast.IfExp, ast.Subscript,
    ast.Slice, ast.Tuple, ast.Load, ast.cmpop, ast.boolop, ast.operator, ast.unaryop,
)  # fmt: skip
_PROBE = "_mutant_probe"


# -- generating mutants ------------------------------------------------------------------------------


@dataclass(frozen=True, eq=False)
class Mutant:
    """One replacement in the syntax tree of a function.

    Attributes:
        name: module, function, operator and ordinal; edits to other functions do not change it.
        tree: of the whole module.
        path: the nodes from the function down to the one that is replaced.
    """

    name: str
    module: str
    tree: ast.Module
    path: tuple[Any, ...]
    replacement: ast.AST

    def __str__(self) -> str:
        node = self.path[-1]
        new = "pass" if isinstance(node, ast.stmt) else ast.unparse(self.replacement)
        return f"{self.name}, line {node.lineno}: {ast.unparse(node)}  =>  {new}"


def mutations(node: ast.AST, parent: ast.AST) -> Iterator[tuple[str, ast.AST]]:
    """Yield the name of each operator that applies to a node, with the node's replacement."""
    if _is_condition(node, parent):
        yield "never", ast.Constant(value=False)
        if not isinstance(parent, ast.While):
            yield "always", ast.Constant(value=True)
    match node:
        case ast.Compare(ops=ops):
            for at, op in enumerate(ops):
                if type(op) in _OPPOSITE:
                    yield "compare", _with(node, ops=[*ops[:at], _OPPOSITE[type(op)](), *ops[at + 1 :]])
        case ast.BinOp(op=op) if type(op) in _OPPOSITE:
            yield "arithmetic", _with(node, op=_OPPOSITE[type(op)]())
        case ast.BoolOp(values=values):
            for at in range(len(values)):
                rest = [*values[:at], *values[at + 1 :]]
                yield "operand", _with(node, values=rest) if len(rest) > 1 else rest[0]
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            yield "not", operand
        case ast.Constant(value=bool(value)):
            yield "constant", ast.Constant(not value)
        case ast.Constant(value=int(value)):
            yield "constant", ast.Constant(value + 1)
            if value:
                yield "constant", ast.Constant(value - 1)
        case ast.Call(func=ast.Name(id=name)) if name in _OPPOSITE:
            yield "function", _with(node, func=ast.Name(_OPPOSITE[name], ast.Load()))
        case ast.stmt() if _is_deletable(node):
            # Dead code instead of `pass` keeps the scopes of the function's names.
            yield "delete", ast.If(ast.Constant(value=False), [node], [])


def _is_condition(node: ast.AST, parent: ast.AST) -> bool:
    return isinstance(parent, ast.If | ast.IfExp | ast.While) and parent.test is node


def _is_deletable(node: ast.stmt) -> bool:
    """Whether a statement has an effect; without the first binding of a local name a function merely crashes."""
    match node:
        case ast.Assign(targets=targets):
            return not any(
                isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store)
                for target in targets
                for part in ast.walk(target)
            )
        case ast.Expr(value=ast.Call()) | ast.Return(value=None):
            return True
    return isinstance(node, ast.AugAssign | ast.Delete | ast.Break | ast.Continue)


def _with(node: ast.AST, **fields: Any) -> ast.AST:
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed


def _functions(body: Sequence[ast.stmt], prefix: str = "") -> Iterator[tuple[str, ast.FunctionDef]]:
    for node in body:
        if isinstance(node, ast.FunctionDef):
            yield prefix + node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node.body, f"{prefix}{node.name}.")


def _paths(path: tuple[Any, ...]) -> Iterator[tuple[Any, ...]]:
    node = path[-1]
    types = (getattr(node, "annotation", None), getattr(node, "returns", None))
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, _UNTOUCHED) and child not in (*types, *getattr(node, "decorator_list", ())):
            yield (*path, child)
            yield from _paths((*path, child))


def mutants_of(module: str) -> list[Mutant]:
    """Return all mutants of an importable module, in the order of its source."""
    tree = ast.parse(Path(str(importlib.import_module(module).__file__)).read_text())
    ordinals: Counter[str] = Counter()
    mutants = []
    for function, root in _functions(tree.body):
        for path in _paths((root,)):
            for operator, replacement in mutations(path[-1], path[-2]):
                kind = f"{module.removeprefix('splitbrain.raft.')}:{function}:{operator}"
                ordinals[kind] += 1
                mutants.append(Mutant(f"{kind}:{ordinals[kind]}", module, tree, path, replacement))
    return mutants


def sample(mutants: Sequence[Mutant], size: int, seed: int) -> dict[str, list[Mutant]]:
    """Return the two halves of a sample. A larger sample extends both."""
    ordered = sorted(mutants, key=lambda mutant: hashlib.sha256(f"{seed}/{mutant.name}".encode()).digest())
    return {half: ordered[first:size:2] for first, half in enumerate(HALVES)}


# -- applying them -----------------------------------------------------------------------------------


def _edited(node: Any, edits: Mapping[ast.AST, Sequence[Edit]]) -> Any:
    """Copy a tree, passing the copy of each node through the edits of that node."""
    if isinstance(node, list):
        return [_edited(item, edits) for item in node]
    if not isinstance(node, ast.AST):
        return node
    result = _with(node, **{name: _edited(value, edits) for name, value in ast.iter_fields(node)})
    for edit in edits.get(node, ()):
        result = ast.copy_location(edit(result), node)
    return result


def _code_objects(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _code_objects(constant)


@functools.cache
def _functions_of(module: ModuleType) -> list[FunctionType]:
    """Find the functions and methods of a module, by a search of the whole heap."""
    return [
        function
        for function in gc.get_referrers(vars(module))
        if isinstance(function, FunctionType)
        and function.__code__.co_filename == module.__file__
        and "<" not in function.__code__.co_qualname
    ]


@contextlib.contextmanager
def _installed(module: str, tree: ast.Module, edits: Mapping[ast.AST, Sequence[Edit]]) -> Iterator[None]:
    """Give the module's functions the code of the edited tree; subclasses and imported names see it too."""
    namespace = vars(sys.modules[module])
    compiled = compile(ast.fix_missing_locations(_edited(tree, edits)), namespace["__file__"], "exec")
    codes = {(code.co_qualname, code.co_firstlineno): code for code in _code_objects(compiled)}
    originals = {function: function.__code__ for function in _functions_of(sys.modules[module])}
    try:
        for function, code in originals.items():
            function.__code__ = codes[code.co_qualname, code.co_firstlineno]
        yield
    finally:
        for function, code in originals.items():
            function.__code__ = code


def applied(mutant: Mutant) -> contextlib.AbstractContextManager[None]:
    """Make the mutant the code of this process."""
    return _installed(mutant.module, mutant.tree, {mutant.path[-1]: [lambda _: mutant.replacement]})


# -- finding the seeds in which a mutant can matter ----------------------------------------------------


def _is_pure(tree: ast.AST) -> bool:
    """Whether an expression may be evaluated once more without effect; properties are assumed to allow it."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id="len" | "isinstance" | "type" | "bool")):
                pass
            case ast.Call(func=ast.Name(id="min" | "max"), args=[_, _, *_]):
                pass
            case _ if not isinstance(node, _PURE_NODES):
                return False
    return True


def _probe_of(mutant: Mutant) -> tuple[ast.AST, Edit]:
    """Return the node to instrument for a mutant, and the edit that does it.

    The largest pure expression around the change is evaluated with and without it. If there is none, reaching the
    change counts as a difference.
    """
    path, depth = mutant.path, len(mutant.path) - 1
    arguments: list[ast.expr] = [ast.Constant(mutant.name)]
    if _is_pure(path[depth]):
        while _is_pure(path[depth - 1]):
            depth -= 1
        while any(isinstance(part, ast.Slice) for part in (path[depth], *getattr(path[depth], "elts", ()))):
            depth += 1  # a slice is no expression by itself
        for edits in ({}, {path[-1]: [lambda _: mutant.replacement]}):
            value = _edited(path[depth], edits)
            if _is_condition(path[depth], path[depth - 1]):
                value = ast.UnaryOp(ast.Not(), value)
            arguments.append(ast.Lambda(ast.arguments([], [], None, [], [], None, []), value))
    call = ast.Call(ast.Name(_PROBE, ast.Load()), arguments, [])
    if isinstance(path[depth], ast.stmt):
        return path[depth], lambda node: ast.If(ast.UnaryOp(ast.Not(), call), [node], [])
    return path[depth], lambda node: ast.BoolOp(ast.Or(), [call, node])


@contextlib.contextmanager
def probed(mutants: Sequence[Mutant]) -> Iterator[set[str]]:
    """Instrument the correct code; yield a set that collects the mutants that would have behaved differently."""
    differing: set[str] = set()

    def probe(name: str, *evaluations: Callable[[], object]) -> None:
        if name in differing:
            return
        with contextlib.suppress(Exception):  # an exception is a difference, and so is a probe without values
            original, mutated = (evaluate() for evaluate in evaluations)
            if type(original) is type(mutated) and original == mutated:
                return
        differing.add(name)

    edits: dict[tuple[str, ast.Module], dict[ast.AST, list[Edit]]] = defaultdict(lambda: defaultdict(list))
    for mutant in mutants:
        node, edit = _probe_of(mutant)
        edits[mutant.module, mutant.tree][node].append(edit)
    with contextlib.ExitStack() as stack:
        for (module, tree), of_module in edits.items():
            setattr(sys.modules[module], _PROBE, probe)
            stack.callback(delattr, sys.modules[module], _PROBE)
            stack.enter_context(_installed(module, tree, of_module))
        yield differing


# -- sweeping ----------------------------------------------------------------------------------------


class Baseline(msgspec.Struct, frozen=True):
    """The sweep of the correct store; the first line of a results file.

    Attributes:
        fingerprint: of the source and the arguments.
        results: by seed.
        differing: for each mutant, the seeds in which it can matter.
    """

    fingerprint: str
    results: list[Result]
    differing: dict[str, list[int]]


class Outcome(msgspec.Struct, frozen=True):
    """The sweep of one mutant; `state` is one of `KILLED`, "survived" or "dormant"."""

    name: str
    state: str
    seed: int | None = None
    reason: str = ""
    cpu_s: float = 0.0


def measure_baseline(mutants: Sequence[Mutant], seeds: int, fingerprint: str = "") -> Baseline:
    """Sweep the correct store with the probes of these mutants."""
    campaign = Campaign(DEFAULT_SWEEP)
    baseline = Baseline(fingerprint, [], {mutant.name: [] for mutant in mutants})
    with probed(mutants) as differing:
        for result in campaign.run(range(seeds)):
            baseline.results.append(result)
            for name in differing:
                baseline.differing[name].append(result.seed)
            differing.clear()
    if campaign.tally.valid != "valid":
        failures = [(group.first.seed, group.first.reason) for group in campaign.tally.failures()]
        sys.exit(f"the sweep is not valid without a mutant: {failures or campaign.tally.gaps()}")
    return baseline


def _sweep(mutant: Mutant, baseline: Baseline, seeds: Collection[int], seed_cpu_s: float) -> Outcome:
    def work(task: Task) -> Result:
        if task.seed not in seeds:
            return baseline.results[task.seed]
        signal.setitimer(signal.ITIMER_PROF, seed_cpu_s)  # its signal ends the process
        return run_task(task)

    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    campaign = Campaign(DEFAULT_SWEEP, stops_at_failure=True)
    with applied(mutant):
        try:
            Options()  # the one call into these modules that an import makes, and that the fork has skipped
        except ValueError as error:
            return Outcome(mutant.name, "crash", None, str(error))
        *_, last = campaign.run(range(len(baseline.results)), work=work)
    tally, cpu_s = campaign.tally, round(time.process_time(), 2)
    if tally.valid == "valid":
        return Outcome(mutant.name, "survived", cpu_s=cpu_s)
    if not tally.has_failure:
        return Outcome(mutant.name, "unknown", None, tally.gaps()[0], cpu_s)
    has_crashed = last.valid != "invalid" and (CRASH in last.broken or not last.checks)
    return Outcome(mutant.name, "crash" if has_crashed else last.valid, last.seed, last.reason, cpu_s)


def measure(mutant: Mutant, baseline: Baseline, seed_cpu_s: float = SEED_CPU_S) -> Outcome:
    """Sweep one mutant in a child process."""
    seeds = set(baseline.differing[mutant.name])
    if not seeds:
        return Outcome(mutant.name, "dormant")
    reader, writer = os.pipe()
    if not (pid := os.fork()):
        try:
            with os.fdopen(writer, "wb") as pipe:
                pipe.write(msgspec.json.encode(_sweep(mutant, baseline, seeds, seed_cpu_s)))
        except BaseException:  # noqa: BLE001 - the child must not return into its parent's code
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        data = pipe.read()
    _, status, usage = os.wait4(pid, 0)
    if os.waitstatus_to_exitcode(status) == -signal.SIGPROF:
        return Outcome(mutant.name, "timeout", cpu_s=round(usage.ru_utime + usage.ru_stime, 2))
    if not data:
        sys.exit(f"the sweep of {mutant.name} ended without a result, with status {status}")
    return msgspec.json.decode(data, type=Outcome)


# -- the command -------------------------------------------------------------------------------------


def _fingerprint(*arguments: int) -> str:
    digest = hashlib.sha256(repr(arguments).encode())
    for package in ("checkers", "harness", "nemesis", "raft"):
        for file in sorted((Path(splitbrain.__file__).parent / package).rglob("*.py")):
            digest.update(file.read_bytes())
    return digest.hexdigest()


def _append(file: Path, record: T) -> T:
    with file.open("ab") as out:
        out.write(msgspec.json.encode(record) + b"\n")
    return record


def _resume(file: Path, fingerprint: str) -> tuple[Baseline | None, dict[str, Outcome]]:
    if not file.exists():
        return None, {}
    *lines, torn = file.read_bytes().split(b"\n")
    baseline = msgspec.json.decode(lines[0], type=Baseline) if lines else None
    if baseline is not None and baseline.fingerprint != fingerprint:
        sys.exit(f"{file} was measured with other code or other arguments; name a new file")
    os.truncate(file, file.stat().st_size - len(torn))
    outcomes = (msgspec.json.decode(line, type=Outcome) for line in lines[1:])
    return baseline, {outcome.name: outcome for outcome in outcomes}


def summary(half: str, outcomes: Sequence[Outcome]) -> str:
    """Return the line of figures for one half."""
    states = Counter(outcome.state for outcome in outcomes)
    return (
        f"{half}: {sum(states[state] for state in KILLED)} of {len(outcomes)} killed "
        f"({', '.join(f'{states[state]} {state}' for state in KILLED)}); "
        f"{states['survived']} survived, {states['dormant']} dormant; "
        f"{sum(outcome.cpu_s for outcome in outcomes):.0f} CPU seconds"
    )


def main(argv: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("results", type=Path, help="created, or continued")
    parser.add_argument("--half", choices=HALVES, help="default: both")
    parser.add_argument("--sample", type=int, default=200, help="mutants in both halves together")
    parser.add_argument("--sample-seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=seed_range(SEEDS_DEFAULT)[1], help="of each sweep")
    args = parser.parse_args(argv)
    population = [mutant for module in MODULES for mutant in mutants_of(f"splitbrain.raft.{module}")]
    halves = sample(population, args.sample, args.sample_seed)
    fingerprint = _fingerprint(args.sample, args.sample_seed, args.seeds)
    baseline, outcomes = _resume(args.results, fingerprint)
    if baseline is None:
        sampled = [mutant for mutants in halves.values() for mutant in mutants]
        baseline = _append(args.results, measure_baseline(sampled, args.seeds, fingerprint))
    run_task(DEFAULT_SWEEP)  # children inherit the imports
    print(f"{args.sample} of {len(population)} mutants, {args.seeds} seeds each", flush=True)
    for half in [args.half] if args.half else HALVES:
        for mutant in halves[half]:
            if mutant.name not in outcomes:
                outcomes[mutant.name] = _append(args.results, measure(mutant, baseline))
            if half == "tuning" and (state := outcomes[mutant.name].state) not in KILLED:
                print(f"{state} ({len(baseline.differing[mutant.name])} seeds) {mutant}", flush=True)
        print(summary(half, [outcomes[mutant.name] for mutant in halves[half]]), flush=True)


if __name__ == "__main__":
    main()
