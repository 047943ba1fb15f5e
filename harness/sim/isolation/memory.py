"""Give each simulated process its own copy of the global state of installed packages.

Theory of operation
    Installed packages are loaded once, so all processes share their classes, and `isinstance`, `except` and `pickle`
    work as usual. Their mutable state (`global_state`) is swapped when another process runs.

    Swapping everything would be slow, and nearly all of it never changes. A location is swapped only after a process
    has been seen to change it. The run in which that is first seen proves nothing, and is repeated:

        attempt 1   n1 appends to `pool.connections`, and n2 sees n1's connection.
                    The comparison with the snapshot finds the change, and sets `needs_rerun`.
        attempt 2   The list is saved when n1 stops running, and n2 gets its own. Nothing else has changed, so this
                    run counts. Later seeds swap the list from the start.

    So a seed gives the result that it would give with every location swapped, whichever seeds ran before it. The
    comparison is made when the run ends, and at growing intervals during it, to catch changes that are undone.

    Only packages that the scenario uses are searched (`usage`). One that is first used in the middle of a run is still
    unchanged, so it is added on the spot.

Rules of this module
    1. A process starts with the state that the test had when the first host started. The run's changes are undone.
    2. Changes that a package makes while it is imported are shared, because it is imported once.
    3. Objects that the program's modules registered with packages are left out of a new process, which imports these
       modules again and registers its own.
    4. Names bound by an import, and immutable results of a cache, are not state. A result of None is: it marks a setup
       step that each process must run.
    5. The removal of dead weak references from a container is not a change by any process.
"""

from __future__ import annotations

import sys
import types
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from splitbrain.harness.sim.isolation import swap
from splitbrain.harness.sim.isolation.global_state import (
    CODE,
    Change,
    Counts,
    GlobalState,
    Snapshot,
    is_shareable,
)
from splitbrain.harness.sim.isolation.modules import Bookmark, Switch, is_installed_file
from splitbrain.harness.sim.isolation.stdlib_state import LOGGER, SETTINGS, VARIABLES
from splitbrain.harness.sim.isolation.swap import ContainerEntry, SwapEntry
from splitbrain.harness.sim.isolation.usage import Loaded, Tripwire, packages_behind
from splitbrain.harness.sim.kernel import cpython

ENTRIES_MAX = 10_000  # remembered for later scenarios
FIRST_CHECK = 2  # the process switch at which changes are first searched for
CHECK_FACTOR, FIRST_FACTOR = 8, 4  # the growth of that interval; in a scenario's first run
_REPLACED = (*CODE, types.MethodType)  # as `random.choice` is
_IGNORED_NAMES = frozenset((  # attributes that Python sets by itself
    "__annotations__", "__annotations_cache__", "__annotate__", "__annotate_func__", "__doc__", "__abstractmethods__",
    "__warningregistry__", "__signature__", "__parameters__", "__module__", "__qualname__", "__slotnames__",
))  # fmt: skip


class _Cache:
    """The results that all runs of this interpreter share."""

    state = GlobalState()
    entries: dict[Any, SwapEntry] = {}  # noqa: RUF012 - there is one of it
    before: Snapshot | None = None  # the state before the last run, and after it
    unloaded: dict[SwapEntry, Any] = {}  # noqa: RUF012 - containers without the program's objects, by rule 3
    last_announced: Any = None  # the scenario of the current or last run, if it was announced
    announced: Any = None  # the scenario of the next run
    is_repeated = False  # the next run repeats the last
    scenario: Any = None  # the scenario that `state` is for
    used: set[str] = set()  # noqa: RUF012 - the packages that it has used
    visited: dict[int, Any] = {}  # noqa: RUF012 - the objects that were searched for them
    tripwire: Tripwire | None = None  # on the other packages
    unchanged: Bookmark | None = None  # only simulated code has run since the modules before it were searched


def _use(loaded: Loaded, packages: Iterable[str]) -> set[str]:
    """Add these packages and all that they refer to; return the names of both."""
    state, added = _Cache.state, set[str]()
    state.add_stdlib()
    pending = set(packages)
    while pending or state.external_refs:
        for package in sorted(pending):
            modules = loaded.modules.get(package, {})
            if package in loaded.installed:
                loaded.complete(package)
                state.add(package, modules)
            else:  # such as `__main__`: all processes share its variables
                state.external_refs |= {id(module): module for module in modules.values()}
        added |= pending
        external_refs, state.external_refs = state.external_refs, {}
        pending = packages_behind(external_refs.values(), loaded, _Cache.visited) - added - _Cache.used
    _Cache.used |= added
    return added


def _prepare(scenario: Any, *, is_known: bool) -> tuple[Snapshot, Tripwire]:
    """Bring the known locations up to date; return their snapshot, and a tripwire for the unused packages."""
    before, tripwire = _Cache.before, _Cache.tripwire
    is_unchanged = is_known and tripwire is not None and tripwire.loaded.end.after() == []
    loaded = tripwire.loaded if tripwire is not None and is_unchanged else Loaded.now()
    is_same = scenario is _Cache.scenario
    if before is None or not (is_known or ((is_same or not _Cache.used) and _Cache.state.matches(before))):
        _Cache.state = GlobalState()  # nothing that was there before is kept alive
        _Cache.used = _Cache.used if is_same else set()
        before = Snapshot(_Cache.state)
    if not is_unchanged:
        _Cache.unchanged = Bookmark()
        since = _Cache.state.count()
        _Cache.scenario, _Cache.visited = scenario, {}
        _use(loaded, _Cache.used | loaded.unguarded | packages_behind([scenario], loaded, _Cache.visited))
        if since != _Cache.state.count():
            before.add(Snapshot(_Cache.state, since))
    if before is not _Cache.before:
        _forget_entries()
    if tripwire is None or not tripwire.is_current(loaded, _Cache.used, is_known=is_unchanged):
        tripwire = Tripwire(loaded, _Cache.used)
    _Cache.before, _Cache.tripwire = before, tripwire
    return before, tripwire


def _forget_entries() -> None:
    """Drop the entries of settings that were created again, and the oldest of those that are unused."""
    locations = _Cache.state.location_ids()
    unused = [key for key in _Cache.entries if key[0] not in locations]
    for age, key in enumerate(reversed(unused)):
        if age >= ENTRIES_MAX or _Cache.entries[key].is_transient:
            del _Cache.entries[key]


def expect_scenario(scenario: Any) -> None:
    """Announce the scenario that runs next. If it also ran last, packages are assumed to be unchanged since."""
    _Cache.announced = scenario


def expect_rerun() -> None:
    """Announce that the last run is repeated, and that nothing else has run since."""
    _Cache.is_repeated = True


class Memory:
    """The state of installed packages for all processes of one run.

    Args:
        switch: swaps the program's modules; it holds the test's copies of them.
        scenario: the function that the run starts from.
        is_simulated: returns whether the caller is simulated code.
        patched: returns the simulator's current patches, each as (owner, name, original).

    Attributes:
        needs_rerun: a process has changed state that was not swapped, so the run must be repeated.
        unchanged: the same object for all runs between which nothing else has run and nothing was imported.
        shared: a message for each changed object that cannot be swapped.
        mixed: like `shared`, where a process has certainly seen the changes of another.
    """

    def __init__(
        self,
        switch: Switch,
        scenario: Any,
        is_simulated: Callable[[], bool],
        patched: Callable[[], Iterable[tuple[Any, str, Any]]],
    ) -> None:
        self.needs_rerun = False
        self.shared: dict[str, None] = {}
        self.mixed: dict[str, None] = {}
        self._without, self._outside, self._program = switch.isolated, switch.outside, switch.holds
        self._is_simulated, self._patched = is_simulated, patched
        is_same_scenario = _Cache.announced is not None and _Cache.announced is _Cache.last_announced
        is_known = _Cache.is_repeated or is_same_scenario
        if not _Cache.is_repeated:
            _Cache.last_announced, _Cache.announced = _Cache.announced, None
        _Cache.is_repeated = False
        self._before, self._tripwire = _prepare(scenario, is_known=is_known)
        self._state, self.unchanged = _Cache.state, _Cache.unchanged
        if not is_known:
            _Cache.unloaded = self._unloaded(self._outside, self._state.containers)
        self._entries: list[SwapEntry] = []
        self._new_keys: set[Any] = set()  # the entries that this run has found, for the next one
        self._original: list[Any] = []  # before the run
        self._start: list[Any] | None = None  # when the first host started
        self._process_states: list[list[Any]] = [self._original]
        self._switches, self._check_at = 0, FIRST_CHECK
        self._factor = CHECK_FACTOR if is_known else FIRST_FACTOR
        self._at_import: Snapshot | None = None  # while a package is being loaded
        self._is_busy = False  # comparing objects runs their code, which is no use of a package
        self._add_entries(_Cache.unloaded)
        self._tripwire.arm(self._on_access)
        sys.meta_path.insert(0, self)

    def _unloaded(self, program: Mapping[str, Any], containers: Iterable[Any]) -> dict[SwapEntry, Any]:
        """Return the contents of containers without the objects that these modules of a program have put there."""
        modules = [module for name, module in program.items() if not name.endswith("conftest")]
        without = self._state.without(modules, containers)
        return {ContainerEntry(container): contents for container, contents in without}

    def _save(self) -> list[Any]:
        return [entry.save() for entry in self._entries]

    def _restore(self, saved: list[Any]) -> None:
        for entry, value in zip(self._entries, saved, strict=True):
            entry.restore(value)

    # -- process switches -------------------------------------------------------------------------------------

    def leave(self, saved: list[Any]) -> None:
        """Save the state of the process that stops running."""
        if self._entries:
            saved[:] = self._save()

    def enter(self, saved: list[Any] | None) -> list[Any]:
        """Restore the saved state of a process, or with None that of a new one; return it."""
        if self._start is None:  # until now only the test ran
            containers = [entry.location for entry in _Cache.unloaded if isinstance(entry, ContainerEntry)]
            self._start = _replaced(self._entries, self._save(), self._unloaded(self._program, containers))
            self._process_states.append(self._start)
        self._switches += 1
        if self._switches == self._check_at:
            self._check_at *= self._factor
            self._is_busy = True
            try:
                self._find_changes()
            finally:
                self._is_busy = False
        if saved is None:
            saved = _initial(self._entries, self._start)
            self._process_states.append(saved)
        self._restore(saved)
        return saved

    def test_state(self) -> list[Any]:
        """Return the state of the test's process, which runs first."""
        self._process_states.append(self._save())
        return self._process_states[-1]

    # -- packages that are first used in the middle of a run --------------------------------------------------

    def _on_access(self, package: str) -> None:
        if not self._is_busy and self._is_simulated():
            self._tripwire.release(package)
            self._tripwire.loaded.complete(package)  # here, what it imports is still noticed
            self._extend(self._tripwire.loaded, {package})

    def _extend(self, loaded: Loaded, packages: set[str], objects: Iterable[Any] = ()) -> None:
        """Start to track these packages and objects, which no process has changed yet."""
        state, was_busy, self._is_busy = self._state, self._is_busy, True
        since, containers = state.count(), len(state.containers)
        try:
            state.walk(objects)
            for package in _use(loaded, packages):
                self._tripwire.release(package)
            self._before.add(self._unpatched(since))
            unloaded = self._unloaded(self._outside, state.containers[containers:])
            _Cache.unloaded |= unloaded
            self._add_entries(unloaded)
            if self._at_import is not None:
                self._at_import.add(Snapshot(state, since))
        finally:
            self._is_busy = was_busy

    def _unpatched(self, since: Counts) -> Snapshot:
        """Take a snapshot of the new locations as they will be after the run, without the simulator's patches."""
        snapshot = Snapshot(self._state, since)
        copies = dict(zip(map(id, self._state.owners[since.dicts :]), snapshot.dicts, strict=True))
        for owner, name, original in self._patched():
            if id(owner) in copies:
                copies[id(owner)][name] = original
        return snapshot

    def _add_entries(self, unloaded: Mapping[SwapEntry, Any]) -> None:
        """Start to swap the known entries of locations that have been added."""
        _Cache.entries |= {entry.key: entry for entry in unloaded if entry.key not in _Cache.entries}
        if not _Cache.entries:
            return
        skipped = self._new_keys.union(entry.key for entry in self._entries)
        locations = self._state.location_ids()
        new = [entry for key, entry in _Cache.entries.items() if key[0] in locations and key not in skipped]
        new.sort(key=lambda entry: entry.rank)
        saved = [entry.save() for entry in new]
        self._entries += new
        for state in self._process_states:
            state.extend(saved if state is self._original else _replaced(new, _initial(new, saved), unloaded))
        for entry, value in zip(new, _replaced(new, _initial(new, saved), unloaded), strict=True):
            entry.restore(value)

    # -- changes ----------------------------------------------------------------------------------------------

    def _find_changes(self) -> None:
        """Find changes outside the swapped entries. The caller must restore a process's state afterwards."""
        before, state = self._before, self._state
        self._restore(self._original)
        self._add_loggers()
        if state.matches(before, is_quick=True):
            return
        for change in before.without_garbage(state.changes(before)):
            if change.kind != "dicts" or change.owner is None:
                self._start_swapping(change, self._entries_for(change))
            else:  # functions are patched during the run
                entries = (
                    entry
                    for entry in self._entries_for(change)
                    if not isinstance(change.before.get(entry.key[1]), _REPLACED)
                )
                self._start_swapping(change, entries)
                before.dicts[change.position].update(self._ignorable(change))
        before.reorder(state)

    def _add_loggers(self) -> None:
        """Track the loggers that the run has created, as if they had existed unconfigured before it."""
        state = self._state
        since = state.count()
        state.add_loggers()
        if since != state.count():
            snapshot = Snapshot(state, since)
            snapshot.sequences = [[] for _ in snapshot.sequences]
            snapshot.slots = [
                after if (fresh := LOGGER[attribute.name]) is None else fresh
                for (_, attribute), after in zip(state.slots[since.slots :], snapshot.slots, strict=True)
            ]
            snapshot.changed()
            self._before.add(snapshot)

    def _start_swapping(self, change: Change, entries: Iterable[SwapEntry]) -> None:
        """Swap these entries from the next run on, and demand a rerun if any of them is new."""
        in_use = {entry.key for entry in self._entries}
        new = {entry.key: entry for entry in entries if entry.key not in in_use}
        _Cache.entries |= {key: entry for key, entry in new.items() if key not in _Cache.entries}
        self._new_keys.update(new)
        if self._start is not None:
            self.needs_rerun = self.needs_rerun or bool(new)
            if new or change.kind != "opaque":
                return
            if isinstance(change.location, types.GeneratorType):
                self.mixed[f"hosts share {_describe_generator(change.location)}"] = None
            else:  # it is held out of reach, as by a compiled module
                name = _describe(change.location)
                self.shared[f"hosts share global state of {name} that cannot be isolated"] = None

    def _ignorable(self, change: Change) -> Iterator[tuple[Any, Any]]:
        """Yield the changed items of a dictionary that are not state, by rule 4."""
        is_cache = id(change.location) in self._state.caches
        for name, value in change.assigned().items():
            is_import = name not in change.before and self._is_import(change, value)
            is_automatic = change.owner is not None and (is_import or name in _IGNORED_NAMES)
            if is_shareable(value) if is_cache else is_automatic:
                yield name, value

    def _is_import(self, change: Change, value: Any) -> bool:
        """Whether an import has bound this value in a module."""
        return isinstance(change.owner, types.ModuleType) and (
            isinstance(value, types.ModuleType)
            or (isinstance(value, (type, types.FunctionType)) and self._state.owns(value))
        )

    def _entries_for(self, change: Change) -> Iterator[SwapEntry]:
        """Yield the entries that must be swapped to hide the change from other processes."""
        if change.kind == "slots":
            yield swap.SlotEntry(*change.location)
        elif change.kind == "sequences":
            yield ContainerEntry(change.location)
        elif change.kind == "opaque":
            if hasattr(change.location, "getstate"):
                yield swap.SettingEntry(change.location)
            else:
                yield from swap.entries_holding(
                    self._state, change.location, self._before.opaque[change.position]
                )
        else:
            ignorable, assigned = dict(self._ignorable(change)), change.assigned()
            names = [name for name in change.before if name in assigned or name not in change.after]
            names = [name for name in dict.fromkeys((*names, *assigned)) if name not in ignorable]
            is_cache = id(change.location) in self._state.caches
            if change.owner is not None:
                yield from (swap.VariableEntry(change.location, change.owner, name) for name in names)
            elif names or (not is_cache and [*change.before] != [*change.after]):
                yield ContainerEntry(change.location)

    def close(self) -> None:
        """Restore the state from before the run, and record the changes that were not swapped."""
        self._tripwire.close()
        sys.meta_path[:] = [finder for finder in sys.meta_path if finder is not self]
        before, state = self._before, self._state
        self._restore(self._original)
        self._add_loggers()
        if state.matches(before):
            return
        for change in before.without_garbage(state.changes(before)):
            entries = list(self._entries_for(change))
            self._start_swapping(change, entries)
            if change.kind == "dicts":
                before.dicts[change.position].update(self._ignorable(change))
            if change.kind != "opaque" or hasattr(change.location, "getstate"):
                for entry in entries:
                    entry.restore(entry.part(change.before))
            elif isinstance(change.location, cpython.LruCache) and not change.before:
                change.location.cache_clear()
            else:  # it cannot be restored, so this is the new baseline
                before.opaque[change.position] = change.after
        before.reorder(state)

    # -- packages that are loaded in the middle of a run ------------------------------------------------------

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Hook into the import of a package during the run, to learn what the import changes."""
        is_standard = name.partition(".")[0] in sys.stdlib_module_names
        if (
            self._is_busy
            or self._at_import is not None
            or (is_standard and name not in VARIABLES and name not in SETTINGS)
        ):
            return None
        others = (finder for finder in sys.meta_path if finder is not self and hasattr(finder, "find_spec"))
        spec = next((found for finder in others if (found := finder.find_spec(name, path, target))), None)
        loader: Any = spec.loader if spec is not None else None
        if (
            spec is not None
            and (is_standard or is_installed_file(spec.origin))
            and hasattr(loader, "__dict__")
        ):
            run = loader.exec_module

            def execute(module: Any) -> None:
                del loader.exec_module
                at_import = self._at_import = Snapshot(self._state)
                before = set(sys.modules)
                try:
                    run(module)
                finally:
                    self._at_import = None
                    self._learn(at_import, {name, *sys.modules.keys() - before})

            loader.exec_module = execute
        return spec

    def _learn(self, at_import: Snapshot, imported: set[str]) -> None:
        """Share the changes of an import with all processes, and track the imported packages."""
        state = self._state
        changes = state.changes(at_import)
        for change in changes:
            saved = getattr(self._before, change.kind)
            if change.kind in ("slots", "opaque"):
                saved[change.position] = change.after
                continue
            saved[change.position] = _added(saved[change.position], change)
            for index, entry in enumerate(self._entries):
                if entry.key[0] == id(change.location):
                    is_whole, value = isinstance(entry, ContainerEntry), entry.part(change.after)
                    for process_state in self._process_states:
                        process_state[index] = _added(process_state[index], change) if is_whole else value
        loaded = Loaded.now()
        packages = {name.partition(".")[0] for name in imported}.difference(self._without) & loaded.installed
        if not self._is_simulated():
            packages &= _Cache.used
        self._extend(loaded, packages, _stored_objects(changes))


def _initial(entries: list[SwapEntry], saved: list[Any]) -> list[Any]:
    """Derive the state of a new process from a saved state."""
    made: dict[int, Any] = {}
    return [entry.initial(value, made) for entry, value in zip(entries, saved, strict=True)]


def _replaced(entries: list[SwapEntry], saved: list[Any], new: Mapping[SwapEntry, Any]) -> list[Any]:
    """Return a saved state with new contents for some entries."""
    by_key = {entry.key: contents for entry, contents in new.items()}
    return [by_key.get(entry.key, value) for entry, value in zip(entries, saved, strict=True)]


def _describe(opaque: Any) -> str:
    return f"{getattr(opaque, '__module__', '')}.{getattr(opaque, '__qualname__', repr(opaque))}".lstrip(".")


def _describe_generator(generator: types.GeneratorType[Any, Any, Any]) -> str:
    module = generator.gi_frame.f_globals.get("__name__", "") if generator.gi_frame is not None else ""
    package_name = module.partition(".")[0]
    name = f"{module}.{generator.__qualname__}".lstrip(".")
    remedy = f'; add sim.isolate("{package_name}")' if package_name else ""
    return f"the generator {name}, and each takes what another would have got{remedy}"


def _added(saved: Any, change: Change) -> Any:
    """Return saved contents plus the items that an import has added."""
    if isinstance(saved, dict):
        return {**saved, **change.assigned()}
    known = set(map(id, change.before))
    return [*saved, *(item for item in change.after if id(item) not in known)]


def _stored_objects(changes: list[Change]) -> Iterator[Any]:
    """Yield the objects that the changes have stored."""
    for change in changes:
        if change.kind == "dicts":
            yield from change.after.keys()
            yield from change.after.values()
        elif change.kind == "sequences":
            yield from change.after
        elif change.kind == "slots":
            yield change.after
