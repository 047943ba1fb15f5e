"""A `Config` that spells out defaults, for a system with one node."""

import splitbrain

config = splitbrain.Config(
    system="shards.py:Single", cluster="local", nodes=5, faults=("partition", "latency", "kill", "pause"),
    time_limit_s=6, recovery_s=0, seed=1,
)
run = splitbrain.run(config)
assert (run.valid, run.plan.nodes) == ("valid", ("n1",)), run.report
