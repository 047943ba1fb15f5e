"""Give each simulated process its own copy of the global state of packages, installed ones and the user's own.

Theory of operation
    All simulated processes, including the test, take turns in one interpreter. Packages are loaded once, so all
    processes share their classes, and `isinstance`, `except` and `pickle` work as usual. Their mutable state is swapped
    when another process runs. The sibling modules provide the parts:

        global_state   finds the locations (dictionaries, lists, slots, objects in C) and takes a `Snapshot` of them
        swap           has the `SwapEntry`, or entry, which saves and restores one location. Its `key` is the pair
                       (`id` of the location, name of the variable within it)
        usage          finds the packages in use; its `Tripwire` reports the first access to any other package. Its
                       `ModuleIndex`, called `loaded` here, lists the loaded packages; `loaded.tracked` are those whose
                       state can be swapped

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
    3. An object that is made during the run, as by a fixture, belongs to no package: processes that reach it share it.
    4. Names bound by an import, and immutable results of a `functools.cache`, are not state. A cached None does count
       as state, because such a function is a run-once setup step that each process must run.
    5. The removal of dead weak references from a container is not a change by any process.
"""

from __future__ import annotations

import contextlib
import logging
import sys
import types
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation import swap
from splitbrain.harness.addons.asyncio.sim.isolation.global_state import (
    CODE_TYPES,
    Change,
    Counts,
    GlobalState,
    Snapshot,
    is_shareable,
)
from splitbrain.harness.addons.asyncio.sim.isolation.modules import (
    Bookmark,
    Switch,
    has_compiled_modules,
    is_installed_file,
    is_user_module,
    spec_from_other_finders,
    tracking_unit_of,
    user_modules,
    wrap_execution,
)
from splitbrain.harness.addons.asyncio.sim.isolation.stdlib_state import (
    LOGGER_ATTRIBUTES,
    SETTINGS,
    VARIABLES,
    attribute,
)
from splitbrain.harness.addons.asyncio.sim.isolation.swap import ContainerEntry, SwapEntry
from splitbrain.harness.addons.asyncio.sim.isolation.usage import (
    ModuleIndex,
    Tripwire,
    packages_reachable_from,
)
from splitbrain.harness.sim.kernel import cpython

ENTRIES_MAX = 10_000  # unused swap entries that are remembered for later scenarios
FIRST_CHECK = 2  # changes are first searched for at this switch between processes
# After each search, the number of the switch for the next search is multiplied by one of these.
CHECK_FACTOR = 8
FIRST_RUN_CHECK_FACTOR = 4  # in a scenario's first run, where changes are more likely
_PATCHABLE = (*CODE_TYPES, types.MethodType)  # what patches may replace; `random.choice` is a method
_ROOT_LEVEL = swap.SlotEntry(logging.root, attribute("level"))  # swapped from the start: most programs set it
_IGNORED_NAMES = frozenset((  # attributes that Python sets by itself
    "__annotations__", "__annotations_cache__", "__annotate__", "__annotate_func__", "__doc__", "__abstractmethods__",
    "__warningregistry__", "__signature__", "__parameters__", "__module__", "__qualname__", "__slotnames__",
))  # fmt: skip


class _Cache:
    """The results that all runs of this interpreter share."""

    state = GlobalState()
    entries: dict[Any, SwapEntry] = {_ROOT_LEVEL.key: _ROOT_LEVEL}  # noqa: RUF012 - every location to swap
    before: Snapshot | None = None  # taken before the last run; still valid, since a run's changes are undone
    last_announced: Any = None  # what `expect_scenario` named for the current or last run
    announced: Any = None  # what it has named for the next run
    is_repeated = False  # the next run repeats the last
    scenario: Any = None  # the scenario that `state` is for
    used: set[str] = set()  # noqa: RUF012 - the packages that this scenario has used
    visited: dict[int, Any] = {}  # noqa: RUF012 - by `id`: the objects already searched for references to packages
    tripwire: Tripwire | None = None  # watches the packages that are not in `used`
    unchanged: Bookmark | None = None  # see `Memory.unchanged`


def _track_packages(loaded: ModuleIndex, packages: Iterable[str]) -> set[str]:
    """Add these packages and all that they refer to; return the names of both."""
    state, added = _Cache.state, set[str]()
    state.add_stdlib()
    pending = set(packages)
    while pending or state.external_refs:
        for package in sorted(pending):
            modules = loaded.modules.get(package, {})
            if package in loaded.tracked:
                loaded.load_lazy_modules(package)
                state.add(package, modules)
            else:  # such as `__main__`: all processes share its variables
                state.external_refs |= {id(module): module for module in modules.values()}
        added |= pending
        external_refs, state.external_refs = state.external_refs, {}
        # The next round adds the packages that these import or refer to.
        imported = {name for package in pending & user_modules for name in loaded.imported_by(package)}
        pending = (
            (imported | packages_reachable_from(external_refs.values(), loaded, _Cache.visited))
            - added
            - _Cache.used
        )
    _Cache.used |= added
    return added


def _prepare(scenario: Any, shared: Iterable[Any], *, is_repeat: bool) -> tuple[Snapshot, Tripwire]:
    """Bring the known locations up to date; return their snapshot, and a tripwire for the unused packages.

    `is_repeat` means that only the simulator has run since the last run of this scenario, so its snapshot still holds.
    """
    baseline, tripwire = _Cache.before, _Cache.tripwire
    # Whether, in addition, no module has been imported since: none is after the old end of `sys.modules`.
    is_unchanged = is_repeat and tripwire is not None and tripwire.loaded.end.after() == []
    loaded = tripwire.loaded if tripwire is not None and is_unchanged else ModuleIndex.now()
    is_same_scenario = scenario is _Cache.scenario
    # Search from scratch, unless the old snapshot still holds. In a repeat it does. Otherwise it is compared with the
    # present state, provided that it has no packages of another scenario.
    if baseline is None or not (
        is_repeat or ((is_same_scenario or not _Cache.used) and _Cache.state.matches(baseline))
    ):
        _Cache.state = GlobalState()  # nothing that was there before is kept alive
        _Cache.used = _Cache.used if is_same_scenario else set()
        baseline = Snapshot(_Cache.state)
    if not is_unchanged:
        _Cache.unchanged = Bookmark()
        old_counts = _Cache.state.count()
        _Cache.state.exclude(shared)
        _Cache.scenario, _Cache.visited = scenario, {}
        # No tripwire can watch the `unguarded` packages, so they always count as used.
        _track_packages(
            loaded,
            _Cache.used | loaded.unguarded | packages_reachable_from([scenario], loaded, _Cache.visited),
        )
        if old_counts != _Cache.state.count():
            baseline.add(Snapshot(_Cache.state, old_counts))
    if baseline is not _Cache.before:
        _forget_entries()
    if tripwire is None or not tripwire.is_current(loaded, _Cache.used, is_repeat=is_unchanged):
        tripwire = Tripwire(loaded, _Cache.used)
    _Cache.before, _Cache.tripwire = baseline, tripwire
    return baseline, tripwire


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
    """The global state of packages for all processes of one run.

    The state of one process is a list with one saved value for each swapped location (`SwapEntry`). The object is also
    an import hook, so that it notices packages that are loaded during the run.

    Args:
        switch: swaps, in `sys.modules`, the modules of which each process loads its own copy.
        scenario: the function that the run starts from.
        is_simulated: returns whether the caller is simulated code.
        patched: returns the simulator's current patches, each as (owner, name, original).
        shared: objects of the test that stay shared even if a package refers to them.

    Attributes:
        needs_rerun: a process has changed state that was not swapped, so the run must be repeated.
        names_set_by_test: attributes and keys whose assignment by the test reaches all processes.
        unchanged: a position in `sys.modules`. Runs get the same object as long as no other code runs and nothing is
            imported between them, so a caller can reuse what it knows about the modules before that position.
        sharing_notes: an ordered set of messages, one for each changed object that cannot be swapped.
        interference: the same for generators, where one process has certainly seen the changes of another.
    """

    def __init__(
        self,
        switch: Switch,
        scenario: Any,
        is_simulated: Callable[[], bool],
        patched: Callable[[], Iterable[tuple[Any, str, Any]]],
        shared: Iterable[Any] = (),
    ) -> None:
        self.needs_rerun = False
        self.sharing_notes: dict[str, None] = {}
        self.interference: dict[str, None] = {}
        self.names_set_by_test: frozenset[Any] = frozenset()
        self._switch = switch
        self._is_simulated, self._patched = is_simulated, patched
        is_same_scenario = _Cache.announced is not None and _Cache.announced is _Cache.last_announced
        is_repeat = _Cache.is_repeated or is_same_scenario
        if not _Cache.is_repeated:
            _Cache.last_announced, _Cache.announced = _Cache.announced, None
        _Cache.is_repeated = False
        self._baseline, self._tripwire = _prepare(scenario, shared, is_repeat=is_repeat)
        self._state, self.unchanged = _Cache.state, _Cache.unchanged
        self._entries: list[SwapEntry] = []
        # The keys of entries found in this run, which are swapped from the next on.
        self._new_keys: set[Any] = set()
        self._original_state: list[Any] = []  # the values of the entries before the run
        # Their values when the first host started, which new processes copy; None until then.
        self._start_state: list[Any] | None = None
        # Every list of saved values: the two above and each process's. They all grow when `_entries` does.
        self._process_states: list[list[Any]] = [self._original_state]
        self._switch_count, self._next_check_switch = 0, FIRST_CHECK
        self._check_factor = CHECK_FACTOR if is_repeat else FIRST_RUN_CHECK_FACTOR
        # While a package is being loaded: the state before its import.
        self._at_import: Snapshot | None = None
        # True while we walk or compare objects. That can run their code, which must not count as a use of a package.
        self._is_inspecting = False
        self._add_entries()
        self._test_state = self._save()
        self._process_states.append(self._test_state)
        self._tripwire.arm(self._on_access)
        sys.meta_path.insert(0, self)

    def _save(self) -> list[Any]:
        return [entry.save() for entry in self._entries]

    def _restore(self, saved: list[Any]) -> None:
        for entry, value in zip(self._entries, saved, strict=True):
            entry.restore(value)

    # -- process switches -------------------------------------------------------------------------------------

    def leave(self, saved: list[Any]) -> None:
        """Save the state of the process that stops running."""
        if self._entries:
            current = self._save()
            if self.names_set_by_test and self._start_state is not None and saved is self._test_state:
                self._share(saved, current, self.names_set_by_test)
            saved[:] = current

    @contextlib.contextmanager
    def in_all_processes(self) -> Iterator[None]:
        """Make the changes of the block in the other processes too, and in those that start later."""
        before = self._save()
        try:
            yield
        finally:
            self._share(before, self._save(), None)

    def _share(self, before: list[Any], after: list[Any], names: Container[Any] | None) -> None:
        """Apply the change from `before` to `after` to all process states; with `names`, only for these names."""
        others = [state for state in self._process_states if state is not self._original_state]
        for index, (entry, old, new) in enumerate(zip(self._entries, before, after, strict=False)):
            if old is not new and (apply := entry.difference(old, new, names)) is not None:
                for state in others:
                    state[index] = apply(state[index])

    def enter(self, saved: list[Any] | None) -> list[Any]:
        """Restore the saved state of a process, or with None that of a new one; return it."""
        if self._start_state is None:  # until now only the test ran
            self._start_state = self._save()
            self._process_states.append(self._start_state)
        self._switch_count += 1
        if self._switch_count == self._next_check_switch:
            self._next_check_switch *= self._check_factor
            self._is_inspecting = True
            try:
                self._find_changes()
            finally:
                self._is_inspecting = False
        if saved is None:
            saved = _initial_state(self._entries, self._start_state)
            self._process_states.append(saved)
        self._restore(saved)
        return saved

    def test_state(self) -> list[Any]:
        """Return the state of the test's process, which runs first."""
        return self._test_state

    def changed_by_nodes_only(self) -> set[Any]:
        """Return the keys of the entries that a node has changed, and the test has not; called by the test."""
        if self._start_state is None:
            return set()
        start = self._start_state
        non_node_states = (self._original_state, self._start_state, self._test_state)
        node_states = [
            state for state in self._process_states if all(state is not other for other in non_node_states)
        ]

        def differs(entry: SwapEntry, old: Any, new: Any) -> bool:
            return old is not new and entry.difference(old, new, None) is not None

        return {
            entry.key
            for index, entry in enumerate(self._entries)
            if any(differs(entry, start[index], state[index]) for state in node_states)
            and not differs(entry, start[index], entry.save())
        }

    def user_modules(self) -> list[types.ModuleType]:
        """Return the user's modules that the scenario is known to use, in the order in which they were loaded."""
        names = {name for name in _Cache.used & user_modules if not self._switch.is_per_process(name)}
        ordered = filter(names.__contains__, [*sys.modules]) if len(names) > 1 else names & sys.modules.keys()
        return [sys.modules[name] for name in ordered]

    # -- packages that are first used in the middle of a run --------------------------------------------------

    def _on_access(self, package: str) -> None:
        """Start to track a package, because the tripwire reports its first use."""
        if not self._is_inspecting and self._is_simulated():
            self._tripwire.release(package)
            # Load them before `_extend` sets `_is_inspecting`, so that their imports are still noticed.
            self._tripwire.loaded.load_lazy_modules(package)
            self._extend(self._tripwire.loaded, {package})

    def _extend(self, loaded: ModuleIndex, packages: set[str], objects: Iterable[Any] = ()) -> None:
        """Start to track these packages and objects, which no process has changed yet."""
        state, was_inspecting, self._is_inspecting = self._state, self._is_inspecting, True
        since = state.count()
        try:
            state.walk(objects)
            for package in _track_packages(loaded, packages):
                self._tripwire.release(package)
            self._baseline.add(self._unpatched(since))
            self._add_entries()
            if self._at_import is not None:
                self._at_import.add(Snapshot(state, since))
        finally:
            self._is_inspecting = was_inspecting

    def _unpatched(self, since: Counts) -> Snapshot:
        """Take a snapshot of the new locations as they will be after the run, without the simulator's patches."""
        snapshot = Snapshot(self._state, since)
        copies = dict(zip(map(id, self._state.owners[since.dicts :]), snapshot.dicts, strict=True))
        for owner, name, original in self._patched():
            if id(owner) in copies:
                copies[id(owner)][name] = original
        return snapshot

    def _add_entries(self) -> None:
        """Start to swap the known entries of locations that have been added."""
        if not _Cache.entries:
            return
        skipped = self._new_keys.union(entry.key for entry in self._entries)
        locations = self._state.location_ids()
        new = [entry for key, entry in _Cache.entries.items() if key[0] in locations and key not in skipped]
        new.sort(key=lambda entry: entry.rank)
        saved = [entry.save() for entry in new]
        self._entries += new
        for state in self._process_states:
            state.extend(saved if state is self._original_state else _initial_state(new, saved))
        for entry, value in zip(new, _initial_state(new, saved), strict=True):
            entry.restore(value)

    # -- changes ----------------------------------------------------------------------------------------------

    def _find_changes(self) -> None:
        """Find changes outside the swapped entries. The caller must restore a process's state afterwards."""
        baseline, state = self._baseline, self._state
        self._restore(self._original_state)
        self._add_loggers()
        if state.matches(baseline, is_quick=True):
            return
        for change in baseline.without_garbage(state.changes(baseline)):
            if change.kind != "dicts" or change.owner is None:
                self._start_swapping(change, self._entries_for(change))
            else:  # a module or class: skip replaced functions, which may be patches that end with the run
                entries = (
                    entry
                    for entry in self._entries_for(change)
                    if not isinstance(change.before.get(entry.key[1]), _PATCHABLE)
                )
                self._start_swapping(change, entries)
                baseline.dicts[change.position].update(self._ignorable(change))
        baseline.reorder(state)

    def _add_loggers(self) -> None:
        """Track the loggers that the run has created, as if they had existed unconfigured before it."""
        state = self._state
        since = state.count()
        state.add_loggers()
        if since != state.count():
            snapshot = Snapshot(state, since)
            snapshot.sequences = [[] for _ in snapshot.sequences]
            # Give each attribute of a logger its default. Other slots, such as those of filters, keep their value.
            snapshot.slots = [
                after if (fresh := LOGGER_ATTRIBUTES.get(getattr(slot, "name", ""))) is None else fresh
                for (_, slot), after in zip(state.slots[since.slots :], snapshot.slots, strict=True)
            ]
            snapshot.invalidate_caches()
            self._baseline.add(snapshot)

    def _start_swapping(self, change: Change, entries: Iterable[SwapEntry]) -> None:
        """Swap these entries from the next run on, and demand a rerun if any of them is new."""
        in_use = {entry.key for entry in self._entries}
        new = {entry.key: entry for entry in entries if entry.key not in in_use}
        _Cache.entries |= {key: entry for key, entry in new.items() if key not in _Cache.entries}
        self._new_keys.update(new)
        if self._start_state is not None:
            self.needs_rerun = self.needs_rerun or bool(new)
            if new or change.kind != "opaque":
                return
            # An opaque object has changed, and no new entry can hide that from the other processes.
            if isinstance(change.location, types.GeneratorType):
                self.interference[f"hosts share {_describe_generator(change.location)}"] = None
            else:  # the reference to it cannot be replaced, for example because a compiled module holds it
                name = _describe(change.location)
                self.sharing_notes[f"hosts share global state of {name} that cannot be isolated"] = None

    def _ignorable(self, change: Change) -> Iterator[tuple[Any, Any]]:
        """Yield the changed items of a dictionary that are not state, by rule 4."""
        is_cache = id(change.location) in self._state.caches
        for name, value in change.assigned().items():
            is_import = name not in change.before and self._is_import(change, value)
            is_automatic = change.owner is not None and (is_import or name in _IGNORED_NAMES)
            # In a cache, immutable results are ignored; elsewhere, what an import or Python itself has set.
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
                    self._state, change.location, self._baseline.opaque[change.position]
                )
        else:
            ignorable, assigned = dict(self._ignorable(change)), change.assigned()
            old_names = [name for name in change.before if name in assigned or name not in change.after]
            changed_names = [name for name in dict.fromkeys((*old_names, *assigned)) if name not in ignorable]
            is_cache = id(change.location) in self._state.caches
            # A module or class is swapped variable by variable. Any other dictionary is swapped whole, and there a new
            # order of the keys is a change too.
            if change.owner is not None:
                yield from (swap.VariableEntry(change.location, change.owner, name) for name in changed_names)
            elif changed_names or (not is_cache and [*change.before] != [*change.after]):
                yield ContainerEntry(change.location)

    def close(self) -> None:
        """Restore the state from before the run, and record the changes that were not swapped."""
        self._tripwire.close()
        sys.meta_path[:] = [finder for finder in sys.meta_path if finder is not self]
        baseline, state = self._baseline, self._state
        self._restore(self._original_state)
        self._add_loggers()
        if state.matches(baseline):
            return
        for change in baseline.without_garbage(state.changes(baseline)):
            entries = list(self._entries_for(change))
            self._start_swapping(change, entries)
            if change.kind == "dicts":
                baseline.dicts[change.position].update(self._ignorable(change))
            # Undo the change, as far as the kind of location allows.
            if change.kind != "opaque" or hasattr(change.location, "getstate"):
                for entry in entries:
                    entry.restore(entry.part(change.before))
            elif isinstance(change.location, cpython.LruCache) and not change.before:
                change.location.cache_clear()
            else:  # it cannot be restored, so this is the new baseline
                baseline.opaque[change.position] = change.after
        baseline.reorder(state)

    # -- packages that are loaded in the middle of a run ------------------------------------------------------

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Hook into the import of a package during the run, to learn what the import changes."""
        if self._is_inspecting:
            return None
        package = name.partition(".")[0]
        switch = self._switch
        is_standard = package in sys.stdlib_module_names
        if is_standard and name not in VARIABLES and name not in SETTINGS:
            return None  # of the standard library, only the modules in these tables matter
        spec = spec_from_other_finders(self, name, path, target)
        if spec is None:
            return None
        location = spec.origin
        if not location:  # a namespace package has no file, so its first directory stands in
            location = next(iter(spec.submodule_search_locations or ()), None)
        is_user_code = is_user_module(name, location)

        # A user's package is private (each process loads its own copy) as long as only nodes import it. Once the test
        # or a shared package imports it too, it is shared, and a run that has treated it as private is repeated.
        is_within_shared_import = self._at_import is not None
        if is_user_code and name == package and package not in switch.isolated:
            if switch.is_in_test or is_within_shared_import or not self._is_simulated():
                if package in switch.private:
                    self.needs_rerun = True
                    switch.private.remove(package)
            elif not has_compiled_modules(spec):
                switch.private.add(package)

        if switch.is_per_process(name):
            wrap_execution(spec, _import_private_copy)
        elif not is_within_shared_import:
            if is_standard or is_user_code or is_installed_file(spec.origin):
                wrap_execution(spec, self._import)
        return spec

    def _import(self, run: Callable[[Any], None], module: Any) -> None:
        """Execute a module that all processes share, and learn what its import has changed."""
        at_import = self._at_import = Snapshot(self._state)
        name, old_modules = module.__name__, set(sys.modules)
        try:
            run(module)
        finally:
            self._at_import = None
            self._adopt_import(at_import, {name, *sys.modules.keys() - old_modules})

    def _adopt_import(self, at_import: Snapshot, imported: set[str]) -> None:
        """Share the changes of an import with all processes, and track the imported packages."""
        state = self._state
        changes = state.changes(at_import)
        for change in changes:
            saved = getattr(self._baseline, change.kind)
            if change.kind in ("slots", "opaque"):
                saved[change.position] = change.after
                continue
            # A container: add the import's items to the baseline, and to what each process has saved of it.
            saved[change.position] = _with_added_items(saved[change.position], change)
            for index, entry in enumerate(self._entries):
                if entry.key[0] == id(change.location):
                    is_whole, value = isinstance(entry, ContainerEntry), entry.part(change.after)
                    for process_state in self._process_states:
                        process_state[index] = (
                            _with_added_items(process_state[index], change) if is_whole else value
                        )
        loaded = ModuleIndex.now()
        packages = {
            tracking_unit_of(name) for name in imported if not self._switch.is_per_process(name)
        } & loaded.tracked
        if not self._is_simulated():
            packages &= _Cache.used
        self._extend(loaded, packages, _stored_objects(changes))


def _import_private_copy(run: Callable[[Any], None], module: Any) -> None:
    """Execute a process's own copy of a module; it may block, or be killed, while others import theirs."""
    cpython.forget_import_lock(module.__name__)
    run(module)


def _initial_state(entries: list[SwapEntry], saved: list[Any]) -> list[Any]:
    """Derive the state of a new process from a saved state."""
    renewed: dict[int, Any] = {}
    return [entry.initial(value, renewed) for entry, value in zip(entries, saved, strict=True)]


def _describe(opaque: Any) -> str:
    return f"{getattr(opaque, '__module__', '')}.{getattr(opaque, '__qualname__', repr(opaque))}".lstrip(".")


def _describe_generator(generator: types.GeneratorType[Any, Any, Any]) -> str:
    module = generator.gi_frame.f_globals.get("__name__", "") if generator.gi_frame is not None else ""
    package_name = module.partition(".")[0]
    name = f"{module}.{generator.__qualname__}".lstrip(".")
    remedy = f'; add sim.isolate("{package_name}")' if package_name else ""
    return f"the generator {name}, and each takes what another would have got{remedy}"


def _with_added_items(saved: Any, change: Change) -> Any:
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
