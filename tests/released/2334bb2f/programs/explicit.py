"""A keyword that equals its default is not fitted to the system."""

import splitbrain

run = splitbrain.run(
    splitbrain.Config(nodes=3, rate_hz=1, failover_s=8, time_limit_s=60, op_timeout_ms=1000, seed=1)
)
assert (run.plan.config.time_limit_s, run.plan.config.op_timeout_ms) == (60, 1000)
