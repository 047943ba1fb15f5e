"""Compares this checkout with the last release, on drawn histories and runs whose truth is known.

    python -m tests.support.comparison --seed 7

The truth decides: a correct system is `valid`, and a faulty one `invalid`. It lists these, and then exits with 1:

- a wrong verdict, whatever the release says;
- a check that takes three times as long as in the release;
- a question, if none of the answers that it prints leads to the right verdict.

Other questions and unknown verdicts are only counted. They are no reason to add a rule.

The folder of a listed input stays, with the output of each version.
"""

import argparse
import os
import random
import re
import shlex
import shutil
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.support.comparison import histories, runs
from tests.support.comparison.inputs import Input
from tests.support.comparison.versions import RELEASE, ROOT, MissingCommit, Outcome, Version

SLOWDOWN = 3
#: About what a command needs to start. It counts towards each time, so that milliseconds decide nothing.
START_S = 0.25
VERDICTS = {0: "valid", 1: "invalid", 2: "unknown"}
UNKNOWN, QUESTION = 2, 254
ANSWERS_MAX = 200  # tried for one input
#: An option that a question prints, with its value.
ANSWER = re.compile(r"(--(?:field|assume|model|initial|order|format)) ('[^']*'|[^\s;)]*[^\s,;).:])")
RIGHT, ANSWERED, NEWLY_ANSWERED = (
    "right",
    "right after a question, as in the release",
    "right after a new question",
)
UNDECIDED, NEWLY_UNDECIDED = "without a verdict, as in the release", "newly without a verdict"
WRONG, SLOWER, DEAD_END = "wrong", "slower", "a question without a right answer"
LISTED = (WRONG, SLOWER, DEAD_END)


class Result(NamedTuple):
    kind: str
    drawn: Input
    folder: Path
    outcomes: dict[str, Outcome]  # by the name of a version

    def __str__(self):
        lines = [f"{self.kind}: {self.drawn.truth}; {self.drawn.description}"]
        for name, (code, cpu_s, _) in self.outcomes.items():
            lines.append(f"    {name}: {VERDICTS.get(code, f'exit code {code}')}, {cpu_s:.1f} s")
        command = shlex.join(["splitbrain", *self.drawn.arguments])
        lines.append(f"    cd {shlex.quote(str(self.folder / 'input'))} && {command}")
        return "\n".join(lines)


def compare(drawn, folder, checkout, release):
    """Run the checkout on an input, and the release too if it could have done better."""

    def run(version, answers=()):
        copy = folder / ("answered" if answers else version.name.replace(" ", "-"))
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(folder / "input", copy)
        return version.run([*drawn.arguments, *(word for answer in answers for word in answer)], copy)

    def is_slower(outcome, other):
        return drawn.arguments[0] == "check" and START_S + outcome.cpu_s >= SLOWDOWN * (START_S + other.cpu_s)

    now = run(checkout)
    if drawn.is_right(now.code) and not is_slower(now, Outcome(now.code, 0)):
        return Result(RIGHT, drawn, folder, {checkout.name: now})

    earlier = run(release)
    was_right = drawn.is_right(earlier.code)
    if drawn.is_right(now.code):
        if was_right and is_slower(now, earlier):
            now = run(checkout)  # its first command also compiles and caches modules
        kind = SLOWER if was_right and is_slower(now, earlier) else RIGHT
    elif drawn.is_wrong(now.code):
        kind = WRONG
    elif now.code != QUESTION:
        kind = NEWLY_UNDECIDED if was_right else UNDECIDED
    elif has_right_answer(drawn, now, lambda answers: run(checkout, answers)):
        kind = ANSWERED if earlier.code == QUESTION else NEWLY_ANSWERED
    else:
        kind = UNDECIDED if earlier.code == UNKNOWN else DEAD_END  # too short a history has no verdict
    return Result(kind, drawn, folder, {checkout.name: now, release.name: earlier})


def roles_in(answers):
    """Count the answers that give a field a role. Most columns have none, so few of these are right."""
    return sum(option == "--field" and not value.startswith("ignore=") for option, value in answers)


def has_right_answer(drawn, question, run_with):
    """Whether the options that a question prints lead to the right verdict, perhaps through further questions."""
    questions = [((), question)]
    tried = set()
    while questions:
        questions.sort(key=lambda pair: (roles_in(pair[0]), len(pair[1].output)), reverse=True)
        given, question = questions.pop()
        # Only the user knows the first rows. Those of a drawn history are none.
        for option, value in ANSWER.findall(question.output.replace("with --initial)", "--initial {} ")):
            answers = (*given, (option, value.strip("'")))
            if frozenset(answers) in tried or len(tried) == ANSWERS_MAX:
                continue
            tried.add(frozenset(answers))
            outcome = run_with(answers)
            if drawn.is_right(outcome.code):
                return True
            if outcome.code == QUESTION:
                questions.append((answers, outcome))
    return False


def is_listed(result, options):
    return result.kind in LISTED or (options.verbose and result.kind != RIGHT)


def results(options):
    """Yield the result of each input. An input depends only on the seed and its own name."""
    checkout = Version(options.checkout)
    release = Version(options.release)
    names = [f"history-{number}" for number in range(options.histories)]
    names += [f"run-{number}" for number in range(options.runs)]

    def result_of(name):
        folder = options.folder.resolve() / f"{options.seed}-{name}"
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "input").mkdir(parents=True)
        source = runs if name.startswith("run") else histories
        drawn = source.draw(random.Random(f"{options.seed} {name}"), folder / "input")
        result = compare(drawn, folder, checkout, release)
        if not is_listed(result, options):
            shutil.rmtree(folder)
        return result

    pool = ThreadPoolExecutor(options.jobs)
    try:
        yield from pool.map(result_of, names)
    finally:
        pool.shutdown(cancel_futures=True)
        for version in (checkout, release):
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
    parser.add_argument("--release", default=RELEASE, metavar="COMMIT", help="default: the last one")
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
    return int(any(kinds[kind] for kinds in counts.values() for kind in LISTED))


if __name__ == "__main__":
    sys.exit(main())
