"""The kinds of subject, that is, of thing under test, and their traits. Other code asks for a trait, never for a kind.

How each kind is validated and planned is its `harness.search.subjects.settings.Setup`.
"""

from __future__ import annotations

from typing import NamedTuple


class SubjectKind(NamedTuple):
    """The traits of a kind of subject that are known without loading it.

    Attributes:
        has_workload: the plan has the operations, and the time limit ends them. Otherwise the user's code decides both,
            so a search can neither vary nor cut the load.
        has_system: the harness starts the nodes of `Config.system`. Otherwise the user's code starts its own, and the
            settings of systems and clusters do not apply.
    """

    name: str
    has_workload: bool
    has_system: bool


WORKLOAD = SubjectKind("workload", has_workload=True, has_system=True)
CLUSTER_TEST = SubjectKind("test on a cluster", has_workload=False, has_system=True)
SCENARIO = SubjectKind("scenario", has_workload=False, has_system=False)
