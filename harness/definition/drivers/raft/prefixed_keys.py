"""Adds a run's prefix to the keys of a command, and removes it from the result.

A store that was running before the run holds the user's keys, and those of earlier runs. With the prefix, the run
neither reads nor changes them. The history has no prefixes.

>>> added("p/", api.Range("a", None))
Range(start='p/a', end='p0', limit=1000, detail=False)
>>> removed("p/", api.Range("a", None), [["p/b", 1]])
[['b', 1]]
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from splitbrain.raft import api


def added(prefix: str, command: Any) -> Any:
    """Return a command, or a condition of `api.If`, with the prefix on each key."""
    match command:
        case api.Get() | api.Put() | api.Cas() | api.Compare() | api.Delete(end=None) | api.Watch(end=None):
            return replace(command, key=prefix + command.key)
        case api.Delete() | api.Watch():
            return replace(command, key=prefix + command.key, end=_end(prefix, command.end))
        case api.Range():
            return replace(command, start=prefix + command.start, end=_end(prefix, command.end))
        case api.Txn():
            steps = tuple((f, prefix + key, value) for f, key, value in command.ops)
            guards = tuple((prefix + key, value) for key, value in command.guards)
            return api.Txn(steps, guards)
        case api.If():
            parts = (command.compare, command.then, command.otherwise)
            return api.If(*(tuple(added(prefix, item) for item in part) for part in parts))
        case _:
            return command


def _end(prefix: str, end: str | None) -> str:
    """Return the end of a range. An unbounded range ends with the run's keys."""
    return prefix + end if end else api.prefix_end(prefix)


def removed(prefix: str, command: api.Command, result: Any) -> Any:
    """Return the result of a successful command without the prefix."""
    match command:
        case api.Get(detail=True) if result is not None:
            return _record(prefix, result)
        case api.Range(detail=True):
            return {**result, "records": [_record(prefix, record) for record in result["records"]]}
        case api.Range():
            return [[key.removeprefix(prefix), value] for key, value in result]
        case api.Watch():
            return {**result, "events": [_record(prefix, event) for event in result["events"]]}
        case api.Txn():
            return [[f, key.removeprefix(prefix), value] for f, key, value in result]
        case api.If():
            branch = command.then if result["succeeded"] else command.otherwise
            results = [removed(prefix, *pair) for pair in zip(branch, result["results"], strict=True)]
            return {**result, "results": results}
        case _:
            return result


def _record(prefix: str, record: dict[str, Any]) -> dict[str, Any]:
    return {**record, "key": record["key"].removeprefix(prefix)}
