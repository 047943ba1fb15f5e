"""The `Plan` of a run, and how it is drawn, encoded, read and validated.

`draw` turns a configuration and a seed into timed operations, timed faults, and network and disk conditions. The plan
is saved before the run starts; `replay` and `shrink` begin from a stored plan. The remaining random choices, such as
the delay of a message or the duration of a sync, come from streams named after their consumers. So editing a plan
changes only what was edited.

A plan is stored as JSON with one operation or fault per line, so that it is easy to read and edit.

An *application* is a system whose nodes have different roles that depend on each other, such as a web service and its
database.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from splitbrain.checkers.plugins.code_gate import CodeNotAllowedError, named_by
from splitbrain.harness import parts
from splitbrain.harness.definition import drivers, migrations, workloads
from splitbrain.harness.definition.config import Config, located, paths, validate
from splitbrain.harness.definition.config.credentials.settings import concealed, give_named_variables
from splitbrain.harness.definition.config.model import Repeatability
from splitbrain.harness.definition.config.system_profiles import (
    DATABASE,
    FIXED_PRIMARY,
    PROFILES,
    SystemProfile,
)
from splitbrain.harness.definition.config.validation import require_runnable
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_roles import roles_of
from splitbrain.harness.definition.drivers.options import ON_NODE
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan import documents, liveness
from splitbrain.harness.definition.plan.operations import LivenessPlan, PlannedOp
from splitbrain.harness.definition.workloads.base import OpTuple, Workload
from splitbrain.harness.definition.workloads.register import RegisterWorkload
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import Reseed, Streams, fresh_seed, pick
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.harness.sim.messages.disk import DiskParams
from splitbrain.nemesis.plan import designs, maintenance
from splitbrain.nemesis.plan.composition import names_in, parse
from splitbrain.nemesis.plan.failovers import FAILOVER_MS_MIN
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.plan.kinds import KINDS, FaultKind, kind, supported_kinds
from splitbrain.nemesis.plan.schedule import FaultEvent, allowed_values_hint, check_plan
from splitbrain.nemesis.plan.schedule import draw as draw_faults
from splitbrain.nemesis.plan.targeting import Layout
from splitbrain.nemesis.plan.timing import Timing

PLAN_VERSION = 1
SLOW_START_MS = 200.0  # models the backed-off timeouts of real connections after an outage
LIVENESS_OVERLAP_MS = 5_000.0  # with liveness, faults are drawn this far past the time limit
BEYOND_S_MAX = 60.0  # how far past the time limit an operation or fault may be planned


class Plan(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The input of a run: its configuration, timed operations and faults, and network and disk conditions.

    A plan is saved as JSON before the run starts. It can be edited, replayed and shrunk.

    Attributes:
        ops: the client operations, in order of time.
        final: the final reads. They run in order after all faults are healed, and are retried until they succeed.
        liveness: the liveness check that precedes the final reads, or None.
        is_replay: whether the plan replays a run of unmodified servers, so that all its faults must be injected, in
            order.
        shares_operations: whether an operation whose worker is busy goes to any free worker, so that clients stay on
            the same keys when the system falls behind.
        reads_every_node: whether the final reads cover only the keys that were used, and are repeated on each node.
        until_s: on a virtual cluster, the time at which the run stops and keeps the nodes' data, or None.
        debugged_node: the node that is handed to a debugger at that time, or None.
        suite_options: in a failure that a nightly run saved, the names of the system options that were configured for
            its suite. The other system options were drawn from the seed.
        is_application: whether the system was treated as an application.
        reseed: on virtual time, the moment from which the run draws its random numbers from another seed, or None.
        profile: for unmodified servers, the name of the system's profile.
        cpu_model: the CPU that virtual nodes see; empty for the real one.
        follows_elections: whether a script of `nemesis.plan.failovers` runs on unmodified servers. Leaders are then
            polled promptly, virtual TCP does not back off, and outages are expected.
        majority_writes: with `Config.bare_majorities`, unused writes with which the majorities are probed.
        is_recording: whether it has the operations and faults of a run on real time, as they happened. Its clients
            follow the first leader, and its clock waits for a slower cluster (`harness.run.plan_clock`).
        has_gradual_disk_errors: on unmodified servers, whether a full disk stores the part of a write that fits, and a
            node runs on for a while after a failed sync.
        ignores_startup_output: see `harness.clusters.real.poll_timer`.
        has_deadlines: on unmodified servers, whether a fault whose event does not come is injected at a deadline.
            A plan with a user's faults has none.
        follows_acknowledgements: whether the keys and clients of `ops` are chosen during the run
            (`harness.run.following_load`). The plan of a finished run has those choices, and lacks it.
        rereads_keys: whether keys of `ops` are changed during the run, so that what a node may have lost is read before
            it is overwritten (`harness.run.rereading_load`). The plan of a finished run lacks it too.
        load_end_ms: when the deadline of a budget ended the load of the stored run, or None.
        marks_final_reads: whether the run records where its final reads begin.
        probes_nodes: whether the run may send further requests for evidence that each node takes part.
        hides_kernel: whether virtual nodes see the same kernel on every machine.
        waits_for_late_majorities: whether the last attempt of a bare majority goes on, in case the system is waiting
            for the other nodes.
        goes_on_without_cut_off_nodes: whether an episode begins although a lasting partition keeps a voter from
            catching up.
        maps_leaders: whether the current leader stands for `FaultEvent.leader`, as it always does in a replay.
        avoids_idle_work: whether a run on virtual time leaves out the polls and wake-ups that can show nothing new.
        stops_at_violation: whether a run on virtual time looks for a violation while it runs, so that it can end early.
        keeps_drawn_options: whether a saved failure of real servers keeps the system options that its seed drew.
        is_shrunk: whether a shrinker has made it, so that a timeline shows the operations that remain.
        is_confined: whether a command has chosen `local` for it, so that its nodes must not change this machine.
        records_last_heals: whether the history has the heals of the faults that outlast a load which ends early.
    """

    version: int
    seed: int
    config: Config
    nodes: tuple[str, ...]
    network: NetworkParams
    disk: DiskParams
    faults: tuple[FaultEvent, ...]
    ops: tuple[PlannedOp, ...]
    final: tuple[PlannedOp, ...]
    liveness: LivenessPlan | None = None
    is_replay: bool = False
    shares_operations: bool = False
    reads_every_node: bool = False
    until_s: float | None = None
    suite_options: tuple[str, ...] = ()
    is_application: bool = False
    debugged_node: str | None = None
    reseed: Reseed | None = None
    profile: str = ""
    cpu_model: str = ""
    follows_elections: bool = False
    majority_writes: tuple[PlannedOp, ...] = ()
    is_recording: bool = False
    has_gradual_disk_errors: bool = False
    has_deadlines: bool = False
    ignores_startup_output: bool = False
    follows_acknowledgements: bool = False
    load_end_ms: int | None = None
    marks_final_reads: bool = False
    probes_nodes: bool = False
    hides_kernel: bool = False
    waits_for_late_majorities: bool = False
    goes_on_without_cut_off_nodes: bool = False
    maps_leaders: bool = False
    avoids_idle_work: bool = False
    stops_at_violation: bool = False
    keeps_drawn_options: bool = False
    is_shrunk: bool = False
    rereads_keys: bool = False
    is_confined: bool = False
    records_last_heals: bool = False


class Conventions(Protocol):
    """The module by which an optional part sets the rules for its own kind of system."""

    PROFILE: SystemProfile

    def repeatability(self, config: Config) -> Repeatability: ...

    def unlimited_settings(self, config: Config) -> tuple[str, ...]:
        """Return the settings to which the limits of their rows do not apply."""

    def node_names(self, config: Config) -> tuple[str, ...]: ...

    def network(self, config: Config) -> NetworkParams: ...

    def draw_faults(
        self, config: Config, nodes: tuple[str, ...], streams: Streams
    ) -> tuple[FaultEvent, ...] | None:
        """Return None to have them drawn as usual."""


def _conventions_of(config: Config) -> Conventions | None:
    conventions: Conventions | None = parts.of_name(config.system, "conventions")
    return conventions


def draw(config: Config, seed: int | None = None) -> Plan:
    """Generate a plan from a configuration, making the random choices of operations and faults.

    Raises:
        ConfigError: the workload or a kind of fault is unknown.
    """
    if seed is not None:
        root_seed = seed
    elif config.seed is not None:
        root_seed = config.seed
    else:
        root_seed = fresh_seed()
    # Make the paths of the user's files absolute.
    config = located(msgspec.structs.replace(config, seed=root_seed))
    # Round-trip through JSON types, so that an int in a float field is stored exactly as it will be read back.
    config = msgspec.convert(msgspec.to_builtins(config), Config)
    streams = Streams(root_seed)
    nodes = node_names(config)
    _require_nodes_of_options(config, nodes)
    profile = profile_of(config)
    if conventions := _conventions_of(config):
        nodes = conventions.node_names(config)
        network = conventions.network(config)
    elif config.depth == "whole":
        network = NetworkParams(slow_start_ms=SLOW_START_MS)
    else:
        network = NetworkParams(slow_start_ms=0.0)

    workload = workloads.by_name(config.workload)
    ops, final, extended_ops = _draw_operations(config, workload, streams)
    try:
        faults = conventions.draw_faults(config, nodes, streams) if conventions else None
        if faults is None:
            faults = _draw_faults(config, workload.faults, nodes, streams)
        faults = _fitted_to_system(faults, config, nodes, streams)
    except FaultError as error:
        raise ConfigError(str(error)) from None

    liveness_plan = None
    if config.liveness:
        liveness_plan = liveness.draw(config, nodes, streams, extended_ops)
    majority_writes: tuple[PlannedOp, ...] = ()
    if config.bare_majorities:
        majority_writes = liveness.unused_writes(config, workload, root_seed)
    has_real_servers = not config.cluster_kind.is_simulated
    # A reactive fault that waits for a cluster event, and not for a site or a request, can have a deadline.
    waits_for_event = any(event.when and not event.needs_tracer for event in faults)
    return Plan(
        version=PLAN_VERSION,
        seed=root_seed,
        config=config,
        nodes=nodes,
        network=network,
        disk=DiskParams(),
        faults=msgspec.convert(msgspec.to_builtins(faults), tuple[FaultEvent, ...]),  # round-trip
        ops=tuple(PlannedOp(*op) for op in ops),
        final=tuple(PlannedOp(*op) for op in final),
        liveness=liveness_plan,
        shares_operations=has_real_servers and workloads.has_interchangeable_clients(config),
        reads_every_node=has_real_servers,
        is_application=profile.has_dependent_roles,
        profile=profile.name if has_real_servers else "",
        cpu_model=cpu_model_of(config),
        follows_elections=_follows_elections(config),
        ignores_startup_output=_follows_elections(config),
        majority_writes=majority_writes,
        has_gradual_disk_errors=has_real_servers,
        has_deadlines=has_real_servers and waits_for_event,
        follows_acknowledgements=_follows_acknowledgements(config),
        rereads_keys=has_real_servers and _can_reread(config),
        probes_nodes=has_real_servers,
        hides_kernel=has_real_servers,
        waits_for_late_majorities=has_real_servers,
        goes_on_without_cut_off_nodes=has_real_servers,
        maps_leaders=has_real_servers,
        avoids_idle_work=has_real_servers,
        stops_at_violation=has_real_servers,
        keeps_drawn_options=has_real_servers,
        records_last_heals=has_real_servers,
        marks_final_reads=True,
    )


def _draw_operations(
    config: Config, workload: Workload, streams: Streams
) -> tuple[Sequence[OpTuple], Sequence[OpTuple], Sequence[OpTuple]]:
    """Return the operations of the load, the final ones, and those that the liveness phase draws from."""
    ops: Sequence[OpTuple] = ()
    final: Sequence[OpTuple] = ()
    if config.rate_hz:
        ops, final = workload.plan(config, workloads.settings_of(config), streams)
    # The liveness phase follows the time limit, so its operations come from a longer plan of the same workload.
    extended_ops: Sequence[OpTuple] = ()
    if config.liveness:
        extended_ops, extended_final = liveness.extended_plan(config, workload, streams)
        final = [*final, *liveness.extra_final_ops(extended_final, final)]
    if not (ops or extended_ops):
        final = ()  # alone, they would pass without having tested anything
    return ops, final, extended_ops


def _fitted_to_system(
    faults: tuple[FaultEvent, ...], config: Config, nodes: tuple[str, ...], streams: Streams
) -> tuple[FaultEvent, ...]:
    """Change or drop the drawn faults that do not suit the design of the system, or the kind of cluster."""
    if not has_leader(config):
        faults = designs.without_leader(faults)
    if not config.cluster_kind.is_traced:
        faults = designs.without_optional_sites(faults)
    system = None if _service_of(config) is None else system_of(config)
    member_traits = system.service.member_traits if system and system.service else None
    if member_traits is not None:
        faults = designs.with_supported_changes(faults, member_traits)
    if member_traits is None or member_traits.why_no_transfers or not has_leader(config):
        faults = designs.without_optional_transfers(faults)
    if system is not None and not system.survives_total_outage:
        survivor = pick(streams.stream("nemesis/survivor"), nodes)
        faults = designs.without_total_outage(faults, nodes, survivor)
    return faults


def _follows_acknowledgements(config: Config) -> bool:
    is_register = isinstance(workloads.by_name(config.workload), RegisterWorkload)
    if not is_register or not (settings := workloads.settings_of(config)).get("follow"):
        return False
    if (
        config.cluster_kind.is_simulated
        or not workloads.has_interchangeable_clients(config)
        or settings["early_keys"]
    ):
        raise ConfigError(
            "the option follow needs real servers and a built-in workload, without the options readers and "
            "early_keys; remove it"
        )
    return True


def _follows_elections(config: Config) -> bool:
    if config.cluster_kind.is_simulated:
        return False
    catalogue, has_timing = catalogue_of(config), timing_of(config) is not None
    return any(
        kind(name, catalogue).uses_steps(has_timing=has_timing)
        for name in names_in(config.faults)
        if name != maintenance.NAME
    )


def turn_s(config: Config) -> float:
    """Return the failover time to which the scripts of `nemesis.plan.failovers` are scaled."""
    return max(config.failover_s or 0.0, FAILOVER_MS_MIN / 1000)


def cpu_model_of(config: Config) -> str:
    """Return `Plan.cpu_model`."""
    return config.cpu_model if config.cluster_kind.is_traced else ""


def _require_nodes_of_options(config: Config, nodes: Sequence[str]) -> None:
    for name in config.system_options:
        if ON_NODE in name and name.partition(ON_NODE)[2] not in nodes:
            raise ConfigError(
                f"the option {name} names no node of the run; give one of {', '.join(nodes)}, or --nodes"
            )


def node_names(config: Config) -> tuple[str, ...]:
    return (
        config.hosts if config.cluster_kind.names_nodes else tuple(f"n{i + 1}" for i in range(config.nodes))
    )


def layout_of(config: Config, nodes: Sequence[str] = ()) -> Layout:
    """Return the roles of a configuration's nodes."""
    nodes = nodes or node_names(config)
    roles = _roles(config, nodes) or {node: node for node in nodes}
    return Layout(roles, config.spared, profile_of(config, nodes).has_dependent_roles)


def _service_of(config: Config) -> Service | None:
    return None if config.cluster_kind.is_simulated else drivers.by_name(config.system).service


def has_leader(config: Config) -> bool:
    """Return False for real servers that are known to have no leader."""
    service = _service_of(config)
    return service is None or (service.has_leader and not config.leaderless)


def _roles(config: Config, nodes: Sequence[str]) -> Mapping[str, str]:
    """Return the role of each node; nothing, unless the adapter declares roles or the user names the nodes."""
    service = _service_of(config)
    if service is None or not (service.roles or config.cluster_kind.names_nodes):
        return {}
    return roles_of(nodes, service.roles)


def has_several_roles(config: Config, nodes: Sequence[str] = ()) -> bool:
    """Return whether the nodes differ in their roles."""
    return len(set(_roles(config, nodes or node_names(config)).values())) > 1


def profile_of(config: Config, nodes: Sequence[str] = ()) -> SystemProfile:
    """Return the profile by which a system is tested, with the reason."""
    if conventions := _conventions_of(config):
        return conventions.PROFILE
    service = _service_of(config)
    if service is not None and (service.declares_profile or has_several_roles(config, nodes)):
        return service.profile
    return DATABASE.because("all nodes have the same role")


def profile_in(plan: Plan) -> SystemProfile:
    """Return the profile with which a plan was drawn, even if its adapter has changed since."""
    current = profile_of(plan.config, plan.nodes)
    if plan.profile in PROFILES:
        stored = PROFILES[plan.profile]
    elif plan.is_application == current.has_dependent_roles:
        stored = current
    else:
        stored = FIXED_PRIMARY if plan.is_application else DATABASE
    return current if stored.name == current.name else stored.because("the plan has it")


def catalogue_of(config: Config) -> Mapping[str, FaultKind]:
    """Return the kinds of fault that a configuration can name, with only the variants that its system supports."""
    if not config.subject_kind.has_system:
        return KINDS
    system = drivers.by_name(config.system)
    adapter_faults = system.service.faults if system.service is not None else {}
    tasks = [adapter_faults[name].task(name) for name in harmless_faults(config)]
    # Not every cluster on real time can pause a node.
    may_pause = config.cluster_kind.is_traced and "pause" not in system.inapplicable_faults
    return {
        **supported_kinds(system.unsupported, may_pause=may_pause),
        **maintenance.kinds_of(tasks),
        **{name: method.kind(name) for name, method in adapter_faults.items()},
    }


def harmless_faults(config: Config) -> list[str]:
    """Return the adapter's faults that keep all data and nodes, and have no undo that a crash could prevent."""
    system = drivers.by_name(config.system)
    return [
        name
        for name, method in (system.service.faults if system.service is not None else {}).items()
        if not (
            method.is_destructive or method.traits.stops or method.traits.removes or method.traits.has_undo
        )
        and method.nodes_min <= config.nodes
        and name not in system.inapplicable_faults
    ]


def timing_of(config: Config) -> Timing | None:
    """Return the recovery times of the system; None if the configuration has none."""
    if config.failover_s is None and config.restart_s is None:
        return None
    return Timing(1000 * (config.failover_s or 0.0), 1000 * (config.restart_s or 0.0))


def _draw_faults(
    config: Config, workload_faults: Sequence[str], nodes: tuple[str, ...], streams: Streams
) -> tuple[FaultEvent, ...]:
    kinds = tuple(dict.fromkeys((*config.faults, *workload_faults)))
    limit_ms = config.time_limit_s * 1000
    options: dict[str, Any] = {
        "interval_ms": config.fault_interval_s * 1000,
        "intensity": config.fault_intensity,
        "timing": timing_of(config),
        "catalogue": catalogue_of(config),
        "damaged_nodes": config.damaged_nodes,
        "layout": layout_of(config, nodes),
        "length_ms": config.fault_length_s and config.fault_length_s * 1000,
        "is_packed": config.packed_faults,
    }
    if (config.damaged_nodes or 0) > len(nodes):
        raise FaultError(
            f"damaged nodes is {config.damaged_nodes}; give at most the number of nodes, {len(nodes)}"
        )
    if not config.liveness:
        return draw_faults(kinds, nodes, limit_ms, streams.stream, **options)
    # Leave no quiet period at the end: faults should still be active when the liveness phase heals a majority.
    longer_ms = limit_ms + LIVENESS_OVERLAP_MS
    faults = draw_faults(kinds, nodes, longer_ms, streams.stream, quiet_ms=0.0, **options)
    return liveness.clip_to_time_limit(faults, config)


def with_faults(plan: Plan, file: Path) -> Plan:
    """Return the plan with its faults replaced by those in a fault plan file.

    Raises:
        ConfigError: the file cannot be read, or its faults do not fit this plan.
    """
    config = msgspec.structs.replace(plan.config, faults=())
    plan = msgspec.structs.replace(
        plan, config=config, faults=documents.read_faults(file, plan.nodes), has_deadlines=False
    )
    try:
        check_plan(plan.faults, plan.nodes)
    except FaultError as error:
        raise documents.bad_fault_plan(file, str(error).removeprefix("the fault plan ")) from None
    _check_times(plan, f"fault plan {file}")
    return plan


def encode(plan: Plan) -> bytes:
    """Encode a plan as JSON, with one operation or fault per line, and with secrets replaced by references."""
    fields = msgspec.to_builtins(msgspec.structs.replace(plan, config=concealed(plan.config)))
    parts = []
    for name, value in fields.items():
        if name in ("faults", "ops", "final", "majority_writes"):
            lines = ",\n".join("    " + json.dumps(item, ensure_ascii=False) for item in value)
            parts.append(f'  "{name}": [\n{lines}\n  ]' if value else f'  "{name}": []')
        else:
            parts.append(f'  "{name}": {json.dumps(value, ensure_ascii=False)}')
    return ("{\n" + ",\n".join(parts) + "\n}\n").encode()


def encode_for(plan: Plan, folder: Path) -> bytes:
    """Encode a plan for a file in this folder, with paths relative to it."""
    return encode(msgspec.structs.replace(plan, config=paths.portable(plan.config, folder)))


def read(path: str | Path, *, allow_code: bool = False) -> Plan:
    """Read a plan from a file.

    Args:
        path: the file.
        allow_code: whether to import the user-defined system and workload that the plan names, in order to validate
            the names of its operations and faults.

    Raises:
        ConfigError: the file cannot be read, or is not a valid plan of the supported version.
    """
    return read_adapted(Path(path), lambda plan: plan, allow_code=allow_code)


def read_adapted(path: Path, adapt: Callable[[Plan], Plan], *, allow_code: bool) -> Plan:
    """Like `read`, but `adapt` changes the plan before it is validated, and before any code is imported."""
    try:
        data = documents.read_json(path, "plan", documents.PLAN_BYTES_MAX)
    except OSError as error:
        raise ConfigError(f"plan {path}: {error.strerror}; give the directory of a stored run") from None
    try:
        plan = msgspec.json.decode(
            migrations.plan_document(data), type=Plan, strict=False
        )  # so that 200.0 is a valid int
    except msgspec.DecodeError as error:
        reason = documents.with_line(str(error), data) + allowed_values_hint(str(error))
        raise ConfigError(f"plan {path}: {reason}; fix the file or run again") from None
    if plan.version != PLAN_VERSION:
        raise ConfigError(
            f"plan {path}: version {plan.version}; this splitbrain reads version {PLAN_VERSION}"
        )
    # Paths in the file are resolved for this checkout. A failure that a nightly run saved is recognized by its record,
    # and a stored run by its history.
    is_saved_failure = path.with_name("failure.json").exists()
    plan = msgspec.structs.replace(
        plan, config=paths.located(plan.config, path, is_saved_failure=is_saved_failure)
    )
    plan = adapt(plan)
    give_named_variables(plan.config)
    is_stored_run = path.name == "plan.json" and any(path.parent.glob("history.jsonl*"))
    if is_stored_run:
        require_runnable(plan.config)  # a stored plan may have settings outside the limits
    else:
        validate(plan.config)
    # These checks import the user's code that the plan names. `named_by` forbids that unless it is allowed, and the
    # checks are then skipped.
    with named_by(path, allow_code=allow_code), contextlib.suppress(CodeNotAllowedError):
        check_operations(plan, f"plan {path}")
        _check_fault_kinds(plan, path)
    if plan.config.subject_kind.has_system:
        _check_cluster_plan(plan, path)
    else:
        _check_faults(plan, path)
    return plan


def _operations_of(plan: Plan) -> tuple[PlannedOp, ...]:
    return (*plan.ops, *plan.final, *(plan.liveness.ops if plan.liveness is not None else ()))


def check_operations(plan: Plan, where: str) -> None:
    """Raise `ConfigError` for an operation that the workload lacks. This imports a user-defined system or workload."""
    if not plan.config.subject_kind.has_system:
        return
    # The system's contract for the workload has an entry for each operation name (`f`) that it can perform.
    contract = drivers.by_name(plan.config.system).contracts.get(
        workloads.contract_of(plan.config.workload), {}
    )
    for op in _operations_of(plan):
        if contract and op.f not in contract:
            raise ConfigError(
                f"{where}: it has an operation {op.f!r}, but the workload {plan.config.workload} has "
                f"{', '.join(contract)}; fix the operation"
            )


def _check_fault_kinds(plan: Plan, path: Path) -> None:
    try:
        for kinds in plan.config.faults:
            parse(kinds, catalogue_of(plan.config))
    except FaultError as error:
        raise ConfigError(f"plan {path}: {error}") from None


def _check_cluster_plan(plan: Plan, path: Path) -> None:
    """Validate the workers, nodes, links, faults and times of a plan for a cluster."""
    for op in _operations_of(plan):
        if not 0 <= op.worker < plan.config.concurrency:
            raise ConfigError(
                f"plan {path}: it has an operation of worker {op.worker}, but the plan has workers 0 to "
                f"{plan.config.concurrency - 1}; fix the operation or raise concurrency"
            )
    if not plan.nodes or len(set(plan.nodes)) != len(plan.nodes):
        raise ConfigError(f"plan {path}: nodes are {list(plan.nodes)}; give at least one, each name once")
    unknown_links = [link for link in plan.network.links if not set(link.split("->", 1)) <= {*plan.nodes}]
    if unknown_links:
        raise ConfigError(
            f"plan {path}: network.links has {unknown_links[0]!r}; name two nodes, as {plan.nodes[0]}->{plan.nodes[-1]}"
        )
    _check_faults(plan, path)
    _check_times(plan, f"plan {path}")


def _check_faults(plan: Plan, path: Path) -> None:
    try:
        check_plan(plan.faults, plan.nodes)
        if plan.liveness is not None:
            check_plan(plan.liveness.outside, plan.nodes)
    except FaultError as error:
        raise ConfigError(f"plan {path}: {error}") from None


def _seconds(count: int, per_second: int) -> str:
    """Format a time, which may be too large for a float."""
    return f"{count / per_second:g}" if count < 10**300 else "more than 1e+294"


def _check_times(plan: Plan, where: str) -> None:
    """Reject faults and operations so far past the time limit that the run would be left waiting for them."""
    limit_s = plan.config.time_limit_s
    last = max(plan.faults, key=lambda event: event.stop_ms, default=None)
    if last is not None and last.stop_ms > (limit_s + BEYOND_S_MAX) * 1000:
        raise ConfigError(
            f"{where}: the fault {last.id} lasts until {_seconds(last.stop_ms, 1000)} s, but the time limit is "
            f"{limit_s:g} s; heal it by then, or raise the time limit"
        )
    at_us = max((op.at_us for op in plan.ops), default=0)
    if at_us > (limit_s + BEYOND_S_MAX) * 1e6:
        raise ConfigError(
            f"{where}: an operation is planned at {_seconds(at_us, 10**6)} s, but the time limit is "
            f"{limit_s:g} s; fix the operation, or raise the time limit"
        )


def _can_reread(config: Config) -> bool:
    """A test of leases must keep its keys: a deposed leader has cached those, and none of their stand-ins."""
    return config.workload in workloads.REREADABLE and "succession-lease" not in config.faults
