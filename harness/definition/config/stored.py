"""Migrates a stored plan, or the header of a sweep, by dropping the fields that earlier releases wrote."""

from __future__ import annotations

import msgspec

#: Up to 0.12.0: whether a run on `compose` got copies of its mounts, as each does now.
_OF_PLAN = "is_detached"
#: Up to 0.12.0: whether a `failover_s` of 0 was a guess of the measurement.
_OF_CONFIG = "assume_fixed_primary"


def migrated(document: bytes) -> bytes:
    """Return today's form of a JSON object with a member `config`.

    Raises:
        msgspec.DecodeError: the document or that member is no object.
    """
    if _OF_PLAN.encode() not in document and _OF_CONFIG.encode() not in document:
        return document
    members = _without(_OF_PLAN, document)
    if "config" in members:
        members["config"] = msgspec.Raw(msgspec.json.encode(_without(_OF_CONFIG, members["config"])))
    return msgspec.json.encode(members)


def _without(name: str, document: bytes | msgspec.Raw) -> dict[str, msgspec.Raw]:
    members = msgspec.json.decode(document, type=dict[str, msgspec.Raw])
    members.pop(name, None)
    return members
