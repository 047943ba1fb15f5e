"""The base of both simulators: the event loop on virtual time, clocks and links."""
