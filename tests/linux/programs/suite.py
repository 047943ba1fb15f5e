"""Runs each test of another project in a process of its own, and prints `@ TEST STATUS` before and after it.

    suite.py SKIPPED MODULE               of CPython's package `test`
    suite.py SKIPPED BINARY DIRECTORY     of a Go package, compiled with `go test -c`

SKIPPED is the number of tests to leave out at the start, so that a run can continue after one that ended it.
"""

import functools
import os
import select
import signal
import subprocess
import sys
import unittest

TIMEOUT_S = 90
STATUSES = {0: "passed", 77: "skipped"}


def flattened(suite):
    for test in suite:
        yield from flattened(test) if isinstance(test, unittest.TestSuite) else [test]


def run_case(case):
    result = unittest.TextTestRunner(verbosity=0).run(unittest.TestSuite([case]))
    return 1 if not result.wasSuccessful() else 77 if result.skipped else 0


def python_tests(module):
    from test import support  # noqa: PLC0415

    support.use_resources = []  # above all, no network
    return {
        case.id(): functools.partial(run_case, case)
        for case in flattened(unittest.defaultTestLoader.loadTestsFromName(module))
        if "ThreadedVSOCK" not in case.id()  # a network namespace does not confine its connection
    }


def go_tests(binary, directory):
    def run(name):
        command = [binary, "-test.short", "-test.v", f"-test.timeout={TIMEOUT_S - 5}s", f"-test.run=^{name}$"]
        done = subprocess.run(
            command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
        )
        os.write(1, done.stdout[-3000:] if done.returncode else b"")
        return 1 if done.returncode else 77 if f"\n--- SKIP: {name} ".encode() in done.stdout else 0

    names = subprocess.check_output([binary, "-test.list=^Test"], cwd=directory, text=True).split()
    return {name: functools.partial(run, name) for name in names if name.startswith("Test")}


def status_of(test):
    if (child := os.fork()) == 0:
        os._exit(test())
    with open(os.pidfd_open(child), "rb", buffering=0) as process:
        if not select.select([process], [], [], TIMEOUT_S)[0]:
            os.kill(child, signal.SIGKILL)
    return STATUSES.get(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), "failed")


if __name__ == "__main__":
    tests = (python_tests if len(sys.argv) == 3 else go_tests)(*sys.argv[2:])
    for name in list(tests)[int(sys.argv[1]) :]:
        print(f"\n@ {name} started", flush=True)
        print(f"\n@ {name} {status_of(tests[name])}", flush=True)
