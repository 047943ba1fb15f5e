"""The amount and the ports of a fault, which may follow the name of its kind, before or after a target.

    latency:200ms        every message on a faulty link takes 200 ms longer, without jitter
    loss:api/db:10%      a tenth of the messages between these roles are lost
    partition:port=2888  only the packets from or to this port are dropped; `port=2888+3888` names two

>>> split("latency:n1:1.5s")
('latency:n1', '1.5s')
>>> fields_of("latency:n1:1.5s", "ms")
{'delay_ms': 1500.0, 'jitter_ms': 0.0}
"""

from __future__ import annotations

import re
from typing import Literal

from splitbrain.nemesis.plan.fault_base import DAY_MS, FaultError, require_ports

#: What the amount of a kind measures; "" if the kind takes none.
Unit = Literal["", "ms", "%"]
EXAMPLES = {"ms": "200ms", "%": "10%"}
_AMOUNT = re.compile(r"(?P<number>\d+(?:\.\d+)?)(?P<unit>ms|s|%)")
_PORTS = re.compile(r":ports?=([^:]*)")


def split(name: str) -> tuple[str, str]:
    """Return the name of a kind without its amount and its ports, and the amount; that is "" if it has none."""
    base, *parts = _PORTS.sub("", name).split(":")
    amount = next((part for part in parts if _AMOUNT.fullmatch(part)), "")
    if amount:
        parts.remove(amount)
    return ":".join([base, *parts]), amount


def ports_in(name: str) -> tuple[int, ...]:
    """Return the ports in the name of a kind, or raise `FaultError`.

    >>> ports_in("latency:n1:port=3888+2888:50ms")
    (2888, 3888)
    """
    words = [word for listed in _PORTS.findall(name) for word in listed.split("+")]
    for word in words:
        if not re.fullmatch(r"[0-9]{1,9}", word):
            raise FaultError(f"fault {name!r}: {word!r} is no port; give numbers, as in port=2888+3888")
    ports = tuple(sorted(set(map(int, words))))
    require_ports(f"fault {name!r}", ports)
    return ports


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
