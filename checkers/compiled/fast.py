"""Whether the checkers run compiled. They are compiled at installation; see `checkers.compiled`."""

from __future__ import annotations

from splitbrain.checkers import compiled

#: Nothing is compiled on demand; this and `prepare` remain for programs that still ask for it.
PARTS: tuple[str, ...] = ()


def installed() -> bool:
    """Whether the compiled kernels are in use."""
    return compiled.IS_COMPILED


def warm_up() -> bool:
    """Return whether the compiled kernels are in use; they need no warming up."""
    return compiled.IS_COMPILED


def warm(part: str = "") -> bool:  # noqa: ARG001 - all parts are compiled together
    """Whether the compiled kernels are in use."""
    return compiled.IS_COMPILED


def prepare(part: str) -> None:
    """Do nothing."""


def slowness() -> str:
    """Say why checks are slower than they could be, and the remedy; empty if they are not."""
    if compiled.IS_COMPILED:
        return ""
    remedy = "unset it" if compiled.WHY_INTERPRETED.endswith("is set") else "install splitbrain again"
    return (
        "checks are slower, because their inner loops are interpreted instead of compiled: "
        f"{compiled.WHY_INTERPRETED}; {remedy}"
    )
