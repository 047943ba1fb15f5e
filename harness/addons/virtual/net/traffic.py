"""The journal of what the hosts of a virtual cluster send, in the format of `harness.store.messages`.

A server may encode a secret in ways that masking cannot recognize, so the journal has no contents: only the port, the
size and a short checksum of each segment. That is enough to see who talked when, and where two runs diverge.
Only a rerun of a failure captures contents (`harness.store.contents`).
"""

from __future__ import annotations

import zlib
from collections import Counter
from operator import itemgetter
from pathlib import Path

import msgspec

from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.store.contents import Segment, claim_capture
from splitbrain.harness.store.files import MESSAGES
from splitbrain.harness.store.quorums import Step
from splitbrain.nemesis.target import CLIENTS

ROWS_MAX = 1_000_000
CHECKSUM_MASK = 0xFFFF  # too short to confirm a guess of the contents


class Traffic:
    """The first `ROWS_MAX` segments and datagrams between hosts, in the order of their arrival.

    Attributes:
        received_bytes: for each host, how much data has arrived.
        deliveries: for each sender and receiver, how often data has arrived.
        capture: the contents of the segments between nodes; None unless they are wanted.
    """

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self.received_bytes: Counter[str] = Counter()
        self.deliveries: Counter[tuple[str, str]] = Counter()
        self.capture = claim_capture()
        self._rows: list[tuple[int, int, str, str, str, int, int, bool]] = []
        self._syncs: list[tuple[int, int, str]] = []

    def add(
        self,
        sent_us: int,
        src: str,
        dst: str,
        kind: str,
        data: bytes,
        *,
        ports: tuple[int, int],
        is_lost: bool = False,
    ) -> None:
        """Record that data has just arrived, or that it was lost. `kind` is a label such as "tcp 2379"."""
        if self.capture is not None and src != dst and data and CLIENTS not in (src, dst):
            self.capture.add(Segment(sent_us, self._loop.now_us, src, dst, ports, data, is_lost))
        if src != dst and data and not is_lost:
            self.received_bytes[dst] += len(data)
            self.deliveries[src, dst] += 1
        if src != dst and len(self._rows) < ROWS_MAX:
            checksum = zlib.crc32(data) & CHECKSUM_MASK
            self._rows.append((sent_us, self._loop.now_us, src, dst, kind, len(data), checksum, is_lost))

    def add_sync(self, host: str, began_us: int) -> None:
        """Record that a sync has just finished. It is not saved."""
        if max(len(self._rows), len(self._syncs)) < ROWS_MAX:
            self._syncs.append((began_us, self._loop.now_us, host))

    def steps(self, opened_us: int) -> list[Step]:
        """Return the data that has arrived and the syncs, with times relative to the start of the run."""
        steps = [
            Step(sent_us - opened_us, ended_us - opened_us, src, dst)
            for sent_us, ended_us, src, dst, _, size, _, is_lost in self._rows
            if size and not is_lost
        ]
        steps += (
            Step(began_us - opened_us, ended_us - opened_us, host, host)
            for began_us, ended_us, host in self._syncs
        )
        return sorted(steps, key=itemgetter(1))

    def save(self, run_dir: Path, opened_us: int) -> None:
        """Write the journal into the run directory, with times relative to `opened_us`, the start of the run."""
        encode = msgspec.json.Encoder().encode
        with (run_dir / MESSAGES).open("wb") as file:
            for sent_us, ended_us, src, dst, kind, size, checksum, is_lost in self._rows:
                content = {"size": f"{size} B", "checksum": f"#{checksum:04x}"} if size else {}
                body = encode({"type": kind} | content).decode()
                file.write(
                    encode((sent_us - opened_us, ended_us - opened_us, src, dst, kind, body, is_lost)) + b"\n"
                )
