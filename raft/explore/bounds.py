"""The bounds that make a search of the model checker (`raft.explore.search`) finite.

`BUG_BOUNDS` gives small bounds that expose each seeded bug (`raft.bugs`) of the protocol core.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType


@dataclass(frozen=True, slots=True, kw_only=True)
class Bounds:
    """The limits on the events of a search, and its initial state."""

    nodes: int = 3
    term_max: int = 2
    writes: int = 2
    crashes: int = 1
    reads: int = 0
    changes: tuple[str, ...] = ()  # sets of voters to propose in turn; "ab" means the nodes a and b
    kept_per_link: int = 1  # messages in flight on each link in each direction
    pre_vote: bool = False
    heartbeats: int = 0  # without them, no leader renews its lease and no candidate repeats a request
    logs: tuple[tuple[int, ...], ...] = ()  # for each node, the terms of its initial entries
    passes: int = 0  # how often time advances; with 0, clocks and leases are not modelled
    slow_ticks: int = 1  # how far the slowest clock advances while the others advance by two ticks
    states_max: int = 20_000_000
    seconds_max: float = 3_600.0


DEFAULT = Bounds()

_ELECTIONS_ONLY = Bounds(writes=0, crashes=0)
_WRITE_AND_READ = Bounds(writes=1, crashes=0, reads=1)
_ONE_WRITE = Bounds(writes=1, crashes=0)
LEASE = Bounds(writes=0, crashes=0, reads=1, passes=3)
# A lease that is renewed while an election is in progress. A third pass would multiply the states.
LEASE_RENEWAL = replace(LEASE, heartbeats=1, passes=2)

# Each bug violates a property within its bounds. The core's other bugs need more states than a search can visit, or
# features that the model omits: snapshots, transfers, full windows. If three nodes and two terms expose a bug late or
# never, its bounds have more nodes, or initial logs that earlier leaders could have left.
BUG_BOUNDS: Mapping[str, Bounds] = MappingProxyType(
    {
        "stale-read": _WRITE_AND_READ,
        "read-before-own-commit": _WRITE_AND_READ,
        "read-round-reused": replace(_WRITE_AND_READ, reads=2),
        "read-quorum-short": _WRITE_AND_READ,
        "vote-not-persisted": replace(_ELECTIONS_ONLY, crashes=1),
        "term-not-persisted": replace(_ELECTIONS_ONLY, crashes=1),
        "duplicate-vote-counted": replace(_ELECTIONS_ONLY, nodes=4, term_max=1),
        "stale-vote-reply-counted": _ELECTIONS_ONLY,
        "vote-twice": _ELECTIONS_ONLY,
        "vote-cleared-same-term": _ELECTIONS_ONLY,
        "uptodate-wrong-order": replace(_ELECTIONS_ONLY, term_max=3, logs=((1, 1, 1), (1,), (1,))),
        "uptodate-skipped": _ONE_WRITE,
        "commit-prior-term": replace(_ELECTIONS_ONLY, term_max=4, logs=((1,), (), (2,))),  # Figure 8 (b)
        "ack-before-majority": _ONE_WRITE,
        "quorum-one-short": _ONE_WRITE,
        "quorum-even-off-by-one": replace(_ELECTIONS_ONLY, nodes=4, term_max=1),
        "truncate-without-conflict": replace(_ONE_WRITE, writes=2, term_max=1, kept_per_link=2),
        "follower-commits-unchecked": replace(
            _ELECTIONS_ONLY, term_max=3, heartbeats=1, logs=((1, 1), (1, 2), (1, 2))
        ),
        "stale-suffix-retained": _ONE_WRITE,
        "ack-before-fsync": replace(_ELECTIONS_ONLY, crashes=1),
        "prevote-counted-as-vote": replace(_ELECTIONS_ONLY, pre_vote=True, term_max=1),
        "config-not-rolled-back": replace(_ELECTIONS_ONLY, changes=("a",)),
        "lease-too-long": LEASE,
        "vote-within-lease": LEASE_RENEWAL,
        "joint-one-majority": replace(_ELECTIONS_ONLY, changes=("a",)),
        "vote-cleared-by-prevote": replace(_ELECTIONS_ONLY, pre_vote=True),
        "refusal-counted-as-vote": _ELECTIONS_ONLY,
        "vote-from-outsider": replace(_ELECTIONS_ONLY, changes=("a",)),
        "quorum-of-answers": _ELECTIONS_ONLY,
        "self-vote-twice": _ELECTIONS_ONLY,
        "uptodate-by-term": _ONE_WRITE,
        "uptodate-by-commit-index": _ELECTIONS_ONLY,
        "mismatch-acked": _WRITE_AND_READ,
        "log-matches-by-index": replace(
            _ELECTIONS_ONLY, term_max=3, heartbeats=1, logs=((1, 1), (1, 2), (1, 2))
        ),
        "quorum-order-broken": replace(_ELECTIONS_ONLY, pre_vote=True),
        "follower-commits-what-it-receives": replace(_ELECTIONS_ONLY, crashes=1),
        "vote-before-fsync": replace(_ELECTIONS_ONLY, crashes=1),
        "last-entry-cut-at-restart": _ELECTIONS_ONLY,
    }
)
