"""Performs a plan: from starting the cluster to storing the checked run.

A *plan* lists the operations and faults of a run. The *load* is the clients' operations up to the time limit.

execute, in_memory          one run, with and without a run directory
rerun                       a run for a search or a comparison, which is removed afterwards
runner, context             the phases of a run, and the state that they share
worker, load                the clients, and the operations that they perform
generated_load              operations that a generator chooses during the run
conducted_load              operations that the user's async test requests during the run
faults/                     injects and heals the faults, each at its time
recovery                    liveness and the final reads, with `settling` and `write_probe`
prefix_checker, progress    checks and reports during the run
checks/                     judges the finished run
calibration                 measures a system's recovery times before its first run
"""
