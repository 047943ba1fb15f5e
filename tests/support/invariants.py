"""Violated invariants in a short form, for assertions."""

from splitbrain.harness.plan import draw
from splitbrain.harness.run.in_memory import run_in_memory


def brief(violation):
    """Return the invariant and the event; "" for None."""
    return "" if violation is None else f"{violation.invariant}: {violation.event}"


def violated_in(config, seed):
    """Run a seed in the simulator, and return the findings that make its check `invariants` invalid."""
    checks = run_in_memory(draw(config, seed)).checks()
    failed = [check for check in checks if (check.name, check.valid) == ("invariants", "invalid")]
    return [brief(finding) for check in failed for finding in check.findings]
