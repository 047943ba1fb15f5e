"""Sockets, asyncio transports and name resolution on the simulated network."""
