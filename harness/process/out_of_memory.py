"""Running out of memory ends a command with the verdict unknown."""

from __future__ import annotations

import errno

MESSAGE = (
    "out of memory, so the verdict is unknown; free some memory, raise ulimit -v, or give a smaller input"
)
JSON_LINE = f'{{"valid": "unknown", "code": "over-budget", "cause": "{MESSAGE}"}}\n'
# What Python, the dynamic loader and the thread library report when the address space is exhausted.
_SYMPTOMS = ("failed to map segment", "cannot allocate memory", "can't start new thread")


def is_out_of_memory(error: BaseException | None) -> bool:
    """Decide whether an exception, or one that led to it, is a failed allocation."""
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, MemoryError) or (isinstance(error, OSError) and error.errno == errno.ENOMEM):
            return True
        if isinstance(error, ImportError | OSError | RuntimeError) and any(
            symptom in str(error).lower() for symptom in _SYMPTOMS
        ):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
