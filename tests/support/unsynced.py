"""Databases with fsync switched off.

Only the first start syncs. Otherwise a power loss would erase etcd's membership and PostgreSQL's table: no client could
read again, so the run would be unknown and show no lost write.
"""

from splitbrain.harness.systems.adapters.etcd import Etcd
from splitbrain.harness.systems.adapters.postgresql import PostgreSQL


class UnsyncedEtcd(Etcd):
    def start(self, node):
        script = 'test -d etcd/member && exec "$@" --unsafe-no-fsync; exec "$@"'
        return ["sh", "-c", script, "etcd", *super().start(node)]


class UnsyncedPostgreSQL(PostgreSQL):
    def start(self, node):
        # The server rejects a lock file that a power loss has left empty.
        script = 'test -e db/postmaster.pid && rm db/postmaster.pid && exec "$@" --fsync=off; exec "$@"'
        return ["sh", "-c", script, "postgres", *super().start(node)]
