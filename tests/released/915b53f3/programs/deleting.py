"""Adapters that delete keys, as in docs/workloads.md, and declare eventual consistency, as in docs/adapters.md."""

from mydb import MyDb


class Deleting(MyDb):
    failover_s, restart_s = 0, 0.5
    serves_with_majority = False

    def delete(self, db, key):
        self.call(db, "write", key, None)


class Forgetful(Deleting):
    def delete(self, db, key):
        self.call(db, "read", key)


class Eventual(Deleting):
    is_eventually_consistent, settle_s = True, 1
