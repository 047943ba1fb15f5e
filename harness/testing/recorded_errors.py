"""The text with which `Recorder` writes an error, from which a strict check tells a program's error from a driver's."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from splitbrain.checkers.interpret.fields.program_errors import is_program_error, matches_pattern
from splitbrain.harness.config.credentials.detection import embedded_secrets
from splitbrain.harness.config.credentials.masking import mask_bytes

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


def with_origin(
    text: str,
    error: BaseException,
    fields: Sequence[str],
    *,
    is_definite: bool,
    handled: BaseException | None = None,
) -> str:
    """Name the programming or decoding error that `error` extends or wraps, if its text hides that.

    The text stays as it is if one of the declarations in `fields` would no longer match it. `handled` is an
    exception that the client was already handling when the operation began, and so is no cause.
    """
    if is_program_error(text, is_definite=is_definite):
        return text
    for origin in _origins(error, handled):
        suffix = f" (from {origin[: ERROR_CHARS // 2]})"
        extended = text[: ERROR_CHARS - len(suffix)] + suffix
        if is_program_error(f"{text}:{suffix}", is_definite=is_definite):
            patterns = (field.partition("=")[2] for field in fields)
            is_declared = any(
                matches_pattern(text, pattern) and not matches_pattern(extended, pattern)
                for pattern in patterns
            )
            return text if is_declared else extended
    return text


def _origins(error: BaseException, handled: BaseException | None) -> Iterator[str]:
    """Yield the classes and texts of an error and its causes, up to any failure of a connection or cancellation."""
    chain = [error]
    for link in islice(chain, _CAUSES_MAX):  # grows while it is iterated
        if link is handled:
            continue
        if isinstance(link, BaseExceptionGroup):
            chain += link.exceptions
        elif isinstance(link, ConnectionError | TimeoutError) or not isinstance(link, Exception):
            continue
        for cls in type(link).__mro__:
            # A name as general as that of `struct.error` needs its module.
            yield f"{cls.__module__}.{cls.__name__}" if cls.__name__.lower() == "error" else cls.__name__
        yield exception_text(link)
        if link.__cause__ is not None:
            chain.append(link.__cause__)
        elif link.__context__ is not None and not isinstance(link.__context__, _CONTROL_FLOW):
            chain.append(link.__context__)
