"""Programming errors in an adapter, which say nothing about the server.

An *adapter* is the user's subclass of `System`, whose methods send requests to the server. `describe` turns such an
error into a text that ends with the method and the line. Only that text is passed on and stored, so `find` recognizes
it in every message that quotes it.

An error is *certain* unless a response could have caused it: an adapter that takes `response["value"]` gets a
`KeyError` from a node without a leader. No error of either sort is held against the server, but only a certain one
shows that a method is broken.

A type that the adapter lists in `refusals`, `aborts` or `fatal_errors` is no programming error, unless it lists
`Exception` itself. Nor are a driver's subclasses of these types, failed assertions, and decoding errors. In an embedded
adapter, only an error in a line of the user's class counts.

>>> error = find("n1 is not ready (KeyError: 'term' (from the adapter's `leads`, at mydb.py:31))")
>>> error, is_certain(error)
("KeyError: 'term' (from the adapter's `leads`, at mydb.py:31)", False)
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import CodeType, TracebackType

from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers.contract import System

CODE = "adapter-error"  # the reason code of a run whose verdict is `unknown` because of such an error
MESSAGE_CHARS = 120
#: The types of programming errors. Only the exact type counts, since client libraries raise subclasses on purpose.
#: `AssertionError` and `ValueError` are left out, since adapters report a bad response with those.
#: This package, which calls the adapter, and the base classes of adapters.
_OWN_FOLDERS = (Path(__file__).parent, Path(__file__).parents[2] / "systems")
_TYPES = (
    AttributeError, ImportError, IndexError, KeyError, ModuleNotFoundError, NameError, NotImplementedError,
    RecursionError, SyntaxError, TypeError, UnboundLocalError, ZeroDivisionError,
)  # fmt: skip
#: The text that `describe` returns.
_TEXT = re.compile(r"\b[A-Z]\w*Error\b.{0,200}? \(from the adapter's `[^`]+`, at [^:]+(?::\d+)?\)")
_TIMEOUT = re.compile(r"(?i)time[d -]*out|deadline exceeded|no time was left|not begun in time")
#: The errors that an unexpected response can cause: a field or an element is missing, or is None; or unpacking fails.
_FROM_RESPONSE = re.compile(r"(?:Key|Index|Value)Error|.*NoneType")


def is_mistake(error: BaseException, system: System, fatal: Iterable[type[BaseException]] = ()) -> bool:
    """Whether an exception is a programming error, and no outcome that the adapter has declared by its type.

    The declared types are its `refusals` and `aborts`, which mean that a request had no effect, and the caller's
    `fatal`.
    """
    # To declare every exception as an outcome says nothing about this one.
    declared = {*system.refusals, *system.aborts, *fatal} - {Exception, BaseException}
    if type(error) is ValueError:
        is_programming_error = "values to unpack" in str(error)
    else:
        is_programming_error = type(error) in _TYPES
    return is_programming_error and not isinstance(error, tuple(declared))


def is_raised_by(error: BaseException, system: System) -> bool:
    """Whether an exception comes from the adapter's class or from its caller, and not from other Python code."""
    *_, innermost = _frames(error)
    code = innermost.tb_frame.f_code
    if any(map(Path(code.co_filename).is_relative_to, _OWN_FOLDERS)):
        return True
    for method in _methods(system):
        # The method itself, or a function that is nested in it, such as `Db.read.<locals>.parse`.
        is_in_method = f"{code.co_qualname}.".startswith(f"{method.co_qualname}.")
        if is_in_method and code.co_filename == method.co_filename:
            return True
    return False


def describe(error: BaseException, system: System, method: str) -> str:
    """Return the text of an error, with its method and the last line of the adapter's files that was reached.

    A long message is left out. If it were cut short, a part of a secret could escape the masking in the harness.
    """
    message = " ".join(mask(str(error)).split())
    summary = type(error).__name__
    if 0 < len(message) <= MESSAGE_CHARS:
        summary += f": {message}"
    return f"{summary} (from the adapter's `{method}`, at {_place_of(error, system, method)})"


def _place_of(error: BaseException, system: System, method: str) -> str:
    """Return the last line of the adapter's files that an error passed through, such as "mydb.py:31"."""
    adapter_files = {code.co_filename for code in _methods(system)}
    for frame in reversed(list(_frames(error))):
        file = frame.tb_frame.f_code.co_filename
        if file in adapter_files:
            return f"{Path(file).name}:{frame.tb_lineno}"

    # Without such a line, the parameters or the result were wrong. So name the line that defines the method.
    code = getattr(getattr(system, method, None), "__code__", None)
    if code:
        return f"{Path(code.co_filename).name}:{code.co_firstlineno}"
    return type(system).__name__


def find(message: str | None) -> str:
    """Return the first error of `describe` that a message quotes; "" if there is none."""
    match = _TEXT.search(message or "")
    return match[0] if match else ""


def is_certain(error: str) -> bool:
    """Whether the result of `find` is an error that no response of the server explains."""
    return bool(error) and not _FROM_RESPONSE.match(error)


def is_timeout(error: str | None) -> bool:
    """Whether the error of an operation is a timeout, of the harness or of a driver.

    >>> is_timeout("timeout"), is_timeout("Refused: nothing was seen: TimeoutError"), is_timeout("BadStatus: 401")
    (True, True, False)
    """
    return _TIMEOUT.search(error or "") is not None


def explanation(subject: str, error: str) -> str:
    """Return the message for something that such an error has kept from being checked."""
    return f"an error in the adapter kept {subject} from being checked: {error}; fix the adapter"


def _methods(system: System) -> Iterator[CodeType]:
    """Yield the code of each method of the adapter's class and of its bases."""
    for klass in type(system).__mro__:
        for member in vars(klass).values():
            code = getattr(member, "__code__", None)
            if isinstance(code, CodeType):
                yield code


def _frames(error: BaseException) -> Iterator[TracebackType]:
    """Yield the entries of an error's traceback, the innermost last."""
    frame = error.__traceback__
    while frame is not None:
        yield frame
        frame = frame.tb_next
