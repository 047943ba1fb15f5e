"""Failpoints reach every site before they repeat one, also across runs."""

import asyncio
import itertools
import random
import string
import uuid

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.search.subjects.variation import with_covered_sites
from splitbrain.harness.search.sweep.site_coverage import IDLE_RUNS_MAX, SiteCoverage
from splitbrain.nemesis.linux.tracer.demangling import demangled
from splitbrain.nemesis.live.reactive import Reactor
from splitbrain.nemesis.live.site_guide import SiteGuide
from splitbrain.nemesis.plan.faults import Hold, Kill, Pause
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.site_filter import SiteFilter
from splitbrain.nemesis.sites import Visit

CALLS = [f"write({letter})" for letter in string.ascii_lowercase[:20]]


async def run_windows(fault_type, covered, seed):
    """Visit all calls again and again, in five windows with one fault each."""

    async def nothing(*_):
        pass

    now_ms = 0
    reactor = Reactor(nothing, nothing, nothing, lambda: now_ms, covered, is_guided=True)
    for start_ms in range(0, 5000, 1000):
        when = Trigger(on="site", hold_ms=5, rate_hz=5, guided=True, seed=seed)
        fault = fault_type(aim="trigger", nodes=("n1",))
        event = FaultEvent(
            id=str(start_ms), start_ms=start_ms, stop_ms=start_ms + 1000, fault=fault, when=when
        )
        await reactor.arm(event)
        for now_ms in range(start_ms, start_ms + 1000, 100):  # noqa: B007
            for call in CALLS:
                reactor.on_visit(Visit("n1", "file", call, call))
        await reactor.disarm(event)
    return reactor.guide.site_faults()


@pytest.mark.parametrize("fault_type", [Kill, Hold, Pause])
def test_thirty_faults_cover_twenty_sites(fault_type):
    coverage, hit = SiteCoverage(), set()
    for seed in range(6):
        entries = [(kind, site) for kind, sites in coverage.covered().items() for site in sites]
        faults = asyncio.run(run_windows(fault_type, SiteFilter.encode(entries, seed), seed))
        coverage.add(faults)
        hit |= {site for site, counts in faults.items() if counts}
    assert hit == set(CALLS)  # random choices would do that once in 700 tries


def test_a_hold_covers_no_kill_and_an_unreachable_site_does_not_stop_the_rounds():
    coverage = SiteCoverage()
    coverage.add({"write(a)": {"kill": 1}, "write(b)": {"kill": 1}, "write(c)": {"hold": 9}})
    assert coverage.covered()["kill"] == ("write(a)", "write(b)")
    for _ in range(IDLE_RUNS_MAX):
        coverage.add({"write(a)": {"kill": 1}})
    assert coverage.covered()["kill"] == ("write(a)",)


@pytest.mark.parametrize("pattern", [".tmp{6}", "tmp{8}.part", "state.{6}", "{uuid}.seg", "sort-{8}", "{26}"])
def test_random_file_names_are_one_site(pattern):
    guide, rng = SiteGuide(), random.Random(1)
    for _ in range(60):
        words = ["".join(rng.choices(string.ascii_letters + string.digits, k=size)) for size in range(27)]
        for name in (
            pattern.format(*words, uuid=uuid.UUID(int=rng.getrandbits(128))),
            "MANIFEST-7",
            "CURRENT",
        ):
            visit = Visit("n1", "file", f"create({name})", "")
            visit.site = guide.name_of(visit)
            guide.add(visit)
    assert len(guide.site_faults()) == 3


@pytest.mark.parametrize(
    ("symbol", "name"),
    [
        ("_ZN4raft3LogIiNS_4DiskEE4saveEv", "raft::Log::save"),
        ("_ZN4raft3LogD2Ev", "raft::Log::~Log"),
        ("_ZNSt6vectorIiSaIiEE9push_backEOi", "std::vector::push_back"),
        ("_ZN12_GLOBAL__N_14syncEv", "sync"),
        ("_ZN35_$LT$db..File$u20$as$u20$db..Io$GT$4sync17h0123456789abcdefE", "db::File::sync"),
        ("_RNvXs_Cs1_2dbNtB4_4FileNtB4_2Io4sync", "db::File::sync"),
        ("_RB_", "_RB_"),
        ("_ZN1aIN", "_ZN1aIN"),
    ],
)
def test_symbols_are_demangled(symbol, name):
    assert demangled(symbol) == name


@pytest.mark.parametrize(("runs", "names"), [(1, 9), (4, 2)])
def test_later_runs_know_random_names_from_their_start(tmp_path, runs, names):
    def name_of(guide, word):
        return guide.name_of(Visit("n1", "file", f"create(state.{word})", ""))

    coverage, next_night, letters = SiteCoverage(), SiteCoverage(), iter(string.ascii_lowercase)
    coverage.add({"write(a)": {}})
    for _ in range(runs):
        guide = SiteGuide()
        for _ in range(names):
            name_of(guide, next(letters) * 6)
        coverage.add_words(guide.names.words())
    coverage.save(tmp_path / "sites.json")
    next_night.load(tmp_path / "sites.json")
    plan = draw(Config(cluster="virtual", faults=("failpoint",), rate_hz=1), 1)
    code = with_covered_sites(plan, next_night.covered()).config.covered_sites
    assert SiteFilter.is_code(code)
    assert [name_of(SiteGuide(code), word) for word in ("QxzRtw", "current")] == [
        "create(state.*)",
        "create(state.current)",
    ]


@pytest.mark.parametrize(
    ("new_sites", "expected"), [("structural", [1, 2, 3, 5]), ("all", [0, 1, 2, 3, 4, 5, 6])]
)
def test_a_kill_takes_the_first_visit_of_each_new_site_and_never_a_second(new_sites, expected):
    calls = [
        "write(log)",
        "truncate(state)",
        "write(state)",
        "sync(state)",
        "send(client)",
        "rename(a, b)",
        "send(peer)",
    ]
    calls += ["log()", "remove(covered)"]

    async def main():
        async def nothing(*_):
            pass

        covered = SiteFilter.encode([("kill", "remove(covered)")], 1)
        reactor = Reactor(nothing, nothing, nothing, lambda: 0, covered, is_guided=True)
        when = Trigger(on="site", hold_ms=5, guided=True, new_sites=new_sites, times=99)
        kill = Kill(aim="trigger", nodes=("n1",))
        await reactor.arm(FaultEvent(id="f", start_ms=0, stop_ms=1000, fault=kill, when=when))
        for node, call in itertools.product(("n1", "n2"), calls):
            name = call.partition("(")[0]
            reactor.on_visit(Visit(node, name if name in ("sync", "send", "log") else "file", call, call))
        return [hit.visit.call for hit in reactor.hits.values()]

    assert asyncio.run(main()) == [calls[index] for index in expected]
