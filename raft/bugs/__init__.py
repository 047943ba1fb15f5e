"""Seeded bugs: known bugs of real Raft systems, which a test run can switch on to see whether the checkers find them.

Theory of operation
    The store has three layers: the *core* (`raft.core`, the protocol without I/O), the *state machine* (`raft.kv`),
    and the *node* (`raft.node`), which connects them to the clients, the network and the disk. Each layer keeps each
    decision in a small method. A bug is a subclass that overrides one of these methods, so the store has no `if bug`.
    `assemble(names)` builds a node class with any set of bugs.

    Sometimes another safeguard of this store would hide a bug. If the real systems with the bug lacked that safeguard,
    the subclass removes it too.

    A core with a bug ignores its own assertions (`_impossible`). The systems that had these bugs did not notice them
    either, and detecting them is the job of the checkers.

`raft.bugs.bug` defines the codes in `Bug.breaks` and `Bug.needs`, such as "LW" (lost write) and "P" (partition).
"""
