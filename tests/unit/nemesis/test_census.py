"""Which visits count as recovery, and how a crash during recovery chooses its site."""

from splitbrain.nemesis.live.census import ORDINARY_VISITS, Census
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import Visit


def visit(census, site, *, is_recovering):
    one = Visit("n1", "file", site, site, is_recovering=is_recovering)
    census.add(one, 0)
    return one


def test_each_site_of_a_long_recovery_is_chosen_by_some_seed():
    census, sites = Census(), [f"write({number})" for number in range(40)]
    for site in sites:
        visit(census, site, is_recovering=True)
    chosen = [
        site
        for seed in range(40)
        for site in sites
        if census.chance(visit(census, site, is_recovering=True), Trigger(on="site", hold_ms=1, seed=seed), 0)
    ]
    assert chosen == sites


def test_ordinary_work_before_the_first_poll_is_no_recovery():
    census = Census()
    for _ in range(ORDINARY_VISITS):
        visit(census, "write(log)", is_recovering=False)
    assert not visit(census, "write(log)", is_recovering=True).is_recovering
    assert visit(census, "truncate(log)", is_recovering=True).is_recovering


def test_a_rare_trigger_leaves_frequent_calls_alone_in_any_context():
    census, when = Census(), Trigger(on="site", hold_ms=1, rate_hz=1, rare=True)
    for _ in range(100):
        visit(census, "write(log) after send(client)", is_recovering=False)
    assert not census.chance(visit(census, "write(log) after sync(log)", is_recovering=False), when, 0)
    assert census.chance(visit(census, "rename(a, b) after write(log)", is_recovering=False), when, 0)
