"""Raft: the reference system, a replicated key-value store.

The code is meant to be read beside the Raft paper and Ongaro's thesis; numbers are their sections.

    core/core.py                      the protocol, as a function of events
    core/elections.py                 elections (5.2, 5.4.1), PreVote, stickiness, leadership transfer
    core/replication.py               replication (5.3), commitment (5.4.2), CheckQuorum
    core/reads.py                     ReadIndex, lease reads, follower reads (thesis 6.4)
    core/snapshots.py                 snapshots (7)
    core/membership.py, core/base.py  joint consensus (6)
    core/founding.py, admission.py    founding a cluster, and nodes that have lost their data
    core/ready.py, node.py            the order in which the core's decisions must be carried out
    api.py, kv.py, keys.py            requests, revisions, transactions
    sessions.py                       exactly-once writes (thesis 6.3)
    leases.py, clock.py, watches.py   leases, time as part of the log, watches
    snapshotter.py                    taking and installing snapshots in steps
    wal.py, file_storage.py           the disk
    server.py, http.py, security.py   sockets, HTTP, TLS, signals
    commands.py, founding.py          the operator's commands
    backups.py                        backups, and restored state
    invariants.py, bugs/, explore/    invariants, seeded bugs, the model checker
"""
