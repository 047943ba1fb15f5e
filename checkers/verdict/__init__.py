"""Verdicts: what a checker concluded, from what, and what it could not conclude.

Rules of this module
    1. A verdict is ``valid``, ``invalid`` or ``unknown``; several merge to the worst, where ``invalid`` is
       worse than ``unknown`` and ``unknown`` worse than ``valid``. Unknown is never a pass.
    2. The same history gives the same text. Nothing here depends on time, on hash seeds or on paths.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from splitbrain.checkers.verdict.drawing import Figure
from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted, definitions, notation

if TYPE_CHECKING:
    import networkx as nx

Validity = Literal["valid", "invalid", "unknown"]
#: What the graph checker decides a second time: nothing, the keys that were found invalid, or every key.
ConfirmationScope = Literal["none", "counterexample", "all"]

#: From best to worst.
VALIDITIES: tuple[Validity, ...] = ("valid", "unknown", "invalid")
_JSON: dict[Validity, bool | str] = {"valid": True, "unknown": "unknown", "invalid": False}
_KEYS_SHOWN = 8
_ANOMALIES_SHOWN = 3


@dataclass(frozen=True, slots=True)
class Confirmation:
    """How much of a linearizability verdict the graph checker confirmed (`checkers.linear.confirmation`).

    Attributes:
        keys: how many keys it was given.
        confirmed_keys: on how many of them it reached the same verdict.
        scope: which keys it was given.
        counterexample: whether it confirmed the counterexample; None if the verdict has none.
        reason: why the other keys are not confirmed, as a clause.
        is_disagreement: it reached the opposite verdict on some key, which is a bug of splitbrain.
    """

    keys: int
    confirmed_keys: int
    scope: ConfirmationScope = "all"
    counterexample: bool | None = None
    reason: str = ""
    is_disagreement: bool = False

    def line(self) -> str:
        """The confirmation as a line of a report.

        >>> Confirmation(53, 53).line()
        'a second, independent checker reached the same verdict on 53 of 53 keys'
        >>> Confirmation(3, 2, "counterexample", counterexample=True, reason="its search reached its limit").line()
        'a second, independent checker reached the same verdict on 2 of 3 failing keys, and confirmed the counterexample; on the other keys its search reached its limit'
        """  # noqa: E501 - one line of output
        total = counted(self.keys, "key" if self.scope == "all" else "failing key")
        if self.counterexample and not self.confirmed_keys:
            return "a second, independent checker confirmed the counterexample, but not the state from which it starts"
        if self.keys and not self.confirmed_keys:
            return f"a second, independent checker could not confirm the verdict: on {total} {self.reason}"
        example = {
            None: "",
            True: ", and confirmed the counterexample",
            False: ", but could not confirm the counterexample",
        }[self.counterexample]
        rest = f"; on the other keys {self.reason}" if self.reason else ""
        scope = "" if self.keys == 1 else f" on {self.confirmed_keys} of {total}"
        return f"a second, independent checker reached the same verdict{scope}{example}{rest}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The result of one checker, or the merged results of several.

    Attributes:
        valid: ``valid``, ``invalid`` or ``unknown``.
        checker: the name of the check, such as ``linearizable``.
        model: the name of the model; ``""`` if there is none.
        algorithm: the algorithm that reached the verdict, such as ``wgl-dfs``; several are joined by ``+``.
        operations: the number of operations checked.
        keys: the number of objects that they operate on.
        configurations: the number of configurations that the search explored; 0 if there was no search.
        cause: for ``unknown``, a message that gives the reason, the progress made, and the setting to change.
        failing_keys: the invalid keys, as JSON text, in the order of their first operation.
        unknown_keys: the keys for which the check was inconclusive.
        evidence: for ``invalid``, the counterexample, in at most 20 lines.
        at: for ``invalid``, the `Op.index` of the completion that reveals each violation, in order. The history up to
            the first of these is already invalid.
        anomalies: the count of each anomaly, including allowed ones, if the checker names anomalies.
        anomaly_names: the anomalies named in the headline; by default those of `anomalies` that appear in the evidence.
        violated: the weakest consistency models that the anomalies rule out; `also_violated` lists the stronger ones.
        notes: messages about input that was skipped, and choices that were made automatically.
        parts: the verdicts that were merged into this one.
        figure: for ``invalid``, a diagram of the counterexample, if there is one.
        failing_index: the `Op.index` of the invocation whose result makes the `figure` impossible, if one is known.
        confirmation: the result of an independent recheck by the graph checker; None if it did not run.
        core: for that recheck, and None after it: the counterexample's possible first states, and its operations.
        proof: for ``invalid``, an `Op.index` (of either event) of each operation that proves the first anomaly in the
            evidence. By default these are the operations of the `figure`.
        reason: what is wrong with those operations, in one line. By default it is the summary of the `figure`.
    """

    valid: Validity
    checker: str = "linearizable"
    model: str = ""
    algorithm: str = ""
    operations: int = 0
    keys: int = 0
    configurations: int = 0
    cause: str | None = None
    failing_keys: tuple[str, ...] = ()
    unknown_keys: tuple[str, ...] = ()
    evidence: tuple[str, ...] = ()
    at: tuple[int, ...] = ()
    anomalies: Mapping[str, int] = field(default_factory=dict)
    anomaly_names: tuple[str, ...] = field(default=(), compare=False)
    violated: tuple[str, ...] = ()
    also_violated: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    parts: tuple[Verdict, ...] = field(default=(), repr=False)
    figure: Figure | None = field(default=None, repr=False, compare=False)
    failing_index: int | None = field(default=None, repr=False, compare=False)
    confirmation: Confirmation | None = None
    core: tuple[Sequence[Any], Sequence[Any]] | None = field(default=None, repr=False, compare=False)
    proof: tuple[int, ...] = field(default=(), repr=False, compare=False)
    reason: str = field(default="", repr=False, compare=False)

    @property
    def has_disagreement(self) -> bool:
        """Whether the graph checker contradicted a fast checker, in this verdict or in one of its parts."""
        is_own = self.confirmation is not None and self.confirmation.is_disagreement
        return is_own or any(part.has_disagreement for part in self.parts)

    def digraph(self) -> nx.DiGraph | None:
        """Return the counterexample as a `networkx.DiGraph`, or None if there is no `figure`.

        A node is the `Op.index` of an invocation, with the attributes ``label``, ``process`` and ``status``; node -1 is
        the preceding state. An edge means "must come before", and has ``kind``, ``reason`` and ``in_cycle``.
        """
        if self.figure is None:
            return None
        from splitbrain.checkers.verdict.digraphs import counterexample_graph  # noqa: PLC0415 - imports networkx

        return counterexample_graph(self.figure)

    def to_json(self) -> dict[str, Any]:
        """Return the verdict as a plain dict without its empty fields; ``valid`` is True, False or ``"unknown"``.

        >>> Verdict(valid="unknown", cause="ran out of seconds").to_json()
        {'valid': 'unknown', 'checker': 'linearizable', 'operations': 0, 'cause': 'ran out of seconds'}
        """
        out: dict[str, Any] = {"valid": _JSON[self.valid], "checker": self.checker}
        if self.model:
            out |= {"model": self.model, "algorithm": self.algorithm}
        out["operations"] = self.operations
        for name in ("keys", "configurations"):
            if getattr(self, name):
                out[name] = getattr(self, name)
        if self.cause:
            out["cause"] = self.cause
        if self.anomalies:
            out["anomalies"] = dict(self.anomalies)
        for name in ("failing_keys", "unknown_keys", "violated", "also_violated", "evidence", "at", "notes"):
            if getattr(self, name):
                out[name] = list(getattr(self, name))
        if self.confirmation:
            out["confirmation"] = asdict(self.confirmation)
        if self.parts:
            out["parts"] = [part.to_json() for part in self.parts]
        return out

    def lines(self) -> list[str]:
        """Return the verdict as human-readable lines: a headline, the reasons, the counterexample and the notes.

        Control characters are escaped, so that text from the history cannot start a new line.
        """
        return [one_line(line) for line in self._lines()]

    def summary(self) -> str:
        """Return the violation, such as ``not linearizable (stale read)``, or the checker's name if not invalid."""
        if self.valid != "invalid":
            return self.checker
        if self.parts:
            return next((part.summary() for part in self.parts if part.valid == "invalid"), self.checker)
        names = self.named_anomalies
        more = ", ..." if len(names) > _ANOMALIES_SHOWN else ""
        found = f" ({', '.join(names[:_ANOMALIES_SHOWN])}{more})" if names else ""
        if self._is_isolation_violation:
            return f"violates {self.model}{found}"
        if self.model and self.checker.startswith(("linearizable", "sequential")):
            return f"not {self.checker.replace('sequential', 'sequentially consistent')}{found}"
        if self.checker == "multi-register" and self.model and self._has_reason:
            return f"not linearizable{found}"
        return f"{self.checker} check failed{found}" if self._has_reason else self.checker

    @property
    def named_anomalies(self) -> tuple[str, ...]:
        """The anomalies that the headline names."""
        shown = (
            name
            for line in self.evidence
            for name in self.anomalies
            if line.startswith((f"{name}: ", f"{name} ("))
        )
        return self.anomaly_names or tuple(dict.fromkeys(shown))

    @property
    def _has_reason(self) -> bool:
        """Without a reason, a failure's signature is made from the headline, so its text must not change."""
        return bool(self.evidence or self.cause)

    @property
    def _is_isolation_violation(self) -> bool:
        return bool(
            self.valid == "invalid" and self.model and self.violated and self.checker != "linearizable"
        )

    def _headline(self) -> str:
        subject = self.summary()
        if self.parts:
            return subject
        operations = counted(self.operations, "operation")
        checked = " checked" * (self.valid == "invalid")  # a bare count reads as the number of violations
        if not self.model:
            if self.valid == "valid":
                subject += " check passed"
            elif self.valid == "unknown" and self._has_reason and " " not in subject:  # a name, not a phrase
                subject += " check was inconclusive"
            # A verdict that the run reported, or of a history that could not be read, counts none.
            return f"{subject}, {operations}{checked}" if self.operations or not self.cause else subject
        means = f"checker {self.checker}" if self._is_isolation_violation else f"model {self.model}"
        if self.valid == "valid" and self.checker == "sequential":
            subject = "sequentially consistent"
        if self.valid != "invalid" and (
            self.algorithm == "dependency graph" or (self.valid, self.checker) == ("valid", "rw-register")
        ):
            subject, means = f"satisfies {self.model}", f"checker {self.checker}"
        if self.valid == "unknown":
            name = self.model if self.algorithm == "dependency graph" else self.checker
            subject = f"{'linearizability' if name == 'linearizable' else name} check was inconclusive"
        keys = f" on {self.keys} keys" if self.keys > 1 else ""
        return f"{subject} with {means}: {operations}{keys}{checked}"

    def _lines(self) -> list[str]:
        names = self.named_anomalies[:_ANOMALIES_SHOWN]
        out = [f"{self.valid}: {self._headline()}"]
        out += [f"  definition of {entry}" for entry in definitions(self.checker, names)]
        if self.parts:
            return [*out, *(f"  {line}" for part in self.parts for line in part.lines())]
        if self.cause:
            out.append(f"  {self.cause}")
        out += [
            f"  {what} keys ({len(keys)}): "
            f"{', '.join(keys[:_KEYS_SHOWN])}{', ...' if len(keys) > _KEYS_SHOWN else ''}"
            for what, keys in (("failing", self.failing_keys), ("undecided", self.unknown_keys))
            if len(keys) > 1
        ]
        out += [f"  {line}" for line in (*self.evidence, *notation(self.evidence))]
        if self.confirmation and not self.confirmation.is_disagreement:
            out.append(f"  {self.confirmation.line()}")
        out += [f"  note: {note}" for note in self.notes]
        return out


def worst(validities: Iterable[Validity]) -> Validity:
    """The worst of them by rule 1; ``valid`` of none.

    >>> worst(["valid", "unknown", "invalid", "valid"])
    'invalid'
    """
    return VALIDITIES[max((VALIDITIES.index(validity) for validity in validities), default=0)]


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """One verdict for several checks of one history; the parts are kept.

    Raises:
        ValueError: for no verdicts at all, since a check that did not happen is no pass.
    """
    parts = tuple(verdicts)
    if not parts:
        raise ValueError("there are no verdicts to merge: run at least one checker")
    if len(parts) == 1:
        return parts[0]
    return Verdict(
        valid=worst(part.valid for part in parts),
        checker=" and ".join(part.checker for part in parts),
        operations=max(part.operations for part in parts),
        parts=parts,
        figure=next((part.figure for part in parts if part.figure is not None), None),
    )
