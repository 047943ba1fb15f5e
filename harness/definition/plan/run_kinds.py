"""Deals the seeds of a sweep to its kinds of run (`harness.definition.plan.run_table`).

Rules
    1. Each *pass* of consecutive seeds is divided among the groups that have something to run. Replication, storage,
       and members with snapshots each get about a third of the time; the last has one seed for each entry of its round
       that the adapter allows. The division depends only on the settings, so a seed has one kind on every machine.
    2. A group gives its turns to the entries of its round, in order.
    3. A seed's background and options are dealt so that each soon meets each kind, and each other
       (`harness.definition.plan.pairs`). The opening seeds have no background. All that repeats after a *cycle* of
       seeds.
    4. If the size of the cluster is open, one of the first three seeds of each pass has four nodes. Only an even number
       shows a quorum of half the nodes.
    5. Each row that concerns the system either runs or has a reason why it is left out.
    6. In the simulator, on an external cluster, for Maelstrom nodes and for a user's test, all seeds are of one kind.

>>> from unittest.mock import patch
>>> with patch("splitbrain.harness.definition.config.availability.why_unavailable", return_value=""):  # on any machine
...     kinds = kinds_of(Sweep(Config(cluster="local", nodes=1)))
>>> kinds[0].name, kinds[0].why_skipped.reason
('crashes', 'failpoints need --cluster virtual')
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.obstacles import Obstacle, give
from splitbrain.harness.definition.config.requirements import with_added_faults
from splitbrain.harness.definition.config.situations import OPENING_SEEDS
from splitbrain.harness.definition.plan import (
    option_values,
    pairs,
    replication,
    requests,
    run_table,
    search,
    storage,
)
from splitbrain.harness.definition.plan.focus import PERIOD, ROUND
from splitbrain.harness.definition.plan.model import catalogue_of, profile_of
from splitbrain.harness.definition.plan.run_table import NO_BACKGROUND, Background, Group, Row
from splitbrain.harness.definition.plan.storage import StorageFocus
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.nemesis.plan.composition import names_in
from splitbrain.nemesis.plan.kinds import kind

#: The seeds of each group in one pass. They follow the costs that `benchmarks/kinds_of_run.py` measures.
REPLICATION_SEEDS = 8
#: On virtual time, by the number of nodes in a storage run.
VIRTUAL_STORAGE_SEEDS = {3: 10, 4: 7, 5: 5}
TIMEOUT_SEEDS, TIMEOUT_SEEDS_WITH_CHANGES = 3, 1  # the latter if the adapter can change members
CYCLE_SEEDS_MIN = 500  # enough for all pairs, and for most triples
_KIND, _BACKGROUND = "kind of run", "its background"  # no option has such a name


@dataclass(frozen=True, slots=True)
class RunKind:
    """A kind of run in one sweep.

    Attributes:
        why_skipped: why the sweep leaves it out; None if it runs.
        cycle: the number of seeds after which the kinds, backgrounds and options repeat.
        offsets: its seeds among the first `cycle`; none for a basic check.
    """

    name: str
    group: Group
    why_skipped: Obstacle | None = None
    cycle: int = 1
    offsets: Sequence[int] = ()

    @property
    def share(self) -> float:
        """Its fraction of the sweep's seeds."""
        return len(self.offsets) / self.cycle

    def has(self, seed: int) -> bool:
        """Whether a seed is of this kind."""
        return seed % self.cycle in self.offsets

    def seed_near(self, seed: int, turn: int | None = None) -> int:
        """Return a seed of this kind from the cycle of any seed. Consecutive turns take all its variants in order."""
        return seed - seed % self.cycle + self.offsets[(seed if turn is None else turn) % len(self.offsets)]


def kinds_of(sweep: Sweep) -> list[RunKind]:
    """Return the kinds that concern a sweep's system, the basic checks first."""
    return [*basic_checks_of(sweep), *kinds_of_seeds(sweep)]


def basic_checks_of(sweep: Sweep) -> list[RunKind]:
    """Return only the basic checks."""
    kinds = []
    for row in run_table.BASIC_CHECKS:
        if not _has_one_kind(sweep.config) and row.concerns(sweep):
            why = None if sweep.config.basic_checks else give("`basic_checks` is off", "--basic-checks")
            why = (
                why
                or row.why_skipped(sweep)
                or sweep.why_not_runnable(configure_check(sweep, row.name, 0).config)
            )
            kinds.append(RunKind(row.name, row.group, why))
    return kinds


def configure_check(sweep: Sweep, name: str, seed: int) -> Choices:
    """Return the settings of a basic check."""
    row, choices = run_table.ROWS[name], sweep.choices(name)
    assert not isinstance(row.focus, StorageFocus), "basic checks test replication"
    replication.for_basic_check(row.focus, choices, seed)
    requests.propose_operations(choices, needs_early_keys=row.needs_early_keys)
    return choices


def configure_seed(sweep: Sweep, seed: int, times: Mapping[str, Any] = {}) -> Choices:
    """Fix the kind of a seed, and let it propose its settings. `times` are those of `Fit.without_restarts`."""
    if _has_one_kind(sweep.config):
        choices = sweep.choices(kinds_of_seeds(sweep)[0].name)
        if sweep.config.cluster_kind.is_external:  # it gets only the faults and the load that the user chose
            requests.propose_operations(choices)
        else:
            choices.adopt("drawn by the seed", search.varied(sweep.config, seed, sweep.explicit))
        _add_faults(choices)
        return choices
    dealer = _Dealer(sweep)
    row, turn = dealer.deal(seed)
    background, option_places = dealer.conditions(seed)
    choices = sweep.choices(row.name)
    choices.require("scaled to the failover time alone, since the seed restarts no node", **times)
    if row.group is not Group.TIMEOUTS:
        requests.propose_workload(choices, turn, has_calm_periods=isinstance(row.focus, StorageFocus))
    if isinstance(row.focus, StorageFocus):
        option_values.propose(choices, option_places)
        storage.for_seed(row.focus, sweep, choices, seed)
    else:
        focus = replace(row.focus, nodes=(4,)) if dealer.has_four_nodes(seed) else row.focus
        replication.for_seed(background.under(focus), choices, seed)
        option_values.propose(choices, option_places)
    storage.propose_payloads(choices, row.focus.payload_bytes, seed)
    option_values.propose_for_nodes(choices, sweep.system, sweep.config, seed)
    if choices.config.workload == "watch":  # a compaction discards the events that watches read
        storage.add_harmless_faults(choices, sweep)
    requests.propose_operations(choices)
    if isinstance(row.focus, StorageFocus) or row.group is Group.REQUESTS:  # the other kinds follow a script
        _add_faults(choices)
    return choices


def _add_faults(choices: Choices) -> None:
    """Give a seed those of the added faults that fit its nodes."""
    config = choices.config
    fitting = (
        text
        for text in config.added_faults
        if all(kind(name, catalogue_of(config)).nodes_min <= config.nodes for name in names_in([text]))
    )
    choices.adopt("extended by `added_faults`", with_added_faults(config, fitting))


def _has_one_kind(config: Config) -> bool:
    return (
        not config.loads_real_servers
        or config.cluster_kind.is_external
        or not profile_of(config).fits_recovery_times
    )


def kinds_of_seeds(sweep: Sweep) -> list[RunKind]:
    """Return the kinds other than basic checks."""
    if _has_one_kind(sweep.config):
        name = "all profiles" if sweep.config.subject_kind.has_workload else "the test"
        cycle = math.lcm(PERIOD, len(ROUND))
        return [RunKind(name, Group.FULL, cycle=cycle, offsets=range(cycle))]
    dealer, offsets = _Dealer(sweep), defaultdict(list)
    for seed in range(dealer.cycle):
        row, _ = dealer.deal(seed)
        offsets[row.name].append(seed)
    return [
        RunKind(row.name, row.group, row.why_skipped(sweep), dealer.cycle, offsets[row.name])
        for row in run_table.ROWS.values()
        if row.group is not Group.BASIC and row.concerns(sweep)
    ]


def kinds_by_option(sweep: Sweep) -> list[RunKind]:
    """Return the seeds that draw each listed value of each option, with names such as "switches=batches".

    If the sweep has full runs, only those are taken: the others are too short for a bug that needs time.
    """
    if _has_one_kind(sweep.config):
        return []
    dealer, listed = _Dealer(sweep), sweep.system.option_values
    if not listed:
        return []
    full_seeds = [seed for seed in range(dealer.cycle) if dealer.deal(seed)[0].group is Group.FULL]
    dealt, offsets = dealer.dealt(), defaultdict(list)
    for seed in full_seeds or range(dealer.cycle):
        for name, values in listed.items():
            if isinstance(place := dealt[seed].get(name), int):
                offsets[f"{name}={values[place]}"].append(seed)
    return [RunKind(name, Group.FULL, cycle=dealer.cycle, offsets=seeds) for name, seeds in offsets.items()]


class _Dealer:
    """Applies rules 1 to 4."""

    def __init__(self, sweep: Sweep) -> None:
        def runnable(rows: Sequence[Row]) -> list[Row]:
            return [row for row in rows if row.concerns(sweep) and not row.why_skipped(sweep)]

        self._sweep = sweep
        self._rounds = {
            Group.REPLICATION: runnable(run_table.REPLICATION_ROUND),
            Group.FULL: runnable([run_table.FULL_RUNS]),
            Group.REQUESTS: runnable([run_table.SINGLE_REQUESTS]),
            Group.STORAGE: run_table.storage_round(sweep),
            Group.TIMEOUTS: runnable(run_table.TIMEOUTS_ROUND),
            Group.MEMBERS: runnable(run_table.MEMBERS_ROUND),
        }
        counts = _seeds_per_pass(sweep) | {Group.MEMBERS: len(self._rounds[Group.MEMBERS])}
        counts = {group: count for group, count in counts.items() if self._rounds[group]}
        # Spread each group's seeds evenly over the pass. With a head start, so many more come at its beginning.
        head_starts = {
            Group.REPLICATION: OPENING_SEEDS - 1 if sweep.config.cluster_kind.is_traced else 0,
            Group.MEMBERS: int(sweep.changes_members() or sweep.transfers_leadership()),
        }
        slots = [
            (max(0, turn - head_starts.get(group, 0)) / count, group)
            for group, count in counts.items()
            for turn in range(count)
        ]
        self._order = [group for _, group in sorted(slots, key=lambda slot: slot[0])]
        passes = (math.lcm(len(self._rounds[group]), count) // count for group, count in counts.items())
        rows_cycle = len(self._order) * math.lcm(*passes)  # after so many seeds, the rows repeat
        self.cycle = rows_cycle * math.ceil(CYCLE_SEEDS_MIN / rows_cycle)

    def deal(self, seed: int) -> tuple[Row, int]:
        """Return the row of a seed, and the number of lower seeds in its group."""
        passes, position = divmod(seed, len(self._order))
        group = self._order[position]
        turn = passes * self._order.count(group) + self._order[:position].count(group)
        return self._rounds[group][turn % len(self._rounds[group])], turn

    def has_four_nodes(self, seed: int) -> bool:
        """Whether it is the second opening seed of its pass that follows a script, or the only one."""
        opening = enumerate(self._order[:OPENING_SEEDS])
        scripted = [position for position, group in opening if group in (Group.REPLICATION, Group.TIMEOUTS)]
        if self._sweep.edition < 2 or not scripted:
            return False
        chosen = scripted[1] if len(scripted) > 1 else scripted[0]
        return seed % len(self._order) == chosen

    def conditions(self, seed: int) -> tuple[Background, dict[str, int]]:
        """Return the background of a seed, and the place of each option's value in the adapter's list."""
        values: dict[str, Any] = dict(self.dealt()[seed % self.cycle])
        del values[_KIND]
        return values.pop(_BACKGROUND, NO_BACKGROUND), values

    def dealt(self) -> Sequence[Mapping[str, Hashable]]:
        """Return the kind, the background and the places of the options, for each seed of the first cycle."""
        suitable = [background for background in run_table.BACKGROUNDS if background.suits(self._sweep)]
        backgrounds = tuple(background for background in suitable for _ in range(background.weight))
        options = {
            is_low: option_values.places(self._sweep.system, self._sweep.config, has_low_thresholds=is_low)
            for is_low in (False, True)
        }
        runs = []
        for place in range(self.cycle):
            row, _ = self.deal(place)
            factors: dict[str, tuple[Hashable, ...]] = {_KIND: (row.name,)}
            if row.has_backgrounds:
                factors[_BACKGROUND] = backgrounds if place >= OPENING_SEEDS else (NO_BACKGROUND,)
            factors |= options[not isinstance(row.focus, StorageFocus) and row.focus.has_low_thresholds]
            runs.append(tuple(factors.items()))
        return pairs.dealt(tuple(runs))


def _seeds_per_pass(sweep: Sweep) -> dict[Group, int]:
    storage_seeds = REPLICATION_SEEDS  # on real time, all runs are equally long
    if sweep.config.cluster_kind.is_traced:
        nodes = storage.node_count(sweep)
        nearest_size = min(VIRTUAL_STORAGE_SEEDS, key=lambda size: abs(size - nodes))
        storage_seeds = VIRTUAL_STORAGE_SEEDS[nearest_size]
    return {
        Group.REPLICATION: REPLICATION_SEEDS,
        Group.FULL: storage_seeds,
        Group.REQUESTS: storage_seeds,
        Group.STORAGE: storage_seeds,
        Group.TIMEOUTS: TIMEOUT_SEEDS_WITH_CHANGES if sweep.changes_members() else TIMEOUT_SEEDS,
    }
