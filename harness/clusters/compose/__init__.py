"""`--cluster compose`: what the user deploys himself, from a compose file or as containers that run already.

Rules of this module
    1. With a file a run starts a copy of its own, and removes it (`project`). Containers that are named without one are
       the user's: they are never removed, and run on as before when the run is over, healed and started.
    2. Nothing is installed in a container and none is changed: network faults come from helper containers, and kills
       and pauses from the engine. So access to the Docker API is enough, and clock and disk faults are rejected.
    3. Keys of each run are its own: what an earlier one has left in a database must not be taken for a lost write.

Theory of operation
    A database often redirects its clients to a name that only containers know. So clients run in a container in the
    nodes' networks; or, for root on the Docker host, here with an /etc/hosts of their own that has those names.
"""
