"""An adapter can waive the guarantees that sweeps expect of a replicated system."""

import pytest

from splitbrain import System
from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver
from splitbrain.harness.definition.drivers.raft.driver import RaftDriver
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.systems.adapters.redis_cluster import RedisCluster

pytestmark = pytest.mark.parametrize("name", ["persists_data", "serves_with_majority"])


def driver_of(base=System, **members):
    return ExternalDriver(type("Db", (base,), members)(), "db.py:Db")


def test_a_guarantee_holds_by_default(name):
    assert getattr(driver_of(), name) is getattr(RaftDriver(), name) is True


def test_a_guarantee_may_depend_on_an_option(name):
    driver = driver_of(is_safe=True, **{name: property(lambda self: self.is_safe)})
    assert getattr(driver, name)
    assert not getattr(driver.with_options({"is_safe": False}), name)


def test_a_subclass_of_a_built_in_adapter_inherits_a_waiver(name, monkeypatch):
    monkeypatch.setattr(RedisCluster, name, False)
    assert not getattr(driver_of(RedisCluster), name)


def test_a_guarantee_must_be_a_boolean(name):
    with pytest.raises(ConfigError, match=f"has the {name} 'no'; give True or False"):
        driver_of(**{name: "no"})
