"""Compares this checkout with earlier releases, on drawn histories and runs whose truth is known.

    python -m tests.support.comparison --seed 7

It lists each input that a release got right and this checkout does not, and each check that takes three times as long,
and then exits with 1. A verdict is right if a correct system is `valid`, and a faulty one `invalid`. The one exception
is that `--strict` may ask a question about a correct system. A wrong verdict is listed even if no release was right.

The folder of a listed input stays, with the output of each version.
"""

import argparse
import os
import random
import shlex
import shutil
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.support.comparison import histories, runs
from tests.support.comparison.inputs import CORRECT, Input
from tests.support.comparison.versions import RELEASES, ROOT, MissingCommit, Outcome, Version

SLOWDOWN = 3
#: About what a command needs to start. It counts towards each time, so that milliseconds decide nothing.
START_S = 0.25
VERDICTS = {0: "valid", 1: "invalid", 2: "unknown"}
RIGHT, NEVER_RIGHT, STRICTER = "right", "without a verdict, as in the releases", "asked about by --strict"
LOST, SLOWER, WRONG = "no longer right", "slower", "wrong, and no release is right"


class Result(NamedTuple):
    kind: str
    drawn: Input
    folder: Path
    outcomes: dict[str, Outcome]  # by the name of a version

    def __str__(self):
        lines = [f"{self.kind}: {self.drawn.truth}; {self.drawn.description}"]
        for name, (code, cpu_s) in self.outcomes.items():
            lines.append(f"    {name}: {VERDICTS.get(code, f'exit code {code}')}, {cpu_s:.1f} s")
        command = shlex.join(["splitbrain", *self.drawn.arguments])
        lines.append(f"    cd {shlex.quote(str(self.folder / 'input'))} && {command}")
        return "\n".join(lines)


def compare(drawn, folder, checkout, releases):
    """Run the checkout on an input, and the releases too if they could have done better."""
    outcomes = {}

    def run(version):
        copy = folder / version.name.replace(" ", "-")
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(folder / "input", copy)
        outcomes[version.name] = version.run(drawn.arguments, copy)
        return outcomes[version.name]

    def is_slower_than(other):
        is_check = drawn.arguments[0] == "check"
        return is_check and START_S + outcomes[checkout.name].cpu_s >= SLOWDOWN * (START_S + other.cpu_s)

    code = run(checkout).code
    if drawn.is_right(code) and not is_slower_than(Outcome(code, 0)):
        return Result(RIGHT, drawn, folder, outcomes)

    right_outcomes = [outcome for outcome in map(run, releases) if drawn.is_right(outcome.code)]
    if drawn.is_right(code):
        if any(map(is_slower_than, right_outcomes)):
            run(checkout)  # its first command also compiles and caches modules
        kind = SLOWER if any(map(is_slower_than, right_outcomes)) else RIGHT
    elif not right_outcomes:
        kind = WRONG if drawn.is_wrong(code) else NEVER_RIGHT
    elif drawn.truth == CORRECT and code == 254 and "--strict" in drawn.arguments:
        kind = STRICTER
    else:
        kind = LOST
    return Result(kind, drawn, folder, outcomes)


def is_listed(result, options):
    return result.kind in (LOST, SLOWER, WRONG) or (options.verbose and result.kind != RIGHT)


def results(options):
    """Yield the result of each input. An input depends only on the seed and its own name."""
    checkout = Version(options.checkout)
    releases = [Version(commit) for commit in options.release or RELEASES]
    names = [f"history-{number}" for number in range(options.histories)]
    names += [f"run-{number}" for number in range(options.runs)]

    def result_of(name):
        folder = options.folder.resolve() / f"{options.seed}-{name}"
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "input").mkdir(parents=True)
        source = runs if name.startswith("run") else histories
        drawn = source.draw(random.Random(f"{options.seed} {name}"), folder / "input")
        result = compare(drawn, folder, checkout, releases)
        if not is_listed(result, options):
            shutil.rmtree(folder)
        return result

    pool = ThreadPoolExecutor(options.jobs)
    try:
        yield from pool.map(result_of, names)
    finally:
        pool.shutdown(cancel_futures=True)
        for version in (checkout, *releases):
            version.close()


def parser():
    parser = argparse.ArgumentParser(
        prog="python -m tests.support.comparison",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a new one")
    parser.add_argument("--histories", type=int, default=2000, metavar="N", help="default: 2000")
    parser.add_argument("--runs", type=int, default=100, metavar="N", help="default: 100")
    parser.add_argument(
        "--release", action="append", metavar="COMMIT", help="repeatable; default: the last two"
    )
    parser.add_argument("--checkout", metavar="COMMIT", help="test this commit in place of the working tree")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count(), metavar="N", help="default: one for each core"
    )
    parser.add_argument("--folder", type=Path, default=ROOT / "build" / "comparison", help="for the inputs")
    parser.add_argument("--verbose", action="store_true", help="list every input that is not right")
    return parser


def main(arguments=None):
    options = parser().parse_args(arguments)
    print(f"seed {options.seed}: {options.histories} histories and {options.runs} runs", flush=True)
    counts = {"histories": Counter(), "runs": Counter()}
    try:
        for result in results(options):
            counts["histories" if result.drawn.arguments[0] == "check" else "runs"][result.kind] += 1
            if is_listed(result, options):
                print(result, flush=True)
    except MissingCommit as error:
        print(error, file=sys.stderr)
        return 254
    for subject, kinds in counts.items():
        print(f"{subject}:", "; ".join(f"{count} {kind}" for kind, count in kinds.most_common()) or "none")
    return int(any(kinds[LOST] or kinds[SLOWER] for kinds in counts.values()))


if __name__ == "__main__":
    sys.exit(main())
