"""Shrinking: from a failing run to a small one with the same failure.

    cut            drops the end of a plan, which needs no search and comes first
    driver         the search that all kinds share: budget, candidates already run, the best case so far
    simulated      the passes for a plan in the simulator
    real_nodes     the passes for a plan on real nodes; those for async tests are in `harness.addons.asyncio`
    attempt        runs a plan in memory and locates its violations

Candidates come from delta debugging and `edits` (systematic), from `mutations` and `leader_churn` (random),
from `counterexample` (the checker's evidence) and from `numbers` (Hypothesis).
"""
