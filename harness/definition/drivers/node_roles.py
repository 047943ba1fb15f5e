"""The role of each node: as the adapter declares it, or else from the node's name."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

_NUMBERS = re.compile(r"[-_.\d]*\d$")


def roles_of(nodes: Iterable[str], declared: Sequence[str] = ()) -> dict[str, str]:
    """Return the roles by node. Names that differ only in their final numbers share a role.

    >>> roles_of(["api-1", "api-2", "etcd1", "etcd2", "s3"])
    {'api-1': 'api', 'api-2': 'api', 'etcd1': 'etcd', 'etcd2': 'etcd', 's3': 's3'}
    """
    stems = {node: _NUMBERS.sub("", node) or node for node in nodes}
    if len(declared) == len(stems):
        return dict(zip(stems, declared, strict=True))
    counts = Counter(stems.values())
    return {node: stem if counts[stem] > 1 else node for node, stem in stems.items()}
