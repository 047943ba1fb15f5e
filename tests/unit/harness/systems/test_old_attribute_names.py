"""The attributes that release 0.4.0 gave to `System` keep working under their old names."""

import copy
import dataclasses

import pytest

from splitbrain import System
from splitbrain._compat.attributes import RENAMED
from splitbrain.harness import systems
from splitbrain.harness.systems.adapter_driver import ExternalDriver
from splitbrain.harness.systems.adapters.openbao import OpenBao

VALUES = {"unfelt": {"kill": "it forgets everything"}, "calls_kernel": False, "look_timeout_s": 7.0}
#: The built-in adapter sets two of the attributes under their new names.
BASES = pytest.mark.parametrize("base", [System, OpenBao])


def in_the_body(base, name, value):
    return type("Db", (base,), {name: value})()


def in_a_mixin(base, name, value):
    return type("Db", (type("Mixin", (), {name: value}), base), {})()


def in_a_later_base(base, name, value):
    return type("Db", (type("First", (base,), {}), type("Second", (base,), {name: value})), {})()


def in_a_parent(base, name, value):
    return type("Db", (type("Parent", (base,), {name: value}),), {})()


def as_a_property(base, name, value):
    return type("Db", (base,), {name: property(lambda _: value)})()


def on_the_instance(base, name, value):
    adapter = type("Db", (base,), {})()
    setattr(adapter, name, value)
    return copy.copy(adapter)


def over_the_other_name(base, name, value):
    other = RENAMED.get(name) or next(old for old, new in RENAMED.items() if new == name)
    return in_the_body(type("Parent", (base,), {other: "overridden"}), name, value)


@BASES
@pytest.mark.parametrize(
    "define",
    [
        in_the_body,
        in_a_mixin,
        in_a_later_base,
        in_a_parent,
        as_a_property,
        on_the_instance,
        over_the_other_name,
    ],
)
def test_a_value_under_either_name_is_read_under_both(base, define):
    for old, new in RENAMED.items():
        for name in (old, new):
            adapter = define(base, name, VALUES[old])
            assert getattr(adapter, old) == getattr(adapter, new) == VALUES[old]


def test_classes_have_the_old_names():
    assert (System.look_timeout_s, System.calls_kernel, System.unfelt) == (1.0, False, {})
    assert (OpenBao.look_timeout_s, OpenBao.calls_kernel) == (2.0, True)
    assert systems.by_name("raft").unfelt == {}


@BASES
def test_a_property_can_extend_the_inherited_value(base):
    class Slow(base):
        @property
        def look_timeout_s(self):
            return 3 * super().look_timeout_s

    class Slower(Slow):
        @property
        def status_timeout_s(self):
            return 1 + super().status_timeout_s

    assert Slow().status_timeout_s == 3 * base.status_timeout_s
    assert Slower().look_timeout_s == 1 + 3 * base.status_timeout_s


def test_the_driver_gets_the_old_names_of_a_frozen_dataclass():
    @dataclasses.dataclass(frozen=True)
    class Db(System):
        look_timeout_s: float = 2.0
        calls_kernel = True
        unfelt = VALUES["unfelt"]

    driver = ExternalDriver(Db(5.0), "db.py:Db")
    assert (driver.service.status_timeout_s, driver.service.bypasses_libc) == (5.0, True)
    assert driver.inapplicable_faults == driver.unfelt == VALUES["unfelt"]


def test_an_old_name_that_is_assigned_to_the_class_later_counts(tmp_path):
    (tmp_path / "late.py").write_text(
        "import splitbrain\nclass Db(splitbrain.System): pass\nDb.look_timeout_s = 9.0\n"
    )
    assert systems.by_name(f"{tmp_path}/late.py:Db").service.status_timeout_s == 9.0
