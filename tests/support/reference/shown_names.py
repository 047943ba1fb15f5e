"""Lists the commands, flags, settings and Python names that the reference pages of a manual show.

python -m tests.support.reference.shown_names docs > tests/released/COMMIT/manual.txt
"""

import re
import sys
from pathlib import Path


def sections(page):
    """Yield the title and the text of each section."""
    parts = re.split(r"^##+ (.*)\n", page.read_text(encoding="utf-8"), flags=re.MULTILINE)
    return zip(parts[1::2], parts[2::2], strict=True)


def first_cells(text, count):
    """Return the quoted words in the first cells of each row of a table."""
    cells = (cell for row in re.findall(r"^\| (.*)", text, re.MULTILINE) for cell in row.split(" | ")[:count])
    return [word for cell in cells for word in re.findall(r"`([\w-]+)", cell)]


def python_names(name, entries):
    text = entries[name]
    yield name
    for declarations in re.findall(r"^- ((?:`[^`]*`(?:, )?)+)", text, re.MULTILINE):
        yield from (f"{name}.{attribute}" for attribute in re.findall(r"(?:^|, )`(\w+)", declarations))
    code = "".join(re.findall(r"^```python\n([^`]*)", text, re.MULTILINE)).replace(",\n    ", ", ")
    for method, parameters in re.findall(r"^(?:async )?\w+(\.\w+)?\((.*)\)", code, re.MULTILINE):
        yield name + method
        yield from (f"{name}{method}({parameter})" for parameter in re.findall(r"(\w+): ", parameters))
    for parent in re.findall(r"(?:all members of|\) and) \[`(\w+)`\]", text):
        (title,) = (title for title in entries if title.endswith(f".{parent}"))
        yield from (name + one.removeprefix(title) for one in python_names(title, entries))


def shown_names(docs):
    names = set()
    for command, text in sections(docs / "commands.md"):
        names.add(f"command {command}")
        names.update(f"command {command} {flag}" for flag in first_cells(text, 1) if flag.startswith("-"))
    for kind, page, cells in (
        ("setting", "settings", 2),
        ("fault", "faults", 1),
        ("raft", "raft", 2),
    ):
        text = (docs / f"{page}.md").read_text(encoding="utf-8").partition("<!-- The rest is generated")[2]
        names.update(f"{kind} {word}" for word in first_cells(text, cells))
    entries = {title.strip("`"): text for title, text in sections(docs / "api.md") if title.startswith("`")}
    for name in entries:
        names.update(python_names(name, entries))
    return names


if __name__ == "__main__":
    print(*sorted(shown_names(Path(sys.argv[1]))), sep="\n")
