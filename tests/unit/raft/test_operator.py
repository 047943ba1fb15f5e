"""Whole nodes in the hands of an operator, whom Hypothesis plays: other flags and settings, lost directories, changes.

The oracles know nothing of the code. Replicas agree, also with their own past. No acknowledged write is lost, unless an
operator has restored, and no revision repeats. A change of members does not stop a cluster that serves, and a cluster
whose servers all run survives the loss of any minority.
"""

import contextlib

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from splitbrain.raft import backups
from splitbrain.raft.api import Done, Grant, OpenSession, Put, Range
from splitbrain.raft.core import Options
from splitbrain.raft.kv import KeyValue
from tests.support.raft_world import Flags, World
from tests.tiers import cases

NAMES = ("n1", "n2", "n3", "n4", "n5")
POWERS = ("flags", "settings", "directories", "members", "disasters")
OPTIONS = st.builds(
    Options,
    leases_max=st.sampled_from([100, 1, 2]),
    sessions_max=st.sampled_from([100, 1, 2]),
    watch_events_max=st.sampled_from([100, 1]),
    state_bytes_max=st.sampled_from([1 << 20, 1 << 30]),
    snapshot_entries=st.sampled_from([10_000, 4]),
    snapshot_trailing=st.sampled_from([1_000, 0]),
    snapshot_chunk_bytes=st.sampled_from([65_536, 16]),
    lease_reads=st.booleans(),
    priority=st.integers(0, 1),
)
servers = st.sampled_from(NAMES)


def may(power):
    return precondition(lambda self: power in self.powers)


class Operator(RuleBasedStateMachine):
    powers = POWERS

    @initialize(
        size=st.sampled_from([3, 5, 2, 4, 1]),
        seed=st.integers(0, 9),
        options=st.tuples(*[OPTIONS] * 5),
        reached=st.sets(servers),
    )
    def found(self, size, seed, options, reached):
        self.founders = NAMES[:size]
        self.world = World(0, seed)
        self.world.names = NAMES
        for name, own_options in zip(NAMES, options, strict=True):
            chosen = own_options if "settings" in self.powers else options[0]
            self.world.start(name, Flags(self.founders, chosen, joining=name not in self.founders))
        self.acknowledged = set()
        self.attempts = 0
        self.digests = {}
        self.lost = None  # a server that has lost its directory, and may not have caught up
        self.revisions = [0]
        self.backups = []
        self.world.found(self.founders, reached=reached)
        self.world.run(ms=400)
        self.world.found(self.founders)
        self.world.run(ms=1_000)
        assert self.serves(), "the cluster was not founded"

    # -- clients --------------------------------------------------------------------------------------------------

    def ask(self, command):
        """Return the leader's response, or None."""
        self.attempts += 1
        with contextlib.suppress(LookupError, TimeoutError):
            return self.world.call(self.world.leader(), command, client=f"c{self.attempts % 3}", ms=400)
        return None

    def serves(self):
        """Whether a write succeeds within some seconds. If so, all earlier ones must be there."""
        for _ in range(15):
            key = f"k{self.attempts}"
            if isinstance(written := self.ask(Put(key, 1)), Done):
                self.acknowledged.add(key)
                assert written.mod_revision > self.revisions[-1], "a revision repeats"
                self.revisions.append(written.mod_revision)
                read = self.ask(Range())
                if isinstance(read, Done):
                    assert self.acknowledged <= {key for key, _ in read.value}, "a write is lost"
                return True
            self.world.run(ms=200)
        return False

    @rule()
    def a_client_writes(self):
        self.serves()

    @rule(command=st.sampled_from([Grant(600_000), Grant(300), OpenSession(600_000)]))
    def a_client_fills_a_table(self, command):
        self.ask(command)

    @rule(ms=st.sampled_from([1, 5, 60, 700]))
    def time_passes(self, ms):
        self.world.run(ms=ms)

    @invariant()
    def replicas_agree(self):
        for node in self.world.nodes.values():
            digest = node.machine.digest()
            assert self.digests.setdefault(node.applied_index, digest) == digest, "replicas differ"

    # -- faults ---------------------------------------------------------------------------------------------------

    @rule(names=st.sets(servers))
    def only_these_servers_are_down(self, names):
        for name in NAMES:
            if name in names and not self.world.nodes[name].stopped:
                self.world.crash(name)
            elif name not in names and self.world.nodes[name].stopped:
                self.world.start(name)

    @rule(names=st.sets(servers))
    def the_network_splits(self, names):
        self.world.partition(sorted(names), sorted(set(NAMES) - names))

    @rule(victims=st.permutations(NAMES))
    def all_is_repaired_and_then_a_minority_fails(self, victims):
        self.world.heal()
        self.only_these_servers_are_down(set())
        self.world.run(ms=2_000)
        assert self.serves(), "no progress with all servers"
        self.world.run(ms=500)
        voters = self.world.nodes[self.world.leader()].core.voters
        if self.lost in voters:
            self.lost = None
        minority = [name for name in victims if name in voters][: (len(voters) - 1) // 2]
        self.only_these_servers_are_down(set(minority))
        assert self.serves(), "no progress with a majority"

    # -- the operator ---------------------------------------------------------------------------------------------

    @may("flags")
    @rule(members=st.sets(servers, min_size=1))
    def servers_restart_with_other_member_flags(self, members):
        for name in sorted(members):
            flags = self.world.flags[name]
            self.world.restart(name, flags._replace(members=tuple(sorted(members))))

    @may("settings")
    @rule(name=servers, options=OPTIONS)
    def a_server_restarts_with_other_settings(self, name, options):
        self.world.restart(name, self.world.flags[name]._replace(options=options))

    @may("directories")
    @precondition(lambda self: self.lost is None)
    @rule(name=servers, others_down=st.sets(servers))
    def a_server_loses_its_directory(self, name, others_down):
        """One at a time, and never the only copy."""
        configs = [node.core.config for node in self.world.nodes.values()]
        if any((name,) in (config.voters, config.outgoing) for config in configs):
            return
        self.lost = name
        self.only_these_servers_are_down({name, *others_down})
        self.world.lose_disk(name)
        self.world.start(name, self.world.flags[name]._replace(members=self.founders))

    @may("directories")
    @rule()
    def the_founding_is_repeated(self):
        """As `docker compose up` does. If no founder has data, this is the wish for a new cluster."""
        if any(self.world.nodes[name].core.log.last_index for name in self.founders):
            self.world.found(self.founders)

    @may("disasters")
    @rule()
    def a_backup_is_taken(self):
        if self.serves():
            pieces = self.world.nodes[self.world.leader()].machine.pieces(64)
            self.backups.append((b"".join(backups.encoded(pieces)), set(self.acknowledged)))

    @may("disasters")
    @precondition(lambda self: self.backups)
    @rule(victims=st.permutations(NAMES), choice=st.integers(0, 9), size=st.integers(1, 5))
    def a_majority_loses_its_directories_and_is_restored(self, victims, choice, size):
        self.all_is_repaired_and_then_a_minority_fails(victims)
        self.only_these_servers_are_down(set())
        self.world.run(ms=2_000)
        config = self.world.nodes[self.world.leader()].core.config
        if config.outgoing or config.goal:
            return
        self.erase([name for name in victims if name in config.voters][: len(config.voters) // 2 + 1])
        assert not self.serves(), "it has gone on without a majority"

        self.founders, self.lost = NAMES[:size], None
        for name in NAMES:
            flags = self.world.flags[name]
            self.world.flags[name] = flags._replace(members=self.founders, joining=name not in self.founders)
        self.erase(NAMES)
        self.world.run(ms=10)
        backup, kept = self.backups[choice % len(self.backups)]
        machine = KeyValue()
        list(machine.load(backups.decoded(backup), KeyValue()))
        self.acknowledged, self.digests = set(kept), {}
        assert self.world.found(self.founders, backups.first_snapshot(machine, 10**15 + self.world.now_us))
        assert self.serves(), "the restored cluster does not serve"
        self.world.run(ms=500)

    def erase(self, names):
        self.only_these_servers_are_down(set(names))
        self.world.run(ms=10)  # for the messages in flight
        for name in names:
            self.world.lose_disk(name)
        self.only_these_servers_are_down(set())

    @may("members")
    @rule(voters=st.sets(servers, min_size=1), learners=st.sets(servers))
    def the_members_change(self, voters, learners):
        if self.serves():
            self.world.nodes[self.world.leader()].change_config(sorted(voters), sorted(learners - voters))
            self.world.run(ms=500)
            assert self.serves(), "the change has stopped the cluster"


@pytest.mark.integration
@pytest.mark.parametrize("examples", cases([25, 3_000], default=[25]))
@pytest.mark.parametrize("powers", [*[(power,) for power in POWERS], POWERS], ids="-".join)
def test_the_store_survives_its_operator(powers, examples):
    search = settings(
        max_examples=examples, stateful_step_count=30, deadline=None, suppress_health_check=list(HealthCheck)
    )
    run_state_machine_as_test(type("Operator", (Operator,), {"powers": powers}), settings=search)
