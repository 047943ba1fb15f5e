"""A recorded history with declared errors, as in docs/recording.md."""

import contextlib
import json

import splitbrain

store = {}
recorder = splitbrain.Recorder("recorded.jsonl", "kv", fields=["absent=KeyError*"])
for value in range(3):
    with contextlib.suppress(KeyError), recorder.operation("read", key="x", client="reader") as read:
        read.result = store["x"]
    with recorder.operation("write", key="x", value=value):
        store["x"] = value
with contextlib.suppress(TimeoutError), recorder.operation("write", key="x", value=9):
    raise TimeoutError
recorder.assert_valid()

verdict = recorder.check()
assert {"valid": 0, "invalid": 1}[verdict.valid] == 0
assert (json.dumps(verdict.valid), f"{verdict.valid}", repr(verdict.valid)) == ('"valid"', "valid", "'valid'")
assert splitbrain.Verdict(valid="invalid").valid.upper() == "INVALID"
