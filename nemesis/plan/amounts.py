"""The amount of a fault, which may follow the name of its kind, before or after a target.

    latency:200ms        every message on a faulty link takes 200 ms longer, without jitter
    loss:api/db:10%      a tenth of the messages between these roles are lost

>>> split("latency:n1:1.5s")
('latency:n1', '1.5s')
>>> fields_of("latency:n1:1.5s", "ms")
{'delay_ms': 1500.0, 'jitter_ms': 0.0}
"""

from __future__ import annotations

import re
from typing import Literal

from splitbrain.nemesis.plan.fault_base import DAY_MS, FaultError

#: What the amount of a kind measures; "" if the kind takes none.
Unit = Literal["", "ms", "%"]
EXAMPLES = {"ms": "200ms", "%": "10%"}
_AMOUNT = re.compile(r"(?P<number>\d+(?:\.\d+)?)(?P<unit>ms|s|%)")


def split(name: str) -> tuple[str, str]:
    """Return the name of a kind without its amount, and the amount; that is "" if it has none."""
    base, *parts = name.split(":")
    amounts = [part for part in parts if _AMOUNT.fullmatch(part)]
    if not amounts:
        return name, ""
    parts.remove(amounts[0])
    return ":".join([base, *parts]), amounts[0]


def fields_of(name: str, unit: Unit) -> dict[str, float]:
    """Return the fields of a fault that the amount in this name sets, or raise `FaultError`."""
    match = _AMOUNT.fullmatch(split(name)[1])
    if match is None:
        return {}
    base, number = name.partition(":")[0], float(match["number"])
    if not unit:
        raise FaultError(
            f"fault {name!r}: {base} takes no amount; for the time that a fault lasts, give --fault-length"
        )
    if (base, number, match["unit"]) == ("reorder", 100, "%"):
        raise FaultError(
            f"fault {name!r}: if all messages overtake, their order stays; give less, as in {base}:50%"
        )
    if unit == "%" and match["unit"] == "%" and 0 < number <= 100:
        return {"probability": number / 100}
    delay_ms = 1000 * number if match["unit"] == "s" else number
    if unit == "ms" and match["unit"] != "%" and 0 < delay_ms <= DAY_MS:
        return {"delay_ms": delay_ms, "jitter_ms": 0.0}
    wanted = "a time above 0, up to a day" if unit == "ms" else "a share above 0%, up to 100%"
    raise FaultError(f"fault {name!r}: the amount must be {wanted}, as in {base}:{EXAMPLES[unit]}")
