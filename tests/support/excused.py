"""Adapters of excused_server.py. Their limit of a stall is 4 s."""

import runpy
import sys
import time
from pathlib import Path

import splitbrain

Abd = runpy.run_path(str(Path(__file__).parents[2] / "benchmarks/designs/adapters.py"))["Abd"]


class Registers(Abd):
    node_count = 3
    failover_s = restart_s = 0.5
    stall_bound_s = 4
    ready_timeout_s = 10.0
    survives = ("disk-error", "clock")
    clock_exit_message = "the clocks disagree"

    def start(self, node):
        server = Path(__file__).with_name("excused_server.py")
        return [sys.executable, "-SB", str(server), node.address, ",".join(node.nodes.values()), self.bugs]

    @splitbrain.fault
    def compact(self, node):
        time.sleep(1)

    @splitbrain.fault
    def freeze(self, node): ...

    @freeze.undo
    def thaw(self, node): ...

    @splitbrain.fault
    def lock(self, node): ...

    @lock.undo
    def unlock(self, node): ...

    @splitbrain.fault(removes=True)
    def retire(self, node): ...

    @splitbrain.fault(stops=True)
    def reboot(self, node): ...

    @splitbrain.fault(destructive=True)
    def scribble(self, node): ...


class Deleting(Registers):
    def delete(self, db, key):
        self.write(db, key, None)


class NeedsAll(Registers):
    serves_with_majority = False


class Volatile(Registers):
    persists_data = False


class NeedsOperator(Registers):
    total_outage_needs_operator = True


class Supervised(Registers):
    roles, supervised_roles = ("db",) * 3, ("db",)


class Led(Registers):
    """n1 leads, and no other node ever takes over."""

    leaders = (1,)

    def leads(self, node):
        self.status(node)
        return node.number in self.leaders


class Fixed(Led):
    failover_s = 0


class TwoPrimaries(Fixed):
    leaders = (1, 2)


class Shards(TwoPrimaries):
    has_unique_terms = False


class AllLead(Led):
    leaders = (1, 2, 3)


class AllPrimaries(AllLead):
    failover_s = 0


class PromotedStandby(Fixed):
    """n2 claims to lead too, after the first write."""

    def write(self, db, key, value):
        self.leaders = (1, 2)
        super().write(db, key, value)


class SecondLeader(splitbrain.System):
    """A system with failovers, whose n2 claims to lead after the first write. It declares nothing about majorities."""

    port, node_count, failover_s, bugs, leaders = 7000, 3, 0.5, "none", (1,)
    start, connect, status, read, leads = Led.start, Led.connect, Led.status, Led.read, Led.leads

    def write(self, db, key, value):
        self.leaders = (1, 2)
        Abd.write(self, db, key, value)
