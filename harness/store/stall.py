"""`Stall`, a time in which healthy nodes did not serve, and `Outage`, one in which any nodes did not.

`harness.run.checks.progress.stalls` and `harness.run.checks.progress.outages` find them.

>>> stall = Stall(kind="update", nodes=("n1", "n2"), from_s=3.0, to_s=15.0, bound_s=10.0, seed=7)
>>> stall.is_violation
True
>>> stall.summary()
'no update succeeded for 12.0 s (limit 10 s), in seed 7, without a fault'
"""

from __future__ import annotations

import msgspec


class Stall(msgspec.Struct, frozen=True, kw_only=True, tag_field="code", tag="stall"):
    """One stall. One that exceeds its bound fails the check `liveness`.

    Attributes:
        kind: what was not served: any "update", any "read", or any request at one "node".
        nodes: the healthy nodes, or that one node.
        bound_s: the longest that a correct system may stall there; None if the system promises nothing.
        fault: the last one that began before it; "" if none did.
        seed: that of its run, by which the summary of many runs names it.
        basic_check: the name of its run, if that was a basic check: one with fixed faults, and not random ones.
        give_up_s: the part of the bound in which the system gives up on a silent node; None if that cannot explain
            the stall, or the bound is declared.
        possible_s: how long it may have lasted, if too few requests leave open whether it exceeded the bound.
    """

    kind: str
    nodes: tuple[str, ...]
    from_s: float
    to_s: float
    bound_s: float | None = None
    fault: str = ""
    seed: int | None = None
    basic_check: str = ""
    give_up_s: float | None = None
    possible_s: float | None = None

    @property
    def seconds(self) -> float:
        return self.to_s - self.from_s

    @property
    def is_violation(self) -> bool:
        return self.bound_s is not None and self.seconds > self.bound_s and self.possible_s is None

    @property
    def may_be_violation(self) -> bool:
        return self.is_violation or self.possible_s is not None

    def lines(self) -> tuple[str, ...]:
        """Return the evidence of a violation: what happened, and after which fault."""
        nodes = ", ".join(self.nodes)
        if self.kind == "node":
            what = f"{nodes} was up and connected, but unlike its peers served no client"
        elif len(self.nodes) == 1:
            what = f"{nodes} was up, but served no {self.kind}"
        else:
            what = f"{nodes} were up and connected, but served no {self.kind}"
        times = f"for {self.seconds:.1f} s, from {self.from_s:.1f} s to {self.to_s:.1f} s"
        cause = f"the last fault before it: {self.fault}" if self.fault else "no fault came before it"
        return f"{what} {times} (at most {self.bound_s:g} s are allowed{self._allowance()})", cause

    def _allowance(self) -> str:
        return f", with {self.give_up_s:g} s to give up on a silent follower" if self.give_up_s else ""

    def anomaly(self) -> str:
        """Return the name of a violation: "a node stalls", "updates stall" or "reads stall"."""
        if self.kind == "node":
            return "a node stalls"
        return f"{self.kind}s stall"

    def summary(self) -> str:
        """Describe it with its run, if it has a `seed`, for the summary of runs that passed."""
        bound = "" if self.bound_s is None else f" (limit {self.bound_s:g} s{self._allowance()})"
        run = "" if self.seed is None else f", in seed {self.seed}"
        if self.basic_check:
            run = f", in basic check {self.basic_check}"
        cause = f"after: {self.fault}" if self.fault else "without a fault"
        return f"{self.subject()} for {self.seconds:.1f} s{bound}{run}, {cause}"

    def subject(self) -> str:
        """Say what was not served."""
        if self.kind == "node":
            return f"{self.nodes[0]} served no client"
        return f"no {self.kind} succeeded"


class Outage(Stall, frozen=True, kw_only=True, tag="outage"):
    """The time from a failed request to the next success, whatever the state of the nodes. It is only reported.

    It has a `bound_s` only if that applied to all of it.

    Attributes:
        key: if it concerned only one key, that key.
        no_bound: without `bound_s`, a clause that says why, and how to set one.
        fault_kind: the kind of `fault`.
    """

    key: str = ""
    no_bound: str = ""
    fault_kind: str = ""

    def brief(self) -> str:
        """Describe the longest outage for a screen."""
        cause = f", under {self.fault_kind}" if self.fault_kind else ""
        bound = "not judged" if self.bound_s is None else f"limit {self.bound_s:g} s"
        return f"{self.seconds:.1f} s at most{cause} ({bound})"

    def subject(self) -> str:
        return f"no {self.kind} of key {self.key} succeeded" if self.key else super().subject()
