"""What installed packages keep belongs to one life of one host, although they are loaded once."""

# ruff: noqa: PLW0108 - a lambda makes the hosts look the function up, during the run

import asyncio
import cProfile
import functools
import gc
import importlib.util
import logging
import sys
import types

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.sim.isolation import memory
from splitbrain.harness.definition.config import own_code

PACKAGE = """
import collections, functools, itertools, random, threading, weakref

everything = globals()
class Error(Exception): pass
class Node:
    leader = None
    def __init__(self): self.seen = 0
class Slotted:
    __slots__ = ("seen", "late")
    def __init__(self): self.seen = 0
class Base:
    registry = {}
    def __init_subclass__(cls): Base.registry[cls.__name__] = cls

count = 0
names, queue, unique, ordered = [], collections.deque(maxlen=3), set(), collections.OrderedDict(a=1)
node, slotted, local = Node(), Slotted(), threading.local()
ids, next_id = itertools.count(), itertools.count(5).__next__
rng = random.Random(1)
objects = weakref.WeakValueDictionary()

@functools.cache
def cached(): return []
@functools.lru_cache
def bounded(): return []
def default(seen=[]): return seen
def counter():
    count, ids = 0, itertools.count()
    def step():
        nonlocal count
        count += 1
        return count, next(ids)
    return step
step = counter()

def touch(who):
    "What each way to keep something gives to a process that comes here for the first time."
    global count
    count += 1
    names.append(who); queue.append(who); unique.add(who); default().append(who)
    cached().append(who); bounded().append(who)
    ordered[who] = 1; ordered.move_to_end("a")
    node.seen += 1; slotted.seen += 1; slotted.late = getattr(slotted, "late", 0) + 1
    local.seen = getattr(local, "seen", 0) + 1
    Node.leader = (Node.leader or "") + who
    objects[who] = made = Node()
    return (count, names[:], list(queue), sorted(unique), default()[:], cached()[:], bounded()[:], list(ordered),
            node.seen, slotted.seen, slotted.late, local.seen, Node.leader, list(objects), next(ids), next_id(),
            rng.random(), step())
"""


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Puts packages where pip would, and gives the scenario of a module that uses them."""
    site = tmp_path / "site-packages"
    site.mkdir()
    monkeypatch.setattr(sys, "path", [str(site), *sys.path])
    before = set(sys.modules)

    def make(text, **packages):
        for name, source in packages.items():
            (site / f"{name}.py").write_text(source)
        (tmp_path / "memory_scenario.py").write_text(text)
        return own_code.load("scenario", f"{tmp_path / 'memory_scenario.py'}:scenario")

    yield make
    for name in set(sys.modules) - before:
        if str(tmp_path) in str(getattr(sys.modules[name], "__file__", "")):
            del sys.modules[name]


def check(scenario, seeds=(1, 2, 1), **options):
    for seed in seeds:
        found = scenarios.run(scenario, seed, **options)
        assert found.valid == "valid", found.lines


EACH_LIFE = """
import asyncio
import kept_package

async def program(host):
    host.storage.setdefault("first", []).append(kept_package.touch("x"))
    await asyncio.sleep(1)
    host.storage["second"] = kept_package.touch("x")

def scenario(sim):
    hosts = [sim.node(name, program) for name in "abc"]
    async def test():
        await asyncio.sleep(2)
        await sim.world.kill("a")
        await sim.world.start("a")
        await asyncio.sleep(2)
        first, second = kept_package.touch("x"), kept_package.touch("x")
        assert second[0] == 2 and second[1] == ["x", "x"] and second[14:16] == (1, 6), second
        assert [host.storage["first"] for host in hosts] == [[first] * 2, [first], [first]]
        assert [host.storage["second"] for host in hosts] == [second] * 3
    return test
"""


def test_each_life_of_each_host_has_what_an_installed_package_keeps_to_itself(install):
    scenario = install(EACH_LIFE, kept_package=PACKAGE)
    package = sys.modules["kept_package"]
    check(scenario)
    assert (package.count, package.names, package.Node.leader, list(package.ordered)) == (0, [], None, ["a"])
    assert package.bounded() == []


def test_what_is_changed_back_is_not_shared_either(install):
    scenario = install(
        "import asyncio, kept_pool\n"
        "async def program(host):\n"
        "    for _ in range(20):\n"
        "        async with kept_pool.limit:\n"
        "            host.storage['most'] = max(host.storage.get('most', 0), kept_pool.limit.used)\n"
        "            await asyncio.sleep(0.1)\n"
        "def scenario(sim):\n"
        "    hosts = [sim.node(name, program) for name in 'abc']\n"
        "    async def test():\n"
        "        await asyncio.sleep(10)\n"
        "        assert [host.storage['most'] for host in hosts] == [1, 1, 1]\n"
        "    return test\n",
        kept_pool=(
            "class Limit:\n"
            "    used = 0\n"
            "    async def __aenter__(self): self.used += 1\n"
            "    async def __aexit__(self, *_error): self.used -= 1\n"
            "limit = Limit()\n"
        ),
    )
    check(scenario)


def test_classes_are_the_same_in_all_packages(install):
    scenario = install(
        "import asyncio, pickle, kept_package, kept_user\n"
        "class Mine(kept_package.Base): pass\n"
        "def scenario(sim):\n"
        "    async def program(host):\n"
        "        kept_package.touch(host.name)\n"
        "        try: kept_user.fail()\n"
        "        except kept_package.Error: pass\n"
        "        assert isinstance(pickle.loads(pickle.dumps(kept_user.Special())), kept_package.Node)\n"
        "        assert kept_package.Base.registry['Mine'] is Mine\n"
        "        host.storage['ok'] = True\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(1)\n"
        "        assert all(host.storage.get('ok') for host in hosts)\n"
        "    return test\n",
        kept_package=PACKAGE,
        kept_user=(
            "import kept_package\n"
            "class Special(kept_package.Node): pass\n"
            "def fail(): raise kept_package.Error('x')\n"
        ),
    )
    check(scenario)


def test_what_a_package_changes_while_it_is_loaded_is_there_for_all(install):
    scenario = install(
        "import asyncio, kept_plugins\n"
        "async def program(host):\n"
        "    kept_plugins.names.append(host.name)\n"
        "    await asyncio.sleep(host.rng.random())\n"
        "    import kept_plugin\n"
        "    kept_plugin.uses.append(host.name)\n"
        "    host.storage['seen'] = (*kept_plugins.found, *kept_plugins.names, *kept_plugin.uses)\n"
        "def scenario(sim):\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(2)\n"
        "        seen = [host.storage['seen'] for host in hosts]\n"
        "        assert seen == [('plugin', 'a', 'a'), ('plugin', 'b', 'b')], seen\n"
        "    return test\n",
        kept_plugins="found, names = {}, []\n",
        kept_plugin="import kept_plugins\nkept_plugins.found['plugin'] = 1\nuses = []\n",
    )
    check(scenario)
    assert sys.modules["kept_plugins"].names == []
    assert list(sys.modules["kept_plugins"].found) == ["plugin"]


def test_a_standard_module_that_a_host_loads_is_as_new_for_the_next_run(install, monkeypatch):
    monkeypatch.delitem(sys.modules, "mimetypes", raising=False)
    scenario = install(
        "import asyncio\n"
        "async def program(host):\n"
        "    import mimetypes\n"
        "    assert mimetypes.guess_type('x.zz') == (None, None)\n"
        "    mimetypes.add_type('a/b', '.zz')\n"
        "    await asyncio.sleep(1)\n"
        "    host.storage['ok'] = mimetypes.guess_type('x.zz')[0]\n"
        "def scenario(sim):\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(2)\n"
        "        assert [host.storage.get('ok') for host in hosts] == ['a/b'] * 2\n"
        "    return test\n",
    )
    check(scenario)


def test_what_the_test_prepares_is_there_for_its_hosts(install, monkeypatch):
    scenario = install(
        "import asyncio, kept_package\n"
        "def scenario(sim):\n"
        "    kept_package.names.append('all')\n"
        "    async def program(host): host.storage['seen'] = (kept_package.count, *kept_package.names)\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        kept_package.names.append('test')\n"
        "        await asyncio.sleep(1)\n"
        "        assert [host.storage['seen'] for host in hosts] == [(int(sim.arg), 'all')] * 2\n"
        "    return test\n",
        kept_package=PACKAGE,
    )
    package = sys.modules["kept_package"]
    monkeypatch.setattr(package, "count", 7)
    check(scenario, arg="7")
    monkeypatch.setattr(package, "count", 8)
    check(scenario, arg="8")
    assert package.names == []
    monkeypatch.setattr(package, "names", [])  # another one, which is equal
    check(scenario, arg="8")
    assert package.names == []


def test_what_cannot_be_separated_is_told(install):
    scenario = install(
        "import asyncio, kept_hidden\n"
        "async def program(host): kept_hidden.settings().append(host.name)\n"
        "def scenario(sim):\n"
        "    for name in 'ab': sim.node(name, program)\n"
        "    return lambda: asyncio.sleep(1)\n",
        kept_hidden=(
            "import functools\n"
            "@functools.lru_cache\n"
            "def made(): return []\n"
            "hidden = (made,)\n"
            "del made\n"
            "def settings(): return hidden[0]()\n"
        ),
    )
    found = scenarios.run(scenario, 1)
    assert "hosts share global state of kept_hidden.made that cannot be isolated" in found.notes


def test_a_program_registers_with_a_package_once_in_each_life(install, tmp_path):
    (tmp_path / "kept_app.py").write_text(
        "import kept_metrics\nclass Plugin: pass\n"
        "requests = kept_metrics.Counter('requests')\nkept_metrics.plugins.append(Plugin)\n"
    )
    scenario = install(
        "import asyncio, sys\n"
        f"sys.path.insert(0, {str(tmp_path)!r})\n"
        "import kept_app, kept_metrics\n"
        "async def program(host):\n"
        "    kept_app.requests.value += 1\n"
        "    assert kept_metrics.plugins == [kept_app.Plugin]\n"
        "    host.storage['seen'] = [one.value for one in kept_metrics.counters.values()]\n"
        "def scenario(sim):\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(1)\n"
        "        assert [host.storage['seen'] for host in hosts] == [[1], [1]]\n"
        "    return test\n",
        kept_metrics=(
            "counters, plugins = {}, []\n"
            "class Counter:\n"
            "    def __init__(self, name):\n"
            "        assert name not in counters, 'registered twice'\n"
            "        self.value, counters[name] = 0, self\n"
        ),
    )
    check(scenario)
    assert sys.modules["kept_metrics"].counters == {"requests": sys.modules["kept_app"].requests}


IN_C = """
import array, collections, contextvars, functools, io, itertools, queue
numbers, text, file, things = array.array("i", [0]), bytearray(b"0"), io.BytesIO(), queue.SimpleQueue()
turns, rest = itertools.cycle("abc"), iter(range(100))
seen = contextvars.ContextVar("seen", default=[])
recent = collections.OrderedDict(a=1, b=2)
set_up = []
@functools.cache
def once(): set_up.append(1)
@functools.singledispatch
def kind(_one): return "other"
def touch():
    before = kind(1)
    kind.register(int, lambda _one: before + "+")
    numbers[0] += 1; text.append(1); file.write(b"x"); things.put(1); seen.get().append(1); once()
    recent.move_to_end(next(iter(recent)))
    return (numbers[0], len(text), file.getvalue(), things.qsize(), next(turns), next(rest), len(seen.get()),
            list(recent), len(set_up), kind(1))
def forever():
    yield from range(100)
ids = forever()
"""


def test_what_objects_in_c_keep_is_not_shared(install):
    scenario = install(EACH_LIFE.replace('touch("x")', "touch()").replace(
        'assert second[0] == 2 and second[1] == ["x", "x"] and second[14:16] == (1, 6), second',
        'assert first == (1, 2, b"x", 1, "a", 0, 1, ["b", "a"], 1, "other+"), first',
    ), kept_package=IN_C)  # fmt: skip
    check(scenario)


@pytest.mark.integration
@pytest.mark.parametrize("taken", range(8))
def test_a_cycle_goes_on_for_each_host_from_where_it_was(install, taken):
    scenario = install(
        "import asyncio, kept_turns\n"
        "async def program(host): host.storage['seen'] = [next(kept_turns.turns) for _ in range(4)]\n"
        "def scenario(sim):\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(1)\n"
        f"        assert [host.storage['seen'] for host in hosts] == [{[*'xyz' * 4][taken : taken + 4]}] * 2\n"
        "    return test\n",
        kept_turns=f"import itertools\nturns = itertools.cycle('xyz')\nfor _ in range({taken}): next(turns)\n",
    )
    check(scenario)


def test_a_generator_that_hosts_share_makes_the_run_unknown(install):
    scenario = install(
        "import asyncio, kept_package\n"
        "async def program(host): next(kept_package.ids)\n"
        "def scenario(sim):\n"
        "    for name in 'ab': sim.node(name, program)\n"
        "    return lambda: asyncio.sleep(1)\n",
        kept_package=IN_C,
    )
    found = scenarios.run(scenario, 1)
    assert found.valid == "unknown"
    assert 'add sim.isolate("kept_package")' in found.lines[0]


@pytest.mark.integration
def test_garbage_that_is_collected_during_a_run_is_no_change(install, capsys):
    scenario = install(
        "import asyncio, gc\n"
        "import kept_weak\n"
        "def scenario(sim):\n"
        "    async def program(host): gc.collect()\n"
        "    sim.node('a', program)\n"
        "    return lambda: asyncio.sleep(1)\n",
        kept_weak=(
            "import weakref\n"
            "class Node: pass\n"
            "values, keys = weakref.WeakValueDictionary(), weakref.WeakKeyDictionary()\n"
            "members = weakref.WeakSet()\n"
            "def leave():\n"
            "    node = Node()\n"
            "    node.itself = node\n"
            "    values['x'], keys[node] = node, 1\n"
            "    members.add(node)\n"
        ),
    )
    package = sys.modules["kept_weak"]
    check(scenario, seeds=(1,))
    gc.disable()
    try:
        package.leave()
        check(scenario, seeds=(1,))
    finally:
        gc.enable()
    assert capsys.readouterr().err == ""
    assert (len(package.values), len(package.keys), len(package.members)) == (0, 0, 0)


def test_what_every_program_does_the_same_is_no_change(install, capsys):
    """Functions of Python that a package imports are virtual ones meanwhile; a library looks functions up once."""
    scenario = install(
        "import asyncio\n"
        "import kept_names\n"
        "def scenario(sim):\n"
        "    async def program(host):\n"
        "        host.storage['drawn'] = kept_names.choice(range(1000)), kept_names.library.getpid()\n"
        "        await asyncio.sleep(1)\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    return lambda: asyncio.sleep(3)\n",
        kept_names="import ctypes\nfrom random import choice\nlibrary = ctypes.CDLL(None)\n",
    )
    check(scenario, seeds=(1,))
    assert capsys.readouterr().err == ""


# -- only packages that the scenario uses are searched ---------------------------------------------------------

COUNTER = """
import threading
seen, local = [], threading.local()
class Config:
    names = []
class Base:
    def add(self, name): return add(name)
def add(name):
    seen.append(name)
    return seen[:]
def add_to_local(name):
    local.seen = [*getattr(local, "seen", ()), name]
    return local.seen
"""


@pytest.fixture
def imported(install, tmp_path):
    """Install and import packages, as another test file would have; return the last one."""

    def load(**packages):
        for name, source in packages.items():
            (tmp_path / "site-packages" / f"{name}.py").write_text(source)
            importlib.invalidate_caches()
            module = importlib.import_module(name)
        return module

    return load


def assert_isolated(add):
    """Check that each host sees only its own name when it calls `add`, in the first run and in later ones."""

    def scenario(sim):
        async def program(host):
            await asyncio.sleep(host.rng.random())
            host.storage["seen"] = await asyncio.to_thread(add, host.name) if sim.arg else add(host.name)

        hosts = [sim.node(name, program) for name in "abc"]

        async def test():
            await asyncio.sleep(2)
            assert [host.storage.get("seen") for host in hosts] == [["a"], ["b"], ["c"]]

        return test

    check(scenario)
    check(scenario, arg="in a thread")


def appending(names):
    return lambda name: names.append(name) or names[:]


def calling(holder):
    return lambda name: holder.functions[0](name)


WAYS = {
    "function": lambda package: package.add,
    "module": lambda package: lambda name: package.add(name),
    "vars": lambda package: lambda name: vars(package)["add"](name),
    "sys.modules": lambda _: lambda name: sys.modules["kept_counter"].add(name),
    "import_module": lambda _: lambda name: importlib.import_module("kept_counter").add(name),
    "method": lambda package: package.Base().add,
    "subclass": lambda package: type("Mine", (package.Base,), {})().add,
    "partial": lambda package: functools.partial(package.add),
    "attribute of an object": lambda package: calling(types.SimpleNamespace(functions=[package.add])),
    "list of a module": lambda package: appending(package.seen),
    "list of a class": lambda package: appending(package.Config.names),
}  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("way", WAYS)
def test_a_package_that_was_imported_earlier_is_isolated_however_it_is_reached(imported, way):
    package = imported(kept_counter=COUNTER)
    assert_isolated(WAYS[way](package))
    assert (package.seen, package.Config.names, type(package)) == ([], [], types.ModuleType)


@pytest.mark.integration
@pytest.mark.parametrize(
    "source",
    [
        "import kept_counter\ndef add(name): return kept_counter.add(name)",
        "from kept_counter import add as inner\ndef add(name): return inner(name)",
        "def add(name):\n    from kept_counter import add\n    return add(name)",
        "from kept_counter import Base\nclass Mine(Base): pass\ndel Base\nadd = Mine().add",
        "from kept_counter import seen\ndef add(name): return seen.append(name) or seen[:]",
    ],
)
@pytest.mark.parametrize("place", ["installed", "without a file"])
def test_a_package_is_isolated_behind_a_module_that_was_imported_earlier(
    imported, monkeypatch, source, place
):
    package = imported(kept_counter=COUNTER)
    if place == "installed":
        imported(kept_front=source)
    else:  # a module without a file is not loaded again for each host
        monkeypatch.setitem(sys.modules, "kept_front", types.ModuleType("kept_front"))
        exec(source, vars(sys.modules["kept_front"]))
    assert_isolated(lambda name: sys.modules["kept_front"].add(name))
    assert package.seen == []


def test_assigning_to_a_module_is_a_use_of_it(imported):
    package = imported(kept_counter=COUNTER)

    def add(name):
        package.seen = [name]
        return package.seen

    assert_isolated(add)
    assert package.seen == []


def test_a_package_behind_a_logging_handler_is_isolated(imported):
    package = imported(
        kept_handler="import logging\nseen = []\n"
        "class Handler(logging.Handler):\n"
        "    def emit(self, record): seen.append(record.msg); record.args['out'] += seen\n"
        "logging.getLogger('application').addHandler(Handler())\n"
    )

    def add(name):
        out = []
        logging.getLogger("application").warning(name, {"out": out})
        return out

    try:
        assert_isolated(add)
    finally:
        logging.getLogger("application").handlers.clear()
    assert package.seen == []


def test_thread_locals_are_isolated_when_a_thread_is_the_first_to_use_the_package(imported):
    package = imported(kept_counter=COUNTER)

    def scenario(sim):
        async def program(host):
            await asyncio.to_thread(lambda: package.seen)
            host.storage["seen"] = package.add_to_local(host.name)

        hosts = [sim.node(name, program) for name in "ab"]

        async def test():
            await asyncio.sleep(1)
            assert [host.storage["seen"] for host in hosts] == [["a"], ["b"]]

        return test

    check(scenario)
    assert vars(package.local) == {}


def test_another_scenario_does_not_repeat_a_run_for_a_known_change(imported, capsys):
    package = imported(kept_counter=COUNTER)
    assert_isolated(lambda name: package.add(name))
    assert "rerunning the seed" in capsys.readouterr().err
    assert_isolated(lambda name: package.add(name))
    assert capsys.readouterr().err == ""


def test_a_lazy_module_is_loaded_only_by_a_host_that_uses_it(imported, tmp_path, monkeypatch):
    (tmp_path / "site-packages" / "kept_lazy.py").write_text("value = 7")
    spec = importlib.util.find_spec("kept_lazy")
    spec.loader = importlib.util.LazyLoader(spec.loader)
    lazy = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(lazy)
    monkeypatch.setitem(sys.modules, "kept_lazy", lazy)
    before = type(lazy)
    assert_isolated(lambda name: [name])
    assert type(lazy) is before
    assert_isolated(lambda name: [name] if lazy.value == 7 else [])
    assert type(lazy) is types.ModuleType


def test_a_test_module_is_compiled_once_however_many_lives_load_it():
    async def program(host):
        with pytest.raises(AssertionError, match="assert 'a' == 'b'"):  # rewritten by pytest
            assert host.name == "b"
        host.storage["ok"] = True

    def scenario(sim):
        host = sim.node("a", program)

        async def test():
            await asyncio.sleep(1)
            assert host.storage["ok"]

        return test

    check(scenario, seeds=(1,))
    profile = cProfile.Profile()
    profile.runcall(check, scenario)
    called = {getattr(entry.code, "co_name", "") for entry in profile.getstats()}
    assert "program" in called
    assert called.isdisjoint({"rewrite_asserts", "_read_pyc"})


def calls_per_seed():
    """Count the function calls of one more seed of a trivial test."""

    async def idle(host):
        await asyncio.Event().wait()

    def count(seeds):
        @splitbrain.simulate(seeds=seeds)
        async def trivial(sim):
            sim.node("n1", idle)
            await asyncio.sleep(1)

        profile = cProfile.Profile()
        profile.runcall(trivial)
        return sum(entry.callcount for entry in profile.getstats())

    count(1)
    return (count(6) - count(2)) / 4


@pytest.mark.integration
def test_the_work_for_a_seed_does_not_depend_on_unused_packages(imported, monkeypatch):
    monkeypatch.setitem(globals(), "__spec__", None)  # the hosts need not load this file again
    before = calls_per_seed()
    imported(**{f"kept_unused{number}": PACKAGE for number in range(30)})
    assert calls_per_seed() <= before * 1.02


@pytest.mark.integration
def test_the_state_of_unused_packages_is_never_read(imported):
    """Not even if an earlier test has used them, or if they have registered something with the standard library."""
    package = imported(
        kept_watched="import warnings\n"
        "reads = bytearray(1)\n"
        "class Watched(list):\n"
        "    def __len__(self): reads[0] = 1; return 0\n"
        "class Deprecated(Warning): pass\n"
        "watched = Watched()\n"
        "warnings.simplefilter('ignore', Deprecated)\n"
    )
    assert_isolated(lambda name: [name] if package.watched == [] else [])
    assert "kept_watched" in memory._Cache.state.packages
    package.reads[0] = 0
    assert_isolated(lambda name: [name])
    assert package.reads[0] == 0
    assert "kept_watched" not in memory._Cache.state.packages
