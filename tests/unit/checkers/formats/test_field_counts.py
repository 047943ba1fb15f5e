"""The meaning of a field does not depend on the number of its records or values."""

import pytest

from tests.support.history_files import outcome_of


def in_turn(*operations):
    return [{"process": 0, "start": 2 * n, "end": 2 * n + 1} | one for n, one in enumerate(operations)]


@pytest.mark.parametrize("count", [1, 2, 3, 9, 30])
@pytest.mark.parametrize(
    "fields",
    [
        lambda n: {"size": 250 + n},
        lambda n: {"zone": f"z{n}"},
        lambda _: {"cached": False},
    ],
    ids=["sizes", "words", "a constant flag"],
)
def test_data_on_writes_is_no_outcome(count, fields):
    puts = [{"f": "put", "value": f"v{n}"} | fields(n) for n in range(count)]
    gets = [{"f": "get", "value": f"v{count - 1}"}] * 3
    assert outcome_of(in_turn(*puts, *gets), "kv") == "valid"


@pytest.mark.parametrize("count", [1, 9, 30])
def test_a_status_may_have_any_number_of_codes(count):
    puts = [{"f": "put", "value": n, "code": n} for n in range(count + 1)]
    assert outcome_of(in_turn(*puts, {"f": "get", "value": count, "code": 0}), "kv") == "rejected"
