"""A violation stays a violation, however expensive its explanation or the search for further anomalies is."""

import gc
import random
from unittest import mock

import networkx as nx
import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.budget import OverBudget
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.transactions import check, parts, violations
from splitbrain.checkers.transactions.rw_register import check_rw_register


def interleaved(seed, transactions=150, clients=12, keys=4):
    """A history of a store that applies the steps of concurrent transactions one by one."""
    rng = random.Random(seed)
    store, pending, events, value = {}, {}, [], 0
    while transactions or pending:
        client = rng.randrange(clients)
        if client in pending:
            steps, done = pending[client]
            f, key, argument = steps[len(done)]
            if f == "w":
                store[key] = argument
            done.append([f, key, store.get(key)])
            if len(done) == len(steps):
                events.append((client, "ok", pending.pop(client)[1]))
        elif transactions:
            transactions -= 1
            steps = []
            for _ in range(rng.randint(1, 4)):
                value += 1
                steps.append(
                    rng.choice([["r", rng.randrange(keys), None], ["w", rng.randrange(keys), value]])
                )
            pending[client] = (steps, [])
            events.append((client, "invoke", steps))
    return History.of(
        [
            Op(index, index, client, kind, "txn", None, steps)
            for index, (client, kind, steps) in enumerate(events)
        ]
    )


@pytest.mark.integration
def test_only_the_cycles_of_the_proof_are_searched():
    history = interleaved(1, transactions=100, keys=10)
    with (
        mock.patch.object(parts._State, "cycle", autospec=True, side_effect=parts._State.cycle) as searched,
        mock.patch.object(parts, "_RefutedChoice", wraps=parts._RefutedChoice) as settled,
    ):
        assert check_rw_register(history).valid == "invalid"
    assert 0 < searched.call_count < settled.call_count / 4


@pytest.mark.parametrize("part_max", [violations.PART_MAX, 2], ids=["small components", "large components"])
def test_no_graph_waits_for_the_paused_garbage_collector(monkeypatch, part_max):
    monkeypatch.setattr(violations, "PART_MAX", part_max)
    history = interleaved(0, transactions=60)
    gc.collect(0)
    gc.disable()
    try:
        assert check_rw_register(history).valid == "invalid"
        assert not any(isinstance(item, nx.DiGraph) for item in gc.get_objects(generation=0))
    finally:
        gc.enable()


def test_an_exhausted_budget_does_not_hide_an_anomaly_that_is_known(monkeypatch):
    def exhausted(*_):
        raise OverBudget("ran out of its budget of 1 MiB")

    monkeypatch.setattr(check, "violations", exhausted)
    call = CheckerCall("rw-register", {})
    verdict = run_checker(call, interleaved(0))
    assert verdict.valid == "invalid"
    assert "internal" in verdict.anomalies
    assert any("may be incomplete" in note and "1 MiB" in note for note in verdict.notes)
    verdict = run_checker(call, interleaved(0, clients=1))
    assert (verdict.valid, verdict.cause) == ("unknown", "ran out of its budget of 1 MiB")
