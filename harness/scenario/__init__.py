"""A user's asyncio program under test in the simulator; see docs/simulator.md.

A scenario is a function that takes a `Sim`, adds nodes and returns the test, an async function.

    context, assertions, antithesis    what a scenario and its programs can call
    execute, faults, checks, runner    run and judge one seed
    observer, capture, variables       record what explains a failing seed
"""

from splitbrain.harness.scenario.context import Operation, Scenario, Sim, Test
from splitbrain.harness.scenario.divergence import difference
from splitbrain.harness.scenario.execute import ScenarioResult, length, raised, run

Ran = ScenarioResult  # the released name

__all__ = [
    "Operation",
    "Ran",
    "Scenario",
    "ScenarioResult",
    "Sim",
    "Test",
    "difference",
    "length",
    "raised",
    "run",
]
