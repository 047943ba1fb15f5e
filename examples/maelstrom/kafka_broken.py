#!/usr/bin/env python3
"""kafka, with a bug: every node keeps its own copy of every log, which is correct only for a single node."""

import kafka

kafka.keeper = lambda key: kafka.node.id

if __name__ == "__main__":
    kafka.node.run()
