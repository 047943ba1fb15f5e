"""Draws the options of a run from the adapter's `option_values`.

A default threshold is never reached in a short run, and at the lowest one a snapshot is always fresh. Some bugs need
one that is a few entries old, or nodes that take theirs at different times.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.config import Config
from splitbrain.harness.config.choices import Choices
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.plan.model import node_names
from splitbrain.harness.systems.options import ON_NODE
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.draws import chance, deck, pick

#: Numbers that are closer together may be an enumeration, or counts of replicas.
RATIO_MIN = 8
#: These keep a power of two, or a multiple of a page. A short run would reach no threshold that is higher still.
FACTORS = (2, 4, 8, 16)
OWN_VALUE_PROBABILITY = 0.2  # for each node


def values_between(values: Sequence[Any]) -> list[int]:
    """Return some whole numbers between the extremes of an option's values.

    >>> values_between([10_000, 10]), values_between([0, 64, 8]), values_between([1, 3, 5])
    ([20, 40, 80, 160], [16, 32], [])
    """
    numbers = [value for value in values if type(value) is int and value > 0]
    if not numbers or max(numbers) < RATIO_MIN * min(numbers):
        return []
    return [factor * min(numbers) for factor in FACTORS if factor * min(numbers) < max(numbers)]


def low_thresholds(config: Config, doublings: int) -> dict[str, Any]:
    """Return the lowest value of each numeric option, doubled if it has room. A leading 0 stands for the default."""
    thresholds = {}
    for name, values in system_of(config).option_values.items():
        numbers = [
            value
            for value in values
            if type(value) in (int, float) and (value > 0 or value == 0 != values[0])
        ]
        if numbers:
            thresholds[name] = max([min(numbers), *values_between(values)[:doublings]])
    return thresholds


def propose(choices: Choices, turn: int) -> None:
    """Give each option all its values in each block of turns. Every second block lowers the highest of them."""
    drawn = {}
    for name, values in system_of(choices.config).option_values.items():
        block, position = divmod(turn, len(values))
        rng, between = Streams(block).stream(f"search/option/{name}"), values_between(values)
        value = next(itertools.islice(deck(rng, values), position, None))
        is_lowered = block % 2 and between and type(value) is int and value > between[-1]
        drawn[name] = pick(rng, between) if is_lowered else value
    choices.propose("drawn from the adapter's `option_values`", system_options=drawn)


def propose_for_nodes(choices: Choices, given: Config, seed: int) -> None:
    """Give some nodes their own values of the adapter's `per_node_options`, except for those that are `given`."""
    system, drawn = system_of(given), {}
    for name, values in system.option_values.items():
        if system.adapter and name in system.adapter.per_node_options and name not in given.system_options:
            rng = Streams(seed).stream(f"search/node_option/{name}")
            for node in node_names(choices.config):
                if chance(rng, OWN_VALUE_PROBABILITY):
                    drawn[f"{name}{ON_NODE}{node}"] = pick(rng, [*values, *values_between(values)])
    choices.propose("drawn from the adapter's `option_values`, also for single nodes", system_options=drawn)
