"""Checkers for particular workloads. Each is a function from a history to a verdict; see `checkers.judge.catalogue`."""

#: The operations of a Kafka-style log. Defined here so that a log history can be recognized without importing `logs`.
LOG_OPERATIONS = frozenset({"send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"})
