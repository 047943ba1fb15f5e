"""The logs of two clients are checked as one history."""

import splitbrain

assert splitbrain.check("writer.csv", "register").valid == "valid"
assert splitbrain.check(["writer.csv", "stale-reader.csv"], "register", order="time").valid == "invalid"
