"""The program that calls the undo method of one fault on one node. Guards run it, and so can the user."""

from __future__ import annotations

import argparse
import asyncio
import functools
import json
import os
import shlex
import sys
from concurrent.futures import ThreadPoolExecutor

from splitbrain.harness.clusters.deployment_secrets import register_inherited_secrets
from splitbrain.harness.clusters.external.cluster import endpoints_of
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.systems import by_name
from splitbrain.harness.systems.contract import Node
from splitbrain.harness.systems.custom_faults import faults_of
from splitbrain.harness.systems.serving import call, on_external_node
from splitbrain.harness.systems.tuning import tuned


async def _undo(args: argparse.Namespace) -> None:
    adapter = tuned(by_name(args.system), args.options).adapter
    assert adapter is not None, "only an adapter has faults of its own"
    endpoints = endpoints_of(args.hosts, adapter.port)
    host, port = endpoints[args.node]
    node = Node(args.node, host, "", {name: host for name, (host, _) in endpoints.items()})
    fault = faults_of(adapter)[args.fault]
    undo = functools.partial(
        fault.bound(on_external_node(adapter, port, args.prefix), "undo"), **args.arguments
    )
    await asyncio.wait_for(call(ThreadPoolExecutor(1), undo, node), fault.timeout_s)


def main() -> int:
    """Undo the fault; if that fails, print the reason and this command."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("system", "prefix", "fault", "node"):
        parser.add_argument(name)
    parser.add_argument("hosts", nargs="+")
    for flag in ("--arguments", "--options"):
        parser.add_argument(flag, type=json.loads, default={})
    args = parser.parse_args()
    register_inherited_secrets()
    try:
        asyncio.run(_undo(args))
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
        command = shlex.join([sys.executable, *sys.orig_argv[1:]])
        reason = mask(f"{type(error).__name__}: {error}")
        sys.stderr.write(f"{args.fault} was not undone on {args.node} ({reason}); run by hand: {command}\n")
        return 1
    sys.stderr.write(f"{args.fault} was undone on {args.node}\n")
    return 0


if __name__ == "__main__":
    os._exit(main())  # an undo method that timed out still blocks its thread
