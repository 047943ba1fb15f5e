"""PySyncObj with a fix for overlapping changes of members: the control of the row `pysyncobj-overlap`."""

from splitbrain.harness.systems.adapters.pysyncobj import PySyncObj

#: The library rejects a change while the one at this index is uncommitted, but never sets the index.
FIX = """def change_once(self, request, change=SyncObj._SyncObj__changeCluster):
    if is_accepted := change(self, request):
        self._SyncObj__changeClusterIDx = self._SyncObj__getCurrentLogIndex() + 1
    return is_accepted
SyncObj._SyncObj__changeCluster = change_once
"""
FIRST_STATEMENT = "RAFT_PORT, CLIENT_PORT ="


class Fixed(PySyncObj):
    takes_payloads = True

    def files(self, node):
        files = super().files(node)
        return files | {"node.py": files["node.py"].replace(FIRST_STATEMENT, FIX + FIRST_STATEMENT)}
