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
        """In version 0.1.0, `harness.report` was what is now `harness.verdict.report`, with results as a dict."""
        if name not in ("exit_verdict", "results", "text"):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        import msgspec  # noqa: PLC0415 - slow to load

        from splitbrain.harness.errors import VALID_OF_JSON  # noqa: PLC0415
        from splitbrain.harness.record.results import Results  # noqa: PLC0415
        from splitbrain.harness.verdict import report  # noqa: PLC0415

        return {
            "exit_verdict": lambda result: VALID_OF_JSON[result["valid"]],
            "results": lambda *args, **keywords: msgspec.to_builtins(report.results(*args, **keywords)),
            "text": lambda result, checks: report.text(msgspec.convert(result, Results), checks),
        }[name]
