"""The check `linearizable-with-log`: the history must be linearizable in the order of the system's committed log.

The *committed log* is the sequence of requests on which the nodes have agreed. The check runs with `--with-log`;
`checkers.linear.commit_log` has its rules.

The log counts as complete only if the run finished, no invariant was violated, and the last leader had committed an
entry in its own term. With unmodified servers, entries are collected during the run, and used only if they match the
leader's final log.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from splitbrain.checkers.linear.commit_log import CHECKER, LoggedRequest
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.findings import IncompleteLog
from splitbrain.harness.run.checks.history.linearizable import judge_run
from splitbrain.harness.run.checks.history.workload import check_of_verdict
from splitbrain.harness.store.facts import RunRecord

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = CHECKER


def evaluate(run: FinishedRun) -> Iterator[Check]:
    model = run.components.model  # such as a register; None if the workload has none
    if not run.config.with_log or model is None:
        return
    log = log_of(run.record)
    if isinstance(log, str):  # why it is missing
        yield Check.of(CHECK, "unknown", [IncompleteLog(log)])
        return
    # `confirm` says which keys a second, independent checker decides again.
    verdict, _ = judge_run(run.ops, model, confirm=run.confirm, log=log)
    yield check_of_verdict(run.ops, CHECK, verdict)


def log_to_store(config: Config, record: RunRecord) -> tuple[LoggedRequest, ...] | None:
    """Return the committed log, if this check applies and the system has given it."""
    if not config.with_log:
        return None
    log = log_of(record)
    return None if isinstance(log, str) else log


def log_of(record: RunRecord) -> tuple[LoggedRequest, ...] | str:
    """Return each request with its place in the system's committed log; or a message why the log is missing."""
    if isinstance(record.log, str):
        return record.log
    requests = []
    # A request is known by its client and its sequence number. `op_index` is its invocation in the history.
    for op_index, client, seq in record.requests:
        place = record.log.get((client, seq))  # its index in the log, and when that was committed
        if place is None:  # it was never committed
            requests.append(LoggedRequest(op_index, client, seq))
        else:
            requests.append(LoggedRequest(op_index, client, seq, *place))
    return tuple(requests)
