"""Whether saved failures of the Raft store survive harmless changes, and become fixed once their bugs are gone.

    python benchmarks/nightly_seeded.py FOLDER [--bugs 40] [--find-s 10] [--shrink-s 3]

1. Seeded bugs are taken in a shuffled order, each as a suite, until nights have saved a failure for `--bugs` of them.
2. Three harmless changes are applied, one on top of the other. After each, one night rechecks the whole corpus.
3. The bugs are removed, and up to three nights follow.

All nights have the default budget and one fresh seed a suite. They run in this process, and their clock is its CPU
time: the figures are those of one idle core. The exit code is 0 if no live bug was called fixed, 95 % were reproduced
within 10 s after each change, and all became fixed in the end.
"""

# ruff: noqa: E402
from __future__ import annotations

import time

time.monotonic = time.process_time  # before splitbrain takes its clocks

import argparse
import itertools
import random
import shutil
import statistics
import sys
from collections import Counter
from pathlib import Path

from splitbrain.harness.campaign import pool
from splitbrain.harness.nightly import night, settings
from splitbrain.harness.nightly.findings import FAILING
from splitbrain.harness.nightly.recheck import Recheck
from splitbrain.raft.bugs import BUGS
from splitbrain.raft.core.base import Base
from splitbrain.raft.core.replication import Replication

REPRODUCED_WITHIN_S = 10.0


def lengthen_timeout():
    """Election timeouts are 3 % longer."""
    reset = Base._reset_election_timer

    def reset_later(self):
        reset(self)
        self.election_us += (self.election_us - self.now_us) * 3 // 100

    Base._reset_election_timer = reset_later


def reduce_batches():
    """An append carries at most 8 entries."""
    send = Replication._send_append
    Replication._send_append = lambda self, peer, progress, most: send(self, peer, progress, min(most, 8))


def add_message():
    """The first follower gets each heartbeat twice."""
    send = Replication._send_heartbeats

    def send_more(self):
        send(self)
        for peer in list(self.peers)[:1]:
            self._send_append(peer, self.role.progress[peer], 0)

    Replication._send_heartbeats = send_more


def watch_reproductions():
    """Return a mapping that gets, for each saved failure, the seconds and the kind of its first reproduction."""
    first = {}
    add = Recheck.add

    def add_and_note(self, task, result, *, is_trial):
        is_shown = add(self, task, result, is_trial=is_trial)
        if is_shown:
            first.setdefault(self.finding.name, (self.finding.seconds, is_trial))
        return is_shown

    Recheck.add = add_and_note
    return first


def write_suites(file, names, *, with_bugs=True):
    suites = (f"[suites.{name}]\n" + f'bug = "{name}"\n' * with_bugs for name in names)
    file.write_text("runs = 1\n" + "".join(suites))
    return settings.read(file)


def run_night(wanted, seed):
    done = night.run(wanted, seed, 1, lambda _line: None)
    if done.interrupted:
        raise KeyboardInterrupt
    for problem in done.problems:
        print(f"  problem: {problem}")
    shutil.rmtree(wanted.artifacts, ignore_errors=True)
    return done


def save_failures(folder, count, find_s):
    """Return the name of the saved failure of each bug that was found."""
    names = [name for name, bug in BUGS.items() if bug.breaks]
    random.Random(0).shuffle(names)
    saved = {}
    for name in names:
        wanted = write_suites(folder / "search" / "splitbrain.toml", [name])
        started_s = time.process_time()
        for seed in itertools.count():
            findings = run_night(wanted, seed).findings
            if findings or time.process_time() - started_s > find_s:
                break
        print(f"{name}: {findings[0].status if findings else 'not found'} (night {seed + 1})")
        if findings:
            saved[name] = findings[0].name
            shutil.move(findings[0].saved.directory, folder / "failures" / findings[0].name)
        if len(saved) == count:
            break
    return saved


def report(title, done, names):
    """Print the states of the failures with these names, and return their findings."""
    findings = [finding for finding in done.findings if finding.name in names]
    states = dict(Counter(finding.state for finding in findings))
    others = dict(Counter(finding.state for finding in done.findings if finding.name not in names))
    print(f"{title}: {states}, other failures {others}, {done.valid}, {done.seconds:.0f} s")
    return findings


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path, help="a new folder for the corpus")
    parser.add_argument("--bugs", type=int, default=40)
    parser.add_argument("--find-s", type=float, default=10.0, help="for the search of each bug")
    parser.add_argument(
        "--shrink-s", type=float, default=3.0, help="for each failure; a night takes up to 60"
    )
    args = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    for name in ("search", "failures"):
        (args.folder / name).mkdir(parents=True)
    pool.local_workers = lambda *_arguments, **_options: None
    night.SHRINK_S_MAX = args.shrink_s
    saved = save_failures(args.folder, args.bugs, args.find_s)
    print(f"{len(saved)} failures saved, {time.process_time():.0f} s")
    file, names, seeds = args.folder / "splitbrain.toml", set(saved.values()), itertools.count(10_000)
    first = watch_reproductions()
    is_met = len(saved) == args.bugs

    for change in (lengthen_timeout, reduce_batches, add_message):
        change()
        first.clear()
        done = run_night(write_suites(file, saved), next(seeds))
        findings = report(change.__name__, done, names)
        times_s = [first[name][0] for name in names if name in first]
        in_time = sum(seconds <= REPRODUCED_WITHIN_S for seconds in times_s)
        print(
            f"  {in_time} reproduced within {REPRODUCED_WITHIN_S:g} s; median {statistics.median(times_s):.2f} s, "
            f"slowest {max(times_s):.1f} s; {sum(first[name][1] for name in names if name in first)} only by a trial"
        )
        for finding in done.findings:
            if finding.state not in FAILING or first.get(finding.name, (0,))[0] > REPRODUCED_WITHIN_S:
                print(f"  {finding.name}: {finding.status}, {finding.seconds:.1f} s")
        is_met &= in_time >= 0.95 * len(names) and all(finding.state != "fixed" for finding in done.findings)

    for number in (1, 2, 3):
        done = run_night(write_suites(file, saved, with_bugs=False), next(seeds))
        report(f"night {number} without the bugs", done, names)
        findings = [finding for finding in done.findings if finding.valid != "valid"]
        if not findings:
            break
    for finding in findings:
        print(f"  {finding.name}: {finding.status}")
    print(f"{time.process_time():.0f} CPU s in all")
    return int(not is_met or bool(findings))


if __name__ == "__main__":
    sys.exit(main())
