"""The excerpt of a long timeline in a nightly summary."""

import pytest

from splitbrain.harness.nightly.reports import in_short


@pytest.mark.parametrize(
    ("checks", "explanation"),
    [
        ("Failed checks:", "Explanation:"),
        ("Where it went wrong:", "Why no correct system could have done this:"),
    ],
    ids=["today", "saved by an earlier release"],
)
def test_it_ends_with_the_explanation(checks, explanation):
    events = [f"  0.{step:03}  client 0   invoke: read k1" for step in range(100)]
    excerpt = in_short(["summary", *events, checks, "  invalid", "", explanation, "  The read was stale."])
    assert excerpt[-3:-1] == [events[-1], "  The read was stale."]
