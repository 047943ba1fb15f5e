"""Adds a run's prefix to the keys inside the value of an operation, and removes it from the result.

On an external cluster, which the user runs, each run has a prefix for its keys, so that it touches no other data. The
*history*, the record of all operations, has no prefixes. A *log* is a Kafka-like list of messages under a key.
Most operations have one key, which `adapter_client` prefixes. But transactions, and the polls and assignments of logs,
have their keys inside their value. A poll lists them:

>>> added("p/", "poll", ["a"])
['p/a']
>>> removed("p/", "poll", ["a"], {"p/a": []})
{'a': []}
>>> added("p/", "assign", {"keys": ["a"]})
{'keys': ['p/a']}

A transaction is a list of *steps* `[f, key, argument]`. In a transaction on logs, the step of a poll has no key:

>>> steps = [["send", 7, 1], ["poll"]]
>>> added("p/", "log_txn", steps)
[['send', 'p/7', 1], ['poll']]
>>> removed("p/", "log_txn", steps, [["send", "p/7", [0, 1]], ["poll", {"p/a": []}]])
[['send', 7, [0, 1]], ['poll', {'a': []}]]
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_ON_LOGS = ("poll", "assign")  # the methods whose value is a list of keys


def added(prefix: str, method: str, value: Any) -> Any:
    """Return an operation's value with the prefix on each key, for the call of the adapter's method."""
    if method == "assign" and isinstance(value, Mapping) and "keys" in value:
        return {**value, "keys": added(prefix, method, value["keys"])}
    if method in _ON_LOGS and isinstance(value, list | tuple):
        return [f"{prefix}{key}" for key in value]
    if not _is_transaction(method, value):
        return value

    steps = []
    for step in value:
        if len(step) == 3:
            f, key, argument = step
            steps.append([f, f"{prefix}{key}", argument])
        else:  # a poll
            steps.append(step)
    return steps


def removed(prefix: str, method: str, value: Any, result: Any) -> Any:
    """Return the method's result without prefixes, for the history. `value` is the operation's, as before `added`."""
    if method in _ON_LOGS:
        return _without_prefix(prefix, result)
    if not _is_transaction(method, result):
        return result

    steps = []
    for requested, performed in zip(value, result, strict=True):
        if len(performed) == 3:
            # The key comes from the request, since the prefix has turned a number such as 7 into text.
            f, _prefixed_key, outcome = performed
            steps.append([f, requested[1], outcome])
        else:  # a poll, with the keys that it has found
            steps.append(_without_prefix(prefix, performed))
    return steps


def _is_transaction(method: str, value: Any) -> bool:
    """Whether a value or a result is a list of steps."""
    if not isinstance(value, list | tuple):
        return False
    for step in value:
        if not isinstance(step, list | tuple):
            return False
        if len(step) != 3 and method != "log_txn":  # only there can a step be a poll
            return False
    return True


def _without_prefix(prefix: str, data: Any) -> Any:
    """Remove the prefix from each text in nested lists and mappings, also from the keys of the mappings."""
    if isinstance(data, Mapping):
        return {_without_prefix(prefix, key): _without_prefix(prefix, item) for key, item in data.items()}
    if isinstance(data, list | tuple):
        return [_without_prefix(prefix, item) for item in data]
    if isinstance(data, str):
        return data.removeprefix(prefix)
    return data


def costs_foreign_keys(adapter: object, f: str) -> bool:
    """Whether the operation `f` gets slower with each key outside the run's prefix, as a scan of Redis does."""
    return f == "scan" and getattr(adapter, "_scan_walks_all_keys", False)
