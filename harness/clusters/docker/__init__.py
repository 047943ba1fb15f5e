"""`--cluster docker`: each node is a container on a private network of the run.

A node's container has a fixed address, so nodes know each other by address for the whole run. Clients connect from
the network's bridge device, which no network fault affects. If this machine has no route to the bridge, the clients run
in a container (`client_container`).

The rules for network faults are written with `docker exec`. A user's image may lack the tools for that, so each of its
nodes gets a sidecar container that has them, the *helper* (`user_image`). If the harness is root and the nodes have our
own image, nsenter is used instead of `docker exec`, because it starts faster.

Kills, starts and pauses act on the node's process, while its container keeps running (`node`). A pause is SIGSTOP
rather than the cgroup freezer, because a frozen process cannot be killed. If a container stops nevertheless, it loses
its network namespace and the rules in it; they are written again after its next start.

Images that are missing or outdated are built before the run (`images`, `system_image`).
"""
