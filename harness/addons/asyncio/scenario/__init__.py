"""A user's asyncio program under test in the simulator; see docs/simulator.md.

A scenario is a function that takes a `Sim`, adds nodes and returns the test, an async function.

    context, assertions, antithesis    what a scenario and its programs can call
    execute, faults, checks, runner    run and judge one seed
    observer, capture, variables       record what explains a failing seed
"""

from splitbrain.harness.addons.asyncio.scenario.context import Scenario as Scenario
from splitbrain.harness.addons.asyncio.scenario.context import Sim as Sim
from splitbrain.harness.addons.asyncio.scenario.context import Test as Test
from splitbrain.harness.addons.asyncio.scenario.execute import Ran as Ran
from splitbrain.harness.addons.asyncio.scenario.execute import run as run
