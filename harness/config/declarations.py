"""`Config.fields`: what the errors and results of a run mean."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from splitbrain.checkers.history import HistoryError, Op
from splitbrain.harness.errors import ConfigError

if TYPE_CHECKING:
    from splitbrain.checkers.interpret.fields import FieldMapping


def declared_mapping(fields: Sequence[str]) -> FieldMapping:
    """Parse the declarations, or raise `ConfigError`."""
    from splitbrain.checkers.interpret.fields import mapping_of  # noqa: PLC0415 - most runs declare nothing

    try:
        mapping = mapping_of(fields)
    except HistoryError as error:
        raise ConfigError(str(error), setting="fields") from None
    if mapping.sources:
        raise ConfigError(
            f"--field {mapping.sources[0].role} names a field of another tool's file; a run takes absent=, mismatch= "
            "and ignore=",
            setting="fields",
        )
    return mapping


def with_declared_meanings(ops: Sequence[Op], fields: Sequence[str]) -> Sequence[Op]:
    """Turn the errors that are declared to be answers into those. A run records them so, for all its checks alike."""
    if not fields:
        return ops
    from splitbrain.checkers.interpret.fields.errors import with_stated_meanings  # noqa: PLC0415

    return with_stated_meanings(ops, declared_mapping(fields))
