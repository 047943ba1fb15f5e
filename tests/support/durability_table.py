"""The conformance table in durability.md: the expected verdict of each store of `durability.py` on each backend."""

import re
from pathlib import Path

_PAGE = Path(__file__).with_name("durability.md").read_text()
_ROWS = re.findall(r"^\| `(\w+)` \| .* \| (\w+) \| (\w+) \| (\w+) \|$", _PAGE, re.MULTILINE)
FUSE, SHIM, SIMULATOR = ({row[0]: row[column] for row in _ROWS} for column in (1, 2, 3))
CORRECT = [name for name, verdict in FUSE.items() if verdict == "valid"]
WRONG = [name for name in FUSE if name not in CORRECT]
