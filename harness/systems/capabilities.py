"""The table of what an adapter allows a sweep to do. Each capability is on, or has an obstacle.

A capability is off if the adapter lacks its members, or if a user's class inherits them from a built-in adapter and may
have changed what they rest on. Such a class keeps a member by naming it again, as in `survives = Etcd.survives`.

Adapters are older than the optional methods, so one of their names may belong to an operation, a fault or a helper.
A method counts only if it has the documented parameters.

>>> class Db(System):
...     survives = ["power-loss"]
>>> capability(Db(), POWER_LOSS).is_on, capability(Db(), DISK_ERROR).obstacle.lines
(True, ("survives = ['power-loss', 'disk-error']",))
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.config import obstacles
from splitbrain.harness.config.obstacles import Cause, Obstacle, lack
from splitbrain.harness.config.situations import Situation
from splitbrain.harness.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS
from splitbrain.harness.systems import adapters
from splitbrain.harness.systems.contract import System, condition_of, has_operation
from splitbrain.harness.systems.options import sets_attribute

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
        subject: the entry of `SUBJECTS` that sweeps test with it.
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
        reason, lines = (self.obstacle.reason, self.obstacle.lines) if self.obstacle else ("", ())
        about = {"name": self.name, "title": self.title, "is_on": self.is_on, "is_lost": self.is_lost}
        return about | {"reason": reason, "line": "".join(lines[:1])}


class _Row(NamedTuple):
    """How a capability is decided.

    Attributes:
        lack: returns what is missing, by the members that the adapter has or inherits.
        member, loss: if a user's class inherits this member, `loss` completes the reason why it does not count, or
            returns "" if it does. Without a member, the capability is always inherited.
        concerns: whether it means anything for the adapter.
    """

    subject: str
    lack: Callable[[System], Obstacle | None]
    member: str = ""
    loss: Callable[[System], str] = lambda _system: "since a subclass may have changed what it rests on"
    concerns: Callable[[System], bool] = lambda _system: True


def capability(system: System, name: str) -> Capability:
    """Decide one capability."""
    row = _TABLE[name]
    if obstacle := row.lack(system):
        return Capability(name, row.subject, for_user(system, obstacle.about(row.subject)))
    if loss := _loss(system, row):
        reason = f"`{row.member}` is not inherited from {_base_of(system, row.member)}, {loss}"
        line = f"{row.member} = {_base_of(system, row.member)}.{row.member}"
        obstacle = _survival_advice(name, reason, system) if row.member == "survives" else lack(reason, line)
        return Capability(name, row.subject, obstacle.about(row.subject), is_lost=True)
    return Capability(name, row.subject)


def for_user(system: System | None, obstacle: Obstacle) -> Obstacle:
    """Remove advice on an adapter that is not the user's."""
    is_fixed = obstacle.cause is Cause.ADAPTER and (system is None or _is_built_in(type(system)))
    return obstacle.without_advice() if is_fixed else obstacle


def capabilities_of(system: System) -> list[Capability]:
    """Decide all capabilities that concern an adapter."""
    return [capability(system, name) for name, row in _TABLE.items() if row.concerns(system)]


def declared(system: System, member: str) -> Any:
    """Return an attribute of the adapter; if it was not inherited, the default."""
    is_lost = any(_loss(system, row) for row in _TABLE.values() if row.member == member)
    return getattr(System if is_lost else system, member)


# -- inheritance


def _loss(system: System, row: _Row) -> str:
    # The adapter has asked for such a method with an attribute, such as `key_path`.
    if condition_of(getattr(type(system), row.member, None)):
        return ""
    is_inherited = _is_built_in(_owner(system, row.member)) and not _is_built_in(type(system))
    return row.loss(system) if is_inherited and row.member not in vars(system) else ""


def _replaces_connect(system: System) -> bool:
    """A mixin such as `SqlTable` expects the user's `connect`, so that counts only if it replaces a built-in one."""
    has_connect = any(_is_built_in(base) and "connect" in vars(base) for base in type(system).__mro__)
    return has_connect and not _is_built_in(_owner(system, "connect"))


def lacks_client_for(system: System, method: str, connection: object, error: Exception) -> bool:
    """Whether an inherited method has failed at once, because the user's `connect` returns another kind of client."""
    is_misfit = isinstance(error, AttributeError) and error.obj is connection
    is_misfit |= isinstance(error, TypeError) and "argument" in str(error)
    return is_misfit and _replaces_connect(system) and _is_built_in(_owner(system, method))


def _loss_of_request(system: System) -> str:
    """A client of the user's own class may store keys differently. For any other, see `lacks_client_for`."""
    connect = type(system).connect
    if _replaces_connect(system) and inspect.isfunction(connect):
        named = map(connect.__globals__.get, connect.__code__.co_names)
        for value in filter(inspect.isclass, named):
            if value.__module__ == connect.__module__ and not issubclass(value, System | BaseException):
                return f"since the adapter's own `connect` uses the class {value.__name__}"
    return _loss_by(_STORAGE_METHODS, system)


def _loss_of_snapshots(system: System) -> str:
    return _loss_by(("scan", "connect") if _replaces_connect(system) else ("scan",), system)


def _loss_by(methods: tuple[str, ...], system: System) -> str:
    own = (name for name in methods if hasattr(system, name) and not _is_built_in(_owner(system, name)))
    return next((f"since the adapter has its own `{name}`" for name in own), "")


def _owner(system: System, name: str) -> type:
    return next((klass for klass in type(system).__mro__ if name in vars(klass)), type(system))


def _base_of(system: System, member: str) -> str:
    return next(
        base.__name__ for base in type(system).__mro__ if _is_built_in(base) and hasattr(base, member)
    )


def _is_built_in(klass: type) -> bool:
    return klass.__module__.startswith(f"{adapters.__name__}.")


# -- declarations


def _lack_of_value(member: str, example: str, system: System) -> Obstacle | None:
    return (
        None if getattr(system, member) else lack(f"the adapter sets no `{member}`", f"{member} = {example}")
    )


def _lack_of_survival(fault: str, system: System) -> Obstacle | None:
    if fault in system.survives:
        return None
    return _survival_advice(fault, "the adapter's `survives` does not list the fault", system)


def _survival_advice(fault: str, reason: str, system: System) -> Obstacle:
    """A class has one `survives`, so both faults of disks get the same line."""
    if fault == CLOCK:
        return replace(obstacles.NO_CLOCK_FAULTS, reason=reason)
    faults = [*dict.fromkeys((*system.survives, POWER_LOSS, DISK_ERROR))]
    value = (
        f"{_base_of(system, 'survives')}.survives" if set(faults) == set(system.survives) else repr(faults)
    )
    return lack(reason, f"survives = {value}", condition=obstacles.IF_SURVIVED)


def _lack_of_guarantee(member: str, system: System) -> Obstacle | None:
    return None if getattr(system, member) else lack(f"the adapter sets {member} = False")


def _lack_of_snapshots(system: System) -> Obstacle | None:
    reason = "the adapter does not say that `scan` returns a snapshot"
    return None if system.atomic_scans else lack(reason, "atomic_scans = True")


def _lack_of_quorums(system: System) -> Obstacle | None:
    if sets_attribute(system, "serves_with_majority"):
        return _lack_of_guarantee("serves_with_majority", system)
    reason = "without a failover, the system may have a fixed primary that needs its standby"
    return None if system.failover_s else lack(reason, "serves_with_majority = True")


def _lack_of_fault(fault: str, system: System) -> Obstacle | None:
    return lack(why) if (why := system.inapplicable_faults.get(fault)) else None


def _lack_of_operator(system: System) -> Obstacle | None:
    if system.total_outage_needs_operator and not _overrides(system, "recover_from_total_outage"):
        reason = "the adapter says that a total outage needs an operator"
        return lack(reason, "def recover_from_total_outage(self, node)")
    return None


# -- methods


def _overrides(system: System, method: str) -> bool:
    return getattr(type(system), method) is not getattr(System, method)


def _lack_of_override(method: str, system: System) -> Obstacle | None:
    return (
        None
        if _overrides(system, method)
        else lack(f"the adapter has no `{method}`", f"def {method}(self, node)")
    )


def _lack_of_leader(system: System) -> Obstacle | None:
    """A client program answers `leads` in place of the adapter, unless the adapter has `client_roles`."""
    if (system.client_command and not system.client_roles) or _overrides(system, "leads"):
        return None
    obstacle = lack(
        "the adapter has no `leads`", "def leads(self, node)", condition="if the system has a leader"
    )
    has_quorums = sets_attribute(system, "serves_with_majority") and not system.failover_s
    is_leaderless = system.is_eventually_consistent or system.failover_s == 0 or has_quorums
    return obstacle.without_advice() if is_leaderless else obstacle


def _lack_of_request(workload: str, f: str, method: str, system: System) -> Obstacle | None:
    """`f` is the operation, and the workload's option that turns it on."""
    parameter = "prefix" if f == "scan" else "key"
    line = f"def {method}(self, db, {parameter})"
    if system.workload_defaults.get(workload, {}).get(f) is False:
        return lack(f"the adapter's `workload_defaults` turn the option `{f}` off")
    if f == "scan" and system.is_eventually_consistent:
        return lack("under eventual consistency, scans need not be current")
    if not has_operation(system, method):
        if system.client_command:
            optional = [
                name for name in ("delete", "scan", "delete_watched") if _TABLE[name].concerns(system)
            ]
            line = f"client_operations = {[*dict.fromkeys((*system.client_operations, *optional))]!r}"
        return lack(f"the {'client program' if system.client_command else 'adapter'} has no `{method}`", line)
    # An adapter may have its own name for a key, which `read` then shows.
    names = [parameter] if f == "scan" else [parameter, *_parameters(system, "read", 2)[-1:]]
    if system.client_command or set(names).intersection(_parameters(system, method, 2)[-1:]):
        return None
    return lack(f"the adapter's `{method}` has other parameters, so it needs --option {f}=true", line)


def _lack_of_member_methods(fault: str, methods: tuple[str, ...], system: System) -> Obstacle | None:
    if obstacle := _lack_of_fault(fault, system):
        return obstacle
    wanted = {method: ["node"] if method == "voters" else ["node", "via"] for method in methods}
    missing = [
        f"{method}({', '.join(names)})"
        for method, names in wanted.items()
        if not _takes(system, method, names)
    ]
    if missing:
        reason = f"the adapter has no {' and no '.join(f'`{signature}`' for signature in missing)}"
        lines = [f"def {signature.replace('(', '(self, ')}" for signature in missing]
        return lack(reason) if _lack_of_leader(system) else lack(reason, *lines)
    return _lack_of_leader(system)


def _takes(system: System, method: str, names: list[str]) -> bool:
    """Whether a plain method takes these parameters. The first may have any name."""
    is_plain = inspect.isfunction(getattr(type(system), method, None))
    parameters = _parameters(system, method, len(names)) if is_plain else []
    return bool(parameters) and parameters[1:] == names[1:]


def _lack_of_wipes(system: System) -> Obstacle | None:
    return None if system.removed_node_needs_wipe else _lack_of_override("start_empty", system)


def _parameters(system: System, method: str, count: int) -> list[str]:
    """Return the names of a method's first parameters; none unless it can be called with so many arguments."""
    try:
        bound = inspect.signature(getattr(system, method)).bind(*range(count))
    except (AttributeError, TypeError, ValueError):
        return []
    return [name.lstrip("_") for name in bound.arguments]


# -- the table


def _request(subject: str, workload: str, f: str, method: str, writer: str) -> _Row:
    decide = partial(_lack_of_request, workload, f, method)
    return _Row(subject, decide, method, _loss_of_request, lambda system: has_operation(system, writer))


def _declaration(subject: str, member: str, example: str) -> _Row:
    return _Row(subject, partial(_lack_of_value, member, example), member)


def _survival(subject: str, fault: str) -> _Row:
    return _Row(subject, partial(_lack_of_survival, fault), "survives")


def _member_request(subject: str, fault: str, *methods: str) -> _Row:
    decide = partial(_lack_of_member_methods, fault, methods)
    return _Row(subject, decide, "removed_node_needs_wipe", partial(_loss_by, ("start",)), _is_cluster)


def _is_cluster(system: System) -> bool:
    return (len(system.roles) or system.node_count) != 1


def _has_equal_nodes(system: System) -> bool:
    has_fixed_leader = system.failover_s == 0 and not _lack_of_leader(system)
    return _is_cluster(system) and len(set(system.roles)) < 2 and not has_fixed_leader


_of_cluster = partial(_Row, concerns=_is_cluster)

_TABLE: Mapping[str, _Row] = {
    "delete": _request(obstacles.DELETES, "register", "delete", "delete", "write"),
    "scan": _request(obstacles.SCANS, "register", "scan", "scan", "write"),
    "atomic_scans": _Row(
        obstacles.ATOMIC_SCANS,
        _lack_of_snapshots,
        "atomic_scans",
        _loss_of_snapshots,
        lambda system: capability(system, "scan").is_on,
    ),
    "delete_watched": _request(
        obstacles.WATCHED_DELETES, "watch", "delete", "delete_watched", "write_watched"
    ),
    PAYLOADS: _declaration(obstacles.PAYLOADS, "takes_payloads", "True"),
    OPTIONS: _declaration(obstacles.REWRITES, "option_values", '{"THRESHOLD": [DEFAULT, LOW]}'),
    WORKLOADS: _declaration(obstacles.WORKLOADS, "sweep_workloads", '["WORKLOAD", "WORKLOAD"]'),
    POWER_LOSS: _survival(POWER_LOSS, POWER_LOSS),
    DISK_ERROR: _survival(DISK_ERROR, DISK_ERROR),
    CLOCK: _survival(Situation.LEADER_CLOCK, CLOCK)._replace(
        concerns=lambda system: _is_cluster(system) and not _lack_of_leader(system)
    ),
    KILLS: _Row(
        "kill", lambda system: _lack_of_guarantee("persists_data", system) or _lack_of_fault("kill", system)
    ),
    TOTAL_OUTAGES: _of_cluster(Situation.FULL_RESTART, _lack_of_operator),
    MAJORITIES: _Row(
        Situation.BARE_MAJORITIES,
        partial(_lack_of_guarantee, "serves_with_majority"),
        concerns=_has_equal_nodes,
    ),
    QUORUMS: _Row(
        obstacles.QUORUMS,
        _lack_of_quorums,
        concerns=lambda system: _has_equal_nodes(system) and bool(_lack_of_leader(system)),
    ),
    "leads": _of_cluster(obstacles.LEADS, _lack_of_leader),
    "digests": _of_cluster(obstacles.DIGESTS, partial(_lack_of_override, "digests")),
    MEMBER_CHANGES: _member_request(
        Situation.MEMBER_REMOVED, "membership", "add_member", "remove_member", "voters"
    ),
    WIPES: _Row(
        obstacles.WIPES,
        _lack_of_wipes,
        concerns=lambda system: capability(system, MEMBER_CHANGES).is_on,
    ),
    TRANSFERS: _member_request(Situation.LEADER_TRANSFER, "transfer", "transfer_leadership"),
}
