"""What a program's modules keep belongs to one life of one host."""

import pickle
import sys

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.definition.config import own_code

APP = """
STATE = []
class Thing:
    pass
async def program(host):
    import app_late
    app_late.SEEN.append(host.name)
    STATE.append(host.name)
    host.storage.setdefault("seen", []).append((list(STATE), list(app_late.SEEN)))
    import pickle
    host.storage["class"] = type(pickle.loads(pickle.dumps(Thing()))) is Thing
"""
SCENARIO = """
import asyncio
import functools
import app
from app import program

MINE = []

def scenario(sim):
    looked = []                       # the scenario's own: every host and the test see it
    def helper(): MINE.append(1); return len(MINE)
    async def nested(host):
        looked.append((host.name, helper(), app.STATE))
    hosts = [sim.node("a", program), sim.node("b", program), sim.node("c", nested), sim.node("d", nested),
             sim.node("e", functools.partial(nested)), sim.node("f", lambda host: program(host))]
    async def test():
        await asyncio.sleep(1)
        for name in ("a", "c"):
            await sim.world.kill(name)
            await sim.world.start(name)
        await asyncio.sleep(1)
        MINE.append("test")
        assert hosts[0].storage["seen"] == [(["a"], ["a"])] * 2, hosts[0].storage
        assert hosts[1].storage["seen"] == [(["b"], ["b"])], hosts[1].storage
        assert hosts[5].storage["seen"] == [(["f"], ["f"])], hosts[5].storage
        assert hosts[0].storage["class"]
        assert sorted(looked) == [("c", 1, []), ("c", 1, []), ("d", 1, []), ("e", 1, [])], looked
        assert app.STATE == [] and MINE == ["test"], (app.STATE, MINE)
    return test
"""


@pytest.fixture
def scenario(tmp_path, monkeypatch):
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "app_late.py").write_text("SEEN = []\n")
    (tmp_path / "kept_scenario.py").write_text(SCENARIO)
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield own_code.load("scenario", f"{tmp_path / 'kept_scenario.py'}:scenario")
    for name in ("app", "app_late", "kept_scenario"):
        sys.modules.pop(name, None)


def test_each_life_of_each_host_and_each_run_has_its_own_modules(scenario):
    before = sys.modules["app"]
    for _ in range(2):
        found = scenarios.run(scenario, 1)
        assert found.valid == "valid", found.lines
    assert sys.modules["app"] is before
    assert before.STATE == []
    assert pickle.loads(pickle.dumps(before.Thing())).__class__ is before.Thing


def test_an_installed_package_is_loaded_once_unless_the_scenario_isolates_it(tmp_path, monkeypatch):
    site = tmp_path / "site-packages"
    site.mkdir()
    (site / "installed_one.py").write_text("STATE = []\nclass Thing: pass\n")
    (tmp_path / "user_one.py").write_text(
        "import asyncio, installed_one\n"
        "async def program(host):\n"
        "    installed_one.STATE.append(host.name)\n"
        "    assert installed_one.STATE == [host.name]\n"
        "    host.storage['seen'] = id(installed_one.Thing)\n"
        "def scenario(sim):\n"
        "    if sim.arg: sim.isolate('installed_one')\n"
        "    hosts = [sim.node(name, program) for name in 'ab']\n"
        "    async def test():\n"
        "        await asyncio.sleep(1)\n"
        "        assert len({host.storage['seen'] for host in hosts}) == (2 if sim.arg else 1)\n"
        "    return test\n"
    )
    monkeypatch.setattr(sys, "path", [str(site), *sys.path])
    scenario = own_code.load("scenario", f"{tmp_path / 'user_one.py'}:scenario")
    for arg in (None, "isolated"):
        found = scenarios.run(scenario, 1, arg=arg)
        assert found.valid == "valid", found.lines
    for name in ("installed_one", "user_one"):
        sys.modules.pop(name, None)
