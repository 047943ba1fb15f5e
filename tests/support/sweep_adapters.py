"""Six kinds of adapter that are only planned for, and never started."""

import contextlib
from unittest import mock

import splitbrain
from splitbrain.harness import clusters
from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.run.probes.calibration import Capacity, Measurement
from splitbrain.harness.search.subjects import fitting, settings
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.nemesis.plan.timing import Timing


class Leaderless(splitbrain.System):
    port, failover_s, restart_s = 7000, 0, 0.6

    def start(self, node):
        return ["true"]

    def read(self, db, key): ...
    def write(self, db, key, value): ...


class WithLeader(Leaderless):
    failover_s = 0.5

    def leads(self, node): ...


class Complete(WithLeader):
    """It has every kind of run, several workloads, options and payloads."""

    survives = ("power-loss", "disk-error", "clock")
    snapshot_patterns = ("snapshot",)
    sweep_workloads = ("register", "append")
    payload_bytes_max, threshold = 1 << 20, 0
    option_values = {"threshold": (0, 10, 100)}  # noqa: RUF012

    def cas(self, db, key, old, new): ...
    def delete(self, db, key): ...
    def txn(self, db, key, operations): ...
    def add_member(self, node, via): ...
    def remove_member(self, node, via): ...
    def voters(self, node): ...
    def transfer_leadership(self, node, via): ...


class Slow(WithLeader):
    """Its times are measured, it restarts slowly, and it cannot bear the default rate."""

    failover_s = restart_s = None


class Single(Leaderless):
    node_count = 1


class Application(Leaderless):
    profile, restart_s = "application", 4.0


NAMES = ("Leaderless", "WithLeader", "Complete", "Slow", "Single", "Application")


@contextlib.contextmanager
def any_machine():
    """Replace all that a sweep learns from this machine: its measurements, and the faults that it can inject."""

    def measure(_system, config, _log, **_options):
        is_slow = config.system.endswith(":Slow")
        return Measurement(Timing(1900, 14_000), capacity=Capacity(17, 1300) if is_slow else None)

    with (
        mock.patch.object(fitting, "_measure", measure),
        mock.patch.object(clusters, "check", return_value=None),
        mock.patch.object(fuse_disks, "is_used", return_value=True),
    ):
        yield


def sweep_of(name, cluster="virtual", **options):
    resolved = settings.load(None, {"system": f"{__file__}:{name}", "cluster": cluster} | options)
    return prepare(resolved, "campaign", variation="search", log=lambda _note: None)
