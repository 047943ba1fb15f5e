"""The check `property`: every assertion must hold, in a user's simulated test or in a real server."""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers import Op
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.run.checks.base import Check, anomaly_details
from splitbrain.harness.run.checks.figures import Figures, by_key
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import WORD, Failure

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "property"


class Properties(Figures, frozen=True):
    """The assertions that must hold in some run."""

    is_reported = False

    #: For each `splitbrain.sometimes` that the program reached, whether it ever held.
    properties: Annotated[dict[str, bool], by_key(operator.or_)] = {}


def count(run: FinishedRun) -> Iterator[Figures]:
    yield Properties(run.record.facts.sometimes)


def evaluate(run: FinishedRun) -> Iterator[Check]:
    """Yield the check only if an assertion has failed: most servers have none, and a pass would mean nothing."""
    if broken := run.record.facts.failed_assertions:
        yield check_properties(broken)


def check_properties(broken: Mapping[str, str]) -> Check:
    """Judge the properties; `broken` holds a message for the name of each one that did not hold."""
    if not broken:
        return Check(CHECK, "valid")
    # `mask` hides credentials. `anomaly_details` makes each property's name a bug of its own.
    return Check(CHECK, "invalid", tuple(map(mask, broken.values())), anomaly_details(broken))


def locate(check: Check, default: Failure, _ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Yield the check's failure, `default`, with the node to blame.

    That is the first node that the first line of the first message names, as in "n3: the log is not sorted".
    """
    first_line = check.lines[0].strip().partition("\n")[0] if check.lines else ""
    # A WORD is a run of letters and digits.
    named_nodes = [word for word in WORD.findall(first_line) if word in record.nodes]
    yield replace(default, nodes=tuple(named_nodes[:1]))
