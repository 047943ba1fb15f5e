"""CPU time and peak memory of `splitbrain check` as a whole process, beside other checkers on the same files.

    python benchmarks/file_to_verdict.py                                   splitbrain alone, 100,000 operations
    python benchmarks/file_to_verdict.py --porcupine BINARY --awdit BINARY --sizes 100000 1000000
    python benchmarks/file_to_verdict.py --earlier VENV/bin/splitbrain     also another installation of splitbrain
    python benchmarks/file_to_verdict.py --shapes writes --sizes 1000000   the cost of returned revisions

Peers are ready binaries: AWDIT's own, and for Porcupine, which is a library, `porcupine.go` compiled against it. The
files are made from a seed, each valid and with one violation; `--folder` keeps them. The programs take turns, and each
figure is the median of its rounds. A peer that crashes, or does not decide within `--seconds` or 10 GiB is run
once, and our ratio to it is an upper bound. splitbrain's time includes the explanation and confirmation of a violation.
For a file in EDN, Porcupine reads the same history as JSON lines. `--test-data` adds the histories in the
folder `test_data` of a Porcupine checkout. The exit code is 1 if any program gives a wrong verdict.
"""

from __future__ import annotations

import argparse
import datetime as dt
import hashlib
import json
import os
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import Op, encode_op, read_history
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history import is_mismatch
from splitbrain.checkers.plugins.own_code import module_from_file

PEER_BYTES_MAX = 10 << 30
SPLITBRAIN = [sys.executable, "-P", "-m", "splitbrain"]
#: For each model of `user_models.py`: its operations as a share of the size, its clients and its keys.
USER_MODELS = {"ConditionalPuts": (1, 10, 100), "Semaphore": (0.02, 5, 1)}
#: Events in each tick of the coarse clock.
TICK = 3
#: The logs in a joined file.
MACHINES = 4
#: The fields that need `--field` in a mapped file. Porcupine reads the file with the usual names.
OTHER_NAMES = {"process": "session", "f": "verb", "key": "path"}
#: Each shape with its model and the formats of its files.
SHAPES = {
    "unique": ("etcd-register", ("jsonl", "edn")),  # one register, each value written once
    "cas": (
        "etcd-register",
        ("jsonl", "edn"),
    ),  # five values, a new key every 200 operations, 1 % indeterminate
    # Only writes and a last read. The writes return their argument, or their revision.
    "writes": ("etcd-register", ("jsonl", "revisions.jsonl")),
    "cas-one-key": ("cas-register", ("jsonl",)),
    "cas-spread": ("cas-register", ("jsonl",)),  # all keys in use throughout, 20 operations each
    "strings": ("string-kv", ("jsonl",)),  # a new key every 200 operations
    # 20 operations a key
    "short-strings": ("string-kv", ("jsonl", "coarse.jsonl", "flags.jsonl", "mapped.jsonl", "records.jsonl")),
    # Gets and puts of unique strings by 16 clients on 500 keys, as records and as events.
    "layouts": ("string-kv", ("records.jsonl", "table.csv", "dated.jsonl", "timed.jsonl", "joined.jsonl")),
    "converted": ("string-kv", ("table.csv",)),  # the same, whose lines go through `user_models.convert`
    "hot-key": ("string-kv", ("records.jsonl",)),  # the same by 50 clients on one key; a tenth of the size
    "conditional-puts": ("ConditionalPuts", ("jsonl",)),
    "semaphore": ("Semaphore", ("jsonl",)),
    "revisions": ("revision-register", ("jsonl",)),  # reads and writes by 10 clients on 100 keys
    "increments": ("add-and-get", ("jsonl",)),  # by four clients; a tenth of the size
    "preempted": ("add-and-get", ("jsonl",)),  # the same by two, with one long operation
    "counters": ("counter", ("jsonl",)),  # a new key every 200 operations
    "transactions": ("strong-session-read-atomic", ("plume", "jsonl", "edn")),  # AWDIT's "read-atomic"
}

RECORDING = """
import sys, threading, time, splitbrain
recorder, count = splitbrain.Recorder(sys.argv[1], "kv"), 4000 // int(sys.argv[2])
def client():
    for value in range(count):
        with recorder.operation("write", key="x", value=value):
            pass
        with recorder.operation("read", key="x") as read:
            read.result = value
threads = [threading.Thread(target=client) for _ in range(int(sys.argv[2]))]
began_s = time.process_time()
for step in (threading.Thread.start, threading.Thread.join):
    list(map(step, threads))
print(1e6 * (time.process_time() - began_s) / 8000)
"""


class Run(NamedTuple):
    verdict: str
    cpu_s: float
    megabytes: float


def generators(name):
    return module_from_file(Path(__file__).with_name(f"{name}.py"))


def key_after_key(make, size, per_key=200):
    lines = []
    for key in range(size // per_key):
        for op in make(key):
            lines.append(
                replace(op, index=len(lines), time_ns=len(lines) + 1, process=100 * key + op.process, key=key)
            )
    return lines


def unique_values(made, shape, size):
    """Registers whose values are written once, without and with a stale read."""
    if shape == "writes":
        lines = [
            Op(n, n + 1, n // 2 % 10, ("invoke", "ok")[n % 2], "write", value=n // 2 + 1)
            for n in range(2 * size)
        ]
        lines.append(Op(2 * size, 2 * size + 1, 0, "invoke", "read"))
        return [[*lines, Op(2 * size + 1, 2 * size + 2, 0, "ok", "read", value=seen)] for seen in (size, 1)]
    if shape == "unique":
        lines = made.register_lines(size, 10)
        return lines, made.with_stale_read(lines)
    numbers = (
        made.register_lines(size, 16, keys=500) if shape != "hot-key" else made.register_lines(size // 10, 50)
    )
    names = {"read": "get", "write": "put"}
    lines = [
        replace(
            op,
            f=names[op.f],
            key=f"k{op.key}",
            value=f"v{op.value}" if op.value else "",
            time_ns=1000 * (op.index + 1),
        )
        for op in numbers
    ]
    read = next(op for op in lines[len(lines) * 4 // 5 :] if (op.type, op.f) == ("ok", "get"))
    oldest = next(op.value for op in lines if (op.f, op.key) == ("put", read.key))
    return lines, [replace(op, value=oldest) if op is read else op for op in lines]


def histories(shape, size):
    """The valid and the invalid history."""
    made = generators("linearizability")
    if shape == "transactions":
        lines = generators("transactions").make(size, lists=False).lines
        written, read = (
            [["w", 1 << 30, 1], ["w", 1 + (1 << 30), 1]],
            [["r", 1 << 30, None], ["r", 1 + (1 << 30), 1]],
        )
        rows = ((0, "invoke", written), (0, "ok", written), (1, "invoke", read), (1, "ok", read))
        tail = [
            Op(len(lines) + n, lines[-1].time_ns + n + 1, process, kind, "txn", value=value)
            for n, (process, kind, value) in enumerate(rows)
        ]
        return lines, lines + tail
    if (model := SHAPES[shape][0]) in USER_MODELS:
        module, (share, clients, keys) = generators("user_models"), USER_MODELS[model]
        return [
            module.lines(
                getattr(module, model)(), int(share * size), clients=clients, keys=keys, is_valid=valid
            )
            for valid in (True, False)
        ]
    if shape == "short-strings":
        lines = key_after_key(lambda key: made.string_lines(20, 4, seed=key), size, 20)
        read = next(op for op in lines[len(lines) * 4 // 5 :] if (op.type, op.f) == ("ok", "get"))
        return lines, [replace(op, value="never written") if op is read else op for op in lines]
    if shape in {"unique", "writes", "layouts", "converted", "hot-key"}:
        return unique_values(made, shape, size)
    if shape == "increments":
        return [made.increment_lines(size // 10, 4, lost=lost) for lost in (None, size * 7 // 100)]
    if shape == "preempted":
        return [made.preempted_lines(size // 10, is_atomic=is_atomic) for is_atomic in (True, False)]
    if shape == "revisions":
        lines = [
            replace(op, value=op.value or None)
            for op in made.register_lines(size, 10, keys=100, revisions=True)
        ]
        read = next(op for op in lines[len(lines) * 4 // 5 :] if (op.type, op.f) == ("ok", "read"))
        return lines, [replace(op, revision=op.revision - 1) if op is read else op for op in lines]
    if shape == "strings":
        lines = key_after_key(lambda key: made.string_lines(200, 5, seed=key), size)
        return lines, made.with_swapped_parts(lines)
    if shape == "counters":
        lines = key_after_key(lambda key: made.counter_lines(200, 5, seed=key), size)
    elif shape == "cas":
        lines = key_after_key(
            lambda key: made.register_lines(200, 10, seed=key, values=5, cas=0.3, info=0.01), size
        )
    else:
        lines = made.register_lines(
            size, 10, values=5, cas=0.3, keys=size // 20 if shape == "cas-spread" else 1
        )
    return lines, made.with_impossible_read(lines)


def edn_line(op):
    value = json.dumps(op.value if op.key is None else [op.key, op.value])
    value = value.replace("null", "nil").replace('["', "[:").replace('"', "").replace(",", "")
    fields = f":index {op.index}, :time {op.time_ns}, :type :{op.type}, :process {op.process}, :f :{op.f}"
    return f"{{{fields}, :value {value}}}\n".encode()


def coarse_line(op):
    """An event with a coarse clock and an extra field."""
    line = encode_op(replace(op, time_ns=1 + op.time_ns // TICK))
    return line.removesuffix(b"}\n") + b',"server":"n%d"}\n' % (op.process % 3)


def flagged_line(op):
    """An event with an identifier, and a flag of success if it is a completion."""
    flag = b"" if op.type == "invoke" else b',"ok":true'
    return encode_op(op).removesuffix(b"}\n") + b',"id":%d%s}\n' % (op.index, flag)


def revision_line(op):
    """An event whose value is a revision if it completes a write."""
    return encode_op(replace(op, value=op.value + 1) if (op.type, op.f) == ("ok", "write") else op)


def mapped_line(op):
    """An event with the names of `OTHER_NAMES`."""
    fields = {OTHER_NAMES.get(name, name): value for name, value in json.loads(encode_op(op)).items()}
    return json.dumps(fields, separators=(",", ":")).encode() + b"\n"


def record_line(invocations, op, spell=int):
    """Porcupine's record of the operation that an event completes; an invocation is kept in `invocations`."""
    if op.type == "invoke":
        invocations[op.process] = op
        return b""
    call = invocations.pop(op.process)
    record = {
        "ClientId": op.process,
        "Input": {"Op": op.f, "Key": str(op.key), "Value": call.value},
        "Call": spell(call.time_ns),
        "Output": {"Value": op.value if op.f == "get" else None},
        "Return": spell(op.time_ns),
    }
    return json.dumps(record).encode() + b"\n"


def rfc_3339(time_ns):
    return (dt.datetime(2026, 1, 1, tzinfo=dt.UTC) + dt.timedelta(microseconds=time_ns // 1000)).isoformat()


def table_row(invocations, op):
    """Like `record_line`, as CSV; the first event gives the header."""
    if op.type == "invoke":
        invocations[op.process] = op
        return b"client,op,key,value,start,end\n" * (op.index == 0)
    return f"{op.process},{op.f},{op.key},{op.value},{invocations.pop(op.process).time_ns},{op.time_ns}\n".encode()


def timed_line(op):
    """An event with a time and no index."""
    event = {
        "process": op.process,
        "type": op.type,
        "f": op.f,
        "key": op.key,
        "value": op.value,
        "time": op.time_ns,
    }
    return json.dumps(event).encode() + b"\n"


def plume_lines(op):
    steps = op.value if op.type == "ok" else ()
    return "".join(f"{f}({key},{value or 0},{op.process},{op.index})\n" for f, key, value in steps).encode()


def path_of(folder, shape, size, verdict, form):
    return folder / f"{shape}-{size}-{verdict}.{form}"


def write_files(folder, shape, size):
    writers = {
        "jsonl": encode_op,
        "edn": edn_line,
        "plume": plume_lines,
        "coarse.jsonl": coarse_line,
        "flags.jsonl": flagged_line,
        "mapped.jsonl": mapped_line,
        "revisions.jsonl": revision_line,
        "records.jsonl": partial(record_line, {}),
        "dated.jsonl": partial(record_line, {}, spell=rfc_3339),
        "table.csv": partial(table_row, {}),
        "timed.jsonl": timed_line,
        "joined.jsonl": timed_line,
    }
    if path_of(folder, shape, size, "invalid", SHAPES[shape][1][-1]).exists():
        return
    for verdict, lines in zip(("valid", "invalid"), histories(shape, size), strict=True):
        for form in SHAPES[shape][1]:
            with path_of(folder, shape, size, verdict, form).open("wb") as file:
                machines = MACHINES if form == "joined.jsonl" else 1
                for machine in range(machines):
                    file.writelines(writers[form](op) for op in lines if op.process % machines == machine)


def run(command, verdict_of, *, stdin=os.devnull, seconds=None):
    """Run a program; `verdict_of` gets its exit code and its output."""

    def limit():
        resource.setrlimit(resource.RLIMIT_AS, (PEER_BYTES_MAX,) * 2)
        resource.setrlimit(resource.RLIMIT_CPU, (seconds,) * 2)

    with Path(stdin).open("rb") as source, tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            command,
            stdin=source,
            stdout=output,
            stderr=output,
            preexec_fn=limit if seconds else None,  # noqa: PLW1509
        )
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        verdict = verdict_of(process.returncode, output.read().decode(errors="replace"))
    return Run(verdict, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6)


def by_exit_code(code, _output):
    return {0: "valid", 1: "invalid"}.get(code, "unknown")


def programs(options, shape, path):
    """By name, a function that runs each program on the file."""
    model, seconds = SHAPES[shape][0], options.seconds
    initial = "0" if model in {"etcd-register", "cas-register"} and path.suffix != ".log" else "null"
    named = ["--checker", f"rw-register:model={model}"] if shape == "transactions" else ["--model", model]
    if model in USER_MODELS:
        named = ["--model", f"{Path(__file__).with_name('user_models.py')}:{model}"]
    arguments = ["check", str(path), *named, *(["--initial", initial] if initial == "0" else [])]
    if shape == "converted":
        arguments += [
            "--format",
            "text",
            "--convert",
            f"{Path(__file__).with_name('user_models.py')}:convert",
        ]
    if ".mapped" in path.suffixes:
        arguments += [f"--field={role}={name}" for role, name in OTHER_NAMES.items()]
    if ".revisions" in path.suffixes:
        arguments += ["--field", "ignore=results"]
    if ".joined" in path.suffixes:
        arguments += ["--order", "time"]
    found = {"ours": lambda: run([*SPLITBRAIN, *arguments], by_exit_code)}
    if options.porcupine and shape != "transactions":
        found["Porcupine"] = lambda: run(
            [options.porcupine, model, initial, path.suffixes[0][1:]],
            lambda code, output: "unknown" if code else output.strip(),
            stdin=path
            if path.suffix == ".csv"
            else path.with_name(path.name.replace(".mapped", "")).with_suffix(".jsonl"),
            seconds=seconds,
        )
    if options.awdit and path.suffix == ".plume":
        found["AWDIT"] = lambda: run(
            [options.awdit, "check", "-i", "read-atomic", path],
            lambda code, output: "unknown" if code else "valid" if "Consistent." in output else "invalid",
            seconds=seconds,
        )
    if options.earlier and path.suffix != ".plume":
        found["earlier"] = lambda: run([options.earlier, *arguments], by_exit_code)
    return found


def medians(runners, rounds):
    runs = {name: [] for name in runners}
    for _ in range(rounds):
        for name, runner in runners.items():
            if not runs[name] or runs[name][0].verdict != "unknown":
                runs[name].append(runner())
    return {name: sorted(some, key=lambda one: one.cpu_s)[len(some) // 2] for name, some in runs.items()}


def row_of(path, found):
    ours = found["ours"]
    others = [
        f"{name} {'over ' * (one.verdict == 'unknown')}{one.cpu_s:.2f} s, {one.megabytes:.0f} MB, "
        f"ours takes {ours.cpu_s / one.cpu_s:.2f} of that"
        for name, one in found.items()
        if name != "ours"
    ]
    figures = f"{ours.cpu_s:6.2f} {ours.megabytes:6.0f} {1e9 * ours.cpu_s / path.stat().st_size:8.1f}"
    return f"{path.name:44} {ours.verdict:8} {figures}  {'; '.join(others)}"


def version_of(binary):
    """Return the version that the program prints, else the commit of the checkout that it lies in, else its digest."""
    commit = ["git", "-C", Path(binary).parent, "log", "-1", "--format=commit %h of %as"]
    for command in ([binary, "--version"], commit):
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if done.returncode == 0:
            return done.stdout.strip()
    return f"sha256 {hashlib.sha256(Path(binary).read_bytes()).hexdigest()[:12]}"


def start_up(folder, earlier):
    """Print the CPU time of a small valid file, beside that of an idle Python and of the earlier installation."""
    path = folder / "small.jsonl"
    path.write_bytes(
        b"".join(map(encode_op, generators("linearizability").register_lines(200, 5, values=5, cas=0.3)))
    )
    arguments = ["check", path, "--initial", "0"]
    commands = {"ours": [*SPLITBRAIN, *arguments], "`python -c pass`": [sys.executable, "-c", "pass"]}
    commands |= {"earlier": [earlier, *arguments]} if earlier else {}
    found = medians({name: partial(run, command, by_exit_code) for name, command in commands.items()}, 15)
    times = "; ".join(f"{name} {one.cpu_s:.3f} s" for name, one in found.items())
    print(f"200 operations, {found['ours'].verdict}: {times}")


def recording(folder, earlier):
    """Print the CPU time of recording one operation, with one thread and with four."""
    pythons = {"ours": sys.executable} | ({"earlier": Path(earlier).with_name("python")} if earlier else {})
    for threads in ("1", "4"):
        times_us = {name: [] for name in pythons}
        for _ in range(3):
            for name, python in pythons.items():
                command = [python, "-Pc", RECORDING, folder / "recorded.jsonl", threads]
                times_us[name].append(float(subprocess.check_output(command)))
        times = "; ".join(f"{name} {statistics.median(some):.0f} µs" for name, some in times_us.items())
        print(f"recording one operation, threads {threads}: {times}")


def porcupine_files(test_data, folder):
    """Yield the shape, a copy and the verdict of each history, and write it as JSON lines too."""
    for source in sorted(test_data.glob("kv/*.txt")):
        path = shutil.copyfile(source, folder / f"{source.stem}.edn")
        path.with_suffix(".jsonl").write_bytes(b"".join(map(encode_op, read_history(source).lines)))
        yield "strings", path, "valid" if source.stem.endswith("ok") else "invalid"
    tests = test_data.with_name("porcupine_test.go").read_text()
    for number, is_valid in re.findall(r"checkJepsen\(t, (\d+), (true|false)\)", tests):
        source = test_data / "jepsen" / f"etcd_{number:0>3}.log"
        path = shutil.copyfile(source, folder / source.name)
        lines = [
            replace(op, error="mismatch") if op.type == "fail" and is_mismatch(op, bare=True) else op
            for op in read_history(source).lines
        ]
        path.with_suffix(".jsonl").write_bytes(b"".join(map(encode_op, lines)))
        yield "cas", path, "valid" if is_valid == "true" else "invalid"


def measure(options, folder):
    cases = [(shape, size) for size in options.sizes for shape in options.shapes]
    for case in cases:
        with ProcessPoolExecutor(1) as pool:  # a child's peak memory starts at that of its parent
            pool.submit(write_files, folder, *case).result()
    if not options.rounds:
        return 0
    print(fast.slowness() or "the kernels are compiled")
    for name in ("porcupine", "awdit", "earlier"):
        if getattr(options, name):
            print(f"{name}: {version_of(getattr(options, name))}")
    start_up(folder, options.earlier)
    recording(folder, options.earlier)
    print(f"{'file':44} {'verdict':8} {'CPU s':>6} {'MB':>6} {'ns/byte':>8}")
    is_wrong = False
    files = [
        (shape, path_of(folder, shape, size, expected, form), expected)
        for shape, size in cases
        for form in SHAPES[shape][1]
        if form.rpartition(".")[2] in options.formats
        for expected in ("valid", "invalid")
    ]
    if options.test_data:
        files += porcupine_files(options.test_data, folder)
    ours = {}
    for shape, path, expected in files:
        found = medians(programs(options, shape, path), options.rounds)
        wrong = [name for name, one in found.items() if one.verdict not in {expected, "unknown"}]
        is_wrong |= bool(wrong)
        print(row_of(path, found) + "".join(f"  WRONG: {name}" for name in wrong), flush=True)
        ours[path.name] = found["ours"]
    compare_revisions(ours)
    return int(is_wrong)


def compare_revisions(runs):
    """Print the cost of writes that return revisions, relative to plain ones. `runs` are by file name."""
    for name, revisions in runs.items():
        if ".revisions" in name:
            plain = runs[name.replace(".revisions", "")]
            print(
                f"{name}: {revisions.cpu_s / plain.cpu_s:.2f} times the CPU time and "
                f"{revisions.megabytes / plain.megabytes:.2f} times the memory of plain writes"
            )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--porcupine", metavar="BINARY")
    parser.add_argument("--test-data", type=Path, metavar="FOLDER")
    parser.add_argument("--awdit", metavar="BINARY")
    parser.add_argument("--earlier", metavar="COMMAND", help="the command splitbrain of another installation")
    parser.add_argument("--sizes", type=int, nargs="+", default=[100_000], help="in operations")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--formats", nargs="+", default=["jsonl", "edn", "csv", "plume"])
    parser.add_argument("--rounds", type=int, default=3, help="0 only writes the files")
    parser.add_argument("--seconds", type=int, default=30, help="the CPU time after which a peer is stopped")
    parser.add_argument("--folder", type=Path, help="keep the files here, and use those that are there")
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # else each run would compile the modules again
    with tempfile.TemporaryDirectory() as scratch:
        folder = options.folder or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        return measure(options, folder)


if __name__ == "__main__":
    sys.exit(main())
