"""The consistency models of transactions, defined by the anomalies that they forbid.

A model is represented as its set of forbidden anomalies. A stronger model forbids a superset, so set inclusion gives
the lattice of models. The definitions follow Adya (thesis, 1999); Berenson et al. (1995) for lost update; Cerone,
Bernardi and Gotsman (2015) for read atomic, snapshot isolation and its parallel form; and Bailis et al. (2013) for
monotonic atomic view.

    read-uncommitted             no cycle of writes (G0)
    read-committed               also no aborted reads, intermediate reads or circular information flow (G1a, G1b, G1c)
    monotonic-atomic-view        also, after reading one write of a transaction, a reader misses none of them (OTV)
    read-atomic                  also, a transaction sees its own writes (internal), and all or none of another's
                                 (fractured-read)
    cursor-stability             read-committed without lost updates
    consistent-view              read-committed without cycles of exactly one anti-dependency (G-single)
    parallel-snapshot-isolation  both read-atomic and consistent-view
    snapshot-isolation           also no cycles whose anti-dependencies are all nonadjacent (long forks)
    repeatable-read              no cycle of item dependencies at all
    serializable                 all of the above

Each model has two stronger variants: ``strong-session-...`` adds edges for the order of each process, and
``strong-...`` also for real time. ``strict-serializable`` is the usual name of strong-serializable.

>>> forbids("strict-serializable") > forbids("serializable") > forbids("snapshot-isolation")
True
>>> violated(["G-single"])[0]
('consistent-view',)
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Mapping

from splitbrain.checkers.history import CheckerCallError

#: The anomalies that are dependency cycles. Each has variants with a suffix, for cycles that need an edge of process
#: order or of real time.
CYCLES = ("G0", "G1c", "OTV", "fractured-read", "lost-update", "G-single", "G-nonadjacent", "G2-item")
SUFFIXES = ("", "-process", "-realtime")
#: A read of an uncommitted write in a transaction that does not commit. SQL forbids it; Adya's G1a and G1b concern only
#: readers that commit.
DIRTY_READ = "dirty-read"

# The anomalies that each model forbids; `_BASE_MODELS` spells out the abbreviations. The "...-cycle-exists" anomalies
# are Elle's names for a cycle that it could not classify.
_RU = frozenset({"G0", "duplicate-elements", "unexpected-element", "cyclic-versions", "PL-1-cycle-exists"})
_G1 = frozenset({"G1a", "G1b", "G1c"})
_RC = _RU | _G1 | {DIRTY_READ, "incompatible-order", "dirty-update", "future-read", "PL-2-cycle-exists"}
_MAV = _RC | {"OTV"}
_RA = _MAV | {"internal", "fractured-read"}
_CS = _RC | {"lost-update"}
_CV = _CS | _MAV | {"fractured-read", "G-single"}
_PSI = _RA | _CV
_SI = _PSI | {"G-nonadjacent"}
_RR = _CS | _CV | {"G-nonadjacent", "G2-item"}
_SER = _SI | _RR | {"PL-3-cycle-exists"}

_BASE_MODELS: Mapping[str, frozenset[str]] = {
    "read-uncommitted": _RU,
    "read-committed": _RC,
    "monotonic-atomic-view": _MAV,
    "read-atomic": _RA,
    "cursor-stability": _CS,
    "consistent-view": _CV,
    "parallel-snapshot-isolation": _PSI,
    "snapshot-isolation": _SI,
    "repeatable-read": _RR,
    "serializable": _SER,
}


def _with_suffixes(anomalies: frozenset[str], suffixes: tuple[str, ...]) -> frozenset[str]:
    """Return the anomalies together with the suffixed variants of those that are cycles."""
    return anomalies | {name + suffix for name in anomalies if name in CYCLES for suffix in suffixes}


MODELS: Mapping[str, frozenset[str]] = {
    **_BASE_MODELS,
    **{
        f"strong-session-{name}": _with_suffixes(forbidden, ("-process",))
        for name, forbidden in _BASE_MODELS.items()
    },
    **{
        f"strong-{name}": _with_suffixes(forbidden, ("-process", "-realtime"))
        for name, forbidden in _BASE_MODELS.items()
    },
    "strong-serializable": _with_suffixes(_SER, ("-process", "-realtime")) | {"PL-SS-cycle-exists"},
}
"""The anomalies that each model forbids, weaker models first."""

ANOMALIES = MODELS["strong-serializable"]  # all of them, since the strongest model forbids every anomaly

#: Other names of the models, including Adya's levels (PL-...).
ALIASES: Mapping[str, str] = {
    "strict-serializable": "strong-serializable",
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2.99": "repeatable-read",
    "PL-3": "serializable",
    "PL-SI": "snapshot-isolation",
    "PL-SS": "strong-serializable",
    "PL-2+": "consistent-view",
    "PL-CS": "cursor-stability",
    "conflict-serializable": "serializable",
    "1SR": "serializable",
    "linearizable": "strong-serializable",
    "sequential": "strong-session-serializable",
    "session-serializable": "strong-session-serializable",
}
#: Models that Elle names and these checkers do not define, with the nearest weaker and stronger ones that they do.
_NEAREST_MODELS: Mapping[str, tuple[str, str]] = {
    **dict.fromkeys(("monotonic-view", "PL-2L"), ("read-committed", "consistent-view")),
    **dict.fromkeys(("monotonic-snapshot-read", "PL-MSR"), ("read-committed", "snapshot-isolation")),
    **dict.fromkeys(("forward-consistent-view", "PL-FCV"), ("consistent-view", "snapshot-isolation")),
    **dict.fromkeys(("update-serializable", "PL-3U"), ("consistent-view", "serializable")),
    **dict.fromkeys(
        ("causal-cerone", "ROLA", "update-atomic"), ("read-atomic", "parallel-snapshot-isolation")
    ),
    "prefix": ("read-atomic", "snapshot-isolation"),
    "view-serializable": ("read-atomic", "serializable"),
    **dict.fromkeys(
        ("PRAM", "read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads"),
        ("read-uncommitted", "causal"),
    ),
}


def canonical(model: str) -> str:
    """Resolve an alias, which may have a prefix.

    >>> canonical("strong-session-PL-2")
    'strong-session-read-committed'
    """
    prefix = next(prefix for prefix in ("strong-session-", "strong-", "") if model.startswith(prefix))
    name = model.removeprefix(prefix)
    return prefix + ALIASES.get(name, name)


def models_in(text: str) -> list[str]:
    """Split names that are joined by ``+``.

    >>> models_in("PL-2++read-atomic"), models_in("PL-2+")
    (['PL-2+', 'read-atomic'], ['PL-2+'])
    """
    # A "+" at the end, or before another "+", is part of the name PL-2+.
    return re.split(r"\+(?=[^+])", text)


def is_known_name(name: str) -> bool:
    """Whether the name is that of a supported model, or of an unsupported one in `_NEAREST_MODELS`."""
    return is_model(name) or name in _NEAREST_MODELS


def forbids(model: str) -> frozenset[str]:
    """Return the anomalies that a model forbids.

    Raises:
        CheckerCallError: there is no model of that name.

    >>> forbids("serialisable")
    Traceback (most recent call last):
    splitbrain.checkers.history.CheckerCallError: unknown consistency model 'serialisable'; did you mean 'serializable'?
    """
    name = canonical(model)
    if name in _NEAREST_MODELS:
        weaker, stronger = _NEAREST_MODELS[name]
        raise CheckerCallError(
            f"the consistency model {model} is not supported; use one of the nearest models: a history that satisfies "
            f"{stronger} also satisfies {model}, and one that violates {weaker} also violates it"
        )
    if name not in MODELS:
        close = difflib.get_close_matches(model, [*MODELS, *ALIASES, "causal"], n=1)
        hint = (
            f"did you mean {close[0]!r}?"
            if close
            else f"known: {', '.join([*_BASE_MODELS, *ALIASES, 'causal'])}"
        )
        raise CheckerCallError(f"unknown consistency model {model!r}; {hint}")
    return MODELS[name]


def is_model(name: str) -> bool:
    """Whether the transaction checkers support a consistency model of this name."""
    return name == "causal" or canonical(name) in MODELS


def anomalies_named(names: Iterable[str]) -> frozenset[str]:
    """Validate anomaly names and return them as a set, adding the process and real-time variants of cycles.

    Raises:
        CheckerCallError: a name is unknown.
    """
    named = frozenset(names)
    unknown = sorted(named - ANOMALIES)
    if unknown:
        known = ", ".join(sorted(name for name in _SER if not name.endswith("cycle-exists")))
        raise CheckerCallError(f"unknown anomaly {unknown[0]!r}; known: {known}")
    return _with_suffixes(named, ("-process", "-realtime"))


def violated(anomalies: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the weakest models that these anomalies violate, and all other violated models."""
    found = set(anomalies)
    violated_models = [name for name, ruled_out in MODELS.items() if found & ruled_out]
    weakest = [
        name for name in violated_models if not any(MODELS[other] < MODELS[name] for other in violated_models)
    ]
    others = [name for name in violated_models if name not in weakest]
    return tuple(map(_usual_name, weakest)), tuple(map(_usual_name, others))


def _usual_name(name: str) -> str:
    return "strict-serializable" if name == "strong-serializable" else name
