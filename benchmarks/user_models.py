"""Converters, and user-defined models without hints and their histories, for `file_to_verdict.py` and `ways_in.py`.

Arguments and results are lists of integers. `porcupine.go` has the same models.

    python benchmarks/user_models.py       the CPU time of a model with 16 flags, as a ratio to the same with integers
"""

from __future__ import annotations

import heapq
import random
import statistics
import time

from splitbrain import Inconsistent, check
from splitbrain.checkers import Op

OUTCOMES = {"ok": "ok", "mismatch": "fail", "timeout": "info"}
PAIRED_RUNS = 21
PERMITS = 3
TIMEOUT_SHARE = 0.005
WRONG = Inconsistent("returned a wrong result")


def convert(line):
    """Turn a row of `file_to_verdict.table_row` into an operation."""
    client, f, key, value, start, end = line.split(",")
    if client == "client":
        return None
    return {"process": client, "f": f, "key": key, "value": value, "start": int(start), "end": int(end)}


def convert_row(row):
    """Turn a row of `ways_in.table` into an operation."""
    status = row["status"]
    value = int(row["value"]) if row["value"] else None
    return {
        "process": int(row["client"]),
        "f": row["op"],
        "key": int(row["key"]),
        "value": [int(row["old"]), value] if row["op"] == "cas" else value,
        "start": int(row["start"]),
        "end": int(row["end"]),
        "type": OUTCOMES[status],
        "error": None if status == "ok" else status,
    }


class Register:
    """A register with compare-and-set, for `ways_in.py`."""

    name = "own-register"
    by_key = True

    def initial(self):
        return None

    def step(self, state, op):
        if op.f == "write":
            return op.argument
        if op.f == "read":
            return state if op.result == state else WRONG
        if op.status == "mismatch":
            return WRONG if state == op.argument[0] else state
        if state == op.argument[0]:
            return op.argument[1]
        return state if op.status == "info" else WRONG


class ConditionalPuts:
    """Numbers by key. `read` and `put-if` return the old number, and `store` and `bump` the new one."""

    name = "conditional-puts"
    by_key = True

    def initial(self):
        return 0

    def step(self, state, op):
        after, result = self.apply(state, op.f, op.argument)
        return after if op.result is None or op.result[0] == result else WRONG

    def apply(self, state, f, argument):
        if f == "read":
            return state, state
        if f == "put-if":
            return (argument[1] if state == argument[0] else state), state
        after = argument[0] + (state if f == "bump" else 0)
        return after, after

    def request(self, rng, state, number):
        put_if = ("put-if", [state + rng.randrange(2), 100 * number])
        return rng.choice([("read", None), ("read", None), ("store", [100 * number]), ("bump", [3]), put_if])


class Semaphore:
    """The holders of permits. `take` and `give` name a holder, and return 1 if they changed the set, else 0."""

    name = "holders"

    def initial(self):
        return frozenset()

    step = ConditionalPuts.step

    def apply(self, state, f, argument):
        after = state | {argument[0]} if f == "take" else state - {argument[0]}
        return (state, 0) if len(after) > PERMITS or after == state else (after, 1)

    def request(self, rng, state, number):
        return ("give", [rng.choice(sorted(state))]) if state and rng.random() < 0.5 else ("take", [number])


def lines(model, size, *, clients, keys, is_valid):
    """Simulate a system. In an invalid history, one operation after 80 % of them has an impossible result."""
    rng = random.Random(1)
    idle, slots = [(0.0, process) for process in range(clients)], []
    for _ in range(size):
        free, process = heapq.heappop(idle)
        call = free + rng.expovariate(5)
        effect = call + rng.expovariate(1)
        ret, times_out = effect + rng.expovariate(1), rng.random() < TIMEOUT_SHARE
        slots.append((effect, call, ret, process, times_out))
        heapq.heappush(idle, (ret, process + clients * times_out))
    states, events, needs_violation = [model.initial()] * keys, [], not is_valid
    for number, (_, call, ret, process, times_out) in enumerate(sorted(slots), 1):
        key = rng.randrange(keys)
        f, argument = model.request(rng, states[key], number)
        states[key], result = model.apply(states[key], f, argument)
        if needs_violation and number > 0.8 * size and not times_out:
            result, needs_violation = -1, False
        kind, value = ("info", None) if times_out else ("ok", [result])
        events += [(call, process, "invoke", f, key, argument), (ret, process, kind, f, key, value)]
    return [Op(n, n + 1, *event[1:]) for n, event in enumerate(sorted(events))]


class Flags:
    """Sixteen flags for each key, which are tested with `is`. `off` and `on` are booleans or small integers."""

    name = "flags"
    by_key = True

    def __init__(self, off, on):
        self.values = off, on

    def initial(self):
        return self.values[:1] * 16

    def step(self, state, op):
        if type(op.argument) is tuple:
            return self.apply(state, op.f, op.argument)[0]
        return state if op.result is None or op.result[0] is state[op.argument] else WRONG

    def apply(self, state, f, argument):
        if f == "test":
            return state, state[argument]
        place, flag = argument
        return (*state[:place], flag, *state[place + 1 :]), None

    def request(self, rng, _state, _number):
        place = rng.randrange(16)
        return rng.choice([("test", place), ("mark", [place, rng.choice(self.values)])])


def seconds(events, model):
    began = time.process_time()
    assert check(events, model).valid == "valid"
    return time.process_time() - began


if __name__ == "__main__":
    models = Flags(off=False, on=True), Flags(0, 1)
    booleans, integers = ((lines(one, 10_000, clients=4, keys=10, is_valid=True), one) for one in models)
    ratios = [seconds(*booleans) / seconds(*integers) for _ in range(PAIRED_RUNS)]
    low, median, high = statistics.quantiles(ratios)
    print(f"booleans take {median:.2f} times as long as integers (quartiles {low:.2f} and {high:.2f})")
