"""The short timeline keeps the crash that lost a write, however many other faults surround it."""

from splitbrain.checkers import Op
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.report.timeline import excerpt


def test_the_kill_between_two_reads_outranks_the_faults_during_them():
    ops = []

    def add(process, kind, f, value):
        ops.append(Op(len(ops), 1_000_000 * len(ops), process, kind, f, None, value))
        return ops[-1]

    def inject(fault, name):
        add("nemesis", "info", f"start-{fault}", {"fault": fault, "aim": "named", "nodes": ["n1"]})
        add("nemesis", "info", f"start-{fault}", {"event": name, "description": fault, "hit": ["n1"]})

    first = add(0, "invoke", "read", None)
    add(0, "ok", "read", 1)
    inject("kill", "kill")
    add("nemesis", "info", "stop-kill", {"event": "kill", "description": "healed"})
    for number in range(2 * excerpt.ROWS_MAX):
        inject("pause", str(number))
    second = add(0, "invoke", "read", None)
    symptom = add(0, "ok", "read", None)
    failure = Failure(
        None, symptom.index, symptom.time_ns, operations=(first.index, second.index), cause_ns=0
    )
    assert any("n1 is killed" in event.text for event in excerpt.select(failure, ops, ()).events)


def test_a_crash_shows_the_short_faults_during_a_long_one():
    kill = {"fault": "kill", "aim": "named", "nodes": ["n1"]}
    steps = [("start", "long"), ("start", "short"), ("stop", "short"), ("start", "last")]
    ops = []
    for second, (step, name) in enumerate(steps):
        values = [kill] * (step == "start") + [{"event": name, "description": name, "hit": ["n1"]}]
        ops += [
            Op(len(ops), second * 10**9, "nemesis", "info", f"{step}-kill", None, value) for value in values
        ]
    events = excerpt.select(Failure(None, len(ops), 4 * 10**9, cause_ns=3 * 10**9), ops, ()).events
    assert {event.time_ns // 10**9 for event in events} >= {0, 1, 3}
