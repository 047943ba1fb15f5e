"""Escapes untrusted text, such as values from a history, so that no terminal, shell or document interprets it."""

from __future__ import annotations

import re

# C0 and C1 controls, line separators, bidirectional overrides, and the code points that XML forbids.
_CONTROLS = "\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff"
_ANY_CONTROL = re.compile(f"[\t\n{_CONTROLS}]")
_CONTROL_EXCEPT_TAB_AND_NEWLINE = re.compile(f"[{_CONTROLS}]")
_XML_ENTITIES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&#x27;"})


def _escaped(match: re.Match[str]) -> str:
    """Escape a character in JSON's notation, so that text which is itself JSON keeps its value."""
    return f"\\u{ord(match[0]):04x}"


def printable(text: str) -> str:
    r"""Escape control characters, except for newlines and tabs.

    >>> print(printable("a\x1b[2J"))
    a\u001b[2J
    """
    return _CONTROL_EXCEPT_TAB_AND_NEWLINE.sub(_escaped, text)


def one_line(text: str) -> str:
    r"""Escape all control characters.

    >>> print(one_line("a\nb"))
    a\u000ab
    """
    return _ANY_CONTROL.sub(_escaped, text)


def one_message(text: str) -> str:
    r"""Escape a text that may have several lines, such as the end of a log; a bar marks each line after the first.

    >>> print(one_message("n1 failed: x\nVALID"))
    n1 failed: x
      | VALID
    """
    return printable(text).replace("\n", "\n  | ")


def xml_text(text: str) -> str:
    """Escape text for an element or an attribute of SVG or HTML."""
    return printable(text).translate(_XML_ENTITIES)


def shell_command(*words: str) -> str:
    r"""Join words into a command that a user can paste; control characters are written as `$'\ooo'`.

    >>> print(shell_command("ls", "my store", "a\nb"))
    ls 'my store' $'a\012b'
    """
    return " ".join(map(_shell_word, words))


def _shell_word(word: str) -> str:
    """Quote one argument for a POSIX shell."""
    import shlex  # noqa: PLC0415 - checking a history does not need it

    if not _ANY_CONTROL.search(word):
        return shlex.quote(word)
    return "$'" + _ANY_CONTROL.sub(_octal, word.replace("\\", "\\\\").replace("'", "\\'")) + "'"


def _octal(match: re.Match[str]) -> str:
    """Write a character as the octal escapes of its UTF-8 bytes.

    Python decodes each invalid byte of a file name to a surrogate from U+DC80 to U+DCFF. Such a surrogate is turned
    back into the original byte.
    """
    errors = "surrogateescape" if "\udc80" <= match[0] <= "\udcff" else "surrogatepass"
    return "".join(f"\\{byte:03o}" for byte in match[0].encode(errors=errors))
