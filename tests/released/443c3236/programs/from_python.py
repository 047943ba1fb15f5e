import splitbrain

lines = [
    splitbrain.Op(0, 10, 0, "invoke", "write", value=1),
    splitbrain.Op(1, 20, 0, "ok", "write", value=1),
    splitbrain.Op(2, 30, 1, "invoke", "read"),
    splitbrain.Op(3, 40, 1, "ok", "read", value=2),
]
verdict = splitbrain.check(lines)
assert verdict.valid == "invalid"
print("\n".join(verdict.lines()))  # the counterexample

splitbrain.write_history("history.jsonl", lines)
assert splitbrain.check("history.jsonl", "cas-register").valid == "invalid"

splitbrain.check(lines[:2], "register").assert_valid()

config = splitbrain.Config(bug="stale-read", faults=("partition-leader",), time_limit_s=30, seed=0)
run = splitbrain.run(config)

assert run.valid == "invalid"
for check in run.checks:
    print(check.name, check.valid, *check.lines, sep="\n  ")

import msgspec
from splitbrain.faults import FaultEvent, Partition

plan = splitbrain.draw_plan(config)
cut = FaultEvent(
    id="cut-1", start_ms=2_000, stop_ms=6_000, fault=Partition(topology="leader", nodes=("n1", "n2"))
)
again = splitbrain.run(msgspec.structs.replace(plan, faults=(cut,)))
assert [fault.kind for fault in again.faults] == ["partition"]
