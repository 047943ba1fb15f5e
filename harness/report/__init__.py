"""Presentation of finished runs. Nothing that performs or checks a run imports this package.

artifacts   writes all of the below into a run directory
axes        the axes and fault bands of the plot and the page
plot        latencies, rates and faults as one SVG image
timeline    the events that led to a failure, as text
trace       the last messages before a failure
page        one HTML page that works offline
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in ("exit_verdict", "results", "text"):  # the functions of release 0.1.0
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from splitbrain._compat import report  # noqa: PLC0415 - slow to load

        return getattr(report, name)
