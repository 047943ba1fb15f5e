"""The plan of a run: every random choice that can be made in advance, drawn from a seed and stored before the run."""

from splitbrain.harness.definition.plan.model import Plan as Plan
from splitbrain.harness.definition.plan.model import catalogue_of as catalogue_of
from splitbrain.harness.definition.plan.model import check_operations as check_operations
from splitbrain.harness.definition.plan.model import draw as draw
from splitbrain.harness.definition.plan.model import encode as encode
from splitbrain.harness.definition.plan.model import encode_for as encode_for
from splitbrain.harness.definition.plan.model import read as read
from splitbrain.harness.definition.plan.model import timing_of as timing_of
from splitbrain.harness.definition.plan.model import with_faults as with_faults
