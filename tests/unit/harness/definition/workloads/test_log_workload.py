"""The default checks of the `log` workload."""

import splitbrain
from splitbrain.harness.definition.drivers.raft import coordination


def test_a_store_that_loses_its_logs_after_the_load_is_invalid(tmp_path, monkeypatch):
    config = splitbrain.Config(workload="log", seed=1, time_limit_s=1.0, faults=())
    assert splitbrain.run(config, store_in=tmp_path).valid == "valid"
    poll = coordination._poll

    async def forgetful_poll(session, positions):
        is_final = "most" in session.state
        return await poll(session, dict.fromkeys(session.state["assigned"], 10**7) if is_final else positions)

    monkeypatch.setattr(coordination, "_poll", forgetful_poll)
    assert splitbrain.run(config, store_in=tmp_path).signature == "log: unseen (raft)"
