"""What installed packages keep in their modules and classes: each simulated process has it to itself.

Theory of operation
    Installed packages are loaded once, and all processes use the same classes and functions. What these keep (`places`)
    is memory of a process. When another process runs it is exchanged, as an operating system exchanges pages. Classes
    stay what they are, so `isinstance`, `except` and `pickle` work between packages, compiled ones too.

    Exchanging everything would be slow, and nearly all of it never changes. A place becomes a page, which is exchanged,
    when some process is found to change it. A run in which that happens for the first time proves nothing, and has to
    be repeated (`Memory.needs_rerun`). So a seed gives what it gives with every place exchanged, whichever pages
    are known from earlier runs.

    Only packages that the scenario uses are searched (`usage`). One that it first uses in the middle of a run is still
    as it was before the run, so it is added on the spot, and the run goes on.

    Changes are looked for when the run ends, and now and then when processes take turns, for what is changed back.

Rules of this module
    1. A process begins with what the test's had when the first host started. After the run all is as before it.
    2. What a package changes while it is loaded is there for all, since it is loaded once.
    3. What the program's own modules put into containers of packages when the test loaded them is not there: each
       process loads these modules again, and puts it there itself.
    4. Names that a module gets by an import, and results of a cache that nobody can change, are no memory. None is: it
       says that something was done, as in a function that sets up a process once.
    5. When a thing is garbage, its weak references leave their containers at some moment. No process has done that.
"""

from __future__ import annotations

import sys
import types
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any

from splitbrain.harness.sim.isolation.global_state import (
    CODE,
    MISSING,
    Difference,
    Picture,
    Places,
    is_result,
)
from splitbrain.harness.sim.isolation.modules import Bookmark, is_installed_file
from splitbrain.harness.sim.isolation.stdlib_state import LOGGER, SETTINGS, VARIABLES
from splitbrain.harness.sim.isolation.swap import Generator, Page, Single, Variable, Whole, holders
from splitbrain.harness.sim.isolation.usage import Loaded, Tripwire, packages_behind
from splitbrain.harness.sim.kernel import cpython

PAGES_MAX = 10_000  # that are remembered for later scenarios
FIRST_LOOK = 2  # at how many turns to look for changes
LOOK_FACTOR, FIRST_FACTOR = 8, 4  # after how many times as many again; in the first run of a scenario
_REPLACED = (*CODE, types.MethodType)  # as `random.choice` is
_QUIET = frozenset((  # attributes that Python sets by itself
    "__annotations__", "__annotations_cache__", "__annotate__", "__annotate_func__", "__doc__", "__abstractmethods__",
    "__warningregistry__", "__signature__", "__parameters__", "__module__", "__qualname__", "__slotnames__",
))  # fmt: skip


class _Known:
    """What all runs of this Python process have found out."""

    places = Places()
    pages: dict[Any, Page] = {}  # noqa: RUF012 - there is one of it
    before: Picture | None = None  # how all was before the last run, and after it
    unloaded: dict[Page, Any] = {}  # noqa: RUF012 - contents of containers as if the program had not been loaded
    sweep: Any = None  # the scenario that runs, or that ran last, if it was announced
    announced: Any = None  # the one that runs next
    is_repeated = False  # the run that is next is the last one again
    scenario: Any = None  # the one that `places` are for
    used: set[str] = set()  # noqa: RUF012 - the packages that it has used
    visited: dict[int, Any] = {}  # noqa: RUF012 - what was searched for them
    tripwire: Tripwire | None = None  # on the others
    unchanged: Bookmark | None = None  # only simulated code has run since the modules before it were searched


def _use(loaded: Loaded, packages: Iterable[str]) -> set[str]:
    """Add the places of these packages and of all that they refer to; return the names of both."""
    places, added = _Known.places, set[str]()
    places.add_registries()
    pending = set(packages)
    while pending or places.leads:
        for package in sorted(pending):
            modules = loaded.modules.get(package, {})
            if package in loaded.installed:
                loaded.complete(package)
                places.add(package, modules)
            else:  # such as `__main__`: all processes share its variables
                places.leads |= {id(module): module for module in modules.values()}
        added |= pending
        leads, places.leads = places.leads, {}
        pending = packages_behind(leads.values(), loaded, _Known.visited) - added - _Known.used
    _Known.used |= added
    return added


def _prepare(scenario: Any, *, is_known: bool) -> tuple[Picture, Tripwire]:
    """Bring the places up to date for a run; return their picture, and a tripwire for the unused packages."""
    before, tripwire = _Known.before, _Known.tripwire
    is_quiet = is_known and tripwire is not None and tripwire.loaded.end.after() == []
    loaded = tripwire.loaded if tripwire is not None and is_quiet else Loaded.now()
    is_same = scenario is _Known.scenario
    if before is None or not (is_known or ((is_same or not _Known.used) and _Known.places.is_as(before))):
        _Known.places = Places()  # nothing that was there before is kept alive
        _Known.used = _Known.used if is_same else set()
        before = Picture(_Known.places)
    if not is_quiet:
        _Known.unchanged = Bookmark()
        since = _Known.places.count()
        _Known.scenario, _Known.visited = scenario, {}
        _use(loaded, _Known.used | loaded.unguarded | packages_behind([scenario], loaded, _Known.visited))
        if since != _Known.places.count():
            before.add(Picture(_Known.places, since))
    if before is not _Known.before:
        _forget_pages()
    if tripwire is None or not tripwire.is_current(loaded, _Known.used, is_known=is_quiet):
        tripwire = Tripwire(loaded, _Known.used)
    _Known.before, _Known.tripwire = before, tripwire
    return before, tripwire


def _forget_pages() -> None:
    """Drop the pages of settings that were made anew, and the oldest of places that the scenario does not use."""
    there = _Known.places.numbers()
    unused = [key for key in _Known.pages if key[0] not in there]
    for age, key in enumerate(reversed(unused)):
        if age >= PAGES_MAX or _Known.pages[key].is_transient:
            del _Known.pages[key]


def expect_scenario(scenario: Any) -> None:
    """Tell that this runs next. Where it also ran last, nobody has changed a package since, and we need not look."""
    _Known.announced = scenario


def expect_rerun() -> None:
    """Tell that the last run is next once more, and that nothing else was done since."""
    _Known.is_repeated = True


class Memory:
    """The memory of all processes of one run.

    Args:
        without: packages of which each process has a copy.
        outside: the program's modules as they were loaded before the run.
        program: those of the test, once it has loaded them.
        scenario: the function that the run starts from.
        is_simulated: whether the caller is simulated code.
        patched: what the simulator has replaced at the moment, each as (owner, name, original).

    Attributes:
        needs_rerun: a process has changed what others use, and the run has to be repeated.
        unchanged: the same object for all runs between which nothing else has run and nothing was imported.
        shared: what was changed and cannot be exchanged, each in a sentence.
        mixed: as `shared`, where a program has surely seen what others did.
    """

    def __init__(
        self,
        without: Collection[str],
        outside: Mapping[str, Any],
        program: Mapping[str, Any],
        scenario: Any,
        is_simulated: Callable[[], bool],
        patched: Callable[[], Iterable[tuple[Any, str, Any]]],
    ) -> None:
        self.needs_rerun = False
        self.shared: dict[str, None] = {}
        self.mixed: dict[str, None] = {}
        self._without, self._outside, self._program = without, outside, program
        self._is_simulated, self._patched = is_simulated, patched
        is_known = _Known.is_repeated or (_Known.announced is not None and _Known.announced is _Known.sweep)
        if not _Known.is_repeated:
            _Known.sweep, _Known.announced = _Known.announced, None
        _Known.is_repeated = False
        self._before, self._tripwire = _prepare(scenario, is_known=is_known)
        self._places, self.unchanged = _Known.places, _Known.unchanged
        if not is_known:
            _Known.unloaded = dict(self._unloaded(outside, self._places.containers))
        self._pages: list[Page] = []
        self._found: set[Any] = set()  # keys of the pages that this run has found, for the next one
        self._kept: list[Any] = []  # before the run
        self._start: list[Any] | None = None  # when the first host started
        self._lives: list[list[Any]] = [self._kept]
        self._turns, self._look_at = 0, FIRST_LOOK
        self._factor = LOOK_FACTOR if is_known else FIRST_FACTOR
        self._at_import: Picture | None = None  # while a package is being loaded
        self._is_busy = False  # comparing objects runs their code, which is no use of a package
        self._add_pages(_Known.unloaded)
        self._tripwire.arm(self._on_access)
        sys.meta_path.insert(0, self)

    def _unloaded(self, program: Mapping[str, Any], containers: Iterable[Any]) -> Iterator[tuple[Page, Any]]:
        """What is in containers of packages, but for what these modules of a program have put there."""
        modules = (module for name, module in program.items() if not name.endswith("conftest"))
        return ((Whole(place), contents) for place, contents in self._places.without(modules, containers))

    def _apart(self, kept: list[Any], unloaded: Mapping[Page, Any]) -> list[Any]:
        """The memory with these contents."""
        contents = {page.key: contents for page, contents in unloaded.items()}
        return [contents.get(page.key, one) for page, one in zip(self._pages, kept, strict=True)]

    def _take(self) -> list[Any]:
        return [page.take() for page in self._pages]

    def _put(self, kept: list[Any]) -> None:
        for page, one in zip(self._pages, kept, strict=True):
            page.put(one)

    def _fresh(self, kept: list[Any]) -> list[Any]:
        """For a new process."""
        made: dict[int, Any] = {}
        return [page.first(one, made) for page, one in zip(self._pages, kept, strict=True)]

    # -- processes take turns ---------------------------------------------------------------------------------

    def leave(self, kept: list[Any]) -> None:
        """Keep the memory of the process that ran."""
        if self._pages:
            kept[:] = self._take()

    def enter(self, kept: list[Any] | None) -> list[Any]:
        """From now on this memory is Python's; with None that of a new process."""
        if self._start is None:  # until now only the test ran
            containers = [page.place for page in _Known.unloaded if isinstance(page, Whole)]
            self._start = self._apart(self._take(), dict(self._unloaded(self._program, containers)))
            self._lives.append(self._start)
        self._turns += 1
        if self._turns == self._look_at:
            self._look_at *= self._factor
            self._is_busy = True
            try:
                self._look()
            finally:
                self._is_busy = False
        if kept is None:
            kept = self._fresh(self._start)
            self._lives.append(kept)
        self._put(kept)
        return kept

    def of_test(self) -> list[Any]:
        """Return the memory of the test's process, which runs first."""
        self._lives.append(self._take())
        return self._lives[-1]

    # -- packages that are first used in the middle of a run --------------------------------------------------

    def _on_access(self, package: str) -> None:
        if not self._is_busy and self._is_simulated():
            self._tripwire.release(package)
            self._tripwire.loaded.complete(package)  # here, what it imports is still noticed
            self._extend(self._tripwire.loaded, {package})

    def _extend(self, loaded: Loaded, packages: set[str], things: Iterable[Any] = ()) -> None:
        """Add these packages and objects, which no process has changed yet, to the memory of all processes."""
        places, was_busy, self._is_busy = self._places, self._is_busy, True
        since, containers = places.count(), len(places.containers)
        try:
            places.walk(things)
            for package in _use(loaded, packages):
                self._tripwire.release(package)
            self._before.add(self._unpatched(since))
            unloaded = dict(self._unloaded(self._outside, places.containers[containers:]))
            _Known.unloaded |= unloaded
            self._add_pages(unloaded)
            if self._at_import is not None:
                self._at_import.add(Picture(places, since))
        finally:
            self._is_busy = was_busy

    def _unpatched(self, since: tuple[int, int, int, int]) -> Picture:
        """Take a picture of the new places as they will be after the run, when the simulator's patches are gone."""
        picture = Picture(self._places, since)
        copies = dict(zip(map(id, self._places.owners[since[0] :]), picture.dicts, strict=True))
        for owner, name, original in self._patched():
            if id(owner) in copies:
                copies[id(owner)][name] = original
        return picture

    def _add_pages(self, unloaded: Mapping[Page, Any]) -> None:
        """Start to exchange the known pages of places that have been added."""
        _Known.pages |= {page.key: page for page in unloaded if page.key not in _Known.pages}
        if not _Known.pages:
            return
        in_use = {page.key for page in self._pages}
        there = self._places.numbers()
        new = [page for key, page in _Known.pages.items() if key[0] in there and key not in in_use]
        new = sorted((page for page in new if page.key not in self._found), key=lambda page: page.rank)
        contents = {page.key: contents for page, contents in unloaded.items()}
        kept = [page.take() for page in new]

        def fresh() -> list[Any]:
            made: dict[int, Any] = {}
            return [
                contents.get(page.key, page.first(one, made)) for page, one in zip(new, kept, strict=True)
            ]

        self._pages += new
        for life in self._lives:
            life.extend(kept if life is self._kept else fresh())
        for page, one in zip(new, fresh(), strict=True):
            page.put(one)

    # -- changes ----------------------------------------------------------------------------------------------

    def _look(self) -> None:
        """Find what processes have changed beside the pages. What Python has then is nobody's memory."""
        before, places = self._before, self._places
        self._put(self._kept)
        self._add_loggers()
        if places.is_as(before, is_quick=True):
            return
        for one in before.without_garbage(places.differences(before)):
            if one.kind != "dicts" or one.owner is None:
                self._exchange(one, self._pages_of(one))
            else:  # functions are replaced by virtual ones while the run lasts
                pages = (
                    page
                    for page in self._pages_of(one)
                    if not isinstance(one.was.get(page.key[1]), _REPLACED)
                )
                self._exchange(one, pages)
                before.dicts[one.number].update(self._quiet(one))
        before.reorder(places)

    def _add_loggers(self) -> None:
        """Those that were made in the run were fresh before."""
        places = self._places
        since = places.count()
        places.add_loggers()
        if since != places.count():
            made = Picture(places, since)
            made.sequences = [[] for _ in made.sequences]
            made.singles = [
                now if (fresh := LOGGER[attribute.name]) is None else fresh
                for (_, attribute), now in zip(places.singles[since[2] :], made.singles, strict=True)
            ]
            made.changed()
            self._before.add(made)

    def _exchange(self, one: Difference, pages: Iterable[Page]) -> None:
        """Exchange these from the next run on, which is this one again."""
        in_use = {page.key for page in self._pages}
        new = {page.key: page for page in pages if page.key not in in_use}
        _Known.pages |= {key: page for key, page in new.items() if key not in _Known.pages}
        self._found.update(new)
        if self._start is not None:
            self.needs_rerun = self.needs_rerun or bool(new)
            if new or one.kind != "opaque":
                return
            if isinstance(one.place, types.GeneratorType):
                self.mixed[f"hosts share {_generator(one.place)}"] = None
            else:  # somebody holds it where we do not see it, as compiled modules do
                self.shared[f"hosts share what {_name(one.place)} keeps, which cannot be separated"] = None

    def _quiet(self, one: Difference) -> Iterator[tuple[Any, Any]]:
        """What has changed in a dictionary and is no memory."""
        is_cache = id(one.place) in self._places.caches
        for name, value in one.now.items():
            if one.was.get(name, MISSING) is value:
                continue
            is_quiet = name in _QUIET or (name not in one.was and self._is_import(one, value))
            if is_result(value) if is_cache else one.owner is not None and is_quiet:
                yield name, value

    def _is_import(self, one: Difference, value: Any) -> bool:
        """Whether a module has this because something was imported."""
        return isinstance(one.owner, types.ModuleType) and (
            isinstance(value, types.ModuleType)
            or (isinstance(value, (type, types.FunctionType)) and self._places.is_here(value))
        )

    def _pages_of(self, one: Difference) -> Iterator[Page]:
        """What has to be exchanged so that nobody sees the change."""
        if one.kind == "singles":
            yield Single(*one.place)
        elif one.kind == "sequences":
            yield Whole(one.place)
        elif one.kind == "opaque":
            if hasattr(one.place, "getstate"):
                yield Generator(one.place)
            else:
                yield from holders(self._places, one.place, self._before.opaque[one.number])
        else:
            quiet = dict(self._quiet(one))
            names = [
                name
                for name in {**one.was, **one.now}
                if name not in quiet and one.was.get(name, MISSING) is not one.now.get(name, MISSING)
            ]
            if one.owner is not None:
                yield from (Variable(one.place, one.owner, name) for name in names)
            elif names or (id(one.place) not in self._places.caches and [*one.was] != [*one.now]):
                yield Whole(one.place)

    def close(self) -> None:
        """Put everything back as it was before the run."""
        self._tripwire.close()
        sys.meta_path[:] = [finder for finder in sys.meta_path if finder is not self]
        before, places = self._before, self._places
        self._put(self._kept)
        self._add_loggers()
        if places.is_as(before):
            return
        for one in before.without_garbage(places.differences(before)):
            pages = list(self._pages_of(one))
            self._exchange(one, pages)
            if one.kind == "dicts":
                before.dicts[one.number].update(self._quiet(one))
            if one.kind != "opaque" or hasattr(one.place, "getstate"):
                for page in pages:
                    page.put(page.part(one.was))
            elif isinstance(one.place, cpython.LruCache) and not one.was:
                one.place.cache_clear()
            else:  # nobody can put it back; the next run has another one
                before.opaque[one.number] = one.now
        before.reorder(places)

    # -- packages that are loaded in the middle of a run ------------------------------------------------------

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """As all finders of `sys.meta_path`; takes note of what the first of several packages changes when it loads."""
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
                at_import = self._at_import = Picture(self._places)
                before = set(sys.modules)
                try:
                    run(module)
                finally:
                    self._at_import = None
                    self._learn(at_import, {name, *sys.modules.keys() - before})

            loader.exec_module = execute
        return spec

    def _learn(self, at_import: Picture, imported: set[str]) -> None:
        """What has changed since is there for all processes, and the imported modules are in use."""
        places = self._places
        found = places.differences(at_import)
        for one in found:
            kept = getattr(self._before, one.kind)
            if one.kind in ("singles", "opaque"):
                kept[one.number] = one.now
                continue
            kept[one.number] = _added(kept[one.number], one)
            for index, page in enumerate(self._pages):
                if page.key[0] == id(one.place):
                    for life in self._lives:
                        whole = isinstance(page, Whole)
                        life[index] = _added(life[index], one) if whole else one.now.get(page.key[1], MISSING)
        loaded = Loaded.now()
        packages = {name.partition(".")[0] for name in imported}.difference(self._without) & loaded.installed
        self._extend(loaded, packages if self._is_simulated() else packages & _Known.used, _things(found))


def _name(opaque: Any) -> str:
    return f"{getattr(opaque, '__module__', '')}.{getattr(opaque, '__qualname__', repr(opaque))}".lstrip(".")


def _generator(one: types.GeneratorType[Any, Any, Any]) -> str:
    package = one.gi_frame.f_globals.get("__name__", "") if one.gi_frame is not None else ""
    top = package.partition(".")[0]
    name = f"{package}.{one.__qualname__}".lstrip(".")
    remedy = f'; add sim.isolate("{top}")' if top else ""
    return f"the generator {name}, and each takes what another would have got{remedy}"


def _added(kept: Any, one: Difference) -> Any:
    """What was kept, with what an import has added to it."""
    if isinstance(kept, dict):
        return {
            **kept,
            **{name: value for name, value in one.now.items() if one.was.get(name, MISSING) is not value},
        }
    known = set(map(id, one.was))
    return [*kept, *(item for item in one.now if id(item) not in known)]


def _things(found: list[Difference]) -> Iterator[Any]:
    """What has come to these places."""
    for one in found:
        if one.kind == "dicts":
            yield from one.now.keys()
            yield from one.now.values()
        elif one.kind == "sequences":
            yield from one.now
        elif one.kind == "singles":
            yield one.now
