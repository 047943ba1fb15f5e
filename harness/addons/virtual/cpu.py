"""Decides which CPU virtual hosts see: the plan's model if this machine can show it, or the real one."""

from __future__ import annotations

import functools
import re
from pathlib import Path

_V3 = frozenset(
    [
        "pni",
        "pclmulqdq",
        "ssse3",
        "fma",
        "cx16",
        "sse4_1",
        "sse4_2",
        "movbe",
        "popcnt",
        "aes",
        "xsave",
        "avx",
        "f16c",
        "bmi1",
        "avx2",
        "bmi2",
        "abm",
    ]
)
#: The features that the tracer's `cpu.c` reports, by their names in /proc/cpuinfo.
_FEATURES = {"x86-64-v3": _V3, "x86-64-v4": _V3 | {"avx512f", "avx512dq", "avx512cd", "avx512bw", "avx512vl"}}


@functools.cache
def _real_features() -> frozenset[str]:
    flags = re.search(r"^flags\s*:(.*)", Path("/proc/cpuinfo").read_text(errors="replace"), re.MULTILINE)
    return frozenset(flags[1].split() if flags else ())


def can_show(model: str) -> bool:
    """Return whether the kernel can trap CPUID, and the real CPU has all that the model promises."""
    return model in _FEATURES and _FEATURES[model] | {"cpuid_fault"} <= _real_features()


def tracer_options(model: str) -> list[str]:
    """Return the options with which the tracer shows this model."""
    return ["--cpu", model.removeprefix("x86-64-v")] if can_show(model) else []


def visible_features(model: str) -> str:
    """Return the features that hosts see, for the record of a run."""
    return " ".join(sorted(_FEATURES[model] if can_show(model) else _real_features()))
