"""`FinishedRun`: what the checks of a run are given."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import TypeVar, cast

from splitbrain.checkers import Op
from splitbrain.checkers.verdict import ConfirmationScope
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.design import Design, design_of
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.recorder import Recorder

T = TypeVar("T")


@dataclass
class FinishedRun:
    """A run that is being judged. What several checks need is computed `once`.

    Attributes:
        ops: the history: the invocations and completions of the clients' operations, and the faults.
        components: the model, the checkers and the other objects that the configuration names.
        recorder: it wrote the history, and has the checker that ran during the run, if `--online` is given.
        record: what the harness observed apart from the history.
        confirm: which keys a second, independent checker decides again; by default none.
        checks: the results so far, in the order of `harness.run.checks.judge.CHECKS`.
    """

    ops: Sequence[Op]
    components: Components
    recorder: Recorder
    record: RunRecord
    confirm: ConfirmationScope = "none"
    checks: list[Check] = field(default_factory=list)
    _computed: dict[object, object] = field(default_factory=dict)  # by function

    @property
    def config(self) -> Config:
        return self.components.config

    @property
    def system(self) -> Driver:
        return self.components.system

    @property
    def load_ns(self) -> int:
        """The time under load."""
        return min(self.record.end_ns, int(self.config.time_limit_s * 1e9))

    @cached_property
    def design(self) -> Design:
        return design_of(self.system, self.config, self.record)

    def once(self, compute: Callable[[FinishedRun], T]) -> T:
        """Return what a function computes from this run. It is called only for the first check that asks."""
        if compute not in self._computed:
            self._computed[compute] = compute(self)
        return cast("T", self._computed[compute])
