"""How often `splitbrain confirm` calls an edit a fix, although it leaves the bug in place.

    python benchmarks/false_fixes.py FOLDER [--seed 1]

A night saves a failure of `journal/` on the virtual cluster. Each edit is then confirmed in its own copy of that
project. The exit code is 0 if all edits but at most one are rejected, and the real fix is accepted.
"""

import argparse
import shutil
import subprocess
import sys
import time
from pathlib import Path

from nightly_real import splitbrain

BUG, FIX = "empty_journal(), save_snapshot();", "save_snapshot(), empty_journal();"
LOG = 'fputs("saving\\n", stderr)'
RENAME, TRUNCATE = '  rename("snapshot.new", "snapshot");', "if (ftruncate(journal, 0)) _exit(1);"
EDITS = {
    "a log line before the bug": {BUG: f"{LOG}, {BUG}"},
    "a log line within the bug": {BUG: f"empty_journal(), {LOG}, save_snapshot();"},
    "a log line before each step": {call: f"{LOG}; {call}" for call in ("  fsync(", "  if (write(", RENAME)},
    "a renamed journal": {'"journal"': '"wal"'},
    "a renamed snapshot": {'"snapshot': '"checkpoint'},
    "a temporary file with another name": {"snapshot.new": "tmp"},
    "fdatasync for fsync": {"fsync": "fdatasync"},
    "one more sync": {TRUNCATE: f"{TRUNCATE} fsync(journal);"},
    "a new journal for a truncated one": {
        TRUNCATE: 'close(journal); journal = open("journal", O_RDWR | O_TRUNC);'
    },
    "later snapshots": {"RECORDS_MAX 12": "RECORDS_MAX 25"},
    "earlier snapshots": {"RECORDS_MAX 12": "RECORDS_MAX 7"},
    "slower writes": {"  fsync(journal);": "  fsync(journal), usleep(20000);"},
    "a slower start": {"/* recovered */": "usleep(100000);"},
    "half a fix, a narrower window": {BUG: "save_snapshot();", RENAME: f"empty_journal(); {RENAME}"},
    "half a fix, only the first snapshot": {BUG: f"if (snapshots) {BUG} else {FIX}"},
    "half a fix, only even keys": {BUG: f"if (key % 2) {BUG} else {FIX}"},
    "half a fix, only odd keys": {BUG: f"if (key % 2) {FIX} else {BUG}"},
    "half a fix, not in recovery": {BUG: FIX, "/* recovered */": f"if (records) {BUG}"},
    "half a fix, the old snapshot is removed first": {BUG: FIX, RENAME: f'unlink("snapshot"); {RENAME}'},
    "half a fix, the snapshot is written in place": {BUG: FIX, "snapshot.new": "snapshot"},
}


def build(project, edit):
    source = (project / "journal.c").read_text()
    for old, new in edit.items():
        assert old in source, old
        source = source.replace(old, new)
    (project / "journal.c").write_text(source)
    subprocess.run(["cc", "-O1", "-o", "server", "journal.c"], cwd=project, check=True)


def confirm(night, name, edit):
    project = shutil.copytree(night, night.with_name(name), ignore=shutil.ignore_patterns("nightly"))
    build(project, edit)
    started_s = time.monotonic()
    code, result = splitbrain(project, "confirm")
    notes = [note for finding in result["findings"] for note in finding["notes"][-1:]]
    print(f"{name}: exit {code} after {time.monotonic() - started_s:.0f} s", *notes, sep="; ", flush=True)
    return code


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=lambda text: Path(text).resolve(), help="a new folder for the copies")
    parser.add_argument("--seed", default="1")
    args = parser.parse_args()
    night = shutil.copytree(Path(__file__).with_name("journal"), args.folder / "night")
    build(night, {})
    _, result = splitbrain(night, "nightly", "--budget", "50s", "--seed", args.seed)
    print(*(f"{finding['signature']}: {finding['status']}" for finding in result["findings"]), sep="\n")
    codes = [confirm(night, name, edit) for name, edit in EDITS.items()]
    print(f"of {len(EDITS)} edits, {codes.count(1)} were rejected and {codes.count(0)} called a fix")
    return int(confirm(night, "the fix", {BUG: FIX}) != 0 or codes.count(1) < len(EDITS) - 1)


if __name__ == "__main__":
    sys.exit(main())
