"""The pytest plugin: it has the fixture for `splitbrain.Recorder`, and loads the plugin for `splitbrain.simulate`.

pytest loads it wherever splitbrain is installed. So it imports almost nothing, and uses no hook that an old pytest
lacks.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain.harness import parts

if TYPE_CHECKING:
    from splitbrain.harness.testing.recorder import Recorder

pytest_plugins = [module for role, module in parts.MODULES.items() if role == "pytest plugin"]


@pytest.fixture  # type: ignore[untyped-decorator, unused-ignore]
def splitbrain_recorder(request: Any, tmp_path_factory: Any) -> Iterator[Callable[..., Recorder]]:
    """Make recorders, as in `splitbrain_recorder("kv")`. The test fails unless their histories are valid."""
    from splitbrain.harness.testing.recorder_fixture import PathClaims, Recorders  # noqa: PLC0415 - see the module

    recorders = Recorders(
        tmp_path_factory.mktemp("splitbrain"), PathClaims(request.config, tmp_path_factory.getbasetemp())
    )
    request.config.pluginmanager.register(recorders)
    yield recorders.create
    request.config.pluginmanager.unregister(recorders)
    recorders.check()  # other fixtures may have recorded more in their teardown
    recorders.release_paths()


@pytest.hookimpl(tryfirst=True)  # type: ignore[untyped-decorator, unused-ignore]
def pytest_runtest_makereport(item: Any) -> None:
    """Turn each `Validity` that was given to `record_property` into a string, since xdist sends no subclasses."""
    if (validity := sys.modules.get("splitbrain.checkers.validity")) is None:  # see the module
        return

    def plain(value: Any) -> Any:
        if type(value) is dict:
            return dict(map(plain, value.items()))
        if type(value) in {list, tuple, set, frozenset}:
            return type(value)(map(plain, value))
        return str(value) if isinstance(value, validity.Validity) else value

    with contextlib.suppress(RecursionError):
        item.user_properties[:] = plain(item.user_properties)
