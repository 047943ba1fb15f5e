"""The table of what an adapter allows a sweep to do. Each capability is on, or has an obstacle.

An *adapter* is the subclass of `System` that connects the harness to a server. A *sweep* is a series of runs that
chooses its own faults and operations, and a *capability* is one thing that it may choose, such as power losses.

Whether it may depends on the adapter's methods and attributes, its *members*. If it may not, an `Obstacle` says why,
and which lines the user could add to the class:

>>> class Db(System):
...     survives = ["power-loss"]
>>> capability(Db(), POWER_LOSS).is_on
True
>>> obstacle = capability(Db(), DISK_ERROR).obstacle
>>> obstacle.reason
"the adapter's `survives` does not list the fault"
>>> obstacle.lines
("survives = ['power-loss', 'disk-error']",)

`_TABLE`, at the end, has a row for each capability. It can be off in two ways:

    1. The adapter *lacks* its members. The functions `_lack_of_...` return that obstacle, or else None.
    2. It is *lost*: a user's class inherits the members from a built-in adapter, and may have changed what they rest
       on. For example, an etcd that is started without syncs does not survive a power loss. Such a class keeps a member
       by naming it again, as in `survives = Etcd.survives`. The functions `_loss_...` return the reason, or "".

An adapter may use the name of an optional method, such as `delete`, for a helper of its own. So a method counts only if
it has the documented parameters.

Some attributes of `System` recur below:

    client_command   a separate *client program* sends the requests, in place of the adapter's methods
    failover_s       the time to replace a leader; 0 if there is no failover, and None if the adapter does not say
    roles            the kind of server that each node is, if they differ
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.harness import parts
from splitbrain.harness.definition.config import obstacles
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, lack
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS
from splitbrain.harness.definition.drivers.contract import OPERATIONS, System, condition_of, has_operation
from splitbrain.harness.definition.drivers.options import sets_attribute

# The other capabilities have the names of their methods, or of their entries in `survives`.
PAYLOADS, OPTIONS, WORKLOADS = "payloads", "options", "workloads"
KILLS, TOTAL_OUTAGES, MAJORITIES, QUORUMS = "kills", "total-outages", "bare-majorities", "quorums"
MEMBER_CHANGES, WIPES, TRANSFERS = "member-changes", "wipes", "transfers"

#: The methods that decide how a built-in adapter stores its keys.
_STORAGE_METHODS = (
    "read", "write", "cas", "find", "put_at", "look", "put_if", "write_watched", "changes", "create_table",
)  # fmt: skip


class Capability(NamedTuple):
    """A row of the table, for one adapter.

    Attributes:
        subject: what sweeps test with it, such as "deletes"; a key of `obstacles.SUBJECTS`.
        is_lost: whether it is off because it was not inherited.
    """

    name: str
    subject: str
    obstacle: Obstacle | None = None
    is_lost: bool = False

    @property
    def title(self) -> str:
        return obstacles.SUBJECTS[self.subject].title

    @property
    def is_on(self) -> bool:
        return self.obstacle is None

    @property
    def why_off(self) -> str:
        """The reason with its remedy; "" if it is on."""
        return str(self.obstacle or "")

    def to_json(self) -> dict[str, Any]:
        reason = first_line = ""
        if self.obstacle is not None:
            reason = self.obstacle.reason
            if self.obstacle.lines:
                first_line = self.obstacle.lines[0]
        return {
            "name": self.name,
            "title": self.title,
            "is_on": self.is_on,
            "is_lost": self.is_lost,
            "reason": reason,
            "line": first_line,
        }


class _Row(NamedTuple):
    """How a capability is decided.

    Attributes:
        subject: the entry of `obstacles.SUBJECTS` that sweeps test with it.
        lack: returns what is missing, by the members that the adapter has or inherits.
        member, loss: if a user's class inherits this member, `loss` completes the reason why it does not count, or
            returns "" if it does. Without a member, the capability is always inherited.
        concerns: whether it means anything for the adapter. A single node, for example, needs no `leads`.
    """

    subject: str
    lack: Callable[[System], Obstacle | None]
    member: str = ""
    loss: Callable[[System], str] = lambda _system: "since a subclass may have changed what it rests on"
    concerns: Callable[[System], bool] = lambda _system: True


def capability(system: System, name: str) -> Capability:
    """Decide whether one capability of an adapter is on."""
    row = _TABLE[name]
    obstacle = row.lack(system)
    if obstacle is not None:
        return Capability(name, row.subject, for_user(system, obstacle.about(row.subject)))

    why_lost = _loss(system, row)
    if not why_lost:
        return Capability(name, row.subject)

    base = _built_in_base(system, row.member)
    reason = f"`{row.member}` is not inherited from {base}, {why_lost}"
    if row.member == "survives":
        obstacle = _survival_advice(name, reason, system)
    else:
        obstacle = lack(reason, f"{row.member} = {base}.{row.member}")
    return Capability(name, row.subject, obstacle.about(row.subject), is_lost=True)


def for_user(system: System | None, obstacle: Obstacle) -> Obstacle:
    """Return the obstacle without its advice, if that is to edit an adapter which is not the user's."""
    if obstacle.cause is not Cause.ADAPTER:
        return obstacle
    if system is None or _is_built_in(type(system)):
        return obstacle.without_advice()
    return obstacle


def capabilities_of(system: System) -> list[Capability]:
    """Decide all capabilities that concern an adapter."""
    return [capability(system, name) for name, row in _TABLE.items() if row.concerns(system)]


def has_stubs(adapter: System, workload: str) -> bool:
    """Whether a method of a built-in workload mentions `NotImplementedError`, and nothing else."""
    for operation in OPERATIONS.get(workload, {}).values():
        method = getattr(type(adapter), operation.method, None)
        is_stub = inspect.isfunction(method) and method.__code__.co_names == ("NotImplementedError",)
        if is_stub and not operation.is_optional:
            return True
    return False


def declared(system: System, member: str) -> Any:
    """Return an attribute of the adapter; or the default of `System`, if its inherited value does not count."""
    for row in _TABLE.values():
        if row.member == member and _loss(system, row):
            return getattr(System, member)
    return getattr(system, member)


# -- inheritance


def _loss(system: System, row: _Row) -> str:
    """Return why the row's member does not count, as a clause that begins with "since"; "" if it counts."""
    # Some built-in methods exist only if the adapter turns them on, with an attribute such as `key_path`. The user has
    # then asked for the method, so it counts.
    if condition_of(getattr(type(system), row.member, None)):
        return ""
    if _is_built_in(type(system)):  # a built-in adapter keeps all that it inherits
        return ""
    if not _is_built_in(_owner(system, row.member)):  # the user's class has named the member
        return ""
    if row.member in vars(system):  # it was set on the instance
        return ""
    return row.loss(system)


def _replaces_connect(system: System) -> bool:
    """Whether the user's `connect` replaces a built-in one. A mixin such as `SqlTable` has none, and expects it."""
    has_built_in_connect = any(
        _is_built_in(base) and "connect" in vars(base) for base in type(system).__mro__
    )
    return has_built_in_connect and not _is_built_in(_owner(system, "connect"))


def lacks_client_for(system: System, method: str, connection: object, error: Exception) -> bool:
    """Whether an inherited method has failed at once, because the user's `connect` returns another kind of client."""
    lacks_method = isinstance(error, AttributeError) and error.obj is connection
    has_other_parameters = isinstance(error, TypeError) and "argument" in str(error)
    if not (lacks_method or has_other_parameters):
        return False
    return _replaces_connect(system) and _is_built_in(_owner(system, method))


def _loss_of_request(system: System) -> str:
    """Return why an inherited delete or scan does not count: the adapter may store its keys in another way.

    There are two signs of that. The user's `connect` mentions a class from the same file, as in `return MyClient()`.
    Or the user has replaced one of the `_STORAGE_METHODS`. Other clients are noticed in a run, by `lacks_client_for`.
    """
    connect = type(system).connect
    if _replaces_connect(system) and inspect.isfunction(connect):
        for name in connect.__code__.co_names:  # the global names and attributes that its body mentions
            value = connect.__globals__.get(name)
            if not inspect.isclass(value) or value.__module__ != connect.__module__:
                continue  # it is no class of the user's file
            if not issubclass(value, System | BaseException):  # neither of these is a client
                return f"since the adapter's own `connect` uses the class {value.__name__}"
    return _loss_by_overriding(_STORAGE_METHODS, system)


def _loss_of_snapshots(system: System) -> str:
    """Return why an inherited `atomic_scans` does not count: the scan is the user's, or uses the user's connection."""
    if _replaces_connect(system):
        return _loss_by_overriding(("scan", "connect"), system)
    return _loss_by_overriding(("scan",), system)


def _loss_by_overriding(methods: tuple[str, ...], system: System) -> str:
    """Return a reason that names the first of these methods which the user's class defines; "" if it defines none."""
    for name in methods:
        if hasattr(system, name) and not _is_built_in(_owner(system, name)):
            return f"since the adapter has its own `{name}`"
    return ""


def _owner(system: System, name: str) -> type:
    """Return the class from which the adapter gets a member; its own class, if none defines it."""
    for klass in type(system).__mro__:
        if name in vars(klass):
            return klass
    return type(system)


def _built_in_base(system: System, member: str) -> str:
    """Return the name of the nearest built-in base class that has a member. There must be one."""
    bases = (base for base in type(system).__mro__ if _is_built_in(base) and hasattr(base, member))
    return next(bases).__name__


def has_built_in_base(system: System) -> bool:
    """Whether the adapter is a built-in one, or a subclass of one."""
    return any(map(_is_built_in, type(system).__mro__))


def _is_built_in(klass: type) -> bool:
    """Whether a class is one of the adapters that come with splitbrain. `System` itself is none."""
    return klass.__module__.startswith(parts.MODULES["built-in adapters"] + ".")


# -- declarations


def _lack_of_value(member: str, example: str, system: System) -> Obstacle | None:
    """Require an attribute that is empty or false by default."""
    if getattr(system, member):
        return None
    if getattr(system, member) is False and sets_attribute(system, member):
        return _lack_of_guarantee(member, system)
    return lack(f"the adapter sets no `{member}`", f"{member} = {example}")


def _lack_of_survival(fault: str, system: System) -> Obstacle | None:
    if fault in system.survives:
        return None
    return _survival_advice(fault, "the adapter's `survives` does not list the fault", system)


def _survival_advice(fault: str, reason: str, system: System) -> Obstacle:
    """Return the obstacle to a fault that the system is not known to survive, with the way to allow it."""
    if fault == CLOCK:  # its remedy is a flag
        return replace(obstacles.NO_CLOCK_FAULTS, reason=reason)

    # A class has one `survives`, so both faults of disks get the same line, which lists both.
    faults = list(dict.fromkeys((*system.survives, POWER_LOSS, DISK_ERROR)))
    if set(faults) == set(system.survives):  # the inherited value has both, and need only be named again
        line = f"survives = {_built_in_base(system, 'survives')}.survives"
    else:
        line = f"survives = {faults!r}"
    return lack(reason, line, condition=obstacles.IF_SURVIVED)


def _lack_of_guarantee(member: str, system: System) -> Obstacle | None:
    """Require an attribute that is false only if the user has turned it off on purpose, so there is no advice."""
    if getattr(system, member):
        return None
    return lack(f"the adapter sets {member} = False")


def _lack_of_snapshots(system: System) -> Obstacle | None:
    """Require that a scan sees all keys at one instant."""
    if system.atomic_scans:
        return None
    if sets_attribute(system, "atomic_scans") and system.atomic_scans is False:
        return _lack_of_guarantee("atomic_scans", system)
    return lack("the adapter does not say that `scan` returns a snapshot", "atomic_scans = True")


def _lack_of_quorums(system: System) -> Obstacle | None:
    """Require a sign that any majority can serve: the adapter says so explicitly, or it declares a failover."""
    if sets_attribute(system, "serves_with_majority"):
        return _lack_of_guarantee("serves_with_majority", system)
    if system.failover_s:
        return None
    reason = "without a failover, the system may have a fixed primary that needs its standby"
    return lack(reason, "serves_with_majority = True")


def _lack_of_fault(fault: str, system: System) -> Obstacle | None:
    """Require that the adapter has not ruled out a kind of fault."""
    why_inapplicable = system.inapplicable_faults.get(fault)
    if why_inapplicable:
        return lack(why_inapplicable)
    return None


def _lack_of_kills(system: System) -> Obstacle | None:
    return _lack_of_guarantee("persists_data", system) or _lack_of_fault("kill", system)


def _lack_of_operator(system: System) -> Obstacle | None:
    """Require that the cluster comes back after all nodes were down: by itself, or with the adapter's help."""
    if system.total_outage_needs_operator and not _overrides(system, "recover_from_total_outage"):
        reason = "the adapter says that a total outage needs an operator"
        return lack(reason, "def recover_from_total_outage(self, node)")
    return None


# -- methods


def _overrides(system: System, method: str) -> bool:
    """Whether the adapter has another version of a method than the default in `System`."""
    return getattr(type(system), method) is not getattr(System, method)


def _lack_of_override(method: str, system: System) -> Obstacle | None:
    if _overrides(system, method):
        return None
    return lack(f"the adapter has no `{method}`", f"def {method}(self, node)")


def _lack_of_leader(system: System) -> Obstacle | None:
    """Require a way to ask a node whether it leads."""
    # A client program answers `leads` in place of the adapter, so nothing is lacking. That does not hold if the adapter
    # has `client_roles`, which names the only roles that serve clients.
    if system.client_command and not system.client_roles:
        return None
    if _overrides(system, "leads"):
        return None

    reason = "the adapter has no `leads`"
    # An adapter that mentions majorities, but no failover, probably describes a system without a leader.
    has_only_quorums = sets_attribute(system, "serves_with_majority") and not system.failover_s
    is_leaderless = system.is_eventually_consistent or system.failover_s == 0 or has_only_quorums
    if is_leaderless:  # so there is nothing to advise
        return lack(reason)
    return lack(reason, "def leads(self, node)", condition="if the system has a leader")


def _lack_of_request(workload: str, f: str, method: str, system: System) -> Obstacle | None:
    """Require the method for an optional operation, with the documented parameter.

    Args:
        workload: the one that has the operation.
        f: the operation, "delete" or "scan". The workload's option that turns it on has the same name.
        method: the adapter's method that performs it.
        system: the adapter.
    """
    if system.workload_defaults.get(workload, {}).get(f) is False:
        return lack(f"the adapter's `workload_defaults` turn the option `{f}` off")
    if f == "scan" and system.is_eventually_consistent:
        return lack("under eventual consistency, scans need not be current")

    if system.client_command:  # a program has no parameters to inspect; the adapter lists its operations
        if has_operation(system, method):
            return None
        return lack(f"the client program has no `{method}`", _line_with_all_client_operations(system))

    parameter = "prefix" if f == "scan" else "key"
    line = f"def {method}(self, db, {parameter})"
    if not has_operation(system, method):
        return lack(f"the adapter has no `{method}`", line)

    accepted_names: list[str | None] = [parameter]
    if f != "scan":  # an adapter may have its own name for a key, which `read` then shows
        accepted_names.append(_parameter_after_connection(system, "read"))
    actual_name = _parameter_after_connection(system, method)
    if actual_name is not None and actual_name in accepted_names:
        return None
    return lack(f"the adapter's `{method}` has other parameters, so it needs --option {f}=true", line)


def _line_with_all_client_operations(system: System) -> str:
    """Return the line that adds all optional operations. A class has one `client_operations`, so they share it."""
    optional = [name for name in ("delete", "scan", "delete_watched") if _TABLE[name].concerns(system)]
    operations = list(dict.fromkeys((*system.client_operations, *optional)))
    return f"client_operations = {operations!r}"


def _lack_of_member_methods(fault: str, methods: tuple[str, ...], system: System) -> Obstacle | None:
    """Require the methods for a fault that changes the members or the leader, and a way to find the leader."""
    ruled_out = _lack_of_fault(fault, system)
    if ruled_out is not None:
        return ruled_out

    signatures, lines = [], []  # of the missing methods
    for method in methods:
        names = ["node"] if method == "voters" else ["node", "via"]
        if not _has_parameters(system, method, names):
            parameters = ", ".join(names)
            signatures.append(f"`{method}({parameters})`")
            lines.append(f"def {method}(self, {parameters})")

    no_leader = _lack_of_leader(system)
    if not signatures:
        return no_leader
    reason = f"the adapter has no {' and no '.join(signatures)}"
    if no_leader is not None:  # the requests go to the leader, so the methods alone would not help
        return lack(reason)
    if fault == "membership":
        return lack(reason, *lines, condition="if the system can change its members")
    return lack(reason, *lines)


def _has_parameters(system: System, method: str, names: list[str]) -> bool:
    """Whether a plain method takes these parameters. The first may have any name."""
    if not inspect.isfunction(getattr(type(system), method, None)):
        return False
    parameters = _parameters(system, method, len(names))
    return bool(parameters) and parameters[1:] == names[1:]


def _lack_of_wipes(system: System) -> Obstacle | None:
    """Require a way to join with an empty disk: each removed node is wiped anyway, or there is `start_empty`."""
    if system.removed_node_needs_wipe:
        return None
    return _lack_of_override("start_empty", system)


def _parameter_after_connection(system: System, method: str) -> str | None:
    """Return "key" for `def read(self, db, key)`; None unless the method can be called with two arguments."""
    names = _parameters(system, method, 2)
    return names[-1] if names else None


def _parameters(system: System, method: str, count: int) -> list[str]:
    """Return the names of a method's first parameters; none unless it can be called with so many arguments."""
    try:
        bound = inspect.signature(getattr(system, method)).bind(*range(count))
    except (AttributeError, TypeError, ValueError):
        return []
    return [name.lstrip("_") for name in bound.arguments]  # an unused `_key` counts as `key`


# -- the adapters that a capability concerns


def _is_cluster(system: System) -> bool:
    """Whether the system may have more than one node."""
    node_count = len(system.roles) or system.node_count
    return node_count != 1


def _has_leader(system: System) -> bool:
    return _lack_of_leader(system) is None


def _has_equal_nodes(system: System) -> bool:
    """Whether the system is a cluster in which any node can take the place of any other."""
    has_fixed_leader = system.failover_s == 0 and _has_leader(system)
    has_several_roles = len(set(system.roles)) > 1
    return _is_cluster(system) and not has_several_roles and not has_fixed_leader


# -- the table


def _request(subject: str, *, workload: str, f: str, method: str, writer: str) -> _Row:
    """Return the row of an optional operation. It concerns the adapters with `writer`, the workload's update."""
    return _Row(
        subject,
        lack=partial(_lack_of_request, workload, f, method),
        member=method,
        loss=_loss_of_request,
        concerns=lambda system: has_operation(system, writer),
    )


def _declaration(subject: str, member: str, example: str) -> _Row:
    """Return the row of an attribute that the adapter must set, and that is never inherited."""
    return _Row(subject, lack=partial(_lack_of_value, member, example), member=member)


def _survival(subject: str, fault: str) -> _Row:
    """Return the row of a fault that must be listed in `survives`, which is never inherited."""
    return _Row(subject, lack=partial(_lack_of_survival, fault), member="survives")


def _member_request(subject: str, *, fault: str, methods: tuple[str, ...]) -> _Row:
    """Return the row of a fault that calls these methods.

    A subclass with its own `start` loses the capability. It keeps it by naming `removed_node_needs_wipe` again.
    """
    return _Row(
        subject,
        lack=partial(_lack_of_member_methods, fault, methods),
        member="removed_node_needs_wipe",
        loss=partial(_loss_by_overriding, ("start",)),
        concerns=_is_cluster,
    )


_TABLE: Mapping[str, _Row] = {
    "delete": _request(obstacles.DELETES, workload="register", f="delete", method="delete", writer="write"),
    "scan": _request(obstacles.SCANS, workload="register", f="scan", method="scan", writer="write"),
    "atomic_scans": _Row(
        obstacles.ATOMIC_SCANS,
        lack=_lack_of_snapshots,
        member="atomic_scans",
        loss=_loss_of_snapshots,
        concerns=lambda system: capability(system, "scan").is_on,
    ),
    "delete_watched": _request(
        obstacles.WATCHED_DELETES,
        workload="watch",
        f="delete",
        method="delete_watched",
        writer="write_watched",
    ),
    PAYLOADS: _declaration(obstacles.PAYLOADS, "takes_payloads", example="True"),
    OPTIONS: _declaration(obstacles.REWRITES, "option_values", example='{"THRESHOLD": [DEFAULT, LOW]}'),
    WORKLOADS: _declaration(obstacles.WORKLOADS, "sweep_workloads", example='["WORKLOAD", "WORKLOAD"]'),
    POWER_LOSS: _survival(POWER_LOSS, fault=POWER_LOSS),
    DISK_ERROR: _survival(DISK_ERROR, fault=DISK_ERROR),
    CLOCK: _survival(Situation.LEADER_CLOCK, fault=CLOCK)._replace(
        concerns=lambda system: _is_cluster(system) and _has_leader(system)
    ),
    KILLS: _Row("kill", lack=_lack_of_kills),
    TOTAL_OUTAGES: _Row(Situation.FULL_RESTART, lack=_lack_of_operator, concerns=_is_cluster),
    MAJORITIES: _Row(
        Situation.BARE_MAJORITIES,
        lack=partial(_lack_of_guarantee, "serves_with_majority"),
        concerns=_has_equal_nodes,
    ),
    QUORUMS: _Row(
        obstacles.QUORUMS,
        lack=_lack_of_quorums,
        concerns=lambda system: _has_equal_nodes(system) and not _has_leader(system),
    ),
    "leads": _Row(obstacles.LEADS, lack=_lack_of_leader, concerns=_is_cluster),
    "digests": _Row(obstacles.DIGESTS, lack=partial(_lack_of_override, "digests"), concerns=_is_cluster),
    MEMBER_CHANGES: _member_request(
        Situation.MEMBER_REMOVED, fault="membership", methods=("add_member", "remove_member", "voters")
    ),
    WIPES: _Row(
        obstacles.WIPES,
        lack=_lack_of_wipes,
        concerns=lambda system: capability(system, MEMBER_CHANGES).is_on,
    ),
    TRANSFERS: _member_request(Situation.LEADER_TRANSFER, fault="transfer", methods=("transfer_leadership",)),
}
