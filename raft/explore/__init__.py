"""A model checker for the core, which tries every order of events in a small cluster; see `raft.explore.search`.

>>> from splitbrain.raft.explore.bounds import Bounds
>>> from splitbrain.raft.explore.search import explore
>>> report = explore(Bounds(nodes=2, term_max=1, writes=1, crashes=0))
>>> report.complete, report.violation
(True, None)
"""
