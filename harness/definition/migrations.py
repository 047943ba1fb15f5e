"""Brings the plans and settings of earlier releases into today's format, when their file is read.

A change of what runs send, or when, gets a field of `Plan` that is false by default. So a stored plan that lacks the
field replays byte for byte as it did. Up to 0.12.0, the number `revision` stood for several such fields:

>>> today = plan_document(b'{"revision": 2, "config": {"crash_model": "strict", "assume_fixed_primary": true}}')
>>> msgspec.json.decode(today)
{'config': {'crash_model': 'strict'}, 'probes_nodes': True, 'hides_kernel': True}

Each function raises `msgspec.DecodeError` if its document, or the member `config`, is no JSON object.
"""

from __future__ import annotations

import msgspec

#: For each field of a plan, the first `revision` that had it.
_REVISIONS = {
    "probes_nodes": 1,
    "hides_kernel": 2,
    "waits_for_late_majorities": 3,
    "goes_on_without_cut_off_nodes": 4,
    "maps_leaders": 4,
    "avoids_idle_work": 4,
}
_Members = dict[str, msgspec.Raw]


class _Earlier(msgspec.Struct):
    revision: int = 0
    profile: str = ""


def plan_document(document: bytes) -> bytes:
    """Return today's form of a plan."""
    plan = msgspec.json.decode(document, type=_Members)
    earlier = msgspec.json.decode(document, type=_Earlier, strict=False)
    plan.pop("revision", None)
    plan |= {field: msgspec.Raw(b"true") for field, first in _REVISIONS.items() if earlier.revision >= first}
    if earlier.profile:  # these came with the profiles of real servers
        plan |= dict.fromkeys(("stops_at_violation", "keeps_drawn_options"), msgspec.Raw(b"true"))
    plan.pop("is_detached", None)  # whether a run on `compose` got copies of its mounts, as each does now
    # Plans from before the setting `crash_model` used the ordered model.
    return _with_todays_config(plan, {"crash_model": msgspec.Raw(b'"ordered"')})


def sweep_header(document: bytes) -> bytes:
    """Return today's form of the first line of a sweep's results."""
    header = msgspec.json.decode(document, type=_Members)
    header.pop("guided", None)  # a guided sweep of 0.1.0 resumes with its remaining seeds
    return _with_todays_config(header, {})


def _with_todays_config(members: _Members, former_defaults: _Members) -> bytes:
    if "config" in members:
        config = former_defaults | msgspec.json.decode(members["config"], type=_Members)
        config.pop("assume_fixed_primary", None)  # whether a `failover_s` of 0 was a guess of the measurement
        members["config"] = msgspec.Raw(msgspec.json.encode(config))
    return msgspec.json.encode(members)
