"""The step of `splitbrain verify` that asks an SQL server for the isolation level of the adapter's transactions.

An adapter may set a level that holds for only one transaction. The server would then be blamed for anomalies that its
actual level allows. So the server is asked in two successive transactions, and the weaker answer is compared
with the level that was set:

>>> compare_levels("serializable", ["serializable", "read committed"]).result
'wrong'
>>> compare_levels("read committed", ["serializable", "serializable"]).result
'ok'
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

from splitbrain.harness.clusters.real.clients import Clients
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.commands.adapter_checks import PAUSE_S, RETRY_S, Finding
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.systems.adapters.db_api import LEVELS
from splitbrain.harness.systems.adapters.sql_table import SETUP_TIMEOUT_S, SqlSystem

WHAT = "transactions have the isolation level that was set"
#: The name of this step's client among `clients`, which call the adapter in another process.
_CLIENT = "isolation"


async def check_isolation(cluster: RealCluster, clients: Clients, system: System) -> AsyncIterator[Finding]:
    """Yield one finding; none unless the adapter is an `SqlSystem` that sends its requests itself, not by a program."""
    if not isinstance(system, SqlSystem) or system.client_command:
        return
    nodes = [clients.node(node) for node in cluster.client_nodes]
    workload = "register"  # a client needs one, but this step performs none of its operations
    no_options: dict[str, Any] = {}
    await clients.ask("open", _CLIENT, nodes, SETUP_TIMEOUT_S, workload, no_options)

    # Ask until the server answers, for at most `RETRY_S`.
    response: dict[str, Any] = {"error": "no response"}
    try:
        async with asyncio.timeout(RETRY_S):
            while True:
                # Call the adapter's method `_isolation_levels`, with an empty key and no value.
                response = await clients.ask("do", _CLIENT, "_isolation_levels", "", None)
                if response["type"] == "ok":
                    break
                await asyncio.sleep(PAUSE_S)
    except TimeoutError:
        yield Finding(WHAT, "unknown", f"the server was not reached: {response['error']}")
        return
    finally:
        await clients.ask("close", _CLIENT)

    requested, *reported = response["value"]
    yield compare_levels(requested, reported)


def compare_levels(requested: str, reported: Sequence[str]) -> Finding:
    """Judge the levels that the server reported for successive transactions. `requested` is "" if it is not known."""
    if not reported:
        return Finding(WHAT, "skipped", "the server did not report its level")

    # `LEVELS` goes from the weakest to the strongest. A server may give a stronger level than was requested.
    expected = requested or reported[0]
    weakest = min(reported, key=LEVELS.index)
    if LEVELS.index(weakest) < LEVELS.index(expected):
        remedy = (
            "name the level in `begin`, or set it for the session in `connect` if no pooler is in between"
        )
        why = f"{expected} was set, but a transaction ran at {weakest}; {remedy}"
        return Finding(WHAT, "wrong", why)

    detail = f"the server reports {weakest}"
    if weakest != LEVELS[-1]:
        detail += "; by default, `append`, `wr` and `bank` expect serializable"
    return Finding(WHAT, "ok", detail)
