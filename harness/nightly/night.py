"""One night: saved failures, then fresh seeds, then the smallest form of what is new. See the package.

Rules of this module
    1. Workers run, this process decides: it alone writes the corpus.
    2. A finding that has the signature of a saved failure which fails tonight is taken for the same bug.
    3. The night ends near its budget: no run starts after it, and making failures smaller has `SHRINK_SHARE` of it.
    4. Reports are written while it goes on: one that is killed leaves what it found, never those of the night before.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import msgspec

import splitbrain
from splitbrain.checkers.words import counted
from splitbrain.harness.campaign import pool
from splitbrain.harness.campaign.loop import run_tasks
from splitbrain.harness.config import Config
from splitbrain.harness.errors import SetupError
from splitbrain.harness.nightly import corpus
from splitbrain.harness.nightly.corpus import Failure, Saved
from splitbrain.harness.nightly.findings import Finding, Night, State, SuiteCampaign
from splitbrain.harness.nightly.settings import Settings, Suite
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import store
from splitbrain.harness.seeds import Streams
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.subjects.base import DISAGREEMENT, Result, Task

SHRINK_SHARE = 0.2
SHRINK_S_MAX = 60.0
SHRINK_S_MIN, SHRUNK_LATE_MAX = 10.0, 3  # also where the budget is spent: readers come for the story
SHORT_S = 5.0
LONG_EVERY = 8  # one run of so many has the whole length
SEED_MAX = 1_000_000_000
KEPT_EACH = 3  # run directories of one finding
GROUPS_MAX = 100  # findings of one night; more of them say the same
SAVE_EVERY_S = 10.0
TELL_EVERY_S, TELL_SHARE = 10.0, 0.1  # how it goes on is told ten times a night, and no more often than that

Say = Callable[[str], None]
Save = Callable[[Night], None]


class _Desk:
    """Where a night is carried on from: what is wanted, what it has come to, and whom it tells."""

    def __init__(self, settings: Settings, night: Night, jobs: int, say: Say, save: Save) -> None:
        self.settings = settings
        self.night = night
        self.jobs = jobs
        self.say = say
        self._save = save
        self._began_s = time.monotonic()
        self._saved_s = self._told_s = 0.0

    def suite(self, finding: Finding) -> Suite:
        """To which it belongs."""
        return next(suite for suite in self.settings.suites if suite.name == finding.suite)

    def passed_s(self) -> float:
        """How long it goes on."""
        return time.monotonic() - self._began_s

    def save(self, *, at_once: bool = False) -> None:
        """Rule 4."""
        self.night.seconds = self.passed_s()
        if at_once or self.night.seconds - self._saved_s >= SAVE_EVERY_S:
            self._saved_s = self.night.seconds
            self._save(self.night)
        if self.night.seconds - self._told_s >= max(TELL_EVERY_S, self.settings.budget_s * TELL_SHARE):
            self._told_s = self.night.seconds
            runs = sum(campaign.tally.seeds for campaign in self.night.campaigns)
            self.say(f"{self.night.seconds / 60:.1f} minutes: {counted(runs, 'run')} of fresh seeds")

    def kept(self, keep: Callable[[], Saved]) -> Saved | None:
        """What was put into the corpus; where it cannot be written the night goes on, and says so."""
        try:
            return keep()
        except SetupError as error:
            self.night.trouble(str(error))
            return None

    def results(self, tasks: Iterator[Task], jobs: int) -> Iterator[Result]:
        """Run tasks on so many workers, and save the reports meanwhile."""
        stream = run_tasks(tasks, pool.local_workers(jobs), idle=self.save)
        with contextlib.closing(stream):
            for result in stream:
                if result.signature == DISAGREEMENT:
                    self.night.has_disagreement = True
                    self.night.trouble(result.evidence[0])
                yield result
                self.save()


def run(settings: Settings, seed: int, jobs: int, say: Say, save: Save = lambda _night: None) -> Night:
    """The whole night; what is interrupted by Ctrl-C has what it came to until then.

    Args:
        settings: what to do.
        seed: fixes what is drawn.
        jobs: simulations side by side.
        say: takes lines for people.
        save: writes the reports; called now and then.
    """
    started = dt.datetime.now(dt.UTC).isoformat(timespec="seconds")
    night = Night(seed, started, [SuiteCampaign(suite) for suite in settings.suites])
    desk = _Desk(settings, night, jobs, say, save)
    desk.save(at_once=True)
    ends_s = time.monotonic() + settings.budget_s
    try:
        _saved(desk)
        _fresh(desk, ends_s - settings.budget_s * SHRINK_SHARE)
        _smaller(desk, ends_s)
    except KeyboardInterrupt:
        night.interrupted = True
    except Exception as error:  # noqa: BLE001 - our own bug: what was found until then is reported all the same
        last = traceback.extract_tb(error.__traceback__)[-1]
        night.trouble(
            f"the night ended early: {error!r} in {last.name}; this is a bug of splitbrain, please report it"
        )
    night.ended = True
    night.seconds = desk.passed_s()
    return night


# -- saved failures ----------------------------------------------------------------------------------------------


def _saved(desk: _Desk) -> None:
    night, settings = desk.night, desk.settings
    suites = {suite.name: suite for suite in settings.suites}
    by_name: dict[str, Saved] = {}
    for read in corpus.read_all(settings.failures):
        if isinstance(read, str):
            night.trouble(read)
        elif read.failure.suite not in suites:
            night.trouble(
                f"failure {read.name}: there is no suite {read.failure.suite!r}; add it, or remove the folder"
            )
        else:
            by_name[read.name] = read
    for simulated in (True, False):  # real clusters want the machine for themselves
        mine = [saved for saved in by_name.values() if suites[saved.failure.suite].is_simulated is simulated]
        tasks = (_task_of(saved, suites[saved.failure.suite]) for saved in mine)
        for result in desk.results(tasks, desk.jobs if simulated else 1) if mine else ():
            finding = _look_again(desk, by_name[result.suite], result)
            night.findings.append(finding)
            why = f": {finding.reason}" if finding.state == "unclear" else ""
            desk.say(f"saved failure {finding.name}: {_WORDS[finding.state]}{why}")


_WORDS = {
    "known": "fails still", "back": "was fixed, and fails again", "fixed": "no longer fails", "passes": "stays fixed",
    "unclear": "its run had no verdict", "new": "is new",
}  # fmt: skip


def _task_of(saved: Saved, suite: Suite) -> Task:
    plan = _today(saved, suite)
    return Task(plan.config, plan.seed, keep=False, plan=plan, suite=saved.name)


def _today(saved: Saved, suite: Suite) -> Plan:
    """Its operations and faults, against the system as the suite has it today."""
    today = {
        name: getattr(suite.config, name)
        for name in ("system", "bug", "store", "hosts", "compose_file", "ssh_key", "ssh_known_hosts")
    }
    scenario = saved.plan.config.scenario
    if scenario is not None and suite.config.scenario is not None:
        today["scenario"] = msgspec.structs.replace(scenario, test=suite.config.scenario.test)
    return msgspec.structs.replace(saved.plan, config=msgspec.structs.replace(saved.plan.config, **today))


def passes(result: Result, check: str) -> bool:
    """Whether a run shows that this check passes.

    A shrunk run is often too small for a verdict of all checks. It counts if the harness did all that the plan asks
    for, and if the check had something to look at: an answer to a client, or the nodes themselves.
    """
    if result.valid != "unknown":
        return result.valid == "valid"
    has_evidence = check in ("invariants", "test", "property") or result.answered > 0
    return (
        not result.broken
        and result.checks.get(check) == result.checks.get("harness") == "valid"
        and has_evidence
    )


def _look_again(desk: _Desk, saved: Saved, result: Result) -> Finding:
    failure = saved.failure
    fails, was_open = result.valid == "invalid", failure.state == "open"
    state: State = "unclear"
    changed = failure
    if fails:
        state = "known" if was_open else "back"
        changed = msgspec.structs.replace(failure, state="open", fixed=None)
        if failure.version < corpus.VERSION:
            changed = msgspec.structs.replace(changed, signature=result.signature, version=corpus.VERSION)
    elif passes(result, failure.check):
        state = "fixed" if was_open else "passes"
        changed = msgspec.structs.replace(failure, state="fixed", fixed=failure.fixed or desk.night.day)
    if changed != failure:
        saved = desk.kept(lambda: corpus.mark(saved, changed)) or saved
    why = () if state in ("fixed", "passes") else result.evidence
    return Finding(
        failure.suite, saved.name, changed.signature, state, failure.since, int(fails), why, saved=saved,
        seconds=result.wall_seconds,
    )  # fmt: skip


# -- fresh seeds -------------------------------------------------------------------------------------------------


def _fresh(desk: _Desk, until_s: float) -> None:
    """Runs of all suites until that time; of each new failure one run is kept."""
    night = desk.night
    campaigns = {campaign.suite.name: campaign for campaign in night.campaigns}
    known = {(one.suite, one.signature): one for one in night.findings if one.state in ("known", "back")}
    began_s = time.monotonic()
    for simulated in (True, False):  # real clusters want the machine for themselves
        mine = [campaign for campaign in night.campaigns if campaign.suite.is_simulated is simulated]
        shares = sum(campaign.suite.share for campaign in night.campaigns)
        part = sum(campaign.suite.share for campaign in mine) / shares
        ends_s = until_s if not simulated else began_s + (until_s - began_s) * part
        if not mine:
            continue
        given: dict[tuple[str, int], Task] = {}
        tasks = _tasks(mine, night.seed, ends_s, desk.settings.runs_max, given)
        for result in desk.results(tasks, desk.jobs if simulated else 1):
            task = given.pop((result.suite, result.seed))
            campaign = campaigns[result.suite]
            campaign.add(result)
            if result.valid != "invalid":
                continue
            if campaign.first_failure_s is None:
                campaign.first_failure_s = desk.passed_s()
            finding = known.get((result.suite, result.signature))
            is_new = finding is None and len(known) < GROUPS_MAX
            if is_new:
                finding = known[result.suite, result.signature] = _new(desk, result, task)
                night.findings.append(finding)
                desk.say(f"{finding.name}: new, {finding.signature}")
            if finding is not None:
                finding.count += 1
                finding.run_dir = finding.run_dir or result.run_dir
            if is_new:
                desk.save(at_once=True)
            if result.run_dir is not None and (finding is None or finding.count > KEPT_EACH):
                store.discard(Path(result.run_dir))


def _tasks(
    campaigns: list[SuiteCampaign],
    seed: int,
    ends_s: float,
    runs_max: int | None,
    under_way: dict[tuple[str, int], Task],
) -> Iterator[Task]:
    """The next run goes to the suite that had least of its share; each gets one, however late it is."""
    chances = {
        campaign.suite.name: Streams(seed).stream(f"nightly/{campaign.suite.name}") for campaign in campaigns
    }
    given: Counter[str] = Counter()
    while True:
        is_late = time.monotonic() >= ends_s
        waiting = [
            campaign for campaign in campaigns if runs_max is None or given[campaign.suite.name] < runs_max
        ]
        waiting = [
            campaign
            for campaign in waiting
            if not (is_late and given[campaign.suite.name]) and not campaign.is_given_up
        ]
        if not waiting:
            return
        suite = min(waiting, key=lambda one: _had(one, given[one.suite.name])).suite
        given[suite.name] += 1
        config, stated = lasting(suite, is_long=not given[suite.name] % LONG_EVERY)
        drawn = int(chances[suite.name].random() * SEED_MAX)
        while (suite.name, drawn) in under_way:
            drawn += 1
        # A simulated failure is stored later (`_store`): to be told of it at once is to keep it at once.
        task = Task(config, drawn, keep=not suite.is_simulated, suite=suite.name, stated=stated)
        under_way[suite.name, drawn] = task
        yield task


def lasting(suite: Suite, *, is_long: bool) -> tuple[Config, tuple[str, ...] | None]:
    """The settings of one run, and which of them its seed must not draw: those of a long one last as the suite says.

    In the simulator the seed draws how long a short one lasts, since some workloads need more time than others.
    """
    if suite.config.scenario is not None:
        return suite.config, None
    if suite.is_simulated:
        others = tuple(name for name in suite.stated if name != "time_limit_s")
        return suite.config, (*others, "time_limit_s") if is_long else others
    limit_s = suite.config.time_limit_s
    return msgspec.structs.replace(
        suite.config, time_limit_s=limit_s if is_long else min(limit_s, SHORT_S)
    ), None


def _had(campaign: SuiteCampaign, given: int) -> tuple[bool, float, int]:
    """How much a suite had of its share; what is under way has not been counted yet."""
    return given > 0, campaign.tally.wall_seconds / campaign.suite.share, given


def _new(desk: _Desk, result: Result, task: Task) -> Finding:
    """In the corpus at once, as it was found: rule 2 of the package."""
    day = desk.night.day
    finding = Finding(
        result.suite, f"{result.suite} seed {result.seed}", result.signature, "new", day, 0, result.evidence,
        result.run_dir, seconds=result.wall_seconds,
    )  # fmt: skip
    failure = Failure(
        suite=result.suite,
        signature=result.signature,
        since=day,
        found_by=splitbrain.__version__,
        version=corpus.VERSION,
    )
    finding.saved = desk.kept(
        lambda: corpus.save(desk.settings.failures, failure, subject_of(task.config).draw(task))
    )
    finding.name = finding.saved.name if finding.saved is not None else finding.name
    return finding


# -- the smallest form of what is new ----------------------------------------------------------------------------


def _smaller(desk: _Desk, ends_s: float) -> None:
    """Also what an earlier night had no time for."""
    new = [
        one
        for one in desk.night.findings
        if one.valid == "invalid"
        and one.saved is not None
        and one.saved.plan.config.cluster == "sim"
        and (one.state == "new" or not one.saved.story)
    ]
    _store(desk, new)
    for place, finding in enumerate(new):
        saved = finding.saved
        assert saved is not None, "looked at above"
        plan = _today(saved, desk.suite(finding))
        left_s = (ends_s - time.monotonic()) / (len(new) - place)
        if place < SHRUNK_LATE_MAX:
            left_s = max(left_s, SHRINK_S_MIN)
        if left_s <= 0:
            continue
        smallest = subject_of(plan.config).shrink(plan, min(left_s, SHRINK_S_MAX))
        if smallest is not None:
            update = functools.partial(corpus.update, saved, smallest.plan, smallest.story)
            finding.saved = desk.kept(update) or saved
            desk.say(f"{finding.name}: {_size(saved.plan)} became {_size(smallest.plan)}")
            desk.save(at_once=True)
            if smallest.is_interrupted:
                raise KeyboardInterrupt
            if smallest.plan != plan:
                _store(desk, [finding])


def _store(desk: _Desk, findings: Sequence[Finding]) -> None:
    """A run directory with its page for each of these simulated failures, as its plan is now."""
    by_name = {finding.name: finding for finding in findings}
    tasks = (
        msgspec.structs.replace(_task_of(one.saved, desk.suite(one)), keep=True)
        for one in findings
        if one.saved is not None
    )
    for result in desk.results(tasks, min(desk.jobs, len(findings))) if findings else ():
        finding = by_name[result.suite]
        finding.run_dir = result.run_dir or finding.run_dir
        if result.valid != "invalid":
            why = f": {result.evidence[0]}" if result.evidence else ""
            desk.night.trouble(f"failure {finding.name}: it did not repeat itself when it was run again{why}")
        elif result.run_dir is None:
            desk.night.trouble(f"failure {finding.name}: {result.evidence[-1]}")


def _size(plan: Plan) -> str:
    ops, faults = len(plan.ops) + len(plan.final), len(plan.faults)
    return f"{ops} operation{'s' * (ops != 1)} and {faults} fault{'s' * (faults != 1)}"
