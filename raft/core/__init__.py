"""The Raft protocol without I/O. `raft.core.core` explains the design, and maps the paper's sections to modules."""

from splitbrain.raft.core.base import ProtocolViolation
from splitbrain.raft.core.core import Core
from splitbrain.raft.core.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from splitbrain.raft.core.options import Options
from splitbrain.raft.core.ready import Ready
from splitbrain.raft.core.records import (
    Record,
    Saved,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    TruncateFrom,
    replay,
)
from splitbrain.raft.core.roles import Candidate, Follower, Leader, PreCandidate
from splitbrain.raft.core.types import Config, Entry, EntryKind, HardState, Snapshot

__all__ = [
    "AppendEntries",
    "AppendReply",
    "Candidate",
    "Config",
    "Core",
    "Entry",
    "EntryKind",
    "Follower",
    "HardState",
    "InstallSnapshot",
    "Leader",
    "Message",
    "Options",
    "PreCandidate",
    "ProtocolViolation",
    "ReadIndex",
    "ReadIndexReply",
    "Ready",
    "Record",
    "RequestVote",
    "SaveEntries",
    "SaveHardState",
    "SaveSnapshot",
    "Saved",
    "Snapshot",
    "SnapshotReply",
    "TimeoutNow",
    "TruncateFrom",
    "VoteReply",
    "replay",
]
