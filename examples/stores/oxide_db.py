"""OxideDB: splitbrain sweep --cluster virtual --system oxide_db.py:OxideDb --nodes 3."""

import json

from oxidedb.cli import ClusterStore

import splitbrain


class OxideDb(splitbrain.System):
    port = 8001
    system_profile = "database"
    takes_payloads = True

    def start(self, node):
        members = enumerate(node.nodes.values(), 1)
        peers = ",".join(f"{number}@{address}:8001" for number, address in members if number != node.number)
        identity = [f"--node-id={node.number}", f"--host={node.address}", "--port=8001", f"--peers={peers}"]
        options = [f"--data-dir={node.data}", "--num-shards=1", "--no-stdin-watch"]
        return [node.python, "-m", "oxidedb.launcher", *identity, *options]

    def form(self, node):
        self.connect(node, 1).wait_until_routable()

    def connect(self, node, timeout_s):
        return ClusterStore([f"{address}:8001" for address in node.nodes.values()])

    def read(self, db, key):
        return json.loads(db.get(key.encode()) or "null")

    def write(self, db, key, value):
        db.set(key.encode(), json.dumps(value).encode())

    def delete(self, db, key):
        db.delete(key.encode())
