"""The functions that `harness.report` had in 0.1.0: those of `harness.verdict.report`, with results as a dict."""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.harness.errors import VALID_OF_JSON
from splitbrain.harness.record.results import Results
from splitbrain.harness.verdict import report


def exit_verdict(result: dict[str, Any]) -> Any:
    return VALID_OF_JSON[result["valid"]]


def results(*args: Any, **keywords: Any) -> Any:
    return msgspec.to_builtins(report.results(*args, **keywords))


def text(result: dict[str, Any], checks: Any) -> str:
    return report.text(msgspec.convert(result, Results), checks)
