"""The common parts of all clusters of real processes. Each module imports only those below it.

cluster      opens and closes the cluster, and collects its results
target       the faults and probes that the nemesis calls
monitor      polls the nodes: readiness, leaders, digests, versions, the committed log
supervisor   starts, kills and pauses processes, and notices their exits
events       one stream of what the nodes did, from logs, polls and the supervisor
access       one interface to a running node: over HTTP, or through an adapter
disks        disk faults, by FUSE or by the shim
machines     what each kind of cluster does in its own way
node         the state of one node
run_loop     the event loop and the clock of a run
"""
