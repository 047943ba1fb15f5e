"""`--cluster docker`: each node is a container on a private network of the run.

A node's container has a fixed address, so members know each other by address for the whole run. Clients connect from
the bridge, which no network fault affects; if this machine has no route there, they run in a container
(`client_container`). Network rules are written by `docker exec`, in a helper container if the node has the user's image
(`user_image`). Root enters nodes of our own image with nsenter, which starts faster.

Kills, starts and pauses act on the node's process, and its container stays (`node`). A pause is SIGSTOP rather than the
cgroup freezer, because a frozen process cannot be killed. If a container stops nevertheless, it loses its network
namespace and the rules in it; they are written again after its next start.

Images that are missing or outdated are built before the run (`images`, `system_image`).
"""
