import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing


def test_reads_see_the_latest_write(splitbrain_recorder, tmp_path):
    recorder = splitbrain_recorder("kv")

    def client(number):
        with closing(sqlite3.connect(tmp_path / "db", timeout=60, isolation_level=None)) as db:
            db.execute("CREATE TABLE IF NOT EXISTS kv (key PRIMARY KEY, value)")
            for value in range(20 * number, 20 * number + 20):
                with recorder.operation("write", key="x", value=value):
                    db.execute("REPLACE INTO kv VALUES ('x', ?)", [value])
                with recorder.operation("read", key="x") as read:
                    row = db.execute("SELECT value FROM kv").fetchone()
                    read.result = row[0] if row else None

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(client, range(4)))
