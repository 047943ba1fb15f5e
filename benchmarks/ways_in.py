"""CPU time of every way into `splitbrain check`, for one valid and one invalid history of a drawn shape.

    python benchmarks/ways_in.py --seed 7 --porcupine BINARY
    python benchmarks/ways_in.py --sizes 100000 --ways dicts online --folder build/ways

Each figure is the median of its rounds, in which the ways take turns. A file is timed as a whole process, and Python
values as the call of `splitbrain.check`. The column "over" divides by the way that is named there. Porcupine
(`porcupine.go`) reads the same history as JSON lines. The last lines list the worst rows. The exit code is 1 if a
verdict is wrong or missing.
"""

from __future__ import annotations

import argparse
import heapq
import itertools
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

import splitbrain
from splitbrain.checkers import Op, encode_op
from splitbrain.checkers.plugins.own_code import module_from_file

timing = module_from_file(Path(__file__).with_name("file_to_verdict.py"))
MODEL = "etcd-register"
OWN_CODE = Path(__file__).with_name("user_models.py")
SET_ELEMENTS = 12
RUN_HEADER = {
    "splitbrain": "history",
    "version": 1,
    "model": MODEL,
    "checkers": [{"name": "revisions", "options": {"reads": "key"}}],
}


class Shape(NamedTuple):
    """A load on registers. A key is replaced after `per_key` operations; with no `values`, each is written once."""

    clients: int
    keys: int
    per_key: int
    values: int
    cas: float
    timeouts: float

    @classmethod
    def drawn(cls, seed):
        choices = (6, 10, 16), (3, 5, 10), (100, 150, 300), (0, 5, 20), (0, 0.1, 0.3), (0, 0.001, 0.003)
        return cls(*map(random.Random(seed).choice, choices))


def interleave(rng, clients, size, choose, apply):
    """Return the events of `size` operations.

    `choose` gets the number of an operation, and returns its name, key and value. `apply` gets its call at the moment
    when it takes effect, and returns the fields of its answer.
    """
    events, started = [], 0
    due = [(process, process, None, None) for process in range(clients)]
    while due:
        at, process, call, answer = heapq.heappop(due)
        event = partial(Op, len(events), 1000 * len(events) + 1000, process)
        if answer is not None:
            events.append(event(*answer))
            process, call, answer = process + clients * (answer[0] == "info"), None, None
        elif call is not None:
            answer = apply(call)
        elif started == size:
            continue
        else:
            started += 1
            events.append(call := event("invoke", *choose(started)))
        heapq.heappush(due, (at + rng.expovariate(1), process, call, answer))
    return events


def simulate(shape, size, seed):
    """Return the events of a correct store that numbers its changes."""
    rng, revisions = random.Random(seed), itertools.count(1)
    live, uses, cells = list(range(shape.keys)), {}, {}

    def choose(number):
        key = live[slot := rng.randrange(shape.keys)]
        uses[key] = uses.get(key, 0) + 1
        live[slot] += shape.keys * (uses[key] == shape.per_key)
        new, kind = rng.randrange(shape.values) if shape.values else number, rng.random()
        if kind < shape.cas and key in cells:
            return "cas", key, [cells[key][0], new]
        return ("write", key, new) if rng.random() < 0.5 else ("read", key, None)

    def apply(call):
        (held, changed), error = cells.get(call.key, (None, None)), None
        is_lost = call.f != "read" and rng.random() < shape.timeouts
        if call.f == "cas" and held != call.value[0]:
            error = "mismatch"
        elif call.f != "read" and (not is_lost or rng.random() < 0.5):
            changed = next(revisions)
            cells[call.key] = call.value[1] if call.f == "cas" else call.value, changed
        value = held if call.f == "read" else call.value
        if is_lost:
            return "info", call.f, call.key, value, "timeout"
        return "fail" if error else "ok", call.f, call.key, value, error, None, changed

    return interleave(rng, shape.clients, size, choose, apply)


def with_lost_write(events):
    """Late in the history, a read finds no value, although a write had ended before it began."""
    written, after_write = set(), {}
    for op in events:
        if op.type == "invoke":
            after_write[op.process] = op.key in written
        elif (op.type, op.f) == ("ok", "write"):
            written.add(op.key)
        elif op.f == "read" and after_write[op.process] and op.index > 0.8 * len(events):
            return [*events[: op.index], replace(op, value=None, revision=None), *events[op.index + 1 :]]
    raise ValueError("no read to change")


def simulate_set(shape, size, seed):
    """Return the events of a correct set, whose clients add, remove and read `SET_ELEMENTS` elements."""
    rng, held = random.Random(seed), set()

    def choose(_number):
        f = rng.choice(("add", "remove", "read"))
        return f, None, None if f == "read" else rng.randrange(SET_ELEMENTS)

    def apply(call):
        if call.f == "read":
            return "ok", "read", None, sorted(held)
        is_lost = rng.random() < shape.timeouts
        if not is_lost or rng.random() < 0.5:
            (held.add if call.f == "add" else held.discard)(call.value)
        return "info" if is_lost else "ok", call.f, None, call.value

    return interleave(rng, shape.clients, size, choose, apply)


def with_unwritten_element(events):
    """Late in the history, a read returns an element that was never added."""
    read = next(op for op in events[int(0.8 * len(events)) :] if (op.type, op.f) == ("ok", "read"))
    return [
        *events[: read.index],
        replace(read, value=[*read.value, SET_ELEMENTS]),
        *events[read.index + 1 :],
    ]


def as_dicts(events):
    for op in events:
        fields = {"process": op.process, "type": op.type, "f": op.f, "key": op.key, "value": op.value}
        yield fields | {"time": op.time_ns} | ({"error": op.error} if op.error else {})


def json_lines(events, change=lambda _record: {}):
    return (json.dumps(record | change(record)) for record in as_dicts(events))


def with_values(spell):
    def change(record):
        value = record["value"]
        if value is None:
            return {}
        return {"value": list(map(spell, value)) if isinstance(value, list) else spell(value)}

    return partial(json_lines, change=change)


def one_odd_line(record):
    return {"note": {"retry": [1e308, "\u2028"]}} if record["time"] == 500_000 else {}


def json_array(events):
    yield "[" + ",\n".join(json_lines(events)) + "]"


def edn_value(op):
    return json.dumps([op.key, op.value]).replace("null", "nil").replace(",", "")


def edn(events):
    for op in events:
        head = f":index {op.index}, :time {op.time_ns}, :type :{op.type}, :process {op.process}, :f :{op.f}"
        yield f"{{{head}, :value {edn_value(op)}{', :error :timeout' * (op.type == 'info')}}}"


def jepsen_text(events, prefix=""):
    for op in events:
        error = "\t:timeout" * (op.type == "info")
        yield f"{prefix}{op.process}\t:{op.type}\t:{op.f}\t{edn_value(op)}{error}"


def whole_operations(events):
    calls = {}
    for op in events:
        if op.type == "invoke":
            calls[op.process] = op
            continue
        old, value = op.value if op.f == "cas" else (None, op.value)
        yield {
            "client": op.process,
            "op": op.f,
            "key": op.key,
            "old": old,
            "value": value,
            "start": calls[op.process].time_ns,
            "end": op.time_ns,
            "status": op.error or "ok",
        }


def table(events, *, has_ids=False):
    rng = random.Random(1)
    yield "client,op,key,old,value,start,end,status" + ",request_id" * has_ids
    for record in whole_operations(events):
        cells = ["" if cell is None else str(cell) for cell in record.values()]
        yield ",".join(cells + [f"{rng.getrandbits(64):016x}"] * has_ids)


def own_run(events):
    yield json.dumps(RUN_HEADER)
    yield from (encode_op(op).decode().rstrip() for op in events)


#: By the ending of a file's name, its lines.
FILES = {
    "jsonl": json_lines,
    "json": json_array,
    "edn": edn,
    "txt": jepsen_text,
    "log": partial(jepsen_text, prefix="2026-03-01 10:00:00,000{GMT}\tINFO\t[jepsen worker 1] jepsen.util: "),
    "records.jsonl": lambda events: map(json.dumps, whole_operations(events)),
    "csv": table,
    "ids.csv": partial(table, has_ids=True),
    "run.jsonl": own_run,
    "named.jsonl": partial(json_lines, change=lambda record: {"process": f"client-{record['process']}"}),
    "lists.jsonl": partial(json_lines, change=lambda record: {"key": ["users", record["key"]]}),
    "odd.jsonl": partial(json_lines, change=one_odd_line),
    "escapes.jsonl": with_values("gr\u00fc\u00df {}".format),
    "long.jsonl": with_values("{:0200}".format),
    "unique.jsonl": json_lines,  # of the shape that `--online` takes
    "set.jsonl": json_lines,  # of `simulate_set`
}


def by_command(path, *options):
    return timing.run([*timing.SPLITBRAIN, "check", path, *options], timing.by_exit_code)


def by_call(form, path):
    outputs = []
    whole = timing.run(
        [sys.executable, __file__, "--call", form, path], lambda _code, output: outputs.append(output)
    )
    verdict, cpu_s = outputs[0].split()[-2:]
    return whole._replace(verdict=verdict, cpu_s=float(cpu_s))


def time_call(form, path):
    """Print the verdict and the CPU time of `splitbrain.check`, for the history in one of its forms."""
    history = path
    if form != "path":
        with Path(path).open() as file:
            history = list(map(json.loads, file))
    if form == "ops":
        history = [Op(index, record.pop("time"), **record) for index, record in enumerate(history)]
    splitbrain.check(list(as_dicts(with_lost_write(simulate(Shape.drawn(0), 200, 0)))), MODEL)  # imports
    began_s = time.process_time()
    verdict = splitbrain.check(history, MODEL)
    print(verdict.valid, time.process_time() - began_s)


class Way(NamedTuple):
    """A way in: its file, the way that it is compared with, and the highest ratio that we aim at."""

    file: str
    over: str = "jsonl"
    goal: float = 1.5
    check: Callable = lambda path: by_command(path, "--model", MODEL)


WAYS = {
    "jsonl": Way("jsonl"),
    "json": Way("json"),
    "records": Way("records.jsonl"),
    "edn": Way("edn"),
    "history.txt": Way("txt", "edn"),
    "jepsen.log": Way("log", "edn"),
    "csv": Way("csv"),
    "csv-with-ids": Way("ids.csv", "csv", 1.3),
    "convert": Way(
        "csv",
        "csv",
        3,
        lambda path: by_command(path, "--model", MODEL, "--convert", f"{OWN_CODE}:convert_row"),
    ),
    "named-clients": Way("named.jsonl"),
    "list-keys": Way("lists.jsonl"),
    "escapes": Way("escapes.jsonl"),
    "long-values": Way("long.jsonl"),
    "one-odd-line": Way("odd.jsonl"),
    "own-run": Way("run.jsonl", goal=2, check=by_command),
    "own-model": Way("jsonl", check=lambda path: by_command(path, "--model", f"{OWN_CODE}:Register")),
    "path": Way("jsonl", "path", check=partial(by_call, "path")),
    "ops": Way("jsonl", "path", check=partial(by_call, "ops")),
    "dicts": Way("jsonl", "path", 2, partial(by_call, "dicts")),
    "unique": Way("unique.jsonl", "unique"),
    "online": Way("unique.jsonl", "unique", 5, lambda path: by_command(path, "--model", MODEL, "--online")),
    "set": Way("set.jsonl", "set", check=lambda path: by_command(path, "--model", "set")),
}


def path_of(folder, size, verdict, file):
    return folder / f"{size}-{verdict}.{file}"


def write_files(folder, seed, size, files):
    shape, made = Shape.drawn(seed), {}
    for file in files:
        if path_of(folder, size, "invalid", file).exists():
            continue
        its_shape = shape._replace(values=0, cas=0) if file == "unique.jsonl" else shape
        draw, spoil = (
            (simulate_set, with_unwritten_element) if file == "set.jsonl" else (simulate, with_lost_write)
        )
        if (draw, its_shape) not in made:
            events = draw(its_shape, size, seed)
            made = {(draw, its_shape): {"valid": events, "invalid": spoil(events)}}
        for verdict, events in made[draw, its_shape].items():
            with path_of(folder, size, verdict, file).open("w") as output:
                output.writelines(f"{line}\n" for line in FILES[file](events))


def porcupine(options, path):
    command = [options.porcupine, MODEL, "null"]
    return timing.run(
        command,
        lambda code, output: "unknown" if code else output.strip(),
        stdin=path,
        seconds=options.seconds,
    )


def measure(options, folder, size, verdict, ways):
    """Print a row for each way. Return the ratio to its goal with its row, and whether all verdicts are right."""
    path = partial(path_of, folder, size, verdict)
    runners = {name: partial(way.check, path(way.file)) for name, way in ways.items()}
    if options.porcupine:
        runners["Porcupine"] = partial(porcupine, options, path("jsonl"))
    runs, rows = timing.medians(runners, options.rounds), []
    peer = runs.get("Porcupine")
    for name, way in ways.items():
        run = runs[name]
        ratio = run.cpu_s / runs[way.over].cpu_s
        row = f"{size:8} {run.verdict:8} {name:14} {run.cpu_s:6.2f} {run.megabytes:5.0f} {ratio:5.2f} {way.over:7}"
        if peer is not None and way.over not in ("path", "unique", "set"):
            row += f" {peer.cpu_s / run.cpu_s:5.2f}{' or more' * (peer.verdict == 'unknown')}"
        print(row, flush=True)
        rows.append((ratio / way.goal, row))
    is_peer_right = peer is None or peer.verdict in (verdict, "unknown")
    return rows, is_peer_right and all(runs[name].verdict == verdict for name in ways)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--sizes", type=int, nargs="+", default=[1000, 100_000, 1_000_000], help="in operations"
    )
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=list(WAYS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--porcupine", metavar="BINARY")
    parser.add_argument(
        "--seconds", type=int, default=60, help="the CPU time after which Porcupine is stopped"
    )
    parser.add_argument("--folder", type=Path, help="keep the files here, and use those that are there")
    parser.add_argument("--call", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.call:
        return time_call(*options.call)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # else each run would compile the modules again
    wanted = {*options.ways, *(WAYS[name].over for name in options.ways)}
    ways = {name: way for name, way in WAYS.items() if name in {*wanted, "jsonl"}}
    files = dict.fromkeys(["jsonl", *(way.file for way in ways.values())])
    print(Shape.drawn(options.seed))
    print(f"{'size':>8} {'verdict':8} {'way':14} {'CPU s':>6} {'MB':>5} {'over':13} Porcupine over ours")
    rows, are_right = [], True
    with tempfile.TemporaryDirectory() as scratch:
        folder = (options.folder or Path(scratch)) / f"seed-{options.seed}"
        folder.mkdir(parents=True, exist_ok=True)
        for size in options.sizes:
            with ProcessPoolExecutor(1) as pool:  # a child's peak memory starts at that of its parent
                pool.submit(write_files, folder, options.seed, size, list(files)).result()
            for verdict in ("valid", "invalid"):
                found, is_right = measure(options, folder, size, verdict, ways)
                rows, are_right = rows + found, are_right and is_right
    print(
        "\nThe furthest above their goals:",
        *(row for over, row in sorted(rows)[:-6:-1] if over > 1),
        sep="\n",
    )
    return int(not are_right)


if __name__ == "__main__":
    sys.exit(main())
