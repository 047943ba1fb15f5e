"""The cluster `external`: nodes that are already running, and that splitbrain neither starts nor stops.

provider  rejects what could harm such nodes, and creates the cluster
cluster   the nodes' addresses, the prefix of a run's data, and the faults that are not undone yet
undo      the program that undoes one fault, after a run could not
"""
