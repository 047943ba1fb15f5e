"""PySyncObj 0.3.17 has two leaders that commit, if one is asked for overlapping removals. This needs no splitbrain.

    pip install pysyncobj==0.3.17
    python examples/found/pysyncobj_split_brain.py

Three nodes run in this process, and their transport drops the messages across a partition. The library means to deny a
change of members while another is uncommitted, but never records that one is. Its documentation asks callers to wait
for each change; a caller whose first request has timed out cannot know that it is still pending.
"""

import sys
import time
from typing import Any

from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict
from pysyncobj.transport import TCPTransport

ADDRESSES = ["127.0.0.1:14321", "127.0.0.1:14322", "127.0.0.1:14323"]
TIMEOUT_S = 20
cut_off: set[str] = set()


class PartitionedTransport(TCPTransport):  # type: ignore[misc]
    def send(self, node: Any, message: Any) -> bool:
        return cut_off.isdisjoint((self._selfNode.id, node.id)) and bool(super().send(node, message))


def wait_for_leader(nodes: dict[str, Any]) -> str:
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        for address, node in nodes.items():
            if address not in cut_off and node.getStatus()["leader"] == node.selfNode:
                return address
        time.sleep(0.1)
    sys.exit("no leader was elected")


def main() -> None:
    data = {address: ReplDict() for address in ADDRESSES}
    nodes = {
        address: SyncObj(
            address,
            [other for other in ADDRESSES if other != address],
            SyncObjConf(dynamicMembershipChange=True),
            consumers=[data[address]],
            transportClass=PartitionedTransport,
        )
        for address in ADDRESSES
    }
    old = wait_for_leader(nodes)
    data[old].set("ready", 1, sync=True, timeout=TIMEOUT_S)
    cut_off.add(old)
    for address in set(ADDRESSES) - {old}:
        nodes[old].removeNodeFromCluster(address)
    new = wait_for_leader(nodes)
    # Only the first of these calls may set the key.
    owners = {data[leader].setdefault("owner", leader, sync=True, timeout=TIMEOUT_S) for leader in (new, old)}
    if len(owners) > 1:
        sys.exit(f"split brain: both {old} and {new} have committed themselves as the owner")


if __name__ == "__main__":
    main()
