"""The parser of `--fault` expressions, which combine kinds of fault concurrently, in turns or in phases.

    kill                 one kind
    kill:worker          one kind, aimed at a role (`nemesis.plan.targeting`)
    latency:200ms        one kind, with a fixed amount (`nemesis.plan.amounts`)
    any(kill,partition)  concurrently, each on its own schedule; a plain list of kinds means the same
    mix(kill,partition)  one at a time, in turns
    phases(kill,any())   each in its own part of the run, of equal length; `any()` is a part without faults

`any` and `phases` can be nested. The parts of `mix` must be kinds.

>>> str(parse("phases(kill, any(partition, mix(pause, loss)))"))
'phases(kill,any(partition,mix(pause,loss)))'
>>> kinds_in([parse("mix(kill,pause)"), parse("kill")])
('kill', 'pause')
>>> parse("mix(kill")
Traceback (most recent call last):
splitbrain.nemesis.plan.fault_base.FaultError: fault 'mix(kill' is incomplete: a name or a closing ...
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias, cast, get_args

from splitbrain.nemesis.plan.fault_base import FaultError
from splitbrain.nemesis.plan.kinds import FaultKind, kind

Operator = Literal["any", "mix", "phases"]
DEPTH_MAX = 8  # the deepest nesting of operators
_TOKEN = re.compile(r"\s*([A-Za-z][A-Za-z0-9-]*(?::[\w.+/%:=-]*)?|[(),])\s*")
_REMEDY = "write a kind of fault, or combine kinds with any(...), mix(...) or phases(...)"


@dataclass(frozen=True, slots=True)
class Combination:
    """An operator applied to its parts, such as `mix(kill,pause)`."""

    operator: Operator
    parts: tuple[Composition, ...]

    def __str__(self) -> str:
        """Return the expression in the syntax that `parse` reads."""
        return f"{self.operator}({','.join(map(str, self.parts))})"


Composition: TypeAlias = str | Combination  # a parsed expression; a string is the name of one kind


def parse(text: str, kinds: Mapping[str, FaultKind] | None = None) -> Composition:
    """Parse an expression whose kinds are among `kinds`, or by default among the built-in ones.

    Raises:
        FaultError: the syntax is wrong, or a kind is unknown.
    """
    return _parse(text, lambda name: kind(name, kinds).name)


def split_lists(texts: Iterable[str]) -> tuple[str, ...]:
    """Split each text at the commas outside of parentheses.

    >>> split_lists(["partition, mix(kill,pause)", "loss"])
    ('partition', 'mix(kill,pause)', 'loss')
    """
    entries = []
    for text in texts:
        depth, start = 0, 0
        for position, character in enumerate(text):
            depth += (character == "(") - (character == ")")
            if character == "," and depth == 0:
                entries.append(text[start:position].strip())
                start = position + 1
        if last := text[start:].strip():
            entries.append(last)
        elif not start:
            entries.append(text)  # for the parser to reject
    return tuple(entries)


def names_in(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the names in these compositions, each once, whether or not such kinds exist."""
    return kinds_in(_parse(text, check_name=str) for text in texts)  # `str` accepts every name


def _parse(text: str, check_name: Callable[[str], str]) -> Composition:
    """Parse an expression. `check_name` returns the name of a kind, or raises `FaultError` if it is unknown."""
    tokens = _tokens(text, check_name)
    composition = _parse_tokens(tokens, text, 0, check_name)
    if tokens:
        raise FaultError(f"fault {text!r} has unexpected trailing text {tokens[-1]!r}; {_REMEDY}")
    return composition


def kinds_in(compositions: Iterable[Composition]) -> tuple[str, ...]:
    """Return the names of all kinds in the compositions, in order and without duplicates."""
    return tuple(dict.fromkeys(name for composition in compositions for name in _names(composition)))


def _names(composition: Composition) -> Iterator[str]:
    if isinstance(composition, str):
        yield composition
    else:
        for part in composition.parts:
            yield from _names(part)


def _tokens(text: str, check_name: Callable[[str], str]) -> list[str]:
    """Return the names and punctuation in reverse order, as a stack."""
    tokens: list[str] = []
    position = 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            # Prefer the error for an unknown kind, which suggests a similar name.
            check_name(text)
            raise FaultError(f"fault {text!r} cannot be read from {text[position:]!r} on; {_REMEDY}")
        tokens.append(match[1])
        position = match.end()
    return tokens[::-1]


def _parse_tokens(tokens: list[str], text: str, depth: int, check_name: Callable[[str], str]) -> Composition:
    """Parse one composition from the top of the token stack."""
    if depth > DEPTH_MAX:
        raise FaultError(f"fault {text!r} nests deeper than {DEPTH_MAX}; {_REMEDY}")
    name = _pop_token(tokens, text)
    if not (tokens and tokens[-1] == "("):
        return check_name(name)
    if name not in get_args(Operator):
        raise FaultError(f"fault {text!r}: {name!r} takes no parts; {_REMEDY}")
    tokens.pop()  # the "("
    parts: list[Composition] = []
    while tokens and tokens[-1] != ")":
        if parts and _pop_token(tokens, text) != ",":
            raise FaultError(f"fault {text!r} lacks a comma between two parts; {_REMEDY}")
        parts.append(_parse_tokens(tokens, text, depth + 1, check_name))
    _pop_token(tokens, text)  # the ")"
    if name == "mix" and not (parts and all(isinstance(part, str) for part in parts)):
        raise FaultError(f"fault {text!r}: mix(...) takes kinds, at least one; write mix(kill,pause)")
    if name == "phases" and not parts:
        raise FaultError(f"fault {text!r}: phases() without parts; write phases(kill,pause)")
    return Combination(cast("Operator", name), tuple(parts))


def _pop_token(tokens: list[str], text: str) -> str:
    if not tokens:
        raise FaultError(
            f"fault {text!r} is incomplete: a name or a closing parenthesis is missing; {_REMEDY}"
        )
    return tokens.pop()
