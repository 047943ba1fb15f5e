"""Checkers for particular workloads. Each is a function from a history to a verdict; see `checkers.judge.catalogue`."""

#: The operations of a Kafka-style log. Defined here so that a log history can be recognized without importing `logs`.
LOG_OPERATIONS = frozenset({"send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"})
#: The records that the checker ``log`` takes, for messages.
LOG_FORMS = (
    'a send that returns [offset, message], as in {"f": "send", "key": "orders", "value": "m1", "result": [4, "m1"]}, '
    'and a poll that returns such pairs for each key, as in {"f": "poll", "result": {"orders": [[4, "m1"]]}}'
)
