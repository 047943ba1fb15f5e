"""Generated histories in varied field layouts get the verdict of the clean history or a refusal, never the opposite."""

from __future__ import annotations

import csv
import io
import json
import random
import re
import shlex
from collections import Counter
from dataclasses import dataclass

import pytest

from splitbrain.checkers import HistoryError, Op, parse_history
from splitbrain.checkers.check import check

#: Names of each role: the first ones are common, the last one is a project's own.
NAMES = {
    "process": ["process", "client", "ClientId", "thread", "who"],
    "f": ["f", "op", "Op", "method", "cmd"],
    "key": ["key", "Key", "reg"],
    "value": ["value", "Value", "payload"],
    "times": [
        ("call", "return"),
        ("start", "end"),
        ("Call", "Return"),
        ("call_ns", "return_ns"),
        ("t0", "t1"),
    ],
    "answer": ["value", "result", "output", "read_value", "observed"],
}
#: How an operation ended: the fields for ok, fail and info.
OUTCOMES = [
    ({"status": "ok"}, {"status": "fail"}, {"status": "timeout"}),
    ({"outcome": "success"}, {"outcome": "rejected"}, {"outcome": "unknown"}),
    ({"ok": True}, {"ok": False}, {"ok": False, "error": "timeout"}),
    ({"success": True}, {"success": False}, {"success": False, "error": "deadline exceeded"}),
    (
        {"applied": True, "timed_out": False},
        {"applied": False, "timed_out": False},
        {"applied": False, "timed_out": True},
    ),
    ({"result": "ok"}, {"result": "fail"}, {"result": "timeout"}),
    ({"state": "done"}, {"state": "aborted"}, {"state": "pending"}),
    ({}, {"failed": True}, {"unknown": True}),
    ({"good": True}, {"good": False}, {"good": False, "err": "i/o timeout"}),
    ({"code": 200}, {"code": 409}, {"code": 504}),
]
NOISE = {
    "latency_ms": lambda rng: rng.randrange(50),
    "trace_id": lambda rng: f"{rng.getrandbits(32):x}",
    "server": lambda rng: rng.choice(["n1", "n2", "n3"]),
    "attempt": lambda rng: rng.randint(1, 2),
    "bytes": lambda rng: rng.randrange(1000),
    "cached": lambda rng: rng.random() < 0.5,
    "schema": lambda _: "v2",
}
OWN_NAME_PROBABILITY = 0.015


@dataclass
class Event:
    """One operation of the clean history."""

    process: int
    f: str
    key: str
    value: object
    call: int
    ret: int = 0
    type: str = "ok"


def generate(rng):
    """Operations on a correct store; in half of the histories one read is then falsified."""
    state, events, free_at = {}, [], [0, 0, 0]
    keys = ["x", "y", "z"][: rng.randint(1, 3)]
    for number in range(1, rng.randint(15, 40)):
        moment = 100 * number
        process = rng.choice([one for one, time in enumerate(free_at) if time < moment - 1])
        call = rng.randint(max(free_at[process] + 1, moment - 150), moment - 1)
        f = "put" if number == 1 else rng.choice(["get", "get", "put", "put", "cas"])
        event = Event(process, f, rng.choice(keys), None, call, moment + rng.randint(1, 150))
        free_at[process] = event.ret
        if number > 1:
            event.type = rng.choices(["ok", "fail", "info"], [8, 1, 1])[0]
        is_applied = event.type == "ok" or (event.type == "info" and rng.random() < 0.5)
        if f == "get":
            event.value = state.get(event.key) if event.type == "ok" else None
        elif f == "put":
            event.value = f"v{number}"
        else:
            expected = state.get(event.key) if rng.random() < 0.6 else None
            event.value = [expected or "other", f"v{number}"]
            if not expected:
                event.type, is_applied = event.type.replace("ok", "fail"), False
            elif event.type == "fail":
                event.type, is_applied = "ok", True
        if is_applied and f != "get":
            state[event.key] = f"v{number}"
        events.append(event)
    reads = [event for event in events if event.f == "get" and event.type == "ok"]
    if reads and rng.random() < 0.5:
        read = rng.choice(reads)
        read.value = rng.choice(
            [None, *(one.value for one in events if one.f == "put" and one.key == read.key)]
        )
    return events


def in_order(events):
    """Each invocation and completion with its time, by time."""
    ends = [(event.call, True, event) for event in events] + [(event.ret, False, event) for event in events]
    return sorted(ends, key=lambda end: (end[0], not end[1]))


def clean_verdict(events):
    lines = [
        Op(
            index,
            time,
            event.process,
            "invoke",
            event.f,
            event.key,
            None if event.f == "get" else event.value,
        )
        if is_call
        else Op(index, time, event.process, event.type, event.f, event.key, event.value)
        for index, (time, is_call, event) in enumerate(in_order(events))
    ]
    return check(lines, "kv").valid


class Layout:
    """A random way to write histories down."""

    def __init__(self, rng):
        self.rng = rng
        self.names = {
            role: names[-1] if rng.random() < OWN_NAME_PROBABILITY else rng.choice(names[:-1])
            for role, names in NAMES.items()
        }
        is_own = rng.random() < 2 * OWN_NAME_PROBABILITY
        self.outcomes = rng.choice(OUTCOMES[-2:] if is_own else OUTCOMES[:-2])
        if "result" in self.outcomes[0] and self.names["answer"] == "result":
            self.names["answer"] = "value"
        self.noise = rng.sample(sorted(NOISE), rng.randint(0, 3))
        self.absent = rng.choice(["null", "found", "error"])
        self.shape = rng.choice(["events", "flat", "nested"])
        self.format = rng.choice(["jsonl", "json", "edn"] + ["csv"] * (self.shape != "nested"))
        self.has_named_clients = rng.random() < 0.2

    def text(self, events):
        records = list(self._events(events) if self.shape == "events" else map(self._whole, events))
        if self.format == "csv":
            file = io.StringIO()
            writer = csv.DictWriter(file, list(dict.fromkeys(name for record in records for name in record)))
            writer.writeheader()
            writer.writerows({name: cell(value) for name, value in record.items()} for record in records)
            return file.getvalue()
        if self.format == "json":
            return json.dumps(records)
        return "".join((json.dumps if self.format == "jsonl" else edn)(record) + "\n" for record in records)

    def mappings(self):
        """The roles of the fields whose names the readers do not know."""
        own = {role: name for role, name in self.names.items() if name == NAMES[role][-1]}
        group = "input." if self.shape == "nested" else ""
        mappings = [f"{role}={group}{own[role]}" for role in ("f", "value") if role in own]
        if "process" in own:
            mappings.append(f"process={own['process']}")
        if "times" in own and self.shape != "events":
            mappings += [f"call={own['times'][0]}", f"return={own['times'][1]}"]
        return mappings

    def _client(self, event):
        return f"c{event.process}" if self.has_named_clients else event.process

    def _request(self, event, f_name, value_name):
        value = {} if event.f == "get" else {value_name: event.value}
        return {f_name: event.f, self.names["key"]: event.key, **value}

    def _answer(self, event):
        if event.f != "get" or event.type != "ok":
            return {}
        name = self.names["value"] if self.names["answer"] == "value" else self.names["answer"]
        if self.absent == "found":
            return {name: event.value or "", "found": event.value is not None}
        if self.absent == "error" and event.value is None:
            return {name: "", "err": "ErrNoKey"}
        return {name: event.value}

    def _noise(self):
        return {name: NOISE[name](self.rng) for name in self.noise}

    def _whole(self, event):
        call, ret = self.names["times"]
        request = self._request(event, self.names["f"], self.names["value"])
        response = self.outcomes[("ok", "fail", "info").index(event.type)] | self._answer(event)
        body = request | response if self.shape == "flat" else {"Input": request, "Output": response}
        return (
            {self.names["process"]: self._client(event), call: event.call, ret: event.ret}
            | body
            | self._noise()
        )

    def _events(self, events):
        own = {
            role: self.names[role] if self.names[role] == NAMES[role][-1] else role
            for role in ("process", "f")
        }
        has_types = "status" in self.outcomes[0] or "outcome" in self.outcomes[0]
        for time, is_call, event in in_order(events):
            record = {own["process"]: self._client(event), "time_ns": time, "type": "invoke"}
            record |= self._request(event, own["f"], self.names["value"]) | self._noise()
            if not is_call:
                ending = {"type": event.type, "error": None if event.type == "ok" else "unavailable"}
                if not has_types:
                    ending = {"type": "ok"} | self.outcomes[("ok", "fail", "info").index(event.type)]
                record |= ending | self._answer(event)
            yield record


def cell(value):
    return json.dumps(value) if isinstance(value, list | bool) else value


def edn(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {edn(inner)}" for name, inner in value.items()) + "}"
    if isinstance(value, list):
        return f"[{' '.join(map(edn, value))}]"
    return "nil" if value is None else json.dumps(value)


def first_suggestion(message):
    """The first mapping in an error message; for a field that is noise, the one that ignores it."""
    option = r"--field (?:'[^']+'|[^\s;']*[^\s;',.])"
    suggestions = [shlex.split(text)[1::2] for text in re.findall(rf"{option}(?: {option})*", message)]
    noise = [mappings for mappings in suggestions if mappings[0].removeprefix("ignore=") in NOISE]
    return next(iter(noise + suggestions), [])


def decide(seed):
    """Return whether the history of a seed was decided unaided, and its verdict, which must be the clean one."""
    rng = random.Random(seed)
    events = generate(rng)
    layout = Layout(rng)
    text, fields, order = layout.text(events), [], "auto"
    for _ in range(5):
        try:
            verdict = check(parse_history(text.encode(), fields=fields, order=order))
        except HistoryError as error:
            suggested = first_suggestion(str(error))
            if "give --order time" in str(error):
                order = "time"
            elif not suggested and not set(layout.mappings()) <= set(fields):
                suggested = layout.mappings()  # as a user would after a look at the columns
            elif not suggested:
                raise
            fields += suggested
        else:
            assert verdict.valid == clean_verdict(events), (seed, fields, verdict.lines(), text[:600])
            if verdict.valid == "invalid" and fields == ["ignore=cached"]:
                fields = []  # a rare value of this flag could explain a violation, so the question is intended
            return not fields and order == "auto", verdict.valid
    raise AssertionError((seed, fields, text[:600]))


@pytest.mark.integration
@pytest.mark.parametrize("count", [80, pytest.param(5000, marks=pytest.mark.long)])
def test_the_layout_never_reverses_a_verdict(count):
    """At least 90 % are decided unaided, and all of them with roles for their fields."""
    results = Counter(map(decide, range(count)))
    assert results[True, "valid"] + results[True, "invalid"] >= 0.9 * count, results
    assert min(results[True, "valid"], results[True, "invalid"]) > count / 5, results
    assert results[False, "valid"], "some layouts need a mapping"
