"""Galera's error of a deadlock is a definite failure only on a node that still has a quorum."""

from unittest import mock

import pymysql
import pytest
from pymysql.constants import ER

from splitbrain.harness.systems.adapters.galera import Galera
from tests.support.external.outcomes import adapter, perform


@pytest.mark.parametrize(
    ("read_error", "outcome"),
    [(None, "fail"), (ER.UNKNOWN_COM_ERROR, "info"), (ER.LOCK_WAIT_TIMEOUT, "info")],
)
@pytest.mark.parametrize("commit", ["insert", "COMMIT"])
def test_a_deadlock_at_commit(commit, read_error, outcome):
    def execute(statement, *_values):
        if code := {commit: ER.LOCK_DEADLOCK, "select": read_error}.get(statement.split()[0]):
            raise pymysql.OperationalError(code, "from the server")

    def write_in_transaction(self, db, key, value):
        self.txn(db, None, [("append", key, value)])

    db = mock.MagicMock(spec=["cursor"])
    db.cursor().execute = execute
    members = {"write": write_in_transaction} if commit == "COMMIT" else {}
    assert perform(adapter(Galera, connect=lambda *_: db, **members), "write", "k", 1)["type"] == outcome
