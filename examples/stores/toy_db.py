"""toyDB, a SQL database on Raft. Build it yourself; DIR has the program toydb.

splitbrain sweep --cluster virtual --system examples/stores/toy_db.py:ToyDb --binaries DIR
"""

import json
import socket
from contextlib import closing

import splitbrain
from splitbrain.adapters import Aborted, decode_value

PORT, RAFT_PORT = 9601, 9701
# Messages are Rust enums in the encoding bincode, which begins with the number of the variant.
EXECUTE, STATUS = b"\0", b"\3"
ERRORS = ("Abort", "InvalidData", "InvalidInput", "IO", "ReadOnly", "Serialization")
ERRORS_WITH_TEXT = ("InvalidData", "InvalidInput", "IO")
CREATED_TABLE, SELECTED = 4, 9
STRING = 4
#: A lower number takes one byte. This marker announces two bytes, the next four, and the next eight.
TWO_BYTES = 251
FOUR_BYTES = bytes([TWO_BYTES + 1])


class ServerError(Exception):
    """An error response after which the statement may still take effect."""


class Connection:
    """As much of toyDB's protocol as a table of strings needs."""

    def __init__(self, address, timeout_s):
        self._socket = socket.create_connection((address, PORT), timeout_s)
        self._file = self._socket.makefile("rb")

    def close(self):
        self._file.close()
        self._socket.close()

    def execute(self, statement):
        """Return the rows of a query, or the number of rows that a statement has changed."""
        text = statement.encode()
        self._request(EXECUTE + FOUR_BYTES + len(text).to_bytes(4, "little") + text)
        kind = self._number()
        if kind == CREATED_TABLE:
            return self._text()
        if kind != SELECTED:
            return self._number()
        self._list(lambda: self._list(self._text))  # the label of each column has up to two parts
        return self._list(lambda: self._list(lambda: self._text() if self._number() == STRING else None))

    def status(self):
        """Return the numbers of this node and of the leader, and the term. The rest of the response stays unread."""
        self._request(STATUS)
        return *self._bytes(2), self._number()

    def _request(self, message):
        """Send a request, and read the response up to its fields."""
        self._socket.sendall(message)
        is_error, variant = self._number(), self._number()
        if is_error:
            name = ERRORS[variant]
            if name == "Serialization":
                raise Aborted(name)
            raise ServerError(f"{name}: {self._text()}" if name in ERRORS_WITH_TEXT else name)

    def _bytes(self, count):
        data = self._file.read(count)
        if len(data) < count:
            raise ConnectionResetError
        return data

    def _number(self):
        (first,) = self._bytes(1)
        return first if first < TWO_BYTES else int.from_bytes(self._bytes(2 << (first - TWO_BYTES)), "little")

    def _text(self):
        return self._bytes(self._number()).decode()

    def _list(self, read_item):
        return [read_item() for _ in range(self._number())]


class ToyDb(splitbrain.System):
    port = PORT
    programs = ("toydb",)
    takes_payloads = True
    survives = ("power-loss",)

    def files(self, node):
        addresses = enumerate(node.nodes.values(), 1)
        settings = {
            "id": node.number,
            "peers": {number: f"{at}:{RAFT_PORT}" for number, at in addresses if number != node.number},
            "listen_sql": f"{node.address}:{PORT}",
            "listen_raft": f"{node.address}:{RAFT_PORT}",
        }
        return {"toydb.json": json.dumps(settings)}

    def start(self, node):
        return ["toydb", "--config", "toydb.json"]

    def form(self, node):
        with closing(self.connect(node, 2)) as db:
            self._create(db, "CREATE TABLE kv (k STRING PRIMARY KEY, v STRING)")

    def leads(self, node):
        with closing(self.connect(node, self.status_timeout_s)) as db:
            server, leader, term = db.status()
        return server == leader and term

    def connect(self, node, timeout_s):
        return Connection(node.address, timeout_s)

    def read(self, db, key):
        rows = db.execute(f"SELECT v FROM kv WHERE k = '{key}'")
        return decode_value(rows[0][0]) if rows else None

    def write(self, db, key, value):
        is_updated = db.execute(f"UPDATE kv SET v = '{json.dumps(value)}' WHERE k = '{key}'")
        if not is_updated and not self.cas(db, key, None, value):
            raise Aborted("another client has inserted the key")

    def cas(self, db, key, old, new):
        if old is None:
            return self._create(db, f"INSERT INTO kv VALUES ('{key}', '{json.dumps(new)}')")
        condition = f"k = '{key}' AND v = '{json.dumps(old)}'"
        return db.execute(f"UPDATE kv SET v = '{json.dumps(new)}' WHERE {condition}") == 1

    def delete(self, db, key):
        db.execute(f"DELETE FROM kv WHERE k = '{key}'")

    def _create(self, db, statement):
        """Return False if the table or the row exists already."""
        try:
            db.execute(statement)
        except ServerError as error:
            if "already exists" not in str(error):
                raise
            return False
        return True
