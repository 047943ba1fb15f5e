"""What does a live cluster show, if it is asked on purpose?

    after the last heal, write through n1 and n2 alone     ->  `RunRecord.recovery`, for the check `recovery`

A *probe* is a request that the harness sends in order to learn something, and not as part of the load. A *measurement*
has a cluster of its own, on which it times the system. Neither judges: they record, and `harness.run.checks` decides.

    before a run     calibration
    at its start     opening
    during it        node_probe, with node_evidence, replication_probe and probe_updates
    after the load   recovery, with settling, write_probe and majorities
    after the run    silent_follower
"""
