"""Gathers evidence during a run that each node of the cluster takes part.

A client moves on when a node rejects it, so one working node can serve all of a run's operations (its *load*), and hide
that the others are dead. A node gives *evidence* by answering a client, or by receiving the updates.
To get it, a *probe* sends a request to one node alone, through the system's *adapter*.

A fault may put a working node out of service for good, so the nodes are looked at twice:

    before the first fault   each node that has not answered the load gets a read
    after the final reads    `harness.run.probes.node_evidence` decides, with what is known by then
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
from collections.abc import AsyncIterator, Sequence

from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.drivers.capabilities import has_stubs
from splitbrain.harness.definition.drivers.contract import CONNECT
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.probes.node_evidence import NodeEvidence, Writer, on_other_keys
from splitbrain.harness.run.probes.replication_probe import Send
from splitbrain.harness.run.probes.settling import declared_settle_s

FIRST_PROBE_S = 1.0  # by then the load has usually reached every node
REPEATED_MAX = 16  # at most so many of the load's reads, and so many of its updates, are repeated as probes


class NodeProbe:
    """Records the nodes that serve no client in `RunRecord.silent_nodes`. Create it once the cluster is open."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._nodes: list[str] = []  # those to examine; none if this run probes no nodes
        if run.components.system.adapter is not None and run.plan.probes_nodes and len(run.plan.nodes) > 1:
            jobs = run.cluster.finished_jobs()  # they ran once and exited, such as a schema migration
            self._nodes = [node for node in run.plan.nodes if node not in jobs]
        #: The nodes that clients should reach, and have not yet. If there is only one, the load is probe enough.
        self._unreached = list(run.client_nodes) if self._nodes and len(run.client_nodes) > 1 else []
        self._answered: set[str] = set()
        #: By node, the error of its first failed probe. It is the one to report, since faults may cause later ones.
        self._first_errors: dict[str, str] = {}
        self._events_seen = 0  # how many events of the run's history have been read
        self._attempts = itertools.count()  # numbers the clients of the probes

    # -- before the first fault

    @contextlib.asynccontextmanager
    async def watching(self) -> AsyncIterator[None]:
        """Probe the nodes before the first fault."""
        if not self._nodes:
            yield
            return
        task = asyncio.create_task(self._watch())
        try:
            yield
        finally:
            task.cancel()
            # Ignore any error of the task, since `finish` would meet it again.
            await asyncio.gather(task, return_exceptions=True)

    async def _watch(self) -> None:
        halfway_to_faults_s = [event.start_ms / 1000 / 2 for event in self._run.plan.faults]
        await asyncio.sleep(min([FIRST_PROBE_S, *halfway_to_faults_s]))
        self._note_answers()
        await asyncio.gather(*map(self._probe, self._unreached))

    async def _probe(self, node: str) -> None:
        """Send a request without an effect. Where the adapter has none, only connect."""
        run = self._run
        workload = ""  # the family of operations that the client is opened for; "" for that of the run
        reads = (op for op in (*run.plan.final, *run.plan.ops) if op.is_read and op.f != "scan")
        request = next(reads, None)
        if request is None and "register" in run.components.system.contracts:  # the adapter can read keys
            request = PlannedOp(at_us=0, worker=0, f="read", key="probe")
            workload = "register"
        async with self._client_of(node, workload) as send:
            error = await send(request or PlannedOp(at_us=0, worker=0, f=CONNECT, key=None))
        if error:
            self._first_errors.setdefault(node, error)
        elif request is not None:  # a connection alone proves nothing
            self._answered.add(node)

    # -- after the final reads

    async def finish(self) -> None:
        """Probe the healed cluster, and record the nodes that have never served a client."""
        run = self._run
        if not self._nodes or not (requests := self._successful_requests()):
            return  # if nothing has succeeded, other checks say so
        self._note_answers()
        recovery = run.record.recovery
        if recovery is not None and recovery.is_stuck:
            return  # the run has failed, and its nodes would only time out
        evidence = NodeEvidence(
            run.cluster,
            self._client_of,
            requests,
            self._writer(requests),
            settle_s=declared_settle_s(run.plan.config, run.components.system.adapter) or 0.0,
            backoff_s=recovery.timeout_s if recovery is not None and run.record.faults else 0.0,
        )
        excused = [node for node in self._nodes if recovery is not None and recovery.excuse_for(node)]
        silent = await evidence.silent_nodes(self._nodes, self._answered, excused)
        for name, node in sorted(silent.items()):
            run.record.silent_nodes[name] = node._replace(error=self._first_errors.get(name, node.error))

    def _writer(self, requests: Sequence[PlannedOp]) -> Writer:
        """Return the load's updates; or, if none of them is a plain write, a write of a register.

        A bank transfer, for example, has no larger form, and fails once its repetitions have emptied the account.
        """
        system = self._run.components.system
        assert system.adapter is not None
        updates = [request for request in requests if not request.is_read]
        has_registers = "register" in system.contracts and not has_stubs(system.adapter, "register")
        if updates and has_registers and not any(update.is_unconditional_write for update in updates):
            write = PlannedOp(at_us=0, worker=0, f="write", key="probe", value=1)
            connect = functools.partial(self._client_of, workload="register")
            return Writer(connect, [write], system.payload_bytes_max)
        takes_payloads = self._run.plan.config.workload in payloads.WORKLOADS
        return Writer(self._client_of, updates, system.payload_bytes_max if takes_payloads else 0)

    def _successful_requests(self) -> list[PlannedOp]:
        """Return requests like those that the run has served, one of each kind for each key. Reads come first."""
        invoked: dict[int | str, PlannedOp] = {}  # by process
        served: dict[tuple[str, str], PlannedOp] = {}
        for op in self._run.recorder.ops:
            if op.type == "invoke":
                invoked[op.process] = PlannedOp(at_us=0, worker=0, f=op.f, key=op.key, value=op.value)
            elif op.type == "ok" and isinstance(op.process, int):  # a client's, and not a fault's
                served[op.f, repr(op.key)] = invoked[op.process]
        # A scan may need all shards, and so says nothing about one of them.
        reads = [op for op in served.values() if op.is_read and op.f != "scan"][:REPEATED_MAX]
        updates = [op for op in served.values() if not op.is_read][:REPEATED_MAX]
        # Include updates, since some clients read from one node only, and reach the others only with updates.
        requests = [*reads, *updates]
        # Add the first request on many other keys, in case a node owns only a part of the keys.
        return [*requests, *on_other_keys(requests[0])] if requests else []

    # -- both

    def _note_answers(self) -> None:
        """Note the nodes whose clients the load has served since the last call."""
        events = self._run.recorder.ops[self._events_seen :]
        self._events_seen += len(events)
        for op in events:
            # A "mismatch" is an answer too: a compare-and-set found another value.
            if op.node is not None and (op.type == "ok" or op.error == "mismatch"):
                self._answered.add(op.node)
        self._unreached = [node for node in self._unreached if node not in self._answered]

    @contextlib.asynccontextmanager
    async def _client_of(self, node: str, workload: str = "") -> AsyncIterator[Send]:
        """Open a client of one node, whose operations stay out of the history."""
        client = self._run.unrecorded_client(
            "node", next(self._attempts), (node,), workload, expands_values=False
        )

        async def send(request: PlannedOp) -> str:
            outcome = await client.invoke(request.f, request.key, request.value)
            if outcome.type == "ok" or outcome.error == "mismatch":
                return ""
            return outcome.error or outcome.type

        try:
            yield send
        finally:
            await client.close()
