"""Generators: immutable, composable values that decide which operation comes next, when, and on which thread.

>>> from splitbrain.generators import ask, limit, mix, quick, repeat, stagger
>>> events = quick(limit(4, stagger(0.1, mix(repeat(ask("read", "x")), repeat(ask("write", "x", 1))))))
>>> len(events)
4

Each combinator is a function with an example in its docstring. They are grouped by module: `limits` (how many
operations), `timing` (when), `threads` and `shares` (on which threads), `wraps` (transformations), `keys` (on which
keys). `base` defines the protocol, `simulate` runs a generator without a cluster, and `checked` validates one.
`harness.definition.workloads.planning` turns a generator into a plan.
"""
