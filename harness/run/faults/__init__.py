"""The faults of a run: the `injector` injects, heals and proves each, and a scheduler says when.

exact      in the simulator: at the planned times
paced      on unmodified servers: by `pace`, and in `episodes`
replayed   in the order of a recorded run, with its targets mapped by `roles`
activity   what the nodes have just done, for which faults may wait
"""
