"""Faults that the user writes as methods of a `System`.

A fault has up to three *steps*: "inject" starts it, "probe" tells whether it has taken effect, and "undo" ends it.

>>> from splitbrain import System
>>> class Db(System):
...     @fault(aim="leader", choices={"seconds": (1, 10)})
...     def read_only(self, node, seconds):
...         '''The leader rejects writes.'''
...     @read_only.undo
...     def writable(self, node, seconds): ...
>>> [(name, one.traits.has_undo, one.summary) for name, one in faults_of(Db()).items()]
[('read-only', True, 'The leader rejects writes.')]
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar, cast, overload

from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.plan.fault_base import Aim
from splitbrain.nemesis.plan.kinds import FAULTS, UPGRADES, FaultKind
from splitbrain.nemesis.plan.variants import draw_custom
from splitbrain.nemesis.target import CustomStep, CustomTraits

Method = TypeVar("Method", bound=Callable[..., Any])

AIMS = ("one", "leader", "minority", "majority", "all")  # the ways to choose a fault's target nodes
TIMEOUT_S = 10.0
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9-]*")
_RESERVED = ("any", "mix", "phases", "none", "custom")  # words that have a meaning of their own


class FaultMethod:
    """A method that `fault` has marked. It can still be called like any other; `fault` describes the arguments.

    Attributes:
        steps: the functions for "inject", and for "undo" and "probe" if the adapter has marked those.
        traits: what the nemesis must know: whether the node stops or is wiped, and which steps exist.
    """

    def __init__(
        self,
        inject: Callable[..., Any],
        *,
        aims: Sequence[str],
        choices: Mapping[str, Sequence[Any]],
        nodes_min: int,
        traits: CustomTraits,
        destructive: bool,
        timeout_s: float,
    ) -> None:
        self.steps: dict[CustomStep, Callable[..., Any]] = {"inject": inject}
        self.summary = (inspect.getdoc(inject) or "").partition("\n")[0]
        self.aims, self.choices, self.nodes_min = tuple(aims), choices, nodes_min
        self.traits, self.is_destructive, self.timeout_s = traits, destructive, timeout_s

    def __get__(self, system: object, owner: type | None = None) -> Any:
        return self if system is None else self.steps["inject"].__get__(system, owner)

    def undo(self, method: Method) -> Method:
        """Mark the method that ends the fault. It is called even if the fault raised, and again while it raises."""
        self.steps["undo"], self.traits = method, self.traits._replace(has_undo=True)
        return method

    def probe(self, method: Method) -> Method:
        """Mark the method that returns whether the fault has taken effect."""
        self.steps["probe"], self.traits = method, self.traits._replace(has_probe=True)
        return method

    def bound(self, system: object, step: CustomStep) -> Callable[..., Any]:
        """Return the function of a step, bound to `system`.

        If a subclass has overridden the method that was marked as the undo or the probe, return the override.
        """
        method = self.steps[step]
        attribute = getattr(system, method.__name__, None) if step != "inject" else None
        # A step that is named `_`, or like the fault itself, has no name of its own by which to override it.
        is_override = inspect.ismethod(attribute) and method.__name__ not in (
            "_",
            self.steps["inject"].__name__,
        )
        return cast("Callable[..., Any]", attribute if is_override else method.__get__(system))

    def kind(self, name: str) -> FaultKind:
        """Return the kind of fault that `--fault NAME` schedules."""
        # A destructive fault ignores its aims: the plan names its node, so that it can confine the damage.
        aims = cast("Sequence[Aim]", ("named",) if self.is_destructive else self.aims)
        return FaultKind(
            name, self.summary, draw_custom(name, aims, self.choices), nodes_min=self.nodes_min, category="process",
            survivable=not self.is_destructive,
        )  # fmt: skip

    def task(self, name: str) -> FaultKind:
        """Return it as a task of `maintenance`: on any one node if it may, and often with its first choices."""
        aims = cast("Sequence[Aim]", ("one",) if "one" in self.aims else self.aims)
        choices = {
            argument: [*values, *[values[0]] * len(values)] for argument, values in self.choices.items()
        }
        return FaultKind(name, self.summary, draw_custom(name, aims, choices))


@overload
def fault(method: Callable[..., Any], /) -> FaultMethod: ...
@overload
def fault(
    *,
    aim: str | Sequence[str] = ...,
    choices: Mapping[str, Sequence[Any]] | None = ...,
    nodes_min: int = ...,
    stops: bool = ...,
    wipes: bool = ...,
    destructive: bool = ...,
    timeout_s: float = ...,
    removes: bool | None = ...,
) -> Callable[[Callable[..., Any]], FaultMethod]: ...
def fault(  # noqa: PLR0913 - the options of a decorator
    method: Callable[..., Any] | None = None,
    /,
    *,
    aim: str | Sequence[str] = ("one", "leader"),
    choices: Mapping[str, Sequence[Any]] | None = None,
    nodes_min: int = 1,
    stops: bool = False,
    wipes: bool = False,
    destructive: bool = False,
    timeout_s: float = TIMEOUT_S,
    removes: bool | None = None,
) -> Any:
    """Mark a `System` method `(self, node)` as a kind of fault. Its `--fault` name has dashes in place of underscores.

    Args:
        method: the method, if the decorator is used without options.
        aim: the nodes to call the method for: one, leader, minority, majority or all. Several are used in random order.
        choices: further arguments of the method, each with the values to choose from at random. The plan stores the
            chosen values.
        nodes_min: the minimum cluster size for the fault.
        stops: whether the node may exit. It is killed after the method, and restarted after the undo method.
        wipes: like `stops`, but the node restarts with an empty directory, using `System.start_empty`.
        destructive: whether the fault destroys synced data. It then hits one node of the minority to which all such
            faults are confined.
        timeout_s: the timeout of each call of the method, its undo method and its probe.
        removes: for a fault without an undo method, whether the node leaves the cluster, and so need not keep up. By
            default it may have left, until `System.digests` shows that it still replicates.
    """

    def mark(inject: Callable[..., Any]) -> FaultMethod:
        return FaultMethod(
            inject, aims=[aim] if isinstance(aim, str) else aim, choices=choices or {}, nodes_min=nodes_min,
            traits=CustomTraits(stops=stops or wipes, wipes=wipes, removes=removes),
            destructive=destructive, timeout_s=timeout_s,
        )  # fmt: skip

    return mark if method is None else mark(method)


def faults_of(system: object) -> dict[str, FaultMethod]:
    """Return the faults that a system defines, by name; raise `ConfigError` for one that cannot be used."""
    faults = {}
    for attribute in dir(type(system)):
        if isinstance(method := getattr(type(system), attribute, None), FaultMethod):
            name = attribute.replace("_", "-")
            if problem := _problem(name, method):
                raise ConfigError(f"the fault {type(system).__name__}.{attribute} {problem}")
            faults[name] = method
    return faults


def _problem(name: str, method: FaultMethod) -> str:
    """Return why a fault cannot be used, as the end of a sentence; "" if it can."""
    # Built-in kinds from later releases, such as `failpoint`, are not rejected here: an existing adapter may already
    # use such a name. Its own fault then has priority.
    if name in FAULTS or name in UPGRADES or name in _RESERVED or not _NAME.fullmatch(name):
        return (
            f"cannot be called {name!r}; give it an ASCII name that starts with a letter and is not built in"
        )
    if not method.aims or not set(method.aims) <= set(AIMS):
        return f"has the aim {list(method.aims)}; give one or more of {', '.join(AIMS)}"
    if not method.timeout_s > 0:
        return f"has the timeout {method.timeout_s}; give a number of seconds above 0"
    for argument, values in method.choices.items():
        if not isinstance(values, list | tuple | range) or not values or not _is_storable(list(values)):
            return (
                f"has the choices {values!r:.60} for {argument}; give a list of numbers, strings or booleans"
            )
    for step in method.steps.values():
        try:
            inspect.signature(step).bind("self", "node", **method.choices)
        except TypeError:
            return f"cannot call {step.__name__}; give it the parameters {', '.join(('self', 'node', *method.choices))}"
    return ""


def _is_storable(values: list[Any]) -> bool:
    try:
        return bool(json.loads(json.dumps(values, allow_nan=False)) == values)
    except (TypeError, ValueError):
        return False
