"""`Config.fields`: what the errors and results of a run mean."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from splitbrain.checkers.history import HistoryError, Op
from splitbrain.harness.errors import ConfigError

if TYPE_CHECKING:
    from splitbrain.checkers.interpret.options import FieldMapping


def declared_mapping(fields: Sequence[str]) -> FieldMapping:
    """Parse the declarations, or raise `ConfigError`."""
    from splitbrain.checkers.interpret.options import mapping_of  # noqa: PLC0415 - most runs declare nothing

    try:
        mapping = mapping_of(fields)
    except HistoryError as error:
        raise ConfigError(str(error), setting="fields") from None
    if mapping.sources:
        raise ConfigError(
            f"--field {mapping.sources[0].role} names a field of another tool's file; a run takes absent=, mismatch= "
            "and assume=",
            setting="fields",
        )
    return mapping


def declared_meanings(fields: Sequence[str]) -> Callable[[Sequence[Op]], Sequence[Op]]:
    """Return a function that turns declared errors into answers. A run records them so, for all its checks alike."""
    if not fields:
        return lambda ops: ops
    from splitbrain.checkers.interpret.meanings import with_stated_meanings  # noqa: PLC0415

    return partial(with_stated_meanings, mapping=declared_mapping(fields))
