"""Management of a store, which is a folder of run directories (`harness.store.store`).

    listing   lists the runs and their verdicts; it keeps an index, since reading a thousand results takes a second
    packing   compresses a run; readers still find each file by its original name (`checkers.formats.unpack.stored`)
    prune     decides which runs to remove
    verify    checks a run for corruption
    export    writes runs to one archive

Rules
    1. Pruning never touches a run in progress. It keeps failed runs, except that `prune.fit` may remove one if it keeps
       another run with the same failure.
    2. Anything that is not a run directory is neither listed nor removed.
    3. The index is only a cache. An entry is valid while the run's modification times and size are unchanged. A
       read-only store is read without an index.
"""
