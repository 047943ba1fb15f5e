"""A parser for EDN, the notation in which Jepsen and Knossos store histories. A *form* is one EDN value.

Rules of this module
    1. All of EDN is accepted. A tagged literal such as ``#jepsen.history.Op{...}`` or ``#inst "..."`` is read as the
       value after its tag. The keys of a namespaced map such as ``#:app{:a 1}`` get its prefix.
    2. Keywords keep their colon (``":read"``), so that they differ from strings in values; the reader of an operation
       removes it from field names. Symbols become plain strings.
    3. nil, true, false, numbers and strings become Python's. Lists and vectors become lists, maps become dicts with
       canonical keys (`checkers.history.values.freeze`), and sets become frozensets of canonical values. Numbers keep
       all digits.
    4. Time and memory are linear in the text, whatever it contains: no pattern may backtrack over a string.

>>> list(read_forms('{:f :cas, :value [1 nil]} ; comment'))
[{':f': ':cas', ':value': [1, None]}]
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.formats.nesting import DEPTH_MAX
from splitbrain.checkers.history.values import freeze, number

_TOKEN = lazy_pattern(
    r"""[\s,]*+(?:;[^\n]*+[\s,]*+)*+     # blanks and comments
        (?: (?P<string>"(?:[^"\\]++|\\.)*+")
          | (?P<pattern>\#"(?:[^"\\]++|\\.)*+")
          | (?P<open>\#\{|[\[({])
          | (?P<close>[\])}])
          | (?P<discard>\#_)
          | (?P<prefix>\#::?[^\s,;"\[\](){}]*)
          | (?P<symbolic>\#\#[A-Za-z]+)
          | (?P<tag>\#[A-Za-z][^\s,;"\[\](){}]*)
          | (?P<meta>\^)
          | (?P<char>\\(?:newline|space|tab|return|formfeed|backspace|u[0-9A-Fa-f]{4}|o[0-7]{1,3}|.))
          | (?P<atom>[^\s,;"\[\](){}\\]+)
          | (?P<end>\Z) )""",
    re.VERBOSE | re.DOTALL,
)
#: A keyword, symbol or number.
_ATOM = lazy_pattern(r"[\s,]*([^\s,;\"\[\](){}\\#^][^\s,;\"\[\](){}\\]*)")
_BLANK = lazy_pattern(r"[\s,]*+(?:;[^\n]*+[\s,]*+)*+")
#: The start of a list or vector.
_LIST = lazy_pattern(_BLANK.pattern + r"[\[(]")
_NUMBER = lazy_pattern(r"[-+]?[0-9]+(?:N|(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?M?)\Z")
_HEXADECIMAL = lazy_pattern(r"[-+]?0[xX][0-9A-Fa-f]{1,1000}N?\Z")
_CONSTANTS: dict[str, Any] = {"nil": None, "true": True, "false": False}
_CLOSERS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\", "b": "\b", "f": "\f"}
_CHARACTERS = {
    "newline": "\n",
    "space": " ",
    "tab": "\t",
    "return": "\r",
    "formfeed": "\f",
    "backspace": "\b",
}


class EdnError(ValueError):
    """Invalid EDN. The message names the line and the column."""


class EdnEndsError(EdnError):
    """Text that ends in the middle of a value."""


class EdnDepthError(EdnError):
    """Text that is nested beyond the limit."""


def read_members(text: str) -> Iterator[Any]:
    """Yield the top-level forms one at a time; of a top-level list or vector, yield its members instead.

    >>> list(read_members("[1 (2)] 3"))
    [1, [2], 3]

    Raises:
        EdnError: the iteration has reached invalid EDN.
    """
    reader = _Reader(text)
    while True:
        match = _LIST.match(text, reader.at)
        if match is not None:
            opened_at, reader.at = match.end() - 1, match.end()
            # `form` returns whether there was a form, and the form.
            while (found := reader.form(1))[0]:
                yield found[1]
            reader.closed(text[opened_at], opened_at)
            continue
        is_found, value = reader.form(0)
        if not is_found:
            if reader.closer:
                raise reader.error(f"{reader.closer!r} has no matching opening bracket")
            return
        if isinstance(value, list):  # a list that follows a discarded form
            yield from value
        else:
            yield value


def read_forms(text: str) -> Iterator[Any]:
    r"""Yield the top-level forms. Clojure's further characters and its patterns are read too.

    >>> list(read_forms(r'[\formfeed \backspace \o101 \o #"a\d\""]'))
    [['\x0c', '\x08', 'A', 'o', 'a\\d\\"']]

    Raises:
        EdnError: the iteration has reached invalid EDN.
    """
    reader = _Reader(text)
    while True:
        is_found, value = reader.form(0)
        if not is_found:
            if reader.closer:
                raise reader.error(f"{reader.closer!r} has no matching opening bracket")
            return
        yield value


def form_offsets(text: str, at: int = 0) -> Iterator[int]:
    """Yield the offset of each value from `at` to the closing bracket or the end, before that value is read.

    >>> list(form_offsets("[a #_b #c {}] d", 1))
    [1, 10]

    Raises:
        EdnError: the iteration has reached invalid EDN.
    """
    reader = _Reader(text)
    reader.at = at
    while (match := _TOKEN.match(text, reader.at)) and (kind := str(match.lastgroup)) not in {"end", "close"}:
        # Such a token is no value. A discard (#_) or metadata (^) also hides the next form, which is skipped below.
        if kind in {"tag", "prefix", "discard", "meta"}:
            reader.at = match.end()
        else:
            yield match.start(kind)
        if kind not in {"tag", "prefix"}:
            reader.form(0)


def read_first(text: str) -> tuple[Any, str]:
    """Return the first form, or None if there is none, and the text after it.

    >>> read_first("[1 2] :timeout")
    ([1, 2], ' :timeout')

    Raises:
        EdnError: the text starts with invalid EDN.
    """
    reader = _Reader(text)
    _, value = reader.form(0)
    return value, text[reader.at :]


class _Reader:
    """A recursive-descent parser.

    Attributes:
        at: the offset of the next unread character.
        token_at: the offset of the last token, for messages.
        closer: the closing bracket at which `form` has stopped, else "".
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.token_at = 0
        self.closer = ""

    def error(self, message: str) -> EdnError:
        line = self.text.count("\n", 0, self.token_at) + 1
        column = self.token_at - (self.text.rfind("\n", 0, self.token_at) + 1) + 1
        return EdnError(f"line {line}, column {column}: {message}")

    def too_deep(self) -> EdnError:
        return EdnDepthError(str(self.error(f"brackets are nested deeper than {DEPTH_MAX}")))

    def form(self, depth: int) -> tuple[bool, Any]:
        """Return True and the next form; (False, None) at the end of the text or at a closing bracket."""
        if depth > DEPTH_MAX:
            raise self.too_deep()
        self.closer = tag = ""
        while True:
            match = _TOKEN.match(self.text, self.at)
            if match is None:
                self.token_at = _BLANK.match(self.text, self.at).end()  # type: ignore[union-attr]  # it also matches ""
                if self.text.startswith('"', self.token_at):
                    raise EdnEndsError(str(self.error("a string is never closed")))
                raise self.error("no EDN value starts here")
            self.at = match.end()
            kind = str(match.lastgroup)
            self.token_at = match.start(kind)
            token = match.group(kind)
            if kind in {"end", "close"}:
                self._ended(token, tag)
                return False, None
            if kind in {"discard", "meta"}:
                # Skip the discarded form, or the metadata.
                self._required(depth, token)
            elif kind == "prefix":
                return True, _prefixed(self._required(depth, token), token)
            elif kind == "tag":
                tag = token
            else:
                return True, self._value(kind, token, depth)

    def _ended(self, closer: str, tag: str) -> None:
        """Record the closing bracket, or "" at the end of the text, where a pending `tag` is an error."""
        if tag and not closer:
            raise EdnEndsError(str(self.error(f"a value must follow {tag!r}")))
        self.closer = closer

    def closed(self, opener: str, opened_at: int) -> None:
        """Check that `closer` matches the opening bracket, and consume it.

        Raises:
            EdnError: it is another bracket, or the text has ended.
        """
        if not self.closer:
            self.token_at = opened_at
            raise EdnEndsError(str(self.error(f"{opener!r} is never closed")))
        if self.closer != _CLOSERS[opener]:
            raise self.error(f"{opener!r} is closed by {self.closer!r}")
        self.closer = ""

    def _required(self, depth: int, token: str) -> Any:
        """Read the form that must follow `token`."""
        found, value = self.form(depth + 1)
        if not found:
            raise self.error(f"a value must follow {token!r}")
        return value

    def _value(self, kind: str, token: str, depth: int) -> Any:
        if kind == "open":
            return self._collection(token, depth)
        if kind == "string":
            return _unescape(token[1:-1]) if "\\" in token else token[1:-1]
        if kind == "pattern":  # Clojure's regular expression, whose backslashes are its own
            return token[2:-1]
        if kind == "char":
            name = token[1:]
            if len(name) > 1 and name[0] in "uo":
                return chr(int(name[1:], 16 if name[0] == "u" else 8))
            return _CHARACTERS.get(name, name)
        return _atom(token)

    def _collection(self, opener: str, depth: int) -> Any:
        opened_at = self.token_at
        members: list[Any] = []
        while True:
            match = _ATOM.match(self.text, self.at)
            if match is not None:  # the fast path, for keywords and numbers
                self.at = match.end()
                members.append(_atom(match.group(1)))
                continue
            found, value = self.form(depth + 1)
            if not found:
                break
            members.append(value)
        self.closed(opener, opened_at)
        if opener == "#{":
            return frozenset(freeze(member) for member in members)
        if opener != "{":
            return members
        if len(members) % 2:
            raise self.error("a map has a key without a value")
        return {freeze(key): value for key, value in zip(members[::2], members[1::2], strict=True)}


def _prefixed(value: Any, token: str) -> Any:
    """Add the namespace of a token such as ``#:app`` to the plain keywords of a map; ``:_/a`` opts out."""
    if not isinstance(value, dict):
        return value
    prefix = token.lstrip("#:")
    # In the namespace "app", the key ":a" becomes ":app/a", and ":_/a" becomes ":a". All other keys stay.
    return {
        f":{prefix}/{key[1:]}"
        if isinstance(key, str) and key.startswith(":") and "/" not in key
        else key.replace(":_/", ":", 1)
        if isinstance(key, str)
        else key: member
        for key, member in value.items()
    }


@lru_cache(1 << 16)
def _atom(token: str) -> Any:
    """Return the constant or number that a token spells; keywords and symbols stay text."""
    if token in _CONSTANTS:
        return _CONSTANTS[token]
    if _NUMBER.match(token):
        try:
            return number(token.rstrip("NM"))
        except ValueError:  # an exponent that is too large for any number
            return token
    if _HEXADECIMAL.match(token):
        return int(token.removesuffix("N"), 16)
    return token


def _unescape(text: str) -> str:
    try:
        return str(json.loads(f'"{text}"', strict=False))  # ten times as fast
    except ValueError:  # an escape that JSON does not know
        pass

    def decode_escape(match: re.Match[str]) -> str:
        name = match.group(1)
        return chr(int(name[1:], 16)) if len(name) == 5 else _ESCAPES.get(name, name)

    return re.sub(r"\\(u[0-9A-Fa-f]{4}|.)", decode_escape, text, flags=re.DOTALL)
