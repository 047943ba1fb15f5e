import splitbrain
from mydb import MyDb


@splitbrain.simulate(system=MyDb, cluster="local", nodes=2)
async def test_on_cluster(sim):
    await sim.ask("write", "x", 1)
    assert await sim.ask("read", "x") == 1
