"""What programs change in the standard library belongs to one life of one host, as with two real processes."""

import asyncio
import csv
import decimal
import email.charset
import gettext
import locale
import logging
import mimetypes
import shutil
import socket
import sys
import tempfile
import threading
import urllib.request
import warnings

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios

LOGGER = "test_registries"


def logger():
    return logging.getLogger(LOGGER)


def policy():
    return type("Policy", (asyncio.DefaultEventLoopPolicy,), {})()


REGISTRIES = {
    "level of a logger": (lambda: logger().setLevel("DEBUG"), lambda: logger().isEnabledFor(logging.DEBUG)),
    "disabled logger": (lambda: setattr(logger(), "disabled", True), lambda: logger().disabled),
    "propagate": (lambda: setattr(logger(), "propagate", False), lambda: logger().propagate),
    "handlers": (lambda: logger().addHandler(logging.NullHandler()), lambda: len(logger().handlers)),
    "handlers set": (lambda: setattr(logger(), "handlers", [1]), lambda: len(logger().handlers)),
    "filters": (lambda: logger().addFilter(bool), lambda: len(logger().filters)),
    "filters of root": (lambda: logging.root.addFilter(bool), lambda: len(logging.root.filters)),
    "logging.disable": (lambda: logging.disable(50), lambda: logging.root.manager.disable),
    "names of levels": (lambda: logging.addLevelName(5, "TRACE"), lambda: logging.getLevelName(5)),
    "factory of records": (lambda: logging.setLogRecordFactory(print), logging.getLogRecordFactory),
    "warnings": (lambda: warnings.simplefilter("error", BytesWarning), lambda: len(warnings.filters)),
    "locale": (lambda: locale.setlocale(locale.LC_ALL, "C"), lambda: locale.setlocale(locale.LC_ALL)),
    "timeout of sockets": (lambda: socket.setdefaulttimeout(5), lambda: socket.getdefaulttimeout() or 0),
    "mimetypes": (lambda: mimetypes.add_type("a/b", ".zz"), lambda: mimetypes.guess_type("x.zz")[0]),
    "decimal": (lambda: setattr(decimal.getcontext(), "prec", 5), lambda: decimal.getcontext().prec),
    "decimal default": (lambda: setattr(decimal.DefaultContext, "prec", 5), lambda: decimal.Context().prec),
    "excepthook": (lambda: setattr(sys, "excepthook", print), lambda: sys.excepthook),
    "excepthook of threads": (lambda: setattr(threading, "excepthook", print), lambda: threading.excepthook),
    "sys.path": (lambda: sys.path.insert(0, "/mine"), lambda: "/mine" in sys.path),
    "sys.argv": (lambda: sys.argv.append("mine"), lambda: "mine" in sys.argv),
    "sys.stdout": (lambda: setattr(sys, "stdout", sys.__stderr__), lambda: sys.stdout is sys.__stderr__),
    "recursion limit": (lambda: sys.setrecursionlimit(5000), sys.getrecursionlimit),
    "policy": (lambda: asyncio.set_event_loop_policy(policy()), lambda: type(asyncio.get_event_loop_policy())),
    "archives": (lambda: shutil.register_archive_format("mine", print), lambda: len(shutil.get_archive_formats())),
    "dialects": (lambda: csv.register_dialect("mine", delimiter="|"), lambda: "mine" in csv.list_dialects()),
    "charsets": (lambda: email.charset.add_charset("mine"), lambda: "mine" in email.charset.CHARSETS),
    "opener": (lambda: urllib.request.install_opener(1), lambda: urllib.request._opener),
    "gettext": (lambda: gettext.textdomain("mine"), gettext.textdomain),
    "tempdir": (lambda: setattr(tempfile, "tempdir", "/mine"), lambda: tempfile.tempdir),
}  # fmt: skip


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore:.*slated for removal:DeprecationWarning")  # policies, since Python 3.14
@pytest.mark.parametrize("name", REGISTRIES)
def test_a_host_sees_no_change_of_another(name):
    change, look = REGISTRIES[name]
    outside = look()

    def scenario(sim):
        seen = {}

        async def changes(host):
            seen.setdefault("lives", []).append(look())
            change()
            assert look() != outside
            await asyncio.sleep(1)
            assert look() != outside, "it has lost its own change"
            host.storage["kept"] = True

        async def looks(host):
            await asyncio.sleep(0.5)
            seen[host.name] = look()

        changing = sim.node("a", changes)
        sim.node("b", looks)

        async def test():
            await asyncio.sleep(0.7)
            await sim.world.kill("a")
            await sim.world.start("a")
            await asyncio.sleep(2)
            assert changing.storage["kept"]
            assert seen == {"lives": [outside, outside], "b": outside}
            assert look() == outside

        return test

    found = scenarios.run(scenario, 1)
    assert found.valid == "valid", found.lines
    assert look() == outside


def test_caplog_has_what_hosts_log_at_the_level_that_the_test_has_set(caplog):
    caplog.set_level(logging.DEBUG, logger=LOGGER)

    def scenario(sim):
        async def program(host):
            logger().debug("from %s", host.name)
            logger().setLevel(logging.ERROR)
            logger().info("not shown")

        sim.node("a", program)
        sim.node("b", program)

        async def test():
            await asyncio.sleep(1)
            logger().debug("from the test")

        return test

    assert scenarios.run(scenario, 1).valid == "valid"
    caplog.clear()  # the first run may have been repeated
    assert scenarios.run(scenario, 1).valid == "valid"
    assert sorted(record.getMessage() for record in caplog.records) == ["from a", "from b", "from the test"]
