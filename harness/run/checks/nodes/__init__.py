"""Are the nodes sound, whatever their clients saw?

    n2 died of SIGSEGV, and no fault explains that     ->  harness: invalid

A *crash* is an exit that no fault excuses, and a *panic* a line of a log that matches the system's patterns for failed
assertions. A *replica* is a node that should hold the same data as another one. A *shard* has keys of its own. A node
is *silent* if it never answered a client.
"""
