"""The excerpt of a long timeline in a nightly summary."""

from splitbrain.harness.search.nightly.reports import STORY_LINES, in_short


def test_it_keeps_the_opening_and_the_explanation():
    events = [f"event {step}" for step in range(100)]
    excerpt = in_short(["summary", *events, "Explanation:", "  The read was stale."])
    assert len(excerpt) <= STORY_LINES + 1
    assert excerpt[:3] == ["summary", *events[:2]]
    assert excerpt[-4:-1] == [events[-1], "Explanation:", "  The read was stale."]


def test_it_has_the_whole_proof_and_no_line_that_cites_other_operations():
    proof = [f"[{index}..{index + 1}] write" for index in range(10)]
    opening = [*["a long summary"] * 15, "", "From cause to symptom:", *proof, ""]
    evidence = ["invalid: stale read", *(f"  [{index}] read" for index in range(20, 50))]
    assert in_short([*opening, *evidence, "", "Explanation:", "  It was stale."]) == [
        *proof,
        "  It was stale.",
    ]
    assert in_short([*opening, *evidence]) == [*proof, "invalid: stale read"]
