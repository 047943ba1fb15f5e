"""Tables from spreadsheets whose decimal sign is the comma."""

import pytest

from splitbrain import check


@pytest.mark.parametrize("count", [1, 3000])
@pytest.mark.parametrize(
    ("sign", "total", "valid"), [(",", "1.500", "valid"), (",", "1.501", "invalid"), (".", "301.2", "valid")]
)
def test_a_point_separates_thousands_beside_decimal_commas(tmp_path, count, sign, total, valid):
    operations = ["add;1.200", "add;300", *count * [f"read;{total}"]]
    rows = [f"0;{operation};{n}{sign}25;{n}{sign}5\n" for n, operation in enumerate(operations)]
    path = tmp_path / "history.csv"
    path.write_text("".join(["process;f;value;start;end\n", *rows]))
    assert check(path, "counter").valid == valid
