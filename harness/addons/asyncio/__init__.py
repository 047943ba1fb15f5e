"""A user's asyncio program in the simulator; see docs/simulator.md.

sim                                the hosts on which such a program runs
scenario                           runs and judges one seed of it
subject, cluster_test              the `Subject` of a scenario, and of an async test that drives a cluster
scenario_failure, scenario_store   a failing seed, and its run directory
shrinker, faults_only, timeline    shrink and explain the failures of those two subjects
declaration, settings, setup       the steps before a run: import a test, complete its settings, and plan it
command                            `splitbrain sim`
simulate, plugin, fixtures         the decorator for pytest
services                           fakes of HTTP, NATS and Redis servers
whole_cluster                      `--depth whole`: the Raft store's own server on such hosts
"""
