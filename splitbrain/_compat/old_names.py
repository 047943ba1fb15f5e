"""Keeps the module names of earlier releases importable.

There are two kinds of old name. `checkers`, `harness`, `nemesis` and `raft` were top-level packages before they moved
below `splitbrain`. And the modules in `MOVED` have since been renamed within these packages.

Rules
    1. The old names are supported indefinitely.
    2. If Python finds an unrelated `raft`, `harness`, `checkers` or `nemesis`, that package is imported, not ours.
    3. A folder of such a name without any Python module, such as a server's data directory, is imported as the usual
       namespace package. Attributes and submodules that it lacks are taken from our package.
    4. An old name leads to the same module object as the new name, never to a second copy, so classes are identical.
    5. There is one DeprecationWarning per process, at the line of the import.
    6. The names in `MOVED` work both with and without `splitbrain.` in front.

`_startup/splitbrain-startup.py` loads this module at the first import from one of the four packages. Its finder comes
before all others, because a checkout of this project has folders with the old names, in which Python would find each
module a second time. To obey rule 2, it asks the other finders first, and steps aside if they find another package.
"""

from __future__ import annotations

import functools
import importlib
import os
import sys
import warnings
from collections.abc import Iterable
from importlib import machinery, util
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

FOLDERS_MAX = 1000  # searched for a module; a larger tree counts as the user's package

#: The new name of each module that has moved, without `splitbrain.` in front.
MOVED: dict[str, str] = {
    "checkers.ahead": "checkers.linear.lookahead",
    "checkers.amounts": "checkers.history.amounts",
    "checkers.bank": "checkers.workloads.bank",
    "checkers.calls": "checkers.history.calls",
    "checkers.catalogue": "checkers.judge.catalogue",
    "checkers.causal": "checkers.workloads.causal",
    "checkers.choice": "checkers.judge.choice",
    "checkers.clash": "checkers.linear.explain.clashing_writes",
    "checkers.code_gate": "checkers.plugins.code_gate",
    "checkers.columns": "checkers.linear.columns",
    "checkers.committed": "checkers.linear.commit_log",
    "checkers.compiled.jit": "checkers.compiled.fast",
    "checkers.compiled_search": "checkers.linear.compiled_search",
    "checkers.containers": "checkers.linear.containers",
    "checkers.counters": "checkers.workloads.counters",
    "checkers.cycle_report": "checkers.transactions.cycle_report",
    "checkers.cycles": "checkers.transactions.cycles",
    "checkers.dependency": "checkers.transactions.graph",
    "checkers.digraphs": "checkers.verdict.digraphs",
    "checkers.drawing": "checkers.verdict.drawing",
    "checkers.edn": "checkers.formats.edn",
    "checkers.effects": "checkers.models.effects",
    "checkers.events": "checkers.history.events",
    "checkers.excerpts": "checkers.verdict.excerpts",
    "checkers.explain": "checkers.linear.explain",
    "checkers.fast": "checkers.compiled.fast",
    "checkers.findings": "checkers.workloads.findings",
    "checkers.foreign": "checkers.formats.jepsen",
    "checkers.forks": "checkers.workloads.forks",
    "checkers.formats.clients": "checkers.interpret.clients",
    "checkers.formats.etcd": "checkers.interpret.etcd",
    "checkers.formats.extras": "checkers.interpret.fields.extras",
    "checkers.formats.field_table": "checkers.interpret.fields.field_table",
    "checkers.formats.fields": "checkers.interpret.fields",
    "checkers.formats.keyed": "checkers.interpret.keyed_values",
    "checkers.formats.keyed_values": "checkers.interpret.keyed_values",
    "checkers.formats.layouts": "checkers.interpret.scanning.layouts",
    "checkers.formats.maps": "checkers.interpret.maps",
    "checkers.formats.operands": "checkers.interpret.fields.operands",
    "checkers.formats.order": "checkers.interpret.order",
    "checkers.formats.reading": "checkers.interpret.reading",
    "checkers.formats.recorded": "checkers.interpret.recorded",
    "checkers.formats.records": "checkers.interpret.records",
    "checkers.formats.sampling": "checkers.interpret.fields.sampling",
    "checkers.formats.scanning": "checkers.interpret.scanning",
    "checkers.formats.span_fields": "checkers.interpret.fields.span_fields",
    "checkers.formats.spans": "checkers.interpret.spans",
    "checkers.formats.stream": "checkers.interpret.stream",
    "checkers.formats.times": "checkers.interpret.order.times",
    "checkers.formats.unused_fields": "checkers.interpret.fields.unused_fields",
    "checkers.formats.vocabulary": "checkers.interpret.fields.vocabulary",
    "checkers.given": "checkers.interpret.in_memory",
    "checkers.graph_oracle": "checkers.linear.oracle",
    "checkers.groups": "checkers.workloads.groups",
    "checkers.hints": "checkers.judge.hints",
    "checkers.in_memory": "checkers.interpret.in_memory",
    "checkers.interpret.clocks": "checkers.interpret.order.clocks",
    "checkers.interpret.errors": "checkers.interpret.fields.errors",
    "checkers.interpret.extras": "checkers.interpret.fields.extras",
    "checkers.interpret.field_table": "checkers.interpret.fields.field_table",
    "checkers.interpret.layouts": "checkers.interpret.scanning.layouts",
    "checkers.interpret.only_values": "checkers.interpret.fields.only_values",
    "checkers.interpret.operands": "checkers.interpret.fields.operands",
    "checkers.interpret.sampling": "checkers.interpret.fields.sampling",
    "checkers.interpret.span_fields": "checkers.interpret.fields.span_fields",
    "checkers.interpret.span_times": "checkers.interpret.order.span_times",
    "checkers.interpret.times": "checkers.interpret.order.times",
    "checkers.interpret.unused_fields": "checkers.interpret.fields.unused_fields",
    "checkers.interpret.vocabulary": "checkers.interpret.fields.vocabulary",
    "checkers.intervals": "checkers.linear.intervals",
    "checkers.isolation": "checkers.transactions.isolation",
    "checkers.kernel_lines": "checkers.compiled.scanner",
    "checkers.kernel_orders": "checkers.compiled.level_search",
    "checkers.kernel_replay": "checkers.linear.witness",
    "checkers.kernel_rows": "checkers.compiled.configurations",
    "checkers.kernels": "checkers.compiled.level_search",
    "checkers.leases": "checkers.workloads.leases",
    "checkers.levels": "checkers.linear.problem",
    "checkers.line_columns": "checkers.interpret.scanning",
    "checkers.linear.committed": "checkers.linear.commit_log",
    "checkers.linear.explain.weaken": "checkers.linear.explain.weakening",
    "checkers.linear.first": "checkers.linear.first_violation",
    "checkers.linear.reads_to_come": "checkers.linear.lookahead",
    "checkers.linear.zones": "checkers.compiled.zones",
    "checkers.list_append": "checkers.transactions.list_append",
    "checkers.logs": "checkers.workloads.logs",
    "checkers.memory": "checkers.history",
    "checkers.meter": "checkers.linear.problem",
    "checkers.models.endless": "checkers.models.watchdog",
    "checkers.models.hidden": "checkers.models.hidden_state",
    "checkers.models.vetted": "checkers.models.validation",
    "checkers.objects": "checkers.models.objects",
    "checkers.online": "checkers.linear.online",
    "checkers.oracle": "checkers.linear.oracle",
    "checkers.order_graph": "checkers.linear.explain.order_graph",
    "checkers.own_checker": "checkers.plugins.user_checker",
    "checkers.own_code": "checkers.plugins.own_code",
    "checkers.own_model": "checkers.models.validation",
    "checkers.parts": "checkers.linear.explain.weakening",
    "checkers.problem": "checkers.linear.problem",
    "checkers.queues": "checkers.workloads.queues",
    "checkers.recorded": "checkers.judge.stored_verdict",
    "checkers.register_search": "checkers.linear.easy_keys",
    "checkers.registers": "checkers.linear.registers",
    "checkers.revision_models": "checkers.models.revisions",
    "checkers.revisions": "checkers.linear.revisions",
    "checkers.rw_register": "checkers.transactions.rw_register",
    "checkers.search": "checkers.linear.search",
    "checkers.sessions": "checkers.workloads.sessions",
    "checkers.sets": "checkers.workloads.sets",
    "checkers.stats": "checkers.workloads.stats",
    "checkers.stored_verdict": "checkers.judge.stored_verdict",
    "checkers.synonyms": "checkers.history.synonyms",
    "checkers.telling": "checkers.linear.check",
    "checkers.text": "checkers.verdict.text",
    "checkers.ties": "checkers.history.ties",
    "checkers.touching": "checkers.history.ties",
    "checkers.transactions.acknowledged": "checkers.transactions.read_uncommitted",
    "checkers.transactions.decide": "checkers.transactions.violations",
    "checkers.transactions.passes": "checkers.compiled.passes",
    "checkers.usage": "checkers.judge.trials",
    "checkers.user_checker": "checkers.plugins.user_checker",
    "checkers.user_state": "checkers.plugins.user_state",
    "checkers.values": "checkers.history.values",
    "checkers.watches": "checkers.workloads.watches",
    "checkers.witness": "checkers.linear.witness",
    "checkers.words": "checkers.verdict.words",
    "checkers.workloads.answered": "checkers.workloads.availability",
    "checkers.workloads.eventual": "checkers.workloads.convergence",
    "checkers.workloads.logs.book": "checkers.workloads.logs.messages",
    "checkers.workloads.logs.places": "checkers.workloads.logs.positions",
    "checkers.workloads.logs.turns": "checkers.workloads.logs.operations",
    "checkers.zones": "checkers.compiled.zones",
    "harness.clusters.balancer": "harness.clusters.real.host.balancer",
    "harness.clusters.bundle": "harness.clusters.real.host.bundle",
    "harness.clusters.cgroups": "harness.clusters.real.host.cgroups",
    "harness.clusters.docker.containers": "harness.clusters.docker.run_containers",
    "harness.clusters.docker.promised": "harness.clusters.docker.limits",
    "harness.clusters.docker_box": "harness.clusters.docker.run_containers",
    "harness.clusters.docker_node": "harness.clusters.docker.node",
    "harness.clusters.events": "harness.clusters.real.events",
    "harness.clusters.http": "harness.clusters.real.http",
    "harness.clusters.images": "harness.clusters.docker.images",
    "harness.clusters.log_follower": "harness.clusters.real.log_follower",
    "harness.clusters.real.balancer": "harness.clusters.real.host.balancer",
    "harness.clusters.real.bundle": "harness.clusters.real.host.bundle",
    "harness.clusters.real.cgroups": "harness.clusters.real.host.cgroups",
    "harness.clusters.real.commands": "harness.clusters.real.host.commands",
    "harness.clusters.real.disks": "harness.clusters.real.faults.disks",
    "harness.clusters.real.docker_context": "harness.clusters.real.host.docker_context",
    "harness.clusters.real.examination": "harness.clusters.real.faults.examination",
    "harness.clusters.real.fuse_disks": "harness.clusters.real.faults.fuse_disks",
    "harness.clusters.real.kept": "harness.clusters.real.retention",
    "harness.clusters.real.linked": "harness.clusters.real.faults.interposition",
    "harness.clusters.real.process": "harness.clusters.real.host.process",
    "harness.clusters.real.remembered": "harness.clusters.real.host.measurement_cache",
    "harness.clusters.real.scopes": "harness.clusters.real.host.scopes",
    "harness.clusters.real.scratch": "harness.clusters.real.host.scratch",
    "harness.clusters.real.shims": "harness.clusters.real.faults.shims",
    "harness.clusters.real.slowness": "harness.clusters.real.faults.slowness",
    "harness.clusters.real.watcher": "harness.clusters.real.host.watcher",
    "harness.clusters.real_nemesis": "harness.clusters.real",
    "harness.clusters.scratch": "harness.clusters.real.host.scratch",
    "harness.clusters.shims": "harness.clusters.real.faults.shims",
    "harness.clusters.sim_nemesis": "harness.clusters.sim.base",
    "harness.clusters.ssh_pool": "harness.clusters.ssh.connections",
    "harness.clusters.ssh_shell": "harness.clusters.ssh.shell",
    "harness.clusters.ssh_site": "harness.clusters.ssh.site",
    "harness.clusters.suitable": "harness.clusters.real.preflight",
    "harness.clusters.whole": "harness.clusters.sim.whole",
    "harness.command_line": "harness.config.flags",
    "harness.commands.durations": "harness.config.durations",
    "harness.components": "harness.plan.components",
    "harness.console": "harness.commands.console",
    "harness.credentials": "harness.config.credentials",
    "harness.effect": "harness.verdict.effect",
    "harness.execute": "harness.run.execute",
    "harness.injector": "harness.run.injector",
    "harness.interrupts": "harness.process.interrupts",
    "harness.judge": "harness.verdict.judge",
    "harness.live": "harness.run.generated_load",
    "harness.liveness": "harness.plan.liveness",
    "harness.machine": "harness.clusters.machine",
    "harness.measure": "harness.commands.measure",
    "harness.module_files": "checkers.plugins.own_code",
    "harness.nightly.corpus": "harness.reproduce.corpus",
    "harness.nightly.evidence": "harness.reproduce.evidence",
    "harness.nightly.replay": "harness.reproduce.replay",
    "harness.nightly.trials": "harness.reproduce.trials",
    "harness.out_of_memory": "harness.process.out_of_memory",
    "harness.own_code": "harness.config.own_code",
    "harness.own_model": "harness.config.own_code",
    "harness.page": "harness.report.page",
    "harness.page.imported": "harness.report.page.history_source",
    "harness.page.judged": "harness.report.page.history_digest",
    "harness.page.words": "harness.report.page.evidence",
    "harness.paths": "harness.config.paths",
    "harness.plan.performed": "harness.record.performed",
    "harness.planned": "harness.plan.operations",
    "harness.platforms": "harness.process.platforms",
    "harness.plot": "harness.report.plot",
    "harness.progress": "harness.run.progress",
    "harness.properties": "harness.sim.properties",
    "harness.record.older": "harness.record.legacy",
    "harness.recorder": "harness.record.recorder",
    "harness.report.page.imported": "harness.report.page.history_source",
    "harness.report.page.judged": "harness.report.page.history_digest",
    "harness.report.page.words": "harness.report.page.evidence",
    "harness.requirements": "harness.config.requirements",
    "harness.run.by_generator": "harness.run.generated_load",
    "harness.run.by_test": "harness.run.conducted_load",
    "harness.run.trace": "harness.report.trace",
    "harness.runner": "harness.run.runner",
    "harness.scenario.clues": "harness.report.timeline.clues",
    "harness.scenario.failure": "harness.subjects.scenario_failure",
    "harness.scenario.shrinking": "harness.shrink.scenario",
    "harness.scenario.timeline": "harness.report.timeline.scenario",
    "harness.seeds": "harness.config.seeds",
    "harness.shrink.ddmin": "harness.verdict.ddmin",
    "harness.sim.clock": "harness.sim.kernel.clock",
    "harness.sim.disk": "harness.sim.messages.disk",
    "harness.sim.files": "harness.sim.fs.disk",
    "harness.sim.host": "harness.sim.messages.host",
    "harness.sim.loop": "harness.sim.kernel.loop",
    "harness.sim.network": "harness.sim.kernel.network",
    "harness.sim.scenario": "harness.scenario",
    "harness.sim.streams": "harness.sim.net.transports",
    "harness.sim.trouble": "harness.sim.kernel.failures",
    "harness.sim.world_host": "harness.sim.world.host",
    "harness.sim.world_loop": "harness.sim.world.loop",
    "harness.store": "harness.record.store",
    "harness.strategies": "harness.testing.strategies",
    "harness.sweep": "harness.campaign",
    "harness.sweep.swarm": "harness.plan.swarm",
    "harness.systems.raft_contracts": "harness.systems.raft.contracts",
    "harness.systems.raft_coordination": "harness.systems.raft.coordination",
    "harness.systems.raft_service": "harness.systems.raft.service",
    "harness.systems.raft_session": "harness.systems.raft.session",
    "harness.systems.raft_sim": "harness.systems.raft.simulated",
    "harness.systems.raft_watch": "harness.systems.raft.watch",
    "harness.systems.raft_whole": "harness.systems.raft.whole",
    "harness.terminal": "harness.commands.terminal",
    "harness.timeline": "harness.report.timeline",
    "harness.timeline.events": "harness.record.events",
    "harness.timeline.faults": "harness.record.fault_events",
    "harness.toml_files": "harness.config.toml_files",
    "harness.transport": "harness.systems.transport",
    "harness.verdict.invariants": "harness.systems.invariants",
    "harness.verdict.plot": "harness.report.plot",
    "harness.verdict.results": "harness.record.results",
    "harness.verdict.run_checks": "harness.verdict.completion",
    "harness.verdict.violations": "harness.verdict.failures",
    "harness.verify": "harness.commands.adapter_checks",
    "nemesis.aspects": "nemesis.live.aspects",
    "nemesis.backend": "nemesis.linux.backend",
    "nemesis.clock": "nemesis.linux.clock",
    "nemesis.composition": "nemesis.plan.composition",
    "nemesis.damage": "nemesis.linux.damage",
    "nemesis.disk": "nemesis.linux.disk",
    "nemesis.door": "nemesis.linux.netns_sockets",
    "nemesis.effects": "nemesis.plan.impacts",
    "nemesis.fault_base": "nemesis.plan.fault_base",
    "nemesis.faults": "nemesis.plan.faults",
    "nemesis.grudges": "nemesis.plan.grudges",
    "nemesis.kinds": "nemesis.plan.kinds",
    "nemesis.membership": "nemesis.live.membership",
    "nemesis.nemesis": "nemesis.live.nemesis",
    "nemesis.netns": "nemesis.linux.netns",
    "nemesis.network": "nemesis.linux.network",
    "nemesis.nfnetlink": "nemesis.linux.nfnetlink",
    "nemesis.nfqueue": "nemesis.linux.nfqueue",
    "nemesis.packet": "nemesis.linux.packet",
    "nemesis.power": "nemesis.linux.power",
    "nemesis.prober": "nemesis.linux.prober",
    "nemesis.proof": "nemesis.live.proof",
    "nemesis.reactive": "nemesis.live.reactive",
    "nemesis.rules": "nemesis.plan.rules",
    "nemesis.schedule": "nemesis.plan.schedule",
    "nemesis.shim": "nemesis.linux.shim",
    "nemesis.tc": "nemesis.linux.tc",
    "nemesis.trigger": "nemesis.plan.trigger",
    "nemesis.variants": "nemesis.plan.variants",
}


class OldNames:
    """The import finder and loader for old names."""

    def __init__(self) -> None:
        self._warned = False
        self._is_delegating = False  # True while we ask all finders, including this one, what else they find

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Return the spec for an old name, or None if the name is not ours."""
        package, _, rest = name.partition(".")
        if self._is_delegating:
            return None
        if package == "splitbrain":
            return None if new_name(name) == name else self._spec(name)
        if rest:  # a submodule is ours if its package is
            return self._spec(name) if _leads_to_ours(sys.modules.get(package)) else None
        other = self._spec_of_others(name, path, target)
        if other is None or _is_checkout(name, other):
            return self._spec(name)
        if other.loader is not None or _has_modules(other.submodule_search_locations or ()):
            return None  # another package of that name
        other.loader = _DataFolderLoader(name, other.submodule_search_locations)
        return other

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return the module of the new name."""
        module = self.load(spec.name)
        spec.loader_state = module.__spec__  # saved for `exec_module`
        return module

    def load(self, name: str) -> ModuleType:
        """Import the module that an old name leads to."""
        module = importlib.import_module(new_name(name))
        if not self._warned:
            self._warned = True
            message = f"{name} is now {module.__name__}; the old name keeps working"
            warnings.warn(message, DeprecationWarning, stacklevel=3)
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's own spec, which the import system has just replaced. The module has already run."""
        spec = module.__spec__
        assert spec is not None, "the import system has set it"
        module.__spec__ = spec.loader_state
        # Move our finder to the front. One that was installed ahead of it, such as pytest's, would load the module's
        # submodules a second time.
        sys.meta_path[:] = sorted(sys.meta_path, key=lambda finder: not hasattr(finder, "finds_old_names"))
        # A package may export a function under the name of a submodule. Importing that submodule by its old name
        # would overwrite the function, unless Python finds it loaded already.
        for name, value in list(vars(module).items()):
            submodule = sys.modules.get(f"{module.__name__}.{name}")
            if submodule is not None and submodule is not value:
                sys.modules[f"{spec.name}.{name}"] = submodule

    def _spec(self, name: str) -> ModuleSpec | None:
        try:
            spec = util.find_spec(new_name(name))
        except ModuleNotFoundError:  # of its parent, which is a folder of data
            return None
        if spec is None or name.endswith(".__main__"):  # `python -m` runs the file itself
            return spec and util.spec_from_file_location(name, spec.origin)
        return util.spec_from_loader(name, self, is_package=spec.submodule_search_locations is not None)  # type: ignore[arg-type]

    def _spec_of_others(self, name: str, path: Any, target: Any) -> ModuleSpec | None:
        """Return what Python would find without us."""
        self._is_delegating = True
        try:
            finders = (finder for finder in sys.meta_path if hasattr(finder, "find_spec"))
            return next(filter(None, (finder.find_spec(name, path, target) for finder in finders)), None)
        finally:
            self._is_delegating = False


def new_name(name: str) -> str:
    """Return the name of the module that an old name leads to.

    >>> new_name("checkers.history"), new_name("raft")
    ('splitbrain.checkers.history', 'splitbrain.raft')
    """
    moved_prefix = name = name.removeprefix("splitbrain.")
    while moved_prefix not in MOVED and "." in moved_prefix:
        moved_prefix = moved_prefix.rpartition(".")[0]
    return f"splitbrain.{MOVED.get(moved_prefix, moved_prefix)}{name[len(moved_prefix) :]}"


def _leads_to_ours(package: ModuleType | None) -> bool:
    return package is not None and (
        getattr(package, "__name__", "").startswith("splitbrain.")
        or isinstance(getattr(package, "__loader__", None), _DataFolderLoader)
    )


def _is_checkout(name: str, spec: ModuleSpec) -> bool:
    """Whether it is our own package, found at the top of a checkout."""
    ours = util.find_spec(f"splitbrain.{name}")
    assert ours is not None, "a package of this project"
    return spec.origin is not None and os.path.realpath(spec.origin) == os.path.realpath(str(ours.origin))


def _has_modules(folders: Iterable[str]) -> bool:
    """Whether a namespace package may have a module at any depth; an entry that is no folder, as in a zip, may."""
    pending, suffixes = list(folders), tuple(machinery.all_suffixes())
    for _ in range(FOLDERS_MAX):
        if not pending:
            return False
        try:
            with os.scandir(pending.pop()) as entries:
                for entry in entries:
                    if entry.name.endswith(suffixes):
                        return True
                    if entry.name.isidentifier() and entry.is_dir():
                        pending.append(entry.path)
        except PermissionError:
            continue  # Python cannot import from it either
        except OSError:
            return True
    return True


class _DataFolderLoader(machinery.NamespaceLoader):
    """Loads a folder without modules as a namespace package that falls back on ours."""

    def __init__(self, name: str, path: Any) -> None:
        self.name, self._path = name, path

    def exec_module(self, module: ModuleType) -> None:
        """Set what Python sets for a namespace package, and the fallback."""
        vars(module).update(__file__=None, __getattr__=functools.partial(_attribute_of_ours, self.name))


def _attribute_of_ours(package: str, name: str) -> Any:
    if name.startswith("__") and name != "__all__":
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return getattr(FINDER.load(package), name)


FINDER = OldNames()
