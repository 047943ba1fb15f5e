"""The output of one turn of the core, which its driver (`raft.node`) carries out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.raft.core.messages import Message
from splitbrain.raft.core.records import Record
from splitbrain.raft.core.types import Entry, Index, Snapshot


class Ready(msgspec.Struct, gc=False):
    """The work that results from a turn.

    The driver must do it in this order:

    1. Send `messages`, which depend on no unsynced state.
    2. Write `records` to the storage, in order, and sync it. One sync may serve many turns.
    3. Once all writes up to and including `records` are durable, send `held`. A message to the node itself goes back
       into `Core.step`; only then do the node's own vote and its own log count.
    4. Restore `snapshot`, if one has arrived from the leader. Apply `committed` to the state machine, in order. Then
       serve `reads`, each of which is a context and the index that must be applied first.

    Step 4 need not wait for step 3, because committed entries are durable on a majority.
    """

    messages: Sequence[Message]
    records: Sequence[Record]
    held: Sequence[Message]
    committed: Sequence[Entry]
    reads: Sequence[tuple[Any, Index]]
    snapshot: Snapshot | None = None
