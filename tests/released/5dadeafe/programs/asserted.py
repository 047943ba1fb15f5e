"""Results that are true only for a pass, and changed settings, as in docs/python.md."""

import splitbrain

lines = [
    splitbrain.Op(0, 10, 0, "invoke", "write", value=1),
    splitbrain.Op(1, 20, 0, "ok", "write", value=1),
    splitbrain.Op(2, 30, 1, "invoke", "read"),
    splitbrain.Op(3, 40, 1, "ok", "read", value=2),
]
verdict = splitbrain.check(lines)
assert not verdict
assert not verdict.valid
assert verdict.valid == splitbrain.Validity.INVALID == "invalid"

config = splitbrain.Config(faults=(), seed=0).replace(time_limit_s=1, strict=True)
run = splitbrain.run(config)
run.assert_valid()
assert (bool(run), run.code) == (True, "")
