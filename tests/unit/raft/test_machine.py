"""The protocol core in the hands of Hypothesis, which chooses the members, the faults and the order of events.

A rule is one thing that can happen to a cluster. The oracles know nothing of the code: Figure 3 of the paper holds
after each step, no read is stale, and after healing an entry commits on every member.
"""

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
    run_state_machine_as_test,
)

from splitbrain.raft.bugs.catalogue import BUGS
from splitbrain.raft.core import Core, EntryKind, SaveEntries
from splitbrain.raft.invariants import InvariantViolated
from tests.support.raft_cores import Cores
from tests.tiers import cases

NAMES = "abcd"
OPTIONS = st.fixed_dictionaries(
    {name: st.booleans() for name in ("lease_reads", "follower_reads", "promotes_learners")}
)
ages = st.integers(0, 30)  # of a message: 0 is the newest
nodes = st.sampled_from(NAMES)
has_leader = precondition(lambda self: self.cluster.leaders)
has_messages = precondition(lambda self: self.cluster.network)


class RaftMachine(RuleBasedStateMachine):
    core_class = Core

    @initialize(size=st.integers(1, len(NAMES)), options=OPTIONS, preferred=st.none() | nodes)
    def start(self, size, options, preferred):
        self.cluster = Cores(
            NAMES[:size],
            NAMES[size:],
            core_class=self.core_class,
            own_options={preferred: {"priority": 1}},
            snapshot_trailing=0,
            snapshot_chunk_bytes=4,
            **options,
        )
        self.cluster.run(1_000, lambda: any(self.cluster.applied.values()))

    # -- time and messages ----------------------------------------------------------------------------------------

    @rule(ms=st.sampled_from([1, 2, 3, 20, 150, 400]))
    def time_passes(self, ms):
        self.cluster.run(ms)

    @rule(name=nodes)
    def only_one_node_notices_its_deadline(self, name):
        self.cluster.tick(name)

    @rule(name=nodes)
    def a_sync_finishes(self, name):
        self.cluster.sync(name)

    @has_messages
    @rule(age=ages, a_copy_stays=st.booleans())
    def a_message_arrives(self, age, a_copy_stays):
        network = self.cluster.network
        position = -1 - age % len(network)
        self.cluster.deliver(network[position] if a_copy_stays else network.pop(position))

    @has_messages
    @rule(age=ages)
    def a_message_is_lost(self, age):
        network = self.cluster.network
        del network[-1 - age % len(network)]

    @rule(src=nodes, dst=nodes)
    def a_link_starts_or_stops_holding_messages(self, src, dst):
        self.cluster.held ^= {(src, dst)}

    @rule(name=nodes)
    def a_node_is_isolated(self, name):
        self.cluster.isolate(name)

    # -- requests -------------------------------------------------------------------------------------------------

    @rule()
    def clients_write_and_read_at_every_node(self):
        for name in NAMES:
            self.cluster.write(name, b"%d" % self.cluster.now_us)
            self.cluster.read(name)

    @has_leader
    @rule(voters=st.sets(nodes, min_size=1), learners=st.sets(nodes), ms=st.integers(0, 8))
    def the_members_change(self, voters, learners, ms):
        """Then a few milliseconds pass, so that the next step meets the change in any of its phases."""
        for leader in self.cluster.leaders:
            self.cluster.change(leader, voters, learners - voters)
        self.cluster.run(ms)

    @has_leader
    @rule(target_name=nodes)
    def leadership_is_transferred(self, target_name):
        self.cluster.transfer(self.cluster.leaders[0], target_name)

    @rule(name=nodes)
    def a_node_takes_a_snapshot(self, name):
        self.cluster.compact(name)

    # -- crashes --------------------------------------------------------------------------------------------------

    @rule(name=nodes)
    def a_node_crashes_and_restarts(self, name):
        self.cluster.start(name)

    @rule(name=nodes)
    def a_disk_loses_a_record_that_the_other_members_have(self, name):
        """Raft does not promise to survive the loss of any other."""
        core, disk = self.cluster[name], self.cluster.disks[name]
        if len(core.voters) < 2 or core.is_changing_config or name in self.cluster.leaders:
            return
        if not disk or not isinstance(disk[-1], SaveEntries):
            return
        entries = disk[-1].entries
        if any(entry.kind is EntryKind.CONFIG for entry in entries):
            return
        if all(self.has_on_disk(peer, entries[-1]) for peer in core.peers):
            self.cluster.lose_last_record(name)

    def has_on_disk(self, name, entry):
        is_committed = self.cluster.applied[name] >= entry.index
        saved = (record for record in self.cluster.disks[name] if isinstance(record, SaveEntries))
        return is_committed and any(entry in record.entries for record in saved)

    # -- progress -------------------------------------------------------------------------------------------------

    @rule(quiet_ms=st.sampled_from([0, 400]))
    def after_an_outage_of_the_network_an_entry_commits(self, quiet_ms):
        for name in NAMES:
            self.cluster.isolate(name)
        self.cluster.run(quiet_ms)
        self.cluster.heal()
        assert self.cluster.commits(), "no progress"


def machine_of(bug):
    return type("Buggy", (RaftMachine,), {"core_class": BUGS[bug].core})


def explored(examples, steps, **more):
    return settings(
        max_examples=examples,
        stateful_step_count=steps,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        **more,
    )


@pytest.mark.integration
@pytest.mark.parametrize("examples", cases([60, 5_000], default=[60]))
def test_the_core_is_safe_and_recovers_whatever_happens(examples):
    run_state_machine_as_test(RaftMachine, settings=explored(examples, 50))


@pytest.mark.long
@pytest.mark.parametrize("bug", ["removed-leader-never-campaigns", "lost-log-end-ignored"])
def test_a_seeded_bug_prevents_progress(bug):
    search = explored(
        5_000, 50, database=None, derandomize=True, phases=[Phase.generate], report_multiple_bugs=False
    )
    with pytest.raises(AssertionError, match="no progress"):
        run_state_machine_as_test(machine_of(bug), settings=search)


@pytest.mark.long
def test_a_seeded_bug_breaks_an_invariant_and_the_steps_shrink():
    search = explored(5_000, 50, database=None, derandomize=True, report_multiple_bugs=False)
    with pytest.raises(InvariantViolated) as caught:
        run_state_machine_as_test(machine_of("vote-twice"), settings=search)
    steps = [line for line in "\n".join(caught.value.__notes__).splitlines() if line.startswith("state.")]
    assert 2 <= len(steps) <= 30
