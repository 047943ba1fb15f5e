"""The simulator: a cluster on virtual time in one process, deterministic for a seed.

kernel        the event loop, clocks, links between hosts, and all use of CPython's internals
messages      message-level simulation: hosts that are called back with values, and a log on a disk
pipe, ports   one direction of a TCP connection, and the ports of a host
disk          a disk of bytes that loses and tears unsynced writes
properties    `always`, `sometimes` and `buggify`

`harness.addons.asyncio.sim` builds hosts for unmodified asyncio programs on these.
"""
