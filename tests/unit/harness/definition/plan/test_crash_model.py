"""A plan keeps the crash model with which it was stored."""

import json

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config


def test_a_plan_that_names_no_crash_model_has_the_ordered_one(tmp_path):
    file = tmp_path / "plan.json"
    file.write_bytes(plans.encode(plans.draw(Config(time_limit_s=1.0), 1)))
    assert plans.read(file).config.crash_model == "strict"
    stored = json.loads(file.read_text())
    del stored["config"]["crash_model"]
    file.write_text(json.dumps(stored))
    assert plans.read(file).config.crash_model == "ordered"
