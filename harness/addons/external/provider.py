"""Checks and creates `--cluster external`; a `harness.clusters.registry.Provider`.

An *external* cluster is servers that the user already runs. The harness reaches them only through the *adapter*, the
class that sends requests to that system. So the only faults are *custom* ones: methods of the adapter. Each run puts a
random prefix on its keys and tables, to keep away from the user's own data.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.addons.external.cluster import ExternalCluster, ExternalMachines, endpoints_of
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.definition.config import Config, addresses
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.definition.drivers.custom_faults import faults_of
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.systems.adapters.sql_table import TABLE, SqlSystem, SqlTable
from splitbrain.nemesis.plan.faults import Custom
from splitbrain.nemesis.plan.schedule import kind_of

MANUAL = "see docs/external.md"
#: The attributes in which an SQL adapter has its statements.
_STATEMENTS = [name for name in dir(SqlSystem) if name.endswith("_sql") and not name.startswith("_")]


def abilities_for(plan: Plan) -> Collection[str]:
    """Return the sorts of fault that this kind of cluster supports: only custom ones."""
    del plan
    return ("custom",)


def _check_faults(plan: Plan, adapter: System) -> None:
    """Raise `ConfigError` for a fault that needs control over a node. Only the adapter's own methods can act here."""
    stopping_faults = [name for name, method in faults_of(adapter).items() if method.traits.stops]
    for event in plan.faults:
        if not isinstance(event.fault, Custom):
            raise ConfigError(
                f"fault {kind_of(event)!r} is built in, and cluster 'external' has no control over its nodes; write "
                f"the fault as a method of your adapter, {MANUAL}"
            )
        if event.fault.name in stopping_faults:
            raise ConfigError(
                f"fault {event.fault.name!r} has stops=True or wipes=True, and cluster 'external' cannot stop a node; "
                f"stop it in the fault's method, and start it in the undo method, {MANUAL}"
            )


def check(plan: Plan, system: Driver) -> None:
    """Raise `ConfigError` unless the user has named the nodes, and the adapter can keep to its own data."""
    config = plan.config
    if len(config.hosts) != len(plan.nodes):
        needed = f"{len(plan.nodes)} nodes" if config.hosts else "nodes"
        raise ConfigError(f"cluster 'external' needs {needed}; give each with --node HOST[:PORT]")

    adapter = _confined_adapter(system)
    _check_faults(plan, adapter)

    endpoints = endpoints_of(config.hosts, adapter.port)
    if len(set(endpoints.values())) < len(endpoints):
        raise ConfigError(f"the nodes {', '.join(config.hosts)} repeat an address; give each once")
    ports = {port for _host, port in endpoints.values()}
    if adapter.client_command and len(ports) > 1:  # a separate program sends the requests
        raise ConfigError(
            f"the nodes {', '.join(config.hosts)} differ in their ports, but a client program knows only one; give "
            "all nodes the same port"
        )
    addresses.require_permitted(config.hosts)  # addresses that only a stored plan names are refused


def _confined_adapter(system: Driver) -> System:
    """Return the system's adapter; raise `ConfigError` unless it can keep to the data under a run's prefix."""
    adapter = system.adapter
    if adapter is None:
        why_not = "it has no adapter; give one with --system"
    else:
        why_not = getattr(adapter, "_why_not_external", "")  # a built-in adapter may set it
    if adapter is None or why_not:
        raise ConfigError(f"the system {system.name} cannot run on cluster 'external': {why_not}, {MANUAL}")

    if isinstance(adapter, SqlTable):
        # Only the table kv is replaced. A statement on any other would reach the user's own data.
        for name in _STATEMENTS:
            statement = getattr(adapter, name, "")
            if statement and not TABLE.search(statement):  # it does not mention kv
                raise ConfigError(
                    f"{name} of the system {system.name} is {statement!r}; call the table kv, which cluster 'external' "
                    "replaces by a table of the run's own"
                )
    return adapter


def examine(config: Config) -> Examination:
    """Return the faults that work here, without contacting any node."""
    del config
    # Custom faults are implemented by the adapter's requests. There are no network faults, and nothing is preloaded.
    return Examination(network=None, backends={"custom": "requests"}, missing_shims={})


def create(plan: Plan, system: Driver, run_dir: Path | None) -> ExternalCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    check(plan, system)  # not every rerun of a stored plan is validated first
    return ExternalCluster(ExternalMachines(plan, system, run_dir))
