"""A worker: one of a run's concurrent clients, which performs one operation at a time and records it.

Invariants
    1. An invocation is recorded before it is sent, and a completion after the response has arrived.
    2. After an indeterminate outcome (``info``), the worker closes its client and continues under a process number
       that was never used (Jepsen's rule: process + concurrency). The old operation may still take effect.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.checkers import Op
from splitbrain.harness.clusters.base import LOAD_BALANCER
from splitbrain.harness.definition.config.declarations import declared_meanings
from splitbrain.harness.definition.drivers.adapter_client import ONLY_ACCEPTED
from splitbrain.harness.definition.drivers.base import Client, ClientOptions, LoggedClient, Outcome
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.store.acceptances import Acceptances


class Worker:
    """A sequence of client processes, of which one is alive at a time.

    Attributes:
        process: the number of the current process in the history.
        value: the value of the last completion.
        error: the error of the last completion.
        node: the node that gave the last response, if it is known.
    """

    def __init__(self, run: RunContext, index: int) -> None:
        self.process = index
        self.value: Any = None
        self.error: str | None = None
        self.node: str | None = None
        self._run = run
        config = run.plan.config
        self._with_meanings = declared_meanings(config.fields)
        self._nodes = (LOAD_BALANCER,) if config.via == "lb" else run.client_nodes
        self._home = self._nodes[index % len(self._nodes)]
        # The home node is the one that a client tries first. With `--via mixed`, the workers take turns among:
        #   own      use only the home node
        #   nodes    start each operation at the home node, and try others if it rejects the operation
        #   leader   follow the leader, and take the next node as home after an indeterminate outcome
        routing = ("own", "nodes", "leader")[index % 3] if config.via == "mixed" else config.via
        self._moves_after_info = config.via == "mixed" and routing == "leader"
        self._options = ClientOptions(
            op_timeout_ms=config.op_timeout_ms,
            attempt_timeout_ms=config.attempt_timeout_ms,
            session_ttl_ms=config.session_ttl_ms,
            follows_leader=routing == "leader",
            keeps_home=routing == "own",
            workload=run.components.contract,
            settings=run.components.settings,
            payload_bytes=config.payload_bytes,
        )
        self._client = self._new_client()

    async def perform(self, op: PlannedOp) -> str:
        """Perform and record an operation; return ok, fail, info, or ``mismatch`` if its condition did not hold."""
        run = self._run
        is_final = run.components.is_eventual and run.record.settled_index is not None
        node = self._home if is_final else None  # a timeout names none
        invoked = run.recorder.record(
            self.process, "invoke", op.f, key=op.key, value=op.value, final=is_final, node=node
        )
        # Remember which operation of the plan this invocation is; `run.positions` has their indexes by `id`.
        if id(op) in run.positions:
            run.record.positions[invoked.index] = run.positions[id(op)]
        outcome = await self._client.invoke(op.f, op.key, op.value)
        if run.plan.config.fields:
            raw = msgspec.structs.replace(
                invoked, type=outcome.type, value=outcome.value, error=outcome.error
            )
            (meant,) = self._with_meanings([raw])
            outcome = msgspec.structs.replace(outcome, type=meant.type, value=meant.value, error=meant.error)
        if outcome.is_only_accepted:
            outcome = self._note_acceptance(invoked, outcome, is_read=op.is_read)
        # For `--with-log`: note the requests that the client sent, by which the operation is found in the log.
        if run.plan.config.with_log and isinstance(self._client, LoggedClient):
            run.record.requests += [(invoked.index, *request) for request in self._client.logged]
        self.value = op.value if outcome.value is None else outcome.value
        self.error = outcome.error
        self.node = outcome.node
        completed = run.recorder.record(
            self.process,
            outcome.type,
            op.f,
            key=op.key,
            value=self.value,
            error=outcome.error,
            node=outcome.node,
            revision=outcome.revision,
        )
        if outcome.refusals:
            run.record.refusals[completed.index] = outcome.refusals
        if outcome.type == "ok" and run.activity.listeners and not op.is_read:
            run.activity.on_acknowledgement(outcome.node or self._home)
        if outcome.type == "info":
            if self._moves_after_info:
                self._home = self._nodes[(self._nodes.index(self._home) + 1) % len(self._nodes)]
            await self._replace_process()
        return "mismatch" if outcome.error == "mismatch" else outcome.type

    def _note_acceptance(self, invoked: Op, outcome: Outcome, *, is_read: bool) -> Outcome:
        """Let the recorder keep both readings of an operation that got a 202. Return the outcome to record."""
        recorder = self._run.recorder
        if recorder.acceptances is None:
            recorder.acceptances = Acceptances(self._run.plan.config.concurrency)
        if is_read and recorder.acceptances.means_not_ready(invoked.f, recorder.ops):
            return Outcome("fail", error=ONLY_ACCEPTED, node=outcome.node)
        recorder.acceptances.expect(invoked, is_read=is_read)
        return outcome

    async def pin(self, node: str) -> None:
        """Send all later operations to this node alone."""
        self._nodes, self._home = self._run.client_nodes, node
        self._options = msgspec.structs.replace(self._options, keeps_home=True, follows_leader=False)
        await self._replace_process()

    async def unpin(self) -> None:
        """Let later operations go to any node."""
        if self._options.keeps_home:
            self._options = msgspec.structs.replace(self._options, keeps_home=False)
            await self._replace_process()

    async def _replace_process(self) -> None:
        await self._client.close()
        self.process += self._run.plan.config.concurrency
        self._client = self._new_client()

    def _new_client(self) -> Client:
        return self._run.components.system.client(
            self._run.cluster.transport(), self._nodes, self._home, f"c{self.process}", self._options
        )
