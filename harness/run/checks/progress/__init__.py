"""Did healthy nodes serve?

    n1 and n2 of three were up and connected, but served no update for 12 s     ->  liveness: invalid

The *load* is the clients' operations up to the time limit. An *outage* is a time in which requests were sent and none
was served, whatever the state of the nodes. A *stall* is such a time among healthy nodes. It is a violation if it lasts
longer than its *bound*, the time that a correct system may need. A run is *starved* if the machine gave it too little
CPU time to tell.
"""
