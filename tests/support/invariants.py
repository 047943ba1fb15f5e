"""Violated invariants in a short form, for assertions."""

from msgspec.structs import replace

from splitbrain.harness.definition.plan import draw
from splitbrain.harness.run.in_memory import run_in_memory


def brief(violation):
    """Return the invariant and the event; "" for None."""
    return "" if violation is None else f"{violation.invariant}: {violation.event}"


def violated_in(config, seed):
    """Simulate a seed up to its first violation; return the findings that make its check `invariants` invalid."""
    checks = run_in_memory(draw(replace(config, stop_when_broken=True), seed)).checks()
    failed = [check for check in checks if (check.name, check.valid) == ("invariants", "invalid")]
    return [brief(finding) for check in failed for finding in check.findings]
