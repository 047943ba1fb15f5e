"""Escape text in the output that a CI runner would execute as a command.

GitHub's runner obeys an output line that starts with `::NAME`, after any white space, and `##[NAME]` anywhere in a
line. Azure's obeys `##vso[NAME]`.
"""

from __future__ import annotations

import re

# The first character of a command: the first colon of `::NAME`, with its indentation in group 1, or the first `#`.
_COMMAND = re.compile(r"^([^\S\n]*):(?=:[A-Za-z][\w-]*(?: |::))|#(?=#(?:vso)?\[)", re.MULTILINE)


def disarmed(text: str) -> str:
    r"""Escape the first character of each command, in JSON's notation so that JSON keeps its value.

    >>> print(disarmed(" ::error::a ##[error]b, on ::1"))
     \u003a:error::a \u0023#[error]b, on ::1
    """
    return _COMMAND.sub(lambda match: f"{match[1] or ''}\\u{ord(match[0][-1]):04x}", text)
