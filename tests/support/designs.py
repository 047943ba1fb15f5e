"""Variants of the adapters in benchmarks/designs."""

import runpy
from pathlib import Path

_ADAPTERS = runpy.run_path(str(Path(__file__).parents[2] / "benchmarks/designs/adapters.py"))


class Abd(_ADAPTERS["Abd"]):
    pass


class AllLead(Abd):
    def leads(self, node):
        return bool(self.status(node))


class Crdt(_ADAPTERS["Crdt"]):
    settle_s = 3


class Deleting(Crdt):
    def delete(self, db, key):
        self.write(db, key, None)


class Undeclared(Crdt):
    is_eventually_consistent = False


class NoReadsOnOneNode(Crdt):
    def connect(self, node, timeout_s):
        if node.number == 3:
            raise ConnectionRefusedError
        return super().connect(node, timeout_s)


class Lease(_ADAPTERS["LeaseAnyClock"]):
    ready_timeout_s = 60.0


class NeedsOperator(Lease):
    total_outage_needs_operator = True


class MistakenOperator(NeedsOperator):
    def recover_from_total_outage(self, node):
        self.bootstrap(node)


class HasOperator(NeedsOperator):
    def recover_from_total_outage(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            _ADAPTERS["request"](db, "bootstrap")
