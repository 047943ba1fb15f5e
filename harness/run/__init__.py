"""Performs a plan: from starting the cluster to storing the checked run.

execute, in_memory          one run, with and without a run directory
runner                      its phases, on the shared state of `context`
worker, load                the clients and their operations; `by_generator` and `by_test` choose them during the run
injector, pace, roles       the faults, their timing on real nodes, and their targets in a replay
recovery                    liveness and the final reads, with `settling` and `write_probe`
prefix_checker, progress    checks and reports during the run
calibration                 measures a system's recovery times before its first run
"""
