"""Seeded bugs: known bugs of real Raft systems, which a test run can switch on.

Theory of operation
    The core, the node and the state machine keep each decision in a small method. A bug is a subclass that overrides
    one of them. If real systems with the bug lacked a rule that would hide it, the subclass removes that rule too.
    `assemble(names)` builds a node class with any set of bugs. The code under test has no `if bug`.

    A core with a bug ignores its own assertions (`_impossible`). The systems that had these bugs did not notice them
    either, and detecting them is the job of the checkers.

Codes in `Bug.breaks`
    LW  lost write                   DU  a write applied twice, or      LE  a lease that ends early
    SR  stale read                       although reported as failed    WG  a watch that misses changes
    SB  two leaders of one term      LV  liveness                       TX  a transaction that is not atomic
    DV  diverging replicas

Codes in `Bug.needs`
    P  partition      R  restart of all nodes                           Z  pause      E  an even number of nodes
    C  crash          D  delay, reordering, duplication or loss         M  membership changes
"""

from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.bugs.catalogue import BUGS, assemble

__all__ = ["BUGS", "Bug", "assemble"]
