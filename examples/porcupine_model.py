"""A Porcupine model in splitbrain: append-only streams whose appends may end without a known outcome.

It has structured inputs and outputs, several possible next states, a partition and descriptions. Run it with
`python examples/porcupine_model.py`: it prints a valid and an invalid verdict.
"""

from __future__ import annotations

from typing import Any

from splitbrain import AnyOf, Inconsistent, check


class Streams:
    """The state is the number of records in one stream."""

    name = "streams"
    as_recorded = True

    def partition_key(self, operation: Any) -> Any:
        """Streams are independent of each other."""
        return operation.argument["Stream"]

    def initial(self) -> int:
        """A stream starts empty."""
        return 0

    def step(self, length: int, operation: Any) -> Any:
        """Each operation appends some records, or none, and returns the new length."""
        after = length + operation.argument["Records"]
        if operation.result is None or operation.result["Unknown"]:
            return AnyOf([length, after])
        return after if operation.result["Length"] == after else Inconsistent(f"the length would be {after}")

    def describe_operation(self, operation: Any) -> str:
        """Return the operation's text in counterexamples and on the page."""
        is_known = operation.result is not None and not operation.result["Unknown"]
        return f"append({operation.argument['Records']}) -> {operation.result['Length'] if is_known else '?'}"

    def describe_state(self, length: int) -> str:
        """Return the text of a state."""
        return f"{length} records"


def records(last_length: int) -> list[dict[str, Any]]:
    """Return a history as Go's `json.Marshal` writes Porcupine's operations."""
    appends = [("a", 2, 2), ("b", 1, 1), ("a", 3, 0), ("a", 1, last_length)]
    return [
        {
            "ClientId": number % 2,
            "Input": {"Stream": stream, "Records": count},
            "Call": 10 * number,
            "Output": {"Length": length, "Unknown": length == 0},
            "Return": 10 * number + 5,
        }
        for number, (stream, count, length) in enumerate(appends)
    ]


if __name__ == "__main__":
    for reported in (6, 4):
        print(*check(records(reported), Streams()).lines(), sep="\n")
        print()
