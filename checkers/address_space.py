"""Free address space under `ulimit -v`.

OpenBLAS, which numpy loads, exits with code 1 when an allocation fails, and LLVM aborts. Code 1 means "invalid", so
these libraries are loaded only where there is room for them.
"""

from __future__ import annotations

import os

OUT_OF_MEMORY = "the check ran out of memory; free some, raise ulimit -v, or check the history in parts"
NUMBA_BYTES = 512 << 20  # to import numpy, LLVM and numba
KERNEL_BYTES = 128 << 20  # to load or compile one more kernel


def has_room(size_bytes: int) -> bool:
    """Probe whether so many bytes can be mapped; under a limit, also keep OpenBLAS from reserving some for each CPU."""
    try:
        import resource  # noqa: PLC0415 - Windows has none
    except ImportError:
        return True
    limits = (resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA))
    if all(limit == resource.RLIM_INFINITY for limit in limits):
        return True
    import mmap  # noqa: PLC0415 - only under a limit

    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    try:
        mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE).close()
    except OSError:
        return False
    return True
