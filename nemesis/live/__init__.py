"""The nemesis at run time: it injects faults, confirms their effect, and heals them."""
