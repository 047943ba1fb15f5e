"""A shop with four roles: `shop.py migrate | db | api | worker`.

The API stores orders in the database, and the worker ships them. Unless BOOKING is `atomic`, the worker ships orders
and closes them in two transactions, so a fault between the two ships them again.
"""

import json
import os
import sqlite3
import sys
import time
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SHIP = "INSERT INTO shipments SELECT customer, number FROM orders WHERE id <= ?"
CLOSE = "DELETE FROM orders WHERE id <= ?"
ROUTES = {
    "order": "INSERT INTO orders (customer, number) VALUES (?, ?)",
    "shipped": "SELECT number FROM shipments WHERE customer = ?",
    "open": "SELECT id FROM orders",
}


def execute(statements, values=()):
    """Run statements in one transaction, and return the first column of the last one's result."""
    with closing(sqlite3.connect("/data/shop.db")) as db, db:
        db.execute("PRAGMA synchronous = OFF")
        return [[row[0] for row in db.execute(statement, values)] for statement in statements][-1]


def query(statements, values=()):
    """Let the database service do that."""
    with closing(HTTPConnection("db", 5000, timeout=2)) as db:
        db.request("POST", "/", json.dumps([statements, values]))
        return json.load(db.getresponse())


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            result = execute(*body) if role == "db" else query([ROUTES[self.path[1:]]], body)
        except OSError as error:
            self.send_error(503, str(error))
        else:
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())


def work():
    """Ship orders. An error ends the process, and Compose restarts it."""
    transactions = [[SHIP, CLOSE]] if os.environ["BOOKING"] == "atomic" else [[SHIP], [CLOSE]]
    while True:
        newest = max(query([ROUTES["open"]]), default=0)
        for statements in transactions:
            query(statements, [newest])
            time.sleep(0.3 if SHIP in statements else 0)  # printing the labels


role = sys.argv[1]
if role == "migrate":
    execute(["CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY AUTOINCREMENT, customer, number)"])
    execute(["CREATE TABLE IF NOT EXISTS shipments (customer, number)"])
elif role == "worker":
    work()
else:
    ThreadingHTTPServer(("", 5000 if role == "db" else 8080), Handler).serve_forever()
