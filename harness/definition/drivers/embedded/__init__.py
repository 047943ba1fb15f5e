"""Tests a library as if it were a server; see docs/embedded.md.

adapter      `Embedded`, the base class of such adapters
host         the node's program, which opens the store and calls the adapter's operations
connection   the clients' end of the protocol between them
"""
