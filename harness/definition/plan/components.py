"""The system, workload and checkers that a configuration names, resolved once for a run."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.history.assumptions import assume_field, assume_option
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC
from splitbrain.checkers.models import Model, Register, model_by_name
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.declarations import declared_mapping
from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.workloads.base import Workload
from splitbrain.harness.errors import ConfigError, unknown_name
from splitbrain.nemesis.site_filter import SiteFilter

#: The checker of the revision numbers that some stores, such as etcd, return with each response.
REVISIONS = CheckerCall("revisions")
#: For an eventually consistent system, the checker that replaces the model and the checkers of a workload.
EVENTUAL_CHECKERS = {
    "register": "eventual-register",
    "set": "eventual-set",
    "set-full": "eventual-set",
    "counter": "eventual-counter",
}


@dataclass(frozen=True, slots=True)
class Components:
    """A configuration together with the objects that it names.

    Attributes:
        system: the driver of the system under test, with the configuration's system options applied.
        contract: the name of the set of operations that the workload requires of the system.
        settings: the workload's options, including defaults.
        model: the workload's model; None if it has only checkers.
        checkers: the requested checkers, plus `revisions` if the system reports revisions.
        requested: the names of the checkers that the workload or the user requested.
        is_eventual: whether one of `EVENTUAL_CHECKERS` applies.
    """

    config: Config
    system: Driver
    workload: Workload
    contract: str
    settings: dict[str, Any]
    model: Model | None
    checkers: tuple[CheckerCall, ...]
    requested: frozenset[str]
    is_eventual: bool = False

    @property
    def header_fields(self) -> tuple[str, ...]:
        """The declarations for the history's header, so that `check` repeats the run's verdict."""
        is_atomic = self.model.atomic_scans if isinstance(self.model, Register) else None
        of_scans = () if is_atomic is None else (assume_field(ATOMIC if is_atomic else NON_ATOMIC),)
        return tuple(dict.fromkeys((*self.config.fields, *of_scans)))

    @property
    def declarations(self) -> tuple[str, ...]:
        """The values of ``--field`` for the checks: the user's, and what the run itself settles."""
        fields = list(self.config.fields)
        if self.config.strict:
            return tuple(fields)
        if self.system.has_known_errors:
            fields.append(assume_field("reasons"))
        if any(call.name == REVISIONS.name for call in self.checkers):  # so the model need not try them
            fields.append(assume_field("revisions"))
        return tuple(fields)

    @property
    def keeps_writes(self) -> bool:
        """Whether its check demands every write from the moment of its acknowledgement."""
        return not self.is_eventual and (
            self.model is not None or self.config.workload in ("set", "set-full")
        )

    @property
    def model_name(self) -> str:
        return "" if self.model is None else self.workload.model


def resolve(config: Config) -> Components:
    """Look up everything that the configuration names.

    Raises:
        ConfigError: an unknown workload, option, checker, system or bug.
    """
    workload = workloads.by_name(config.workload)
    requested = workloads.checkers_of(config)
    system = system_of(config)
    if config.bug is not None and config.bug not in system.bugs:
        raise ConfigError(unknown_name("bug", config.bug, system.bugs))
    if config.payload_bytes and (config.workload not in payloads.WORKLOADS or system.service is None):
        raise ConfigError(
            f"payload bytes is {config.payload_bytes}, but {system.name} takes no payloads in the workload "
            f"{config.workload}; remove it, or test a server with one of {', '.join(payloads.WORKLOADS)}",
            setting="payload_bytes",
        )
    if not SiteFilter.is_code(config.covered_sites):
        raise ConfigError(
            f"covered sites is {config.covered_sites!r:.40}; copy the whole code from the sweep, or remove it",
            setting="covered_sites",
        )
    if config.fields:
        declared_mapping(config.fields)
    settings = workloads.settings_of(config)
    if config.workload == "register":
        _reject_unsound_operations(config, system, settings)
    if is_eventual := system.is_eventually_consistent and config.workload in EVENTUAL_CHECKERS:
        if f := next(filter(config.workload_options.get, ("cas", "scan")), None):
            raise ConfigError(
                f"{system.name} is eventually consistent, so a {f} cannot be checked; give --option {f}=false"
            )
        users_checkers = requested[len(workload.checkers(settings)) :]
        requested = (CheckerCall(EVENTUAL_CHECKERS[config.workload]), *users_checkers)
    checkers = requested
    contract = workloads.contract_of(config.workload)
    # If reads report a revision ("store" or "key" says whose), run the revisions checker with that option.
    if (revision_scope := system.numbers(contract)) is not None:
        revisions = CheckerCall(REVISIONS.name, {"reads": revision_scope})
        checkers = tuple(revisions if call == REVISIONS else call for call in requested)
        if all(call.name != REVISIONS.name for call in requested):
            checkers += (revisions,)
    model = model_by_name(workload.model) if workload.model and not is_eventual else None
    model, settings = _with_atomicity(model, settings, config, system)
    names = frozenset(call.name for call in requested)
    return Components(config, system, workload, contract, settings, model, checkers, names, is_eventual)


def _with_atomicity(
    model: Model | None, settings: dict[str, Any], config: Config, system: Driver
) -> tuple[Model | None, dict[str, Any]]:
    """Tell the model and the clients whether scans are atomic. The user's assumption overrides the system's."""
    if not isinstance(model, Register) or not settings.get("scan"):
        return model, settings
    assumed = declared_mapping(config.fields).ignored if config.fields else frozenset()
    is_promised = system.atomic_scans
    if system.pages_scans:
        if ATOMIC in assumed and config.payload_bytes:
            raise ConfigError(
                f"{system.name} scans payloads in pages; remove --payload-bytes, or {assume_option(ATOMIC)}"
            )
        is_promised = ATOMIC in assumed or not (settings["paged_scans"] or config.payload_bytes)
        settings = settings | {"paged_scans": not is_promised}
    if not assumed.isdisjoint((ATOMIC, NON_ATOMIC)):
        is_promised = ATOMIC in assumed
    return replace(model, atomic_scans=is_promised), settings


def _reject_unsound_operations(config: Config, system: Driver, settings: dict[str, Any]) -> None:
    if system.reuses_versions and settings["delete"] and settings["cas"]:
        raise ConfigError(
            f"{system.name} reuses the versions of deleted keys, so its cas is not atomic; give --option cas=false"
        )
    if config.with_log and settings["scan"]:
        raise ConfigError("--with-log cannot check scans; remove it, or give --option scan=false")
