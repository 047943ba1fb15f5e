"""SQLite, as Python's own `sqlite3` embeds it."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.definition.drivers.embedded.adapter import Embedded
from splitbrain.harness.systems.adapters.db_api import is_lock_conflict
from splitbrain.harness.systems.adapters.sql_table import SqlTable

BUSY_TIMEOUT_S = 0.5


class Sqlite(SqlTable, Embedded):
    """One database file, with a connection for each client.

    Attributes:
        journal_mode, synchronous, wal_autocheckpoint: the pragmas of these names. With `synchronous` below FULL, or
            below EXTRA in the mode DELETE, a power loss may lose commits, and sweeps show that.
    """

    takes_payloads = True
    atomic_scans = True  # one statement reads one snapshot
    sweep_workloads: Sequence[str] = ("register", "append", "bank")
    survives: Sequence[str] = ("power-loss", "disk-error")
    volatile_files = ("*-shm",)
    begin = "BEGIN IMMEDIATE"
    journal_mode = "WAL"
    synchronous = "FULL"
    wal_autocheckpoint = 1000
    option_values: Mapping[str, Sequence[Any]] = {
        "wal_autocheckpoint": (1000, 1000, 10, 10, 10, 20, 40, 80, 160)
    }

    def open(self, directory: Path) -> Any:
        self._file = directory / "test.db"
        return self.create_table(self.session(None))

    def session(self, _store: Any) -> sqlite3.Connection:
        db = sqlite3.connect(self._file, timeout=BUSY_TIMEOUT_S, isolation_level=None)
        for pragma in ("synchronous", "journal_mode", "wal_autocheckpoint"):
            db.execute(f"PRAGMA {pragma} = {getattr(self, pragma)!r}").fetchall()
        return db

    def is_conflict(self, error: Exception) -> bool:
        return is_lock_conflict(error)

    def server_version(self, _node: Node) -> str:
        return sqlite3.sqlite_version
