"""A FUSE file system under a node's data directory, which injects disk faults below the C library.

One server process for each node passes all calls through to the real directory:

    node -> kernel -> filesystem -> gate (delays, errors, crash points) -> journal (undo records) -> real directory

It never syncs the real directory: data is durable once the journal has dropped its undo record. The mount exists only
in the node's mount namespace, so it ends with the node's network or container, however the run ends.
"""
