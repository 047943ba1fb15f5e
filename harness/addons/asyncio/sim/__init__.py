"""Full-stack simulation, on the loop and the links of `harness.sim`.

Each subpackage imports only those above it:

    isolation   modules, global state and environment variables for each simulated process
    process     threads and subprocesses
    net         sockets, asyncio transports and name resolution
    fs          paths, open files, file locks and SQLite
    patches     the replacements of standard library functions that lead to the above
    world       hosts that run unmodified asyncio programs
"""

#: How the names of the simulator's modules begin.
SIMULATOR = (f"{__name__}.", "splitbrain.harness.sim.")
