"""`--cluster compose`: what the user deploys himself, from a compose file or as containers that run already.

Rules of this module
    1. With a file a run starts a copy of its own, and removes it (`project`). Containers that are named without one are
       the user's: they are never removed, and run on as before when the run is over, healed and started.
    2. Nothing is installed in a container and none is changed: the network is broken by nsenter with the tools of this
       machine, processes by signals. So it takes root on the machine of the engine, and clocks and disks are refused.
    3. Keys of each run are its own: what an earlier one has left in a database must not be taken for a lost write.

Theory of operation
    Clients run on this machine, which reaches containers by their addresses. A database often tells its clients where
    to go next by a name that only containers know; so their process has an /etc/hosts of its own with all of these.
"""
