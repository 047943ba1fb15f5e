"""A made-up password, and the search for it."""

import gzip

PASSWORD = "zebra'4711\"quartz é&okapi"
#: Also finds the password if it was escaped, shortened, or stripped of its digits.
PARTS = ("zebra", "quartz", "okapi")


def leaks(folder, *results):
    """Return the files below the folder, and the lines of the commands' output, that hold a part of the password."""
    texts = {line: line for done in results for line in (done.stdout + done.stderr).splitlines()}
    for file in filter(lambda path: path.is_file(), folder.rglob("*")):
        data = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        texts[str(file.relative_to(folder))] = f"{file}{data.decode(errors='replace')}"
    return [name for name, text in texts.items() if any(part in text for part in PARTS)]
