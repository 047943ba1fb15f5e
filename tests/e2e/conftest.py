"""Fixtures that keep the tests of commands cheap, and independent of the machine's speed."""

import itertools
from types import SimpleNamespace

import pytest

from splitbrain.harness.search.shrink.driver import Shrinker

#: The pytest plugins of our development tools, which take longer to load than a small suite takes to run.
UNUSED_PLUGINS = (
    "anyio",
    "hypothesispytest",
    "platformdirs",
    "pytest_cov",
    "timeout",
    "xdist",
    "xdist.looponfail",
)


@pytest.fixture(scope="module", autouse=True)
def without_unused_plugins():
    """A pytest that a test starts loads only splitbrain's plugin, which it must still find by itself."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_ADDOPTS", " ".join(f"-p no:{name}" for name in UNUSED_PLUGINS))
        yield


@pytest.fixture
def limit_shrinking(monkeypatch):
    """After `limit_shrinking(attempts=20)`, that is the budget of each search in this process, instead of a time."""

    def limit(*, attempts):
        monkeypatch.setattr(Shrinker, "spent", lambda shrinker: shrinker.attempts / attempts)

    return limit


@pytest.fixture
def step_clock(monkeypatch):
    """After `step_clock(module, step_s=1)`, the module's `time.monotonic` advances that far at each reading."""

    def install(module, *, step_s):
        readings = itertools.count(0.0, step_s)
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: next(readings)))

    return install
