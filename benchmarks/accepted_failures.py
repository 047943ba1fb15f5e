"""Whether an accepted failure stays accepted.

    python benchmarks/accepted_failures.py FOLDER [--seed 1] [--bugs 12] [--budget 4s] [--nights 3]

The seed draws seeded bugs of the Raft store. For each, short nights run until one saves a failure, and then its folders
are accepted. The further nights should be green; for a red one, the output names the new failures and says why no
folder covers them. The exit code is 0 if all are green.
"""

import argparse
import json
import random
import sys
from pathlib import Path

from nightly_real import splitbrain

from splitbrain.raft.bugs.catalogue import BUGS

SEARCHES_MAX = 3  # nights to find a bug; after that, the next one is drawn


def night(project, seed):
    return splitbrain(project, "nightly", "--seed", str(seed), "--jobs", "1")


def save_and_accept(project, bug, args, rng):
    """Return the saved failures; none if no night has found the bug."""
    project.mkdir(parents=True)
    settings = f'budget = "{args.budget}"\n[suites.kv]\nbug = "{bug}"\n'
    (project / "splitbrain.toml").write_text(settings)
    for _ in range(SEARCHES_MAX):
        if findings := night(project, rng.randrange(10**6))[1]["findings"]:
            entries = "".join(f'{json.dumps(finding["name"])} = "known"\n' for finding in findings)
            (project / "splitbrain.toml").write_text(f"{settings}[accept]\n{entries}")
            return findings
    return []


def stays_green(project, args, rng):
    """Run the further nights, up to the first that is not green."""
    for number in range(1, args.nights + 1):
        code, result = night(project, rng.randrange(10**6))
        print(f"  night {number}: exit {code}, {result['suites'][0]['runs']} fresh seeds", result["code"])
        for finding in result["findings"]:
            if finding["accepted"] is None:
                print(f"    {finding['state']}: {finding['signature']}", *finding["notes"], sep="\n      ")
        if code:
            return False
    return True


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path, help="a new folder for the projects")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--bugs", type=int, default=12)
    parser.add_argument("--budget", default="4s", help="of each night")
    parser.add_argument("--nights", type=int, default=3)
    args = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    outcomes = []
    for bug in random.Random(args.seed).sample(sorted(BUGS), len(BUGS)):
        project, rng = args.folder / bug, random.Random(f"{args.seed} {bug}")
        findings = save_and_accept(project, bug, args, rng)
        print(f"{bug}: {'accepted' if findings else 'not found'}")
        for finding in findings:
            print(f"  {finding['signature']}", *finding.get("other_signatures", ()), sep="\n    with ")
        if findings:
            outcomes.append(stays_green(project, args, rng))
        if len(outcomes) == args.bugs:
            break
    print(f"{sum(outcomes)} of {len(outcomes)} accepted bugs stayed green for {args.nights} nights")
    return int(not all(outcomes))


if __name__ == "__main__":
    sys.exit(main())
