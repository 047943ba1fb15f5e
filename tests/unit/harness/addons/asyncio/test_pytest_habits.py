"""Patches, parameters, fixtures and captures work in a simulated test as they do on plain asyncio."""

import asyncio
import contextlib
import importlib
import logging
import os
import random
import sys
import time
from unittest import mock

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.errors import ConfigError
from tests.support import shop

simulate = splitbrain.simulate(seeds=2)


async def results(sim, function, names=("n1", "n2")):
    """Return what the function gives on each node now."""
    for name in names:
        if name not in sim.world.hosts:
            sim.node(name, shop.reporting(function))
    await asyncio.sleep(1.5)
    return [sim.world.hosts[name].storage["result"] for name in names]


# -- patches ---------------------------------------------------------------------------------------------------

PATCHES = {
    "a variable": lambda patch: patch.setattr(shop, "HAS_CACHE", True),
    "an item": lambda patch: patch.setitem(shop.PRICES, "tea", -1),
    "a function": lambda patch: patch.setattr("tests.support.shop.price", lambda: -1),
}


@pytest.mark.parametrize("apply", PATCHES.values(), ids=PATCHES)
@pytest.mark.parametrize("is_late", [False, True])
@simulate
async def test_monkeypatch_reaches_new_running_and_restarted_nodes(sim, monkeypatch, apply, is_late):
    def price():
        return shop.price()

    if is_late:
        assert await results(sim, price) == [10, 10]
    apply(monkeypatch)
    assert await results(sim, price) == [-1, -1]
    await sim.world.kill("n1")
    await sim.world.start("n1")
    assert await results(sim, price) == [-1, -1]
    monkeypatch.undo()
    assert await results(sim, price) == [10, 10]


@pytest.fixture
def notify():
    with mock.patch.object(shop, "notify") as fake:
        yield fake


@simulate
async def test_the_test_sees_the_calls_of_a_fixtures_mock(sim, notify):
    await results(sim, lambda: shop.notify("hello"))
    assert notify.call_args_list == [mock.call("hello")] * 4


@mock.patch.object(shop, "notify", autospec=False)
@simulate
async def test_a_mock_around_all_runs_starts_each_without_calls(fake, sim):
    await results(sim, lambda: shop.notify("hello"))
    assert fake.call_count == 4


@simulate
async def test_a_patch_lasts_as_long_as_its_block(sim):
    assert await results(sim, lambda: shop.Till.limit) == [100, 100]
    with mock.patch.object(shop.Till, "limit", 5):
        assert await results(sim, None) == [5, 5]
    assert await results(sim, None) == [100, 100]


@simulate
async def test_an_assignment_in_the_test_reaches_running_nodes(sim):
    assert await results(sim, shop.price) == [10, 10]
    shop.PRICES["tea"] = 7
    assert await results(sim, None) == [7, 7]
    shop.HAS_CACHE = True
    assert await results(sim, None) == [-1, -1]


@simulate
async def test_the_environment_reaches_nodes_and_their_imports(sim, monkeypatch):
    monkeypatch.setenv("SHOP_REGION", "south")
    assert await results(sim, lambda: (shop.REGION, os.environ["SHOP_REGION"])) == [("south", "south")] * 2
    monkeypatch.setenv("SHOP_REGION", "west")
    assert await results(sim, None) == [("south", "west")] * 2


# -- modules ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("mode", [shop.Mode.FAST])
@simulate
async def test_classes_are_the_same_in_parameters_the_test_and_nodes(sim, mode):
    assert await results(sim, lambda: (shop.price(mode), type(shop.Refused()))) == [(-1, shop.Refused)] * 2


@simulate
async def test_nodes_do_not_share_the_state_of_a_module(sim):
    def sell():
        shop.SOLD.append("tea")
        shop.till.total += 10
        return len(shop.SOLD), shop.till.total

    assert await results(sim, sell) == [(2, 20), (2, 20)]


def test_what_an_import_takes_from_its_process_differs_by_node_and_follows_the_seed():
    def seen(seed):
        found = []

        async def test(sim):
            await asyncio.sleep(3)
            found[:] = await results(sim, lambda: (shop.LABEL, shop.Till.opened_s, shop.till.rng.random()))

        assert scenarios.run(test, seed).valid == "valid"
        return found

    first, second = seen(1)
    assert (first[0][:3], second[0][:3], first[1]) == ("n1/", "n2/", 3.0)
    assert first[0][3:] != second[0][3:]
    assert first[2] != second[2]
    assert [first, second] == seen(1) != seen(2)


@simulate
async def test_patches_outlive_the_statements_that_nodes_repeat(sim, monkeypatch):
    monkeypatch.setattr(shop, "NODE_ID", "fixed")
    monkeypatch.setattr(shop.till, "total", 3)
    monkeypatch.setattr(shop.Till, "opened_s", -1)
    seen = await results(sim, lambda: (shop.NODE_ID, shop.till.total, shop.Till.opened_s))
    assert seen == [("fixed", 3, -1)] * 2


@pytest.mark.parametrize(("program", "says"), [("tests.support.shop", "as __main__"), (None, "its own copy")])
@pytest.mark.filterwarnings("ignore:.*found in sys.modules:RuntimeWarning")
def test_a_patch_of_a_module_that_nodes_load_again_is_reported(program, says, tmp_path, monkeypatch):
    (tmp_path / "till_of_a_user.py").write_text("LIMIT = 1\nasync def serve(host): pass\n")
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module(program or "till_of_a_user")
    monkeypatch.setitem(sys.modules, module.__name__, module)

    async def test(sim):
        if program is None:
            sim.isolate(module.__name__)
        with mock.patch.object(module, "LIMIT", 2, create=True):
            sim.node("n1", program or module.serve)
            await asyncio.sleep(1)

    with pytest.raises(ConfigError, match=f"the test has patched {module.__name__}, but .*{says}"):
        scenarios.run(test, 1)


LEADERS = set()


async def lead(host):
    LEADERS.add(host.name)
    shop.SOLD.append("tea")


async def asserts_on_its_own_module(sim):
    sim.node("n1", lead)
    await asyncio.sleep(1)
    assert not LEADERS


async def watches_its_own_module(sim):
    sim.node("n1", lead)
    sim.always(lambda: len(LEADERS) < 2, "one leader")
    await asyncio.sleep(1)


@pytest.mark.parametrize("test", [asserts_on_its_own_module, watches_its_own_module])
def test_an_assertion_on_a_global_that_only_nodes_change_is_no_pass(test):
    result = scenarios.run(test, 1)
    assert result.valid == "unknown"
    assert "LEADERS, which only nodes changed" in result.lines[0]


def test_an_assertion_on_a_variable_of_the_program_gets_a_warning():
    @simulate
    async def test(sim):
        sim.node("n1", lead)
        await asyncio.sleep(1)
        assert not shop.SOLD

    with pytest.warns(UserWarning, match=r"shop\.SOLD, which only nodes changed"):
        test()


def test_a_patch_that_cannot_reach_the_nodes_is_reported():
    async def test(sim):
        with mock.patch.dict(shop.till.options, rounds=True):
            await results(sim, lambda: shop.till.options["rounds"])

    with pytest.raises(ConfigError, match=r"a patch does not reach the nodes: .* line \d+ of .*shop\.py"):
        scenarios.run(test, 1)


# -- captures --------------------------------------------------------------------------------------------------


@simulate
async def test_caplog_and_capsys_have_the_output_of_this_runs_nodes(sim, caplog, capsys):
    await results(sim, shop.complain, ["n1"])
    assert caplog.messages == ["the books do not balance"] * 2
    assert capsys.readouterr().out == "sold out\n" * 2
    caplog.clear()
    with caplog.at_level(logging.INFO):
        await asyncio.sleep(1)
    assert caplog.messages == ["opened", "the books do not balance"]


# -- fixtures --------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def steps():
    return []


@pytest.fixture
def till(steps):
    steps.append("set up")
    yield shop.Till()
    steps.append("torn down")


@simulate
async def test_each_run_has_fresh_fixtures(sim, till, tmp_path, steps):
    assert (till.total, list(tmp_path.iterdir())) == (0, [])
    assert steps == ["set up", "torn down"] * (len(steps) // 2) + ["set up"]
    till.total += 1
    (tmp_path / "file").touch()


class TestMethods:
    def setup_method(self):
        self.sold = []

    @simulate
    async def test_each_run_has_a_fresh_instance(self, sim):
        assert vars(self) == {"sold": []}
        self.sold.append("tea")
        self.is_used = True


@pytest.fixture
def lease():
    random.seed(1)
    return time.time() + 60


@simulate
async def test_a_fixture_has_the_simulated_clock_and_randomness(sim, lease):
    assert (lease - time.time(), random.random()) == (60, random.Random(1).random())


@pytest.fixture
async def port(till):
    async with await asyncio.start_server(lambda _reader, writer: writer.close(), port=7000):
        yield 7000


@pytest.fixture
def address(port):
    return "test", int(port)


@simulate
async def test_an_async_fixture_and_those_that_need_it_run_in_the_simulator(sim, address):
    reader, writer = await asyncio.open_connection(*address)
    with contextlib.closing(writer):
        assert await reader.read() == b""
