"""The tables in docs/limits.md and docs/raft-http.md agree with the constants."""

import pkgutil
import re
from pathlib import Path

import pytest

from splitbrain.raft import limits, memory, sessions
from splitbrain.raft.core import Options

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "limits.md").read_text(encoding="utf-8")
PAGE += (DOCS / "raft-http.md").read_text(encoding="utf-8").partition("## Limits")[2]
ROWS = [
    [cell.strip() for cell in line.split("|")[1:-1]] for line in PAGE.splitlines() if line.startswith("| ")
]
VALUES = {constant.strip("`"): value for _, value, _, constant in ROWS if value not in ("", "value")}
UNITS = {"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}


@pytest.mark.parametrize(("constant", "value"), VALUES.items())
def test_a_row_has_the_value_of_its_constant(constant, value):
    owner, _, name = constant.rpartition(".")
    actual = getattr(Options() if owner == "Options" else pkgutil.resolve_name(f"splitbrain.{owner}"), name)
    number, _, unit = value.partition(" ")
    assert int(number.replace(",", "")) * UNITS[unit] == actual


def test_the_modules_in_the_table_have_no_other_public_limit():
    defined = set()
    for owner in {constant.rpartition(".")[0] for constant in VALUES} - {"Options"}:
        source = Path(pkgutil.resolve_name(f"splitbrain.{owner}").__file__).read_text(encoding="utf-8")
        defined |= {f"{owner}.{name}" for name in re.findall(r"^([A-Z]\w*_MAX) =", source, re.MULTILINE)}
    assert defined - set(VALUES) == {"raft.limits.PARSED_BYTES_MAX"}  # no client can observe it


def test_the_numbers_in_the_text():
    assert f"plus {limits.KEY_OVERHEAD_BYTES} bytes" in PAGE
    assert f"replies above {sessions.SMALL_REPLY_BYTES >> 10} KiB" in PAGE
    assert (memory.MEMORY_PER_STATE_BYTE, "a twelfth" in " ".join(PAGE.split())) == (12, True)
