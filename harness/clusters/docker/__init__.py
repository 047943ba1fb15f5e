"""`--cluster docker`: nodes are containers on a private network of their own.

Rules of this module
    1. Kill, start, pause and resume are about the node's process; its container stays (`node`). Pausing is
       SIGSTOP, not the freezer, which would keep it from being killed.
    2. A container that ended nevertheless loses its network namespace and all rules with it: they are written again
       when it was started again, to the device that has its address then.
    3. What the image lacks or has of old is built before the run.

Theory of operation
    Each container has a fixed address in a subnet that Docker had free, so that members know each other by address
    for the whole run. Clients come from the bridge's side, which no rule names; if this machine has no route
    there, they run in a container (`client_container`). Rules are written by `docker exec`, in a helper container if
    the node has the user's image (`user_image`). Root enters nodes of our own image by nsenter, which starts faster.
"""
