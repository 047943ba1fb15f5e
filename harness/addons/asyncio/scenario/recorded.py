"""The checks of the operations that a scenario has recorded. They are those of a run on a cluster."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers import History, HistoryError, Model
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.interpret.in_memory import with_declarations
from splitbrain.checkers.judge.decision import judge
from splitbrain.harness.addons.asyncio.scenario.checks import check_recorded
from splitbrain.harness.definition.config.declarations import declared_mapping, declared_meanings
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.linearizable import check_model, in_terms_of_runs
from splitbrain.harness.run.checks.history.workload import check_of_verdict
from splitbrain.harness.run.checks.nodes.decoding import Cut, check_decoding, cuts_of
from splitbrain.harness.store.facts import RunRecord

if TYPE_CHECKING:
    from splitbrain.harness.addons.asyncio.scenario.context import Sim

SET_MODEL = "set sim.model (docs/models.md)"


def checks_of(sim: Sim, model: Model | None, record: RunRecord) -> Iterator[Check]:
    """Check the operations with the test's model, or else with what `splitbrain check` would choose."""
    sim.ops = list(declared_meanings(sim.fields)(sim.ops))
    if sim.ops and model is not None:
        yield check_model(sim.ops, model, of_user=True, strict=sim.strict, fields=sim.fields)
    elif sim.ops:
        yield _check_without_model(sim)
    # The test may kill nodes itself.
    kills = [Cut(1000 * at_us, 1000 * at_us) for host in sim.world.hosts.values() for at_us in host.kills_us]
    yield from check_decoding(sim.ops, [*cuts_of(record, restart_ns=0), *kills], sim.fields)
    yield check_recorded(sim.ops)


def _check_without_model(sim: Sim) -> Check:
    history = with_declarations(History.of(sim.ops), declared_mapping(sim.fields))
    try:
        verdict = judge(history, strict=sim.strict, is_run=True).verdict(history)
    except AmbiguousHistoryError as error:
        return Check("linearizable", "unknown", (in_terms_of_runs(str(error)),), code="ambiguous-history")
    except HistoryError as error:
        lines = (f"the recorded operations could not be checked; {SET_MODEL}", str(error))
        return Check("linearizable", "unknown", lines, code="unsuitable-check")
    check = check_of_verdict(sim.ops, verdict.checker, verdict)
    hint = f"the names of the operations chose this check; if they mean something else, {SET_MODEL}"
    return replace(check, lines=(*check.lines, hint)) if check.valid == "invalid" else check
