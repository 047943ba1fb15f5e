"""Constants of Linux on x86-64, as plain integers: Python lacks some, and its enumerations of flags are slow."""

from __future__ import annotations

import struct

# The events of poll, each with its synonyms.
READABLE, WRITABLE, ERROR, HANGUP, READ_HANGUP = 0x41, 0x104, 0x8, 0x10, 0x2000
BAND_WRITABLE = 0x200
ALL_EVENTS = READABLE | WRITABLE | ERROR | HANGUP | READ_HANGUP

MSG_OOB, MSG_PEEK, MSG_CTRUNC, MSG_TRUNC, MSG_WAITALL = 0x1, 0x2, 0x8, 0x20, 0x100
MSG_DONTWAIT, MSG_ERRQUEUE, MSG_MORE, MSG_FASTOPEN = 0x40, 0x2000, 0x8000, 0x2000_0000

SIOCINQ, SIOCOUTQ, SIOCOUTQNSD, SIOCATMARK = 0x541B, 0x5411, 0x894B, 0x8905

INTEGER = struct.Struct("=i")
LINGER = struct.Struct("=ii")
TIME = struct.Struct("=qq")  # a timeval or a timespec

Address = tuple[str, int]


class UnsupportedCall(Exception):
    """A program needs something that is not simulated; the message names the call."""
