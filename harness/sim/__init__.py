"""The simulator: a cluster on virtual time in one process, deterministic for a seed.

Each subpackage imports only those above it:

    kernel      the event loop, clocks, links between hosts, and all use of CPython's internals
    messages    message-level simulation: hosts that are called back with values, and a log on a disk
    isolation   modules, global state and environment variables for each simulated process
    process     threads and subprocesses
    net         sockets, asyncio transports and name resolution
    fs          a disk of bytes, paths, open files, file locks and SQLite
    patches     the replacements of standard library functions that lead to the above
    world       full-stack simulation: hosts that run unmodified asyncio programs

Nothing here knows Raft, and nothing reads a real clock or an unseeded random number generator.
"""
