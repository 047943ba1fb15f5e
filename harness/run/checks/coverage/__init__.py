"""Did the run test enough, and what has it left out?

    the leader was paused 12 times, and no other node took over     ->  exercised: unknown
    no node was killed                                              ->  untested: kills; give --add-fault kill

A *failover* is such a takeover. A *subject* is something that can be tested, such as pauses or deletes. A *gap* is
something that was not tested, and its *obstacle* says why. A *situation* is a state that faults bring about, such as a
lagging follower. A *site* is a place in a server's program at which the harness has seen a system call. A *kind of run*
is the pattern of faults that a seed of a sweep has. The *reach* of a run is all that it has tested.

A run only counts what it has left out (`untested`). The obstacles are worked out once for each report (`obstacles`).
"""
