"""Nobody is elected while somebody may answer reads by a lease."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.definition.drivers.raft.sole_leases import check_sole_lease
from splitbrain.raft.core import Core, Options
from splitbrain.raft.core.roles import Leader


def leading(name, term, lease_us=0, now_us=0, **options):
    """A node that leads, with a lease until then, on a host whose clock stands there."""
    core = Core(name, ("a", "b", "c"), None, random=lambda: 0.5, now_us=0, options=Options(**options))
    core.term, core.role = term, Leader({}, lease_us=lease_us)
    return SimpleNamespace(core=core, name=name, host=SimpleNamespace(now_us=lambda: now_us))


@pytest.mark.parametrize(
    ("old", "is_broken"),
    [
        (leading("a", 1, lease_us=500, now_us=499, lease_reads=True), True),
        (leading("a", 1, lease_us=500, now_us=500, lease_reads=True), False),
        (leading("a", 3, lease_us=500, now_us=499, lease_reads=True), False),  # it is the newer one
        (leading("a", 1, lease_us=500, now_us=499), False),
    ],
)
def test_a_lease_of_an_earlier_term_must_have_ended_by_the_clock_of_its_node(old, is_broken):
    new = leading("b", 2, lease_reads=True)
    violation = check_sole_lease(new.core, [old, new])
    assert (violation and violation.invariant) == ("Sole Lease" if is_broken else None)
    assert old.core.now_us == 0, "a look changes nothing"


@pytest.mark.long
def test_a_node_that_cannot_load_its_disk_breaks_no_check_of_the_others(cli, tmp_path):
    done = cli("sweep", "--seeds", 12, "--add-fault", "bit-flip", "--jobs", 1, cwd=tmp_path)
    assert "12 seeds" in done.stdout
    assert "AttributeError" not in done.stdout
