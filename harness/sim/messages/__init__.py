"""Message-level simulation: nodes are callbacks, and messages and disk records are values."""
