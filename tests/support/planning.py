"""Shorthands for `prepare`."""

from splitbrain.harness.definition.config import Resolved
from splitbrain.harness.search.subjects.prepare import prepare


def fitted(config, explicit, log=print):
    """Return the settings of a campaign, as fitted to its system."""
    return prepare(Resolved(config, tuple(explicit)), "campaign", log=log).config


def plan_of_run(config, explicit=(), fault_plan=None):
    return prepare(Resolved(config, tuple(explicit)), "run", fault_plan=fault_plan).plan()
