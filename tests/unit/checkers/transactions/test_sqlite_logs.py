"""The log of serial transactions on a real SQLite passes every model, under every true declaration."""

import random
import sqlite3
from contextlib import closing

import pytest

from splitbrain.checkers.history import AmbiguousHistoryError
from tests.support.layouts import LAYOUTS, text_of, verdict_of

pytestmark = pytest.mark.filterwarnings("ignore:weak pass")

KEYS = (1, 2, 3)
MODELS = (
    "read-uncommitted",
    "read-committed",
    "strong-read-committed",
    "read-atomic",
    "repeatable-read",
    "snapshot-isolation",
    "strong-session-snapshot-isolation",
    "serializable",
    "strict-serializable",
    "kv",
)
TRUE_DECLARATIONS = ("assume=exact-counts", "assume=unique-inserts")
SQL = {
    "insert": "INSERT INTO t VALUES (:key, :value)",
    "update": "UPDATE t SET v = :value WHERE k = :key",
    "upsert": "INSERT OR REPLACE INTO t VALUES (:key, :value)",
    "delete": "DELETE FROM t WHERE k = :key",
    "delete_range": "DELETE FROM t WHERE k >= :gte AND k < :lt",
    "select": "SELECT k, v FROM t WHERE k = :key",
    "scan": "SELECT k, v FROM t WHERE k >= :gte AND k < :lt ORDER BY k",
}
WEIGHTS = (3, 3, 1, 2, 1, 3, 2)


class Client:
    """Executes random transactions, and logs them in a random style.

    It leaves out the queries that "Statements" in docs/history-rules.md says are blamed: a committed read of a row
    that is older than the log without ``--initial``, and a scan of names that lists a row whose value is null.
    """

    def __init__(self, rng, database):
        self.rng = rng
        self.database = database
        self.values = rng.choice([range(10, 1000), (5, 6), (None, 5, 6, 7)])
        self.counted = rng.choice([(), ("delete",), ("update",), tuple(SQL), tuple(SQL)])
        self.count_field = "result" if self.counted == ("delete",) else "rows"
        self.log = []
        self.missed_keys = set()  # those in which an update without a count has found no row
        self.shows_missed_row = False  # whether a later statement shows that such a row is absent

        rows = {key: rng.choice(self.values) for key in KEYS if rng.random() < 0.4}
        database.execute("CREATE TABLE t (k INTEGER PRIMARY KEY, v)")
        database.executemany("INSERT INTO t VALUES (?, ?)", rows.items())
        self.initial = None
        self.older_keys = set(rows)  # those whose values the check cannot know
        if rng.random() < 0.5:
            self.initial = {str(key): value for key, value in rows.items()}
            self.older_keys = set()

    def transaction(self, process, overlap):
        """Log one transaction. Its begin is sent, and its end is answered, `overlap` before and after it runs."""
        end = self.rng.choice(["commit", "commit", "rollback"])
        older_keys = set(self.older_keys)
        records = [{"f": "begin"}]
        self.database.execute("BEGIN")
        for f in self.rng.choices(list(SQL), WEIGHTS, k=self.rng.randint(1, 4)):
            records += self.statement(f, will_commit=end == "commit")
        self.database.execute(end)
        records.append({"f": end})
        if end == "rollback":
            self.older_keys = older_keys

        for record in records:
            start = 1000 + 10 * len(self.log)
            self.log.append(record | {"process": process, "start": start, "end": start + 5})
        self.log[-len(records)]["start"] -= overlap
        self.log[-1]["end"] += overlap

    def statement(self, f, *, will_commit):
        """Execute a statement, and return its record, if any, in a list."""
        if f in ("scan", "delete_range"):
            low, high = sorted(self.rng.sample((*KEYS, 4), 2))
            record = {"f": f, "gte": low, "lt": high}
        else:
            record = {"f": f, "key": self.rng.choice(KEYS)}
        if f in ("insert", "update", "upsert"):
            record["value"] = self.rng.choice(self.values)
        try:
            cursor = self.database.execute(SQL[f], record)
        except sqlite3.IntegrityError:
            if f in self.counted and self.rng.random() < 0.5:  # as with ON CONFLICT DO NOTHING
                return [record | {"rows": 0}]
            return [record | {"status": "fail"}]

        keys = {record["key"]} if "key" in record else set(range(low, high))
        if f in ("select", "scan"):
            rows = dict(cursor)
            if will_commit and any(rows.get(key) is None for key in keys & self.missed_keys):
                self.shows_missed_row = True
            if will_commit and not self.older_keys.isdisjoint(rows):
                return []
            return [record | {"result": self.result(record, rows)}]
        if "value" in record:
            self.older_keys.discard(record["key"])
        if f in self.counted:
            record[self.count_field] = cursor.rowcount
            if f == "delete" and self.count_field == "rows" and keys & self.missed_keys:
                self.shows_missed_row = True
        elif f == "update" and cursor.rowcount == 0:
            self.missed_keys |= keys
        return [record]

    def result(self, query, rows):
        if query["f"] == "select":
            return rows.get(query["key"])
        if None not in rows.values() and self.rng.random() < 0.3:
            return list(rows)
        return [list(row) for row in rows.items()]


def draw(seed):
    """Return a log, and the arguments of a check that it must pass."""
    rng = random.Random(seed)
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        client = Client(rng, database)
        overlap = rng.choice([0, 0, 42])
        for number in range(rng.randint(2, 6)):
            client.transaction(number if overlap else rng.randrange(2), overlap)
    model = rng.choice(MODELS)
    if (
        client.shows_missed_row
    ):  # as documented, the update counts as a write, which other models forbid to miss
        model = "read-uncommitted"
    fields = [declaration for declaration in TRUE_DECLARATIONS if rng.random() < 0.5]
    return client.log, {"model": model, "fields": fields, "initial": client.initial}


@pytest.mark.parametrize(
    "seeds",
    [
        range(100),
        pytest.param(range(100, 500), marks=pytest.mark.integration),
        pytest.param(range(500, 5000), marks=pytest.mark.long),
    ],
)
def test_a_log_of_sqlite_is_never_invalid_and_asked_only_about_unchecked_results(seeds):
    for seed in seeds:
        log, options = draw(seed)
        layout = LAYOUTS[seed % len(LAYOUTS)]
        try:
            verdict = verdict_of(log, layout, **options)
        except AmbiguousHistoryError:  # such as the count of a delete of a range
            options["fields"].append("assume=irrelevant-results")
            verdict = verdict_of(log, layout, **options)
        assert verdict.valid != "invalid", f"seed {seed}, {options}\n{text_of(log, layout)}"
