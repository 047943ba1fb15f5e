"""Figures add up by their types, and keep their values in a sweep's results file."""

from collections import Counter

import msgspec
import pytest

from splitbrain.checkers.verdict.note import Note, code_of
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.coverage.remarks import Caveats
from splitbrain.harness.run.checks.figures import Figures
from splitbrain.harness.search.subjects import result_json, run_task
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.tally import Tally
from tests.support.figures import all_figures


def seed(number, **settings):
    return run_task(Task(Prepared(Config(time_limit_s=5, **settings)), number, keep=False))


def test_a_field_without_a_rule_fails_at_import():
    with pytest.raises(TypeError, match=r"Names\.names: say how it adds up"):

        class Names(Figures, frozen=True):
            names: tuple[str, ...] = ()


def test_each_field_has_its_own_name_in_a_flat_line():
    names = Counter(name for cls in judge.figure_classes() for name in cls.__struct_fields__)
    names.update(result_json.to_json(Result(0, "valid")).keys())
    assert [name for name, times in names.items() if times > 1] == []


def test_the_records_stay_narrow():
    assert max(len(cls.__struct_fields__) for cls in judge.figure_classes()) <= 12
    assert len(Result.__struct_fields__) <= 20


@pytest.mark.parametrize("bug", [None, "stale-read"])
def test_a_result_is_the_same_after_its_line_was_read(bug):
    result = seed(7, bug=bug)
    line = msgspec.json.decode(msgspec.json.encode(result_json.to_json(result)))
    read = result_json.from_json(line)
    assert msgspec.structs.replace(read, figures=result.figures) == result
    for cls in judge.figure_classes():
        assert read.figures[cls] == result.figures[cls]


def test_a_campaign_has_one_note_of_each_code():
    tally = Tally()
    for number in range(3):
        result = seed(number)
        assert "ended with an error" in result.figures[Caveats].notes["errors"]
        tally.add(result)
    assert [*tally.figures[Caveats].notes] == ["errors"]


def test_plain_notes_that_begin_alike_are_both_kept():
    texts = ("the check could not see the reads", "the check could not see the writes")
    first, second = (all_figures(notes={code_of(text): text}) for text in texts)
    assert tuple((first + second)[Caveats].notes.values()) == texts
    assert code_of(Note("3 adds were late", code="late")) == "late"
