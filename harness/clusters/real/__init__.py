"""The parts that all clusters of real processes share.

cluster      opens and closes the cluster, and collects its observations
target       the faults and probes that the nemesis calls
monitor      polls the nodes, through `readiness`, `waits`, `leaders`, `replicas`, `versions` and `log_follower`
supervisor   starts, kills and pauses processes, and notices their exits; `restarts` applies restart policies
events       one stream of node events, from logs, polls and the supervisor
access       one interface to a running node: over `http`, or through an adapter in the process of `clients`
machines     the interface that each kind of cluster implements
cpu_sampler  how long the nodes and the clients used a CPU, and waited for one
node         the state of one node
run_loop     the event loop and the clock of a run
preflight    rejects a plan that cannot test the system
assertions, log_patterns, retention    evidence from the nodes: SDK assertions, panics, and files
faults/      the backends of disk, clock and CPU faults
host/        the resources of the machine that runs the harness
"""
