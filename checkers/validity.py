"""`Validity`, the conclusion of any check, and the base of all results that have one. Only a pass is true."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Literal, TypeAlias

from splitbrain.checkers.yaml_support import represent_as_string


class Validity(StrEnum):
    """`valid`, `invalid` or `unknown`. Each equals its string, but only `valid` is true.

    >>> Validity("invalid") == "invalid", bool(Validity("invalid"))
    (True, False)
    """

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"

    def __bool__(self) -> bool:
        return self is Validity.VALID

    __repr__ = str.__repr__


represent_as_string(Validity)

#: A validity, or its string.
Valid: TypeAlias = Validity | Literal["valid", "invalid", "unknown"]


class Judged:
    """A result with the field `valid`."""

    __slots__ = ()

    if TYPE_CHECKING:

        @property
        def valid(self) -> Valid: ...

    def __bool__(self) -> bool:
        return self.valid == "valid"

    def assert_valid(self) -> None:
        """Unless the result is valid, raise `AssertionError` with the reasons."""
        __tracebackhide__ = True
        if not self:
            raise AssertionError("\n".join(self._reasons()))

    def _reasons(self) -> list[str]:
        raise NotImplementedError
