"""Draws the options of a run from the adapter's `option_values`.

An *option* is a setting of the server under test, and its adapter lists the values that are worth trying. A *threshold*
is a numeric option that says after how much work something happens, such as a snapshot.

With `option_values = {"snapshot_entries": [10_000, 10, 40]}`:

    function            gives
    places, propose     each of the three values to one of every three runs, as `plan.pairs` deals them
    low_thresholds      10, for a run that needs snapshots; with `steps=1`, 40
    propose_for_nodes   one of the three to a single node, if the option is among the `per_node_options`

Only listed values are drawn. The numbers may be an enumeration, so one that lies between them may be invalid.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.options import ON_NODE
from splitbrain.harness.definition.plan.model import node_names
from splitbrain.harness.seeds import Streams
from splitbrain.nemesis.draws import chance, pick

#: The probability that a node draws its own value of an option.
OWN_VALUE_PROBABILITY = 0.2


def low_thresholds(system: Driver, steps: int = 0) -> dict[str, Any]:
    """Return a low value for each numeric option: the lowest listed one, or the one that is `steps` places above it.

    It is never the highest, unless that is the only one: of 10, 40 and 10,000, `steps=5` gives 40.
    """
    chosen = {}
    for name, values in system.option_values.items():
        thresholds = _ascending_thresholds(values)
        if len(thresholds) > 1:
            thresholds.pop()  # the highest is usually the default, which a short run never reaches
        if thresholds:
            place = min(steps, len(thresholds) - 1)
            chosen[name] = thresholds[place]
    return chosen


def _ascending_thresholds(values: Sequence[Any]) -> list[float]:
    """Return the values of an option that can be thresholds, each once.

    >>> _ascending_thresholds([100, 0, 0]), _ascending_thresholds([0, 30, 5]), _ascending_thresholds([True, "a"])
    ([0, 100], [5, 30], [])
    """
    # A 0 at the start of the list stands for the server's default. Anywhere else, it is the lowest threshold.
    is_zero_the_default = values[0] == 0
    thresholds = set()
    for value in values:
        is_number = type(value) in (int, float)  # `isinstance` would accept a bool
        if not is_number or value < 0:
            continue
        if value == 0 and is_zero_the_default:
            continue
        thresholds.add(value)
    return sorted(thresholds)


def places(system: Driver, config: Config, *, has_low_thresholds: bool) -> dict[str, tuple[int, ...]]:
    """Return each option that a run may vary, with the first place in its list of each listed value.

    Those of [10_000, 10, 10] are (0, 1, 1). Unlike the values, they can always be hashed.
    """
    fixed = {*config.system_options, *(low_thresholds(system) if has_low_thresholds else ())}
    by_option = {}
    for name, values in system.option_values.items():
        if name not in fixed:
            texts = [repr(value) for value in values]  # unlike 1 and True, their texts differ
            by_option[name] = tuple(map(texts.index, texts))
    return by_option


def propose(choices: Choices, dealt: Mapping[str, int]) -> None:
    """Propose for each option the value at its `dealt` place."""
    listed = choices.system.option_values
    drawn = {name: listed[name][place] for name, place in dealt.items()}
    choices.propose("drawn from the adapter's `option_values`", system_options=drawn)


def propose_for_nodes(choices: Choices, system: Driver, given: Config, seed: int) -> None:
    """Give some nodes their own values of the adapter's `per_node_options`. `given` holds the user's settings."""
    per_node_options = system.adapter.per_node_options if system.adapter else ()
    drawn = {}
    for name, values in system.option_values.items():
        if name not in per_node_options:
            continue
        if name in given.system_options:  # the user has set it for all nodes
            continue
        rng = Streams(seed).stream(f"search/node_option/{name}")
        for node in node_names(choices.config):
            if chance(rng, OWN_VALUE_PROBABILITY):
                drawn[f"{name}{ON_NODE}{node}"] = pick(rng, values)  # such as "snapshot_entries@n2"
    choices.propose("drawn from the adapter's `option_values`, also for single nodes", system_options=drawn)
