"""The program that undoes one fault on one node.

The user's *adapter* class has two methods for a fault: the *injection* starts it, and the *undo* ends it.

    python -m splitbrain.harness.addons.external.undo db.py:Db PREFIX cut n2 host1:5432 host2:5432

This calls the undo of the adapter's fault `cut` on host2; PREFIX is that of the run's keys. It exits with 0 if the
fault is undone, and with 1 if it may still be active.

The user can run it by hand. If the harness dies while a fault is active, a waiting shell runs it: the fault's *guard*.
In that case the injection may have left processes running, so the guard adds `--after`, which gives this sequence:

    1. If such processes remain, undo early. One of them may be the fault itself, and exit only on the undo.
    2. Wait until they have exited, at most for the fault's timeout.
    3. Undo again, since they may have applied the fault after step 1.

If the injection had not returned when the harness died, the guard also adds `--unfinished`. Step 1 is then skipped,
and the fault is always reported as possibly active.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import functools
import itertools
import json
import os
import shlex
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from splitbrain.harness.addons.external.cluster import POLL_S, endpoints_of, report, warn
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.definition.drivers.custom_faults import faults_of
from splitbrain.harness.definition.drivers.injection_marks import Injection
from splitbrain.harness.definition.drivers.serving import call, on_external_node
from splitbrain.harness.definition.drivers.tuning import tuned
from splitbrain.nemesis.linux import owners

DESCRIPTION = (
    "The program that calls the undo method of one fault on one node. Guards run it, and so can the user."
)
UNFINISHED = "its injection was cut short, and what it had requested may yet take effect"


def _undo(args: argparse.Namespace) -> str:
    """Undo the fault. Return why it may be active all the same, or ""."""
    adapter = tuned(by_name(args.system), args.options).adapter  # loaded, and with the run's options
    assert adapter is not None, "only an adapter has faults of its own"
    endpoints = endpoints_of(args.hosts, adapter.port)
    host, port = endpoints[args.node]
    addresses = {name: address for name, (address, _port) in endpoints.items()}
    no_directory = ""  # the files of an external node are out of reach
    node = Node(args.node, host, no_directory, addresses)
    fault = faults_of(adapter)[args.fault]
    if not fault.traits.has_undo:
        # A fault without an undo has a guard only until its injection returns. So being here means that the injection
        # was cut short.
        return UNFINISHED
    adapter_for_node = on_external_node(adapter, port, args.prefix)
    undo_method = fault.bound(adapter_for_node, "undo")
    undo = functools.partial(undo_method, **args.arguments)

    def call_undo() -> None:
        """Call `undo(node)`, in a thread unless it is a coroutine. Raise if it fails or times out."""
        asyncio.run(asyncio.wait_for(call(ThreadPoolExecutor(1), undo, node), fault.timeout_s))

    still_running = ""
    if args.after:
        # `args.after` is a list such as ["p_cut@n2", 4711, [4720]]. It has the text that marks the environment of the
        # injection's processes, the pid of the process that called the injection, and the pids of processes to ignore.
        injection = Injection(*args.after)
        if not args.unfinished and injection.processes():  # step 1
            with contextlib.suppress(Exception):  # only a failure of step 3 counts
                call_undo()
        still_running = _wait_for(injection, f"{args.fault} on {args.node}", fault.timeout_s)  # step 2
    call_undo()  # step 3; without `--after`, the only step

    if still_running:
        return f"its undo has run, but before the end of {still_running}"
    if args.unfinished:
        return f"its undo has run, but {UNFINISHED}"
    return ""


def _wait_for(injection: Injection, title: str, timeout_s: float) -> str:
    """Wait until the processes of an injection have exited.

    Also wait for the *clients' process*, in which the harness called the injection, since it could start more.
    Return "" once they have all exited, or the names of those that remain at the timeout.
    """
    deadline_s = time.monotonic() + timeout_s
    is_announced = False
    while True:
        processes = {}
        if owners.runs(injection.session):  # the session's ID is the pid of the clients' process
            processes[injection.session] = "the clients' process"
        processes |= injection.processes()
        names = ", ".join(f"{name} (pid {pid})" for pid, name in processes.items())
        if not names or time.monotonic() >= deadline_s:
            return names
        if not is_announced:
            report(
                f"waiting up to {timeout_s:g} s for the injection of {title} to end, in order to undo it: {names}"
            )
            is_announced = True
        time.sleep(POLL_S)


def main() -> int:
    """Undo the fault; if that fails, print the reason and this command."""
    parser = argparse.ArgumentParser(description=DESCRIPTION)
    for name in ("system", "prefix", "fault", "node"):
        parser.add_argument(name)
    parser.add_argument("hosts", nargs="+")
    for flag in ("--arguments", "--options"):
        parser.add_argument(flag, type=json.loads, default={})
    parser.add_argument("--after", type=json.loads, help="the injection whose processes to wait for")
    parser.add_argument("--unfinished", action="store_true", help="the injection has not returned")
    args = parser.parse_args()
    shell.register_visible_secrets()  # so that `mask` hides passwords from the environment
    try:
        why_maybe_active = _undo(args)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
        # Show the user this command without the guard's flags, which begin at `--after`.
        words = itertools.takewhile(lambda word: word != "--after", sys.orig_argv[1:])
        command = shlex.join([sys.executable, *words])
        reason = mask(f"{type(error).__name__}: {error}")
        report(f"{args.fault} was not undone on {args.node} ({reason}); run by hand: {command}")
        return 1
    if why_maybe_active:
        warn(args.fault, args.node, why_maybe_active)
        return 1
    report(f"{args.fault} was undone on {args.node}")
    return 0


if __name__ == "__main__":
    os._exit(main())  # an undo method that timed out still blocks its thread
