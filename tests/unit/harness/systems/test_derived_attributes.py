"""A subclass of a built-in adapter can treat each of its attributes as plain data."""

import pytest

from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.definition.drivers.loading import system_at
from splitbrain.harness.definition.drivers.options import with_options
from splitbrain.harness.systems import adapters


@pytest.mark.parametrize("name", adapters.names())
def test_each_attribute_can_be_read_from_the_class_and_set_on_an_instance(name):
    for attribute in System.__annotations__:
        system = system_at(name)
        assert getattr(type(system), attribute) == getattr(system, attribute)
        setattr(system, attribute, value := object())
        assert getattr(system, attribute) is value


def test_a_derived_attribute_follows_the_options_and_can_be_extended():
    class Mine(type(system_at("hashicorp_raft"))):
        @property
        def environment(self):
            return {**super().environment, "GOMAXPROCS": "1"}

    mine = with_options(Mine(), {"snapshot_entries": 8})
    assert mine.environment.items() >= {"RAFTKV_SNAPSHOT_ENTRIES": "8", "GOMAXPROCS": "1"}.items()
