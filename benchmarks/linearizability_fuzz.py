"""Random small histories of every model in every format: the checker against brute force and the graph checker.

    python benchmarks/linearizability_fuzz.py                         20,000 histories from seed 0
    python benchmarks/linearizability_fuzz.py --histories 1000000 --tally FILE    the whole, or what is left of it
    python benchmarks/linearizability_fuzz.py --seed 7 --histories 1  one again

Histories have lost and refused operations, several keys, equal times, and in half of them an answer is changed. One in
sixteen is written in one of the formats and read again, and the operations must be the same. The graph checker and
the search that asks the model see all of them, the quick search those of its models, and the compiled search a quarter
of those of one key with few states.

With ``--tally`` a run goes on where the last one stopped, and counts what was tried on the same code. The exit code is
1 at the first disagreement, which is printed with its seed.
"""

from __future__ import annotations

import argparse
import collections
import csv
import gc
import hashlib
import io
import json
import random
import sys
import time
from pathlib import Path
from unittest import mock

import msgspec

sys.path.insert(0, str(Path(__file__).parents[1]))  # for tests.support

from splitbrain import checkers
from splitbrain.checkers import Budget, History, Op, encode_op, model_by_name, parse_history
from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.linear import easy_keys
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.linear.columns import from_events
from splitbrain.checkers.linear.compiled_search import CompiledSearcher, explore
from splitbrain.checkers.linear.problem import Meter, compile_exact, compile_problem
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.models.protocol import misfit
from splitbrain.checkers.models.revision_store import Execution
from splitbrain.checkers.models.store_origin import ABSENT_IS_NULL, START_REVISION, Origin, Range
from tests.support import linear_oracle as oracle

VALUES = (0, 1, 2)
#: Larger tables of states take longer than all the rest.
CELLS_MAX = 500
NUMBERS = (1, 2)


def _pair(rng):
    return [rng.choice(VALUES), rng.choice(VALUES)]


def _value(rng):
    return rng.choice(VALUES)


def _fresh(rng):
    """Mostly new, so that the algorithms for values put in once get their share."""
    return rng.choice(VALUES) if rng.random() < 0.1 else rng.randrange(3, 60)


def _nothing(_rng):
    return None


def _number(rng):
    return rng.choice(NUMBERS)


def _text(rng):
    return rng.choice("ab")


def _steps(rng):
    """A transaction of multi-register."""
    return [
        ["write", rng.choice("xy"), rng.choice(VALUES)]
        if rng.random() < 0.5
        else ["read", rng.choice("xy"), None]
        for _ in range(rng.randint(1, 3))
    ]


def txn(rng):
    """A transaction of etcd's shape."""

    def command(depth):
        kind = rng.choice(("get", "put", "delete", "txn" if depth else "get"))
        if kind == "txn":
            return ["txn", body(0)]
        return [kind, rng.choice("xy"), *([rng.randint(1, 3)] if kind == "put" else [])]

    def body(depth):
        target = rng.choice(("value", "create", "mod", "version"))
        compare = [rng.choice("xy"), target, "=" if target == "value" else rng.choice("=<>"), 1]
        return {"compare": [compare], "then": [command(depth) for _ in range(2)], "else": [command(depth)]}

    return body(1)


_REGISTER = {"read": _nothing, "write": _value, "cas": _pair}
#: What clients ask of each model.
OPERATIONS = {
    "register": {"read": _nothing, "write": _fresh},
    "cas-register": _REGISTER,
    "etcd-register": _REGISTER,
    "kv": {**_REGISTER, "delete": _nothing},
    "string-kv": {"get": _nothing, "put": _text, "append": _text},
    "counter": {"read": _nothing, "add": _number, "subtract": _number},
    "set": {"read": _nothing, "add": _fresh},
    "append-list": {"read": _nothing, "append": _text},
    "fifo-queue": {"enqueue": _fresh, "dequeue": _nothing},
    "priority-queue": {"enqueue": _fresh, "dequeue": _nothing},
    "unordered-queue": {"enqueue": _fresh, "dequeue": _nothing},
    "stack": {"push": _fresh, "pop": _nothing},
    "mutex": {"acquire": _nothing, "release": _nothing},
    "semaphore": {"acquire": _number, "release": _number},
    "multi-register": {"txn": _steps},
    "revision-register": {**_REGISTER, "delete": _nothing},
    "revision-kv": {"get": _nothing, "put": _value, "delete": _nothing, "cas": _pair, "txn": txn},
}
_ASKING = {"read", "get", "dequeue", "pop", "txn"}
#: Models whose keys are one object.
_NEW_STORE = Origin({START_REVISION: Range(0, 0), ABSENT_IS_NULL: Range(1, 1)})
_WHOLE = {"multi-register", "revision-kv"}


def answers(state, seen):
    """What a question might be answered: what is in the state, and what was asked to be put there."""
    found = [None, *seen]
    if isinstance(state, frozenset | tuple):
        found += [sorted(state, key=repr), *state]
        found += [list(bag) for bag in state if isinstance(bag, tuple)]
        found += [value for bag in state if isinstance(bag, tuple) for value in bag]
    return [state, *found] if isinstance(state, int | str | None) else found


class Clients:
    """Clients of one correct object for each key, or of one store; what they are told becomes a history."""

    def __init__(self, rng, name):
        self.rng, self.name = rng, name
        initial = {"x": 0, "y": 1} if name == "multi-register" and rng.random() < 0.5 else None
        self.model, self.table = model_by_name(name, initial), OPERATIONS[name]
        self.keys = ("x", "y") if name == "revision-kv" or rng.random() < 0.3 else (None,)
        self.keys = (None,) if name == "multi-register" else self.keys
        self.states = dict.fromkeys((None,) if name in _WHOLE else self.keys, self.model.initial())
        self.seen, self.asked = [], []

    def lines(self):
        """What happens; mostly little, since little histories are the ones that can be tried by the million."""
        rng, lines, open_, process, time_ns = self.rng, [], {}, 0, 1
        left = rng.randint(2, 9) if rng.random() < 0.4 else rng.randint(2, 5)
        while left or open_:
            time_ns += rng.randrange(3)
            if left and len(open_) < 4 and (not open_ or rng.random() < 0.55):
                f, key = rng.choice(sorted(self.table)), rng.choice(self.keys)
                value, key = self.table[f](rng), None if f == "txn" else key
                if value is not None:
                    self.seen.append(value)
                open_[process] = [f, key, value, None]
                self.asked.append(value)
                lines.append(Op(len(lines), time_ns, process, "invoke", f, key, value))
                process, left = process + 1, left - 1
                continue
            who = rng.choice(sorted(open_))
            f, key, value, outcome = open_[who]
            if outcome is None:
                outcome = open_[who][3] = self.happen(f, key, value)
                if rng.random() < 0.5:
                    continue
            del open_[who]
            if outcome[0] != "never":
                kind, result, error, revision = (*outcome, None, None, None)[:4]
                lines.append(
                    Op(len(lines), time_ns, who, kind, f, key, result, error=error, revision=revision)
                )
        return lines

    def happen(self, f, key, value):
        """Applies an operation: how it ends, value, error, revision."""
        rng, state_key = self.rng, None if self.name in _WHOLE else key
        lost = rng.random() < 0.15
        if lost and rng.random() < 0.5:
            return ("info", None, "timeout") if rng.random() < 0.7 else ("never",)
        numbered = self.name.startswith("revision-")
        taken = (self.numbered if numbered else self.plain)(self.states[state_key], f, key, value)
        self.states[state_key], result, revision, happened = taken
        if lost:
            return ("info", None, "timeout")
        if not happened:
            return ("fail", value, "mismatch" if f == "cas" else "refused", revision)
        return ("ok", result, None, revision)

    def plain(self, state, f, key, value):
        """(state after, result, None, whether it happened)."""
        found = [self.steps(state, value)] if f == "txn" else [value]
        if f in _ASKING and f != "txn":
            found = answers(state or 0 if self.name == "counter" else state, self.seen)
            self.rng.shuffle(found)
        for result in found:
            operation = Operation(0, f, key, freeze(value), freeze(result), "ok", 0, 1, 0)
            after = self.model.step(state, operation)
            if not isinstance(after, Inconsistent) and not misfit(self.model, operation):
                return after, result, None, True
        return state, None, None, False

    def steps(self, state, steps):
        """The steps of a transaction of multi-register, with what its reads see; now and then one says nothing."""
        held, done = dict(state), []
        for what, key, value in steps:
            if what == "write":
                held[key] = value
            elif self.rng.random() < 0.1:
                done.append([what, key, None])
                continue
            done.append([what, key, held.setdefault(key, self.rng.choice(VALUES))])
        return done

    def numbered(self, state, f, key, value):
        """The same of a store that numbers its changes; now and then it does not tell the number."""
        rng, request = self.rng, Operation(0, f, key, freeze(value), None, "info", 0, None, 0)
        if self.name == "revision-kv":
            store = state[0]._replace(origin=_NEW_STORE)
            state, record = (store,), store.records.get(key)
            held, revision = (record.value, record.mod.offset) if record else (None, 0)
        else:
            held, revision = state.value, state.lowest
        result, after = held if f in {"read", "get"} else value, self.model.step(state, request)
        happened = not isinstance(after, Inconsistent)
        if not happened:
            after = state
        elif f == "txn":
            result, revision = Execution(store, _NEW_STORE).transact(request.argument), after[0].changes
        elif after != state and self.name == "revision-kv":
            revision = after[0].changes
        elif after != state:
            revision += rng.choice((1, 1, 3))
            after = after._replace(lowest=revision, highest=revision, store=revision)
        return after, result, revision if rng.random() < 0.9 else None, happened


def random_history(rng, name):
    """Lines of clients; perhaps an answer is changed. And the model."""
    clients = Clients(rng, name)
    lines = clients.lines()
    answered = [n for n, op in enumerate(lines) if op.type == "ok" and (op.f in _ASKING or op.revision)]
    asked = answered + [n for n, op in enumerate(lines) if op.error or (op.type, op.f) == ("ok", "cas")]
    if asked and rng.random() < 0.6:
        n = rng.choice(asked)
        wrong = History.of(
            [*lines[:n], changed(clients, lines[n], lines[rng.choice(asked)]), *lines[n + 1 :]]
        )
        if not any(misfit(clients.model, operation) for operation in wrong.operations):
            return wrong, clients.model
    return History.of(lines), clients.model


def changed(clients, op, other):
    """The line with another answer."""
    rng, value = clients.rng, other.value
    if op.error:  # what nobody knew, or was refused
        return msgspec.structs.replace(op, type="ok", value=clients.asked[op.process], error=None)
    if op.f == "cas" and rng.random() < 0.7:
        return msgspec.structs.replace(op, type="fail", error="mismatch")
    if op.revision and rng.random() < 0.6:
        told = other.revision if rng.random() < 0.3 else max(0, op.revision + rng.choice((-1, 1)))
        return msgspec.structs.replace(op, revision=told)
    if clients.name == "multi-register":
        steps = [list(step) for step in op.value]
        reads = [step for step in steps if step[0] == "read"]
        if reads:
            rng.choice(reads)[2] = rng.choice(VALUES)
        return msgspec.structs.replace(op, value=steps)
    if op.f not in _ASKING:
        return op
    if clients.name not in _WHOLE and rng.random() < 0.5:
        value = rng.choice(answers(clients.states[op.key], clients.seen))
    if clients.name == "revision-register" and isinstance(value, tuple | list):
        value = rng.choice(VALUES)
    return msgspec.structs.replace(op, value=value)


# -- formats -------------------------------------------------------------------------------------------------------

_FIELDS = ("index", "time_ns", "process", "type", "f", "key", "value", "error", "revision")


def edn(value):
    """A value as EDN."""
    if isinstance(value, list | tuple):
        return f"[{' '.join(map(edn, value))}]"
    if isinstance(value, dict):
        return f"{{{', '.join(f'{edn(name)} {edn(one)}' for name, one in value.items())}}}"
    return "nil" if value is None else json.dumps(value)


def as_edn(lines):
    """Maps as Jepsen stores them."""
    for op in lines:
        told = [
            f":{name} {edn(getattr(op, name))}" for name in ("index", "time_ns", "process", "key", "value")
        ]
        told += [f":type :{op.type}", f":f :{op.f}"]
        told += [f":error :{op.error}"] if op.error else []
        told += [f":revision {op.revision}"] if op.revision is not None else []
        yield f"{{{', '.join(told)}}}\n"


def as_log(lines):
    """As Jepsen logs them."""
    for op in lines:
        error = f"\t:{op.error}" if op.error else ""
        yield f"INFO  jepsen.util - {op.process}\t:{op.type}\t:{op.f}\t{edn(op.value)}{error}\n"


def as_table(lines):
    """With a header."""
    file = io.StringIO()
    rows = csv.writer(file)
    rows.writerow(_FIELDS)
    for op in lines:
        told = [getattr(op, name) for name in _FIELDS]
        told[6] = None if op.value is None else json.dumps(op.value)
        rows.writerow(told)
    yield file.getvalue()


def meaning(history):
    """What the operations say, without what only one format has."""
    return [
        (o.process, o.f, o.key, o.argument, o.result, o.status, o.call, o.ret, o.revision)
        for o in history.operations
    ]


def misread(rng, history):
    """What went wrong when the history was written in one of the formats and read again, else None."""
    lines = history.lines
    form = rng.choice(("jsonl", "json", "edn", "csv", "jepsen-log"))
    if form == "jepsen-log" and (
        any(op.key is not None or op.revision is not None for op in lines)
        or len({op.time_ns for op in lines}) < len(lines)
    ):
        form = "edn"  # a log tells neither keys nor times
    if form in {"jsonl", "json"}:
        texts = [encode_op(op).decode() for op in lines]
        texts = ["[", ",".join(texts), "]"] if form == "json" else texts
    else:
        texts = {"edn": as_edn, "csv": as_table, "jepsen-log": as_log}[form](lines)
    text = "".join(texts)
    read = parse_history(text.encode(), rng.choice(("auto", form)))
    return None if meaning(read) == meaning(history) else f"read wrong as {form}:\n{text}"


# -- answers -------------------------------------------------------------------------------------------------------


def compiled(history, model):
    """What the compiled searches say of a history of one key; None where they do not apply."""
    operations = [
        o for o in history.operations if o.status != "mismatch" or getattr(model, "uses_mismatch", False)
    ]
    if len({operation.key for operation in operations}) != 1:
        return None
    problem = compile_problem(operations, model)
    searchers = [CompiledSearcher(compile_exact(operations, model), until_s=0)]  # without a table
    if problem.forms or explore(problem, CELLS_MAX) is not None:
        searchers.append(CompiledSearcher(problem))
    meter = Meter(10**6, 1 << 28, now_s() + 1000)
    answers = {one.run(order, meter, 10**5).valid for one in searchers for order in ("dfs", "bfs")}
    return answers.pop() if len(answers) == 1 else "two answers"


def quick(history, model):
    """Return the verdict of the quick search, mostly in short segments; None for a model that it does not know."""
    columns = from_events(history, model)
    if columns is None or not columns.keys:
        return None
    with mock.patch.object(easy_keys, "SEGMENT", (1, 2, 3, 100)[len(history) // 2 % 4]):
        decided, _ = easy_keys.decide(columns, columns.keys, Meter(10**6, 1 << 28, now_s() + 1000))
    return all(decided.values()) if len(decided) == len(columns.keys) else "undecided"


def disagreement(seed):
    """(model, what was found) where all agree; with the disagreement as a third where they do not."""
    rng = random.Random(f"fuzz {seed}")
    name = rng.choice(sorted(OPERATIONS))
    history, model = random_history(rng, name)
    verdict = Check(history, model, Budget(), explain=seed % 100 == 0).run()
    wrong = misread(rng, history) if seed % 16 == 0 else None
    if wrong is not None:
        return name, verdict, wrong
    wanted = oracle.is_linearizable(history.operations, model)
    said = {"checker": {"valid": True, "invalid": False}.get(verdict.valid), "brute force": wanted}
    said["graph"] = oracle.is_linearizable_by_graph(history.operations, model)
    searched = Check(history, model, Budget(), "search", explain=False).run()
    said["search"] = {"valid": True, "invalid": False}.get(searched.valid)
    optional = {
        "quick": quick(history, model),
        "compiled": compiled(history, model) if seed % 4 == 0 else None,
    }
    said |= {name: found for name, found in optional.items() if found is not None}
    if len(set(said.values())) == 1:
        return name, verdict, None
    return name, verdict, f"{said}\n" + b"".join(map(encode_op, history.lines)).decode()


def code():
    """A digest of what is tried: all checkers, and this file."""
    digest = hashlib.sha256()
    for path in (*sorted(Path(checkers.__file__).parent.rglob("*.py")), Path(__file__)):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


class Tally:
    """How many histories of which model were found what, kept in a file between runs of the same code."""

    def __init__(self, path, seed):
        self.path, self.code = path, code()
        self.next_seed, self.counts, self.seconds = seed, collections.Counter(), 0.0
        if path is not None and path.exists():
            kept = json.loads(path.read_text())
            self.next_seed = kept["next_seed"]
            if kept["code"] == self.code:
                self.counts = collections.Counter({tuple(row[:2]): row[2] for row in kept["counts"]})
                self.seconds = kept["seconds"]

    def keep(self):
        """Writes the file."""
        if self.path is not None:
            rows = [[*one, count] for one, count in sorted(self.counts.items())]
            kept = {"code": self.code, "next_seed": self.next_seed, "seconds": self.seconds, "counts": rows}
            self.path.write_text(json.dumps(kept))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--histories", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=0, help="of the first history")
    parser.add_argument("--tally", type=Path, help="file to go on from, and to keep the counts in")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="stop after so many")
    options = parser.parse_args()
    tally = Tally(options.tally, options.seed)
    gc.freeze()
    gc.set_threshold(100_000)
    began = last = time.perf_counter()
    for _ in range(options.histories):
        seed = tally.next_seed
        name, verdict, wrong = disagreement(seed)
        if wrong is not None:
            print(f"seed {seed}, model {name}: {wrong}")
            return 1
        tally.counts[name, verdict.valid] += 1
        tally.next_seed += 1
        if tally.next_seed % 1_000 == 0:
            now = time.perf_counter()
            tally.seconds += now - last
            last = now
            tally.keep()
            if now - began > options.seconds:
                break
    tally.seconds += time.perf_counter() - last
    tally.keep()
    for (name, valid), count in sorted(tally.counts.items()):
        print(f"{name:17} {valid:8} {count:8}")
    print(f"{tally.counts.total()} histories, no disagreement, {tally.seconds:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
