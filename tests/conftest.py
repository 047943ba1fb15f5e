"""Shared configuration: the tiers, the rule for skips, the command fixture, and the settings of Hypothesis."""

import gc
import itertools
import os
import random
import re
import shutil
import signal
import time
import warnings
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from splitbrain.harness.addons.asyncio.sim.isolation import global_state
from splitbrain.harness.addons.virtual.provider import require_tracer
from splitbrain.harness.definition.config.credentials.detection import is_secret_name
from splitbrain.harness.errors import SetupError
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.sim.kernel import gc_control
from tests.support import offline
from tests.support.command import InlineExecutor, run_command, user_code_unloaded

#: In CI a skip is a failure, unless its message matches one of these patterns. The value says why it is allowed.
ALLOWED_SKIPS = {
    r"new in Python 3|this Python does not have it|import '_interpreters'": ".ci/newest-python runs these tests",
    r"this kernel has netem": "the test is about kernels without netem",
    r"netem: ": "a kernel without netem runs these tests in a guest (test_nemesis_uml.py)",
    r"no cowsql-demo": "the affected version is in neither Debian 12 nor conda-forge",
    r"no build of (redisraft|toydb|hashicorp|nuraft|openldap)": "these versions have no package",
    r"no server of an example": "the servers of examples/protocols take a gigabyte, and no built-in adapter needs them",
    r"(consul|mariadb\S*|nats-server|rabbitmq-server|raftkv|zkServer.sh) is not installed": (
        "`.ci/prepare` installs no server for a single test of test_external.py"
    ),
    r"this compiler builds another server": "test_released_digests.py has the same cases without a compiler",
    r"this checkout lacks the commit": "a shallow clone has no releases to compare with; our workflows fetch them",
    r"systemd removes its scopes itself": "the test is about machines without systemd",
}

# A shell starts what it runs in the background with Ctrl-C ignored, and so would be all that the tests start.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The collected tests are a large heap that never becomes garbage; Python and the simulator would scan it very often.
gc.set_threshold(50_000)
gc_control.GROWTH_MIN = 2_000_000

# The simulator guards every module of a loaded package in each run. No simulated test uses these packages.
global_state.TOOLS |= {
    "Cython", "bson", "cryptography", "docker", "griffe", "grimp", "invoke", "jinja2", "kazoo", "nacl", "networkx",
    "paramiko", "pika", "psycopg", "psycopg_binary", "pymongo", "pymysql", "pysyncobj", "yaml",
}  # fmt: skip

# How long an example takes, or making one up, says more about who else uses the machine than about the code. And the
# same examples each time: a change is judged by what it changes. For others: `--hypothesis-profile other-examples`.
PATIENT = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}
settings.register_profile("splitbrain", derandomize=True, **PATIENT)
settings.register_profile("other-examples", max_examples=1_000, **PATIENT)
settings.load_profile("splitbrain")


def pytest_addoption(parser):
    parser.addoption(
        "--update-golden", action="store_true", help="rewrite the golden files from today's output"
    )
    parser.addoption(
        "--corpus", type=Path, metavar="DIR", help="other projects' histories, for `make test-corpus`"
    )


def pytest_configure(config):
    if not config.getoption("--hypothesis-profile", None):
        # Hypothesis would parse every loaded module for constants, so that an edit anywhere changed all examples.
        providers.is_local_module_file = lambda _path: False
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(StaggeredCollection(config.workerinput["workerid"]))


class StaggeredCollection:
    """Each xdist worker imports the files in its own order, and so reuses the bytecode that the others have written."""

    def __init__(self, worker):
        self.order = random.Random(worker)

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self, collector):
        report = yield
        if isinstance(collector, pytest.Directory):
            self.order.shuffle(report.result)
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, items):
        """All workers must list the tests in one order."""
        items.sort(key=lambda item: (item.path, isinstance(item, pytest.DoctestItem)))


@pytest.hookimpl(wrapper=True)
def pytest_collect_file(file_path):
    """Search a file of the tests for doctests only if it has a prompt."""
    collectors = yield
    if file_path.suffix == ".py" and b">>>" not in file_path.read_bytes():
        return [collector for collector in collectors if type(collector).__name__ != "DoctestModule"]
    return collectors


def pytest_collection_modifyitems(config, items):
    """Tests of other projects' histories exist only where `--corpus` names them."""
    if config.getoption("--corpus", None) is None:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("corpus")])
        items[:] = [item for item in items if not item.get_closest_marker("corpus")]


def pytest_itemcollected(item):
    """Outside tests/system, `make test-system` looks only at the files that name its marker."""
    if item.get_closest_marker("system") and item.path.parent.name != "system":
        assert "mark.system" in item.path.read_text(encoding="utf-8"), f"{item.nodeid} would never run"


@pytest.fixture
def stale_link_counts(monkeypatch):
    """As on fuse-overlayfs, an open file still counts a link after its last name is removed."""
    real_fstat = os.fstat

    def fstat(descriptor):
        fields, named_fields = real_fstat(descriptor).__reduce__()[1]
        return os.stat_result((*fields[:3], fields[3] or 1, *fields[4:]), named_fields)

    monkeypatch.setattr(os, "fstat", fstat)


@pytest.fixture(scope="session")
def c_compiler():
    if not shutil.which("cc"):
        pytest.skip("no C compiler; on Debian: apt-get install gcc libc6-dev")


@pytest.fixture
def host_tracer():
    """Return the tracer of `--cluster virtual`, or skip the test where it cannot run."""
    try:
        return require_tracer()
    except SetupError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session", autouse=True)
def _same_advice_on_every_machine():
    """Advice and templates name the clusters that work here. A provider still rejects one that does not."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "splitbrain.harness.definition.config.availability.why_unavailable", lambda _cluster: ""
        )
        yield


@pytest.fixture(scope="module", autouse=True)
def collect_garbage_of_system_tests(request):
    """An error in a finalizer fails the module that left the object, instead of crashing pytest after its summary."""
    yield
    if request.config.getoption("markexpr").startswith("system"):
        gc.collect()


@pytest.fixture(scope="module", autouse=True)
def unload_user_code():
    """Many test modules load a `mine.py` of their own, and must not find that of an earlier one."""
    with user_code_unloaded():
        yield


@pytest.fixture(scope="session", autouse=True)
def without_inherited_secrets():
    """With a token in the developer's shell, no run on `local` would keep its nodes' data."""
    with pytest.MonkeyPatch.context() as patch:
        for name in set(filter(is_secret_name, os.environ)) - {"PWD"}:
            patch.delenv(name)
        yield


@pytest.fixture(scope="session")
def absent_engine():
    with offline.AbsentEngine() as engine:
        yield engine


@pytest.fixture(autouse=True)
def quick_tier_stays_offline(request, monkeypatch, absent_engine):
    """A quick test fails if it turns to a Docker engine or to another machine, even if its code handles the error."""
    if any(map(request.node.get_closest_marker, ("integration", "system", "long"))):
        yield
        return
    monkeypatch.setenv("DOCKER_HOST", absent_engine.address)
    with offline.outside_refused() as attempts:
        yield
    assert not attempts + absent_engine.take_requests(), "mark the test as `integration` or `system`"


@pytest.fixture(autouse=True)
def forget_secrets(monkeypatch):
    """The secrets of one test must not mask the output of the next, or keep it from storing its nodes' data."""
    monkeypatch.setattr("splitbrain.harness.definition.config.credentials.masking._known", {})
    monkeypatch.setattr("splitbrain.harness.definition.config.credentials.masking._public", set())


@pytest.fixture(scope="session", autouse=True)
def without_start_for_capacity():
    """Each test has a new adapter, so each of its runs would start a second cluster. See test_fitting.py."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("splitbrain.harness.search.subjects.fitting.FITTED_RUN_S_MIN", float("inf"))
        yield


@pytest.fixture(scope="session")
def cli():
    """Run a command in this process: `cli("run", "--seed", 1, cwd=tmp_path)` returns a `CommandResult`."""
    return run_command


@pytest.fixture(scope="session", autouse=True)
def user_state(tmp_path_factory):
    """Keep the tests' records out of the developer's home directory."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture
def inline_workers(monkeypatch):
    """With `--jobs 1`, run tasks in this process: a fork of it is slow, and a nightly run makes one for each phase."""
    local = pool.local
    monkeypatch.setattr(pool, "local", lambda jobs: InlineExecutor if jobs == 1 else local(jobs))


@pytest.fixture(scope="module")
def unclosed_resources():
    """Collect the connections and pipes that a module's programs left open, so that no later test is warned of them."""
    yield
    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        gc.collect()


@pytest.fixture
def golden(request):
    """Compare text with a file of the repository: `golden("tests/golden/x.txt", text)`."""

    def compare(name, text):
        file = Path(__file__).parents[1] / name
        if request.config.getoption("--update-golden"):
            file.write_text(text, encoding="utf-8")
        assert text == file.read_text(encoding="utf-8"), "if the change is intended, use --update-golden"

    return compare


@pytest.fixture
def corpus(request):
    """The folder of other projects' histories."""
    return request.config.getoption("--corpus")


def fail_unlisted_skip(report):
    if os.environ.get("CI") and report.skipped and not hasattr(report, "wasxfail"):
        message = report.longrepr[2]
        if not any(re.search(pattern, message) for pattern in ALLOWED_SKIPS):
            report.outcome = "failed"
            report.longrepr = (
                f"{message}\nIn CI a skip is a failure: install what is missing, or list it in ALLOWED_SKIPS"
            )
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return fail_unlisted_skip((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return fail_unlisted_skip((yield))


@pytest.fixture
def ticking_clock(monkeypatch):
    """CPU time that advances by a microsecond at each reading; the real one may stand still for milliseconds."""
    readings = itertools.count()
    monkeypatch.setattr(time, "process_time", lambda: next(readings) / 1e6)
