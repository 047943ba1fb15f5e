"""A library without a server, as in docs/embedded.md."""

import sqlite3

import splitbrain
from splitbrain.adapters import SqlTable


class Library(SqlTable, splitbrain.Embedded):
    takes_payloads, survives = True, ("power-loss",)
    restart_s, pages = 0.5, 100
    option_values = {"pages": [100, 10]}

    def open(self, directory):
        db = sqlite3.connect(directory / "db", isolation_level=None, check_same_thread=False)
        db.execute(f"PRAGMA cache_size = {self.pages}")
        db.execute("CREATE TABLE IF NOT EXISTS kv (k PRIMARY KEY, v)")
        return db
