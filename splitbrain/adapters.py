"""Mixins for an adapter: they derive the operations of many workloads from a few requests. See docs/own-system.md."""

from splitbrain.harness.systems.adapters.guarded import Guarded, OneKey
from splitbrain.harness.systems.adapters.leases import Leases

__all__ = ["Guarded", "Leases", "OneKey"]
