"""One checker a workload: each a function from a history to a verdict, named in `checkers.judge.catalogue`."""

LOG_OPERATIONS = frozenset({"send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"})
