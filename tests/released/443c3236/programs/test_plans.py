from hypothesis import given
from splitbrain.strategies import attempt, plans


@given(plans(nodes=3, faults=("partition", "kill")))
def test_registers_stay_linearizable(plan):
    assert attempt(plan).violations == ()
