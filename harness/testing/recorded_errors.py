"""The text with which `Recorder` writes an error, from which a strict check tells a program's error from a driver's.

Rules
    1. The error that the caller saw decides. If it reports an outage, its causes are irrelevant.
    2. Otherwise its base classes and explicit causes count. So does an exception that the user's own code was
       handling, unless it raised ``from None``; what a library was handling does not.
    3. An exception that is declared definite is expected, unless it may be a read's failure to decode its value.
    4. A decoder's exception is told by its class and module (`harness.definition.drivers.decoder_errors`).
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import PurePath

from splitbrain.checkers.interpret.meanings import DECLARED
from splitbrain.checkers.judge.program_errors import (
    DECODER,
    is_outage,
    is_program_error,
    wording_of,
)
from splitbrain.harness.definition.config.credentials.detection import embedded_secrets
from splitbrain.harness.definition.config.credentials.masking import mask_bytes
from splitbrain.harness.definition.drivers.decoder_errors import decoder_of

ERROR_CHARS = 200
_CAUSES_MAX = 50  # causes may form a cycle
#: Drivers catch these routinely, as when a pool is empty. An error in such a handler does not wrap them.
_CONTROL_FLOW = (LookupError, AttributeError, ImportError, StopIteration, StopAsyncIteration)


def short_and_masked(error: str) -> str:
    """Mask credentials, and truncate the text."""
    masked = mask_bytes(error.encode(errors="backslashreplace"), embedded_secrets(error))
    return masked.decode(errors="replace")[:ERROR_CHARS]


def exception_text(error: BaseException) -> str:
    """Return ``Type: message``."""
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - a broken `__str__` must not lose the outcome
        message = ""
    return short_and_masked(f"{type(error).__name__}: {message}".removesuffix(": "))


def is_expected(error: BaseException, definite: tuple[type[BaseException], ...], *, is_read: bool) -> bool:
    """Apply rule 3. A class as wide as `Exception` names no particular rejection."""
    if is_read:
        may_be_decoding = type(error).__module__ != "builtins" or isinstance(error, ValueError | EOFError)
        return type(error) in definite and not may_be_decoding and not (error.__cause__ or error.__context__)
    return any(isinstance(error, cls) for cls in definite if cls not in {Exception, BaseException})


def annotated(
    text: str,
    error: BaseException,
    key: object,
    *,
    is_definite: bool,
    is_declared: bool,
    handled: BaseException | None,
) -> str:
    """Add to an error's text what a check cannot see in it: a declaration, or a hidden programming or decoding error.

    `handled` is an exception that the client was already handling when the operation began, and so is no cause.
    """
    name = key if isinstance(key, str) else None
    if is_program_error(wording_of(text, name), is_definite=is_definite):
        return text + DECLARED if is_declared else text
    for origin in () if is_declared else _origins(error, name, handled):
        extended = f"{text} (from {origin[: ERROR_CHARS // 2]})"
        if is_program_error(wording_of(extended, name), is_definite=is_definite):
            return extended
    return text


def _origins(error: BaseException, key: str | None, handled: BaseException | None) -> Iterator[str]:
    """Yield the classes and texts of an error and of the causes that count (rules 1 and 2)."""
    chain = [error]
    for link in islice(chain, _CAUSES_MAX):  # grows while it is iterated
        if link is handled:
            continue
        if isinstance(link, BaseExceptionGroup):
            chain += link.exceptions
            continue
        wording = wording_of(exception_text(link), key)
        if isinstance(link, ConnectionError | TimeoutError) or not isinstance(link, Exception):
            continue
        if decoder := decoder_of(link):
            yield f"{DECODER} {decoder}"
        if is_outage(wording) and not is_program_error(wording):
            continue
        yield from (cls.__name__ for cls in type(link).__mro__)
        yield wording
        context = None if link.__suppress_context__ else link.__context__
        if link.__cause__ is not None:
            chain.append(link.__cause__)
        elif (
            context is not None
            and not isinstance(context, _CONTROL_FLOW)
            and not _is_caught_by_library(context)
        ):
            chain.append(context)


def _is_caught_by_library(error: BaseException) -> bool:
    if error.__traceback__ is None:
        return False
    handler = error.__traceback__.tb_frame
    package = str(handler.f_globals.get("__name__")).partition(".")[0]
    folders = PurePath(handler.f_code.co_filename).parts
    return package in sys.stdlib_module_names or "site-packages" in folders or "dist-packages" in folders
