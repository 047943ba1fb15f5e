"""An adapter that sets an attribute by its former name is told today's."""

import pytest

from splitbrain import System
from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver
from splitbrain.harness.errors import ConfigError


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        ("unfelt", {"clock": "it has none"}, "inapplicable_faults"),
        ("calls_kernel", True, "bypasses_libc"),
        ("look_timeout_s", property(lambda _self: 5.0), "status_timeout_s"),
    ],
)
def test_a_former_name_is_refused_even_in_a_base_class(old, value, new):
    base = type("Base", (System,), {old: value})
    with pytest.raises(ConfigError, match=f"sets {old}, .*; rename it to {new}$"):
        ExternalDriver(type("Db", (base,), {})(), "db.py:Db")
    assert hasattr(System, new)


def test_one_message_names_all_former_names():
    adapter = type("Db", (System,), {"unfelt": {}, "calls_kernel": True})()
    with pytest.raises(
        ConfigError, match=r"sets unfelt and calls_kernel.*inapplicable_faults and bypasses_libc"
    ):
        ExternalDriver(adapter, "db.py:Db")
