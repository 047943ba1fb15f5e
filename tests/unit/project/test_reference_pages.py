"""The generated pages of the manual agree with the code. `--update-golden` rewrites what follows their marker."""

import importlib
import inspect
import json
import re
from pathlib import Path

import jsonschema
import pytest

from splitbrain import strategies
from tests.support.reference import catalogues, history_schema, python_api

ROOT = Path(__file__).parents[3]
MARKER = "<!-- The rest is generated from the code; see CONTRIBUTING.md. -->"
PAGES = {
    "docs/api.md": python_api.reference,
    "docs/commands.md": catalogues.commands,
    "docs/exemptions.md": catalogues.exemptions,
    "docs/faults.md": catalogues.faults,
    "docs/raft.md": catalogues.raft_options,
    "docs/settings.md": catalogues.settings,
    "docs/sweeps.md": catalogues.run_kinds,
    "docs/verdicts.md": catalogues.unknown_codes,
    "docs/workloads.md": catalogues.workloads,
}


@pytest.mark.integration
@pytest.mark.parametrize("page", PAGES)
def test_the_page_is_current(golden, page):
    introduction = (ROOT / page).read_text(encoding="utf-8").partition(MARKER)[0]
    golden(page, "\n\n".join([introduction + MARKER, *filter(None, PAGES[page]())]) + "\n")


@pytest.mark.parametrize("module", python_api.MODULES)
def test_every_export_has_an_entry(module):
    page = (ROOT / "docs/api.md").read_text(encoding="utf-8")
    entries = re.findall(rf"^### `{module.rpartition('.')[2]}\.(\w+)`$", page, re.MULTILINE)
    assert set(entries) == set(importlib.import_module(module).__all__) - {"__version__"}


@pytest.mark.parametrize("name", ["plans", "fault_plans", "valid_histories", "broken_histories"])
def test_a_strategy_shows_the_parameters_that_a_caller_can_pass(name):
    page = (ROOT / "docs/api.md").read_text(encoding="utf-8")
    (shown,) = re.findall(rf"^```python\n{name}\(([^`]*)\) -> st.SearchStrategy", page, re.MULTILINE)
    assert re.findall(r"(\w+): ", shown) == list(inspect.signature(getattr(strategies, name)).parameters)


def test_the_schema_of_histories_is_current_and_rejects_mistakes(golden):
    golden("docs/history.schema.json", history_schema.schema())
    schema = json.loads(history_schema.schema())
    event = {"process": 0, "type": "ok", "f": "read"}
    jsonschema.validate(event, schema)
    for mistake in ({"type": "done"}, {"time_ns": "1"}, {"vaule": 1}, {"splitbrain": "history"}):
        assert not jsonschema.Draft202012Validator(schema).is_valid(event | mistake)
