"""The built-in systems: their `adapters`, and the `servers` that wrap Raft libraries. The core needs none of them."""
