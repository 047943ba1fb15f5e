"""`--cluster compose`: the user's own deployment, from a Compose file or as containers that are already running.

With a file, a run starts a copy of its own and removes it (`project`). Containers that are named without a file belong
to the user: they are never removed, and are left healed and running. Each run uses keys of its own, so that data from
an earlier run is not taken for a lost write.

Nothing is installed or changed in a container. Network faults come from *helpers*: sidecar containers that share a
node's network namespace. Kills and pauses come from the engine. So access to the Docker API is enough, and clock and
disk faults are rejected.

A database often redirects its clients to a name that only containers can resolve. So clients run in a container in the
nodes' networks; or, for root on the Docker host, locally with a private /etc/hosts that has those names.
"""
