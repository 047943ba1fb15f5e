"""The forms of a saved failure, and the order in which nightly runs work on them.

Rules
    1. The next step depends only on the forms' states. So an interrupted nightly run loses at most its current step.
    2. A real cluster's failure is first moved to virtual time, where every later step is cheaper.
    3. Shrinking may show that it needs no faults. Otherwise it is then tried without them. The rate of the best plan is
       measured after shrinking, which changes it.
    4. A virtual cluster's failure is moved to a real cluster last, since the result decides nothing.

    UNTRIED --move--> UNSHRUNK --shrink--> SHRUNK        a new plan makes a form UNSHRUNK again
                               --shrink--> REPRODUCED    if a full search never showed the failure
            --move--> REPRODUCED | NOT_REPRODUCED
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.definition.plan import Plan


class FormName(enum.StrEnum):
    """The forms that a failure can have. The values are stored."""

    BEST = "best"  # the best reproduction on the suite's cluster
    ORIGINAL = "original"  # the plan with which it was first found
    RECURRENCE = "recurrence"  # the latest new plan with which `confirm` saw it
    EXACT = "exact"  # a real cluster's failure on virtual time
    REAL = "real"  # a virtual cluster's failure on a real one; its plan is not kept


class FormState(enum.StrEnum):
    """How far the work on a form has come. The values are stored."""

    UNTRIED = "untried"  # no tries on its cluster have come to a conclusion
    NOT_REPRODUCED = "not-reproduced"
    REPRODUCED = "reproduced"  # and is kept as it is
    UNSHRUNK = "unshrunk"
    SHRUNK = "shrunk"  # as far as a nightly run will shrink it


class Form(NamedTuple):
    """One way to show a failure.

    Attributes:
        plan: None if it has none, or if that cannot run on this machine.
        story_file: where its timeline is kept, if it can have one.
    """

    name: FormName
    state: FormState
    plan: Plan | None = None
    story_file: Path | None = None

    @property
    def story(self) -> str:
        """The saved timeline; "" if there is none."""
        file = self.story_file
        return file.read_text(encoding="utf-8", errors="replace") if file and file.is_file() else ""


class Step(enum.Enum):
    """The work on a failure that has shown, in its order."""

    MOVE_TO_VIRTUAL_TIME = enum.auto()
    SHRINK_EXACT = enum.auto()
    SHRINK_BEST = enum.auto()
    MEASURE = enum.auto()
    MOVE_TO_REAL_CLUSTER = enum.auto()


def next_step(forms: Iterable[Form], postponed: Collection[Step], *, is_measured: bool) -> Step | None:
    """Return the first step that is due, except for those that have had their time in this nightly run."""
    states = {form.name: form.state for form in forms if form.plan or form.state is FormState.UNTRIED}
    is_due = {
        Step.MOVE_TO_VIRTUAL_TIME: states.get(FormName.EXACT) is FormState.UNTRIED,
        Step.SHRINK_EXACT: states.get(FormName.EXACT) is FormState.UNSHRUNK,
        Step.SHRINK_BEST: states.get(FormName.BEST) is FormState.UNSHRUNK,
        Step.MEASURE: not is_measured,
        Step.MOVE_TO_REAL_CLUSTER: states.get(FormName.REAL) is FormState.UNTRIED,
    }
    return next((step for step in Step if is_due[step] and step not in postponed), None)


class Move(NamedTuple):
    """The result of trying a failure on another kind of cluster, with a description for reports."""

    state: FormState
    description: str
