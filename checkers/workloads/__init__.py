"""Checkers for particular workloads. Each is a function from a history to a verdict; see `checkers.judge.catalogue`."""

LOG_OPERATIONS = frozenset({"send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"})
