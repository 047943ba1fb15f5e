"""Constants of Linux on x86-64, as plain integers: Python lacks some, and its enumerations of flags are slow."""

from __future__ import annotations

import struct

# The events of poll(2). READABLE is POLLIN | POLLRDNORM, and WRITABLE is POLLOUT | POLLWRNORM.
READABLE, WRITABLE, ERROR, HANGUP, READ_HANGUP = 0x41, 0x104, 0x8, 0x10, 0x2000
BAND_WRITABLE = 0x200  # POLLWRBAND
ALL_EVENTS = READABLE | WRITABLE | ERROR | HANGUP | READ_HANGUP

# The flags of sends and receives.
MSG_OOB, MSG_PEEK, MSG_CTRUNC, MSG_TRUNC, MSG_WAITALL = 0x1, 0x2, 0x8, 0x20, 0x100
MSG_DONTWAIT, MSG_ERRQUEUE, MSG_MORE, MSG_FASTOPEN = 0x40, 0x2000, 0x8000, 0x2000_0000

# The ioctl requests for the bytes that are unread, in the send buffer, and unsent; and for the mark of urgent data.
SIOCINQ, SIOCOUTQ, SIOCOUTQNSD, SIOCATMARK = 0x541B, 0x5411, 0x894B, 0x8905

INTEGER = struct.Struct("=i")
LINGER = struct.Struct("=ii")  # struct linger: whether it is on, and the seconds
TIME = struct.Struct("=qq")  # a timeval or a timespec

Address = tuple[str, int]  # an IP address and a port


class UnsupportedCall(Exception):
    """A program needs something that is not simulated; the message names the call."""
