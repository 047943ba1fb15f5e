"""The reference Raft server behind an ordinary adapter, as a user would write one."""

import msgspec

import splitbrain
from splitbrain.harness.systems.adapters.http import BadStatus, Http, NotConnected
from splitbrain.raft.founding import FoundBody, MemberStatus, pending_founding


class Raft(splitbrain.System):
    port, failover_s, restart_s = 8000, 0.5, 0.5
    bug = ""

    def start(self, node):
        members = [f"--member={name}={address}:7000,{address}:8000" for name, address in node.nodes.items()]
        options = [f"--name={node.name}", f"--data-dir={node.data}/raft", "--log-format=json"]
        return [
            node.python,
            "-m",
            "splitbrain.raft",
            *options,
            *members,
            *([f"--bug={self.bug}"] if self.bug else []),
        ]

    def form(self, node):
        """Do what `python -m splitbrain.raft found` does, without the time to start it."""
        servers = {name: Http(address, self.port, 1.0) for name, address in node.nodes.items()}
        statuses = [msgspec.convert(http.ask("GET", "/status"), MemberStatus) for http in servers.values()]
        if pending := pending_founding(statuses):
            for name in pending.names:
                servers[name].ask("POST", "/found", msgspec.to_builtins(FoundBody(pending.first_config)))
        for http in servers.values():
            http.close()

    def leads(self, node):
        status = self.connect(node, self.status_timeout_s).ask("GET", "/status")
        return status["term"] if status["role"] == "leader" else False

    def is_refusal(self, error):
        return isinstance(error, NotConnected) or (
            isinstance(error, BadStatus) and error.status in (307, 503)
        )

    def connect(self, node, timeout_s):
        return Http(node.address, self.port, timeout_s)

    def read(self, db, key):
        return db.ask("GET", f"/v1/keys/{key}")["value"]

    def write(self, db, key, value):
        db.ask("PUT", f"/v1/keys/{key}", value)
