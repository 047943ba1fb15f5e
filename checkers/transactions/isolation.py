"""Consistency models of transactions, by the anomalies that they rule out.

Theory of operation
    A model is the set of anomalies that no history of it has. One model is stronger than another if it rules out
    more, so the lattice of models need not be written down: it is the inclusion of these sets. The definitions are
    those of Adya (thesis, 1999), Berenson et al. (1995) for lost update, Cerone, Bernardi and Gotsman (2015) for
    read atomic, snapshot isolation and its parallel form, Bailis et al. (2013) for monotonic atomic view.

    read-uncommitted             no cycle of writes (G0)
    read-committed               no aborted, intermediate or circular information (G1a, G1b, G1c)
    monotonic-atomic-view        and after reading one write of a transaction, a reader misses none of them (OTV)
    read-atomic                  and a transaction sees its own writes (internal), and of another one all or nothing
                                 (fractured-read)
    cursor-stability             read-committed without lost updates
    consistent-view              read-committed without cycles of exactly one anti-dependency (G-single)
    parallel-snapshot-isolation  both read-atomic and consistent-view
    snapshot-isolation           and without cycles whose anti-dependencies are never adjacent (long forks)
    repeatable-read              no cycle at all, of dependencies through items
    serializable                 all of these

    Each also as ``strong-session-...``, where the order of each process counts too (cycles with edges "process"),
    and ``strong-...``, where real time counts. ``strict-serializable`` is the usual name of strong-serializable.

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

CYCLES = ("G0", "G1c", "OTV", "fractured-read", "lost-update", "G-single", "G-nonadjacent", "G2-item")
SUFFIXES = ("", "-process", "-realtime")

_RU = frozenset({"G0", "duplicate-elements", "unexpected-element", "cyclic-versions", "PL-1-cycle-exists"})
_RC = _RU | {"G1a", "G1b", "G1c", "incompatible-order", "dirty-update", "future-read", "PL-2-cycle-exists"}
_MAV = _RC | {"OTV"}
_RA = _MAV | {"internal", "fractured-read"}
_CS = _RC | {"lost-update"}
_CV = _CS | _MAV | {"fractured-read", "G-single"}
_PSI = _RA | _CV
_SI = _PSI | {"G-nonadjacent"}
_RR = _CS | _CV | {"G-nonadjacent", "G2-item"}
_SER = _SI | _RR | {"PL-3-cycle-exists"}

_PLAIN: Mapping[str, frozenset[str]] = {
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


def _with(anomalies: frozenset[str], suffixes: tuple[str, ...]) -> frozenset[str]:
    return anomalies | {one + suffix for one in anomalies if one in CYCLES for suffix in suffixes}


MODELS: Mapping[str, frozenset[str]] = {
    **_PLAIN,
    **{f"strong-session-{name}": _with(found, ("-process",)) for name, found in _PLAIN.items()},
    **{f"strong-{name}": _with(found, ("-process", "-realtime")) for name, found in _PLAIN.items()},
    "strong-serializable": _with(_SER, ("-process", "-realtime")) | {"PL-SS-cycle-exists"},
}
"""The anomalies that each model forbids, weaker models first."""

ANOMALIES = MODELS["strong-serializable"]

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
_BETWEEN: Mapping[str, tuple[str, str]] = {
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
    return re.split(r"\+(?=[^+])", text)


def is_known_name(name: str) -> bool:
    """Whether `forbids` knows this model, or can name the nearest ones."""
    return is_model(name) or name in _BETWEEN


def forbids(model: str) -> frozenset[str]:
    """The anomalies that no history of the model has.

    Raises:
        CheckerCallError: there is no model of that name.

    >>> forbids("serialisable")
    Traceback (most recent call last):
    splitbrain.checkers.history.CheckerCallError: unknown consistency model 'serialisable'; did you mean 'serializable'?
    """
    name = canonical(model)
    if name in _BETWEEN:
        weaker, stronger = _BETWEEN[name]
        raise CheckerCallError(
            f"the consistency model {model} is not supported; use one of the nearest models: a history that satisfies "
            f"{stronger} also satisfies {model}, and one that violates {weaker} also violates it"
        )
    if name not in MODELS:
        close = difflib.get_close_matches(model, [*MODELS, *ALIASES, "causal"], n=1)
        hint = (
            f"did you mean {close[0]!r}?" if close else f"known: {', '.join([*_PLAIN, *ALIASES, 'causal'])}"
        )
        raise CheckerCallError(f"unknown consistency model {model!r}; {hint}")
    return MODELS[name]


def is_model(name: str) -> bool:
    """Whether the checkers of transactions know a consistency model of that name."""
    return name == "causal" or canonical(name) in MODELS


def anomalies_named(names: Iterable[str]) -> frozenset[str]:
    """The anomalies of these names; that of a cycle includes its forms with process order and real time.

    Raises:
        CheckerCallError: there is no anomaly of one of the names.
    """
    named = frozenset(names)
    unknown = sorted(named - ANOMALIES)
    if unknown:
        known = ", ".join(sorted(name for name in _SER if not name.endswith("cycle-exists")))
        raise CheckerCallError(f"unknown anomaly {unknown[0]!r}; known: {known}")
    return _with(named, ("-process", "-realtime"))


def violated(anomalies: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The weakest models that the anomalies rule out, and the other models ruled out with them."""
    found = set(anomalies)
    out = [name for name, ruled_out in MODELS.items() if found & ruled_out]
    weakest = [name for name in out if not any(MODELS[other] < MODELS[name] for other in out)]
    return tuple(map(_usual, weakest)), tuple(_usual(name) for name in out if name not in weakest)


def _usual(name: str) -> str:
    return "strict-serializable" if name == "strong-serializable" else name
