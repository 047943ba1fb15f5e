"""The Raft store as a stranger's server: an ordinary adapter, which knows only its command line and its HTTP API.

splitbrain sweep --cluster virtual --system benchmarks/sample/adapter.py:Store --system-option bug=stale-read
"""

import random
import time
from http import HTTPStatus

import msgspec

import splitbrain
from splitbrain.adapters import client_state, time_left_s
from splitbrain.harness.systems.adapters.http import BadStatus, Http, NotConnected
from splitbrain.raft.founding import FoundBody, MemberStatus, pending_founding

#: This adapter cannot trigger these. Nor can it trigger a bug that needs a change of membership, or one that breaks
#: only leases, watches or transactions.
OUT_OF_REACH = {
    "apply-uses-clock": "it opens no lease or session",
    "duplicate-vote-counted": "TCP duplicates no message",
    "expired-session-runs": "it opens no session",
    "lease-expired-locally": "it opens no lease",
    "leases-not-in-snapshot": "it opens no lease",
    "names-not-in-snapshot": "it opens no lease or session",
    "session-expiry-not-replicated": "it opens no session",
}
#: Never tune the search on these. They are `random.Random(137).sample` of the sorted names of the other 84 seeded bugs.
BUGS = (
    "abandoned-reported-done",
    "ack-before-fsync",
    "ack-own-last-index",
    "commit-index-falls",
    "definite-error-for-maybe",
    "follower-read-not-waited",
    "inflight-leak",
    "last-entry-cut-at-restart",
    "leader-counts-unsynced",
    "lease-too-long",
    "lease-without-promise",
    "quorum-even-off-by-one",
    "quorum-of-answers",
    "quorum-order-broken",
    "read-then-confirm",
    "recovering-follower-elects",
    "refusal-counted-as-vote",
    "rejection-ignored",
    "self-vote-twice",
    "snapshot-counted-when-sent",
    "snapshot-keeps-wrong-tail",
    "stale-read",
    "stale-snapshot-installed",
    "stale-suffix-retained",
    "term-not-persisted",
    "uncommitted-bytes-leak",
    "uptodate-skipped",
    "vote-cleared-same-term",
    "vote-not-persisted",
    "vote-twice",
)
PEER_PORT, PORT = 7000, 8000
ATTEMPT_S = 0.5
RETRY_PAUSE_S = 0.05
REFUSALS = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.SERVICE_UNAVAILABLE)
#: Sweeps draw from these. A value that is listed twice is drawn twice as often.
SNAPSHOT_ENTRIES = (10_000, 10_000, 10, 10, 10, 10, 20, 40, 80, 160)


class Connection:
    """A connection to one of the nodes."""

    def __init__(self, node, timeout_s):
        self._addresses, self._index = list(node.nodes.values()), node.number - 1
        self._timeout_s = timeout_s
        self.http = Http(node.address, PORT, timeout_s)

    def switch_node(self):
        self.close()
        self._index = (self._index + 1) % len(self._addresses)
        self.http = Http(self._addresses[self._index], PORT, self._timeout_s)

    def close(self):
        self.http.close()


class Store(splitbrain.System):
    port = PORT
    has_unique_terms = retries_safely = takes_payloads = True
    failover_s = restart_s = 0.5
    payload_bytes_max = 2048
    survives = ("power-loss",)

    bug = ""
    snapshot_entries = 10_000
    pre_vote = True
    option_values = {"snapshot_entries": SNAPSHOT_ENTRIES, "pre_vote": [True, False]}  # noqa: RUF012 - a constant

    def start(self, node):
        return [
            *(node.python, "-m", "splitbrain.raft", f"--name={node.name}", "--data-dir=data"),
            *(f"--member={name}={at}:{PEER_PORT},{at}:{PORT}" for name, at in node.nodes.items()),
            *(f"--snapshot-entries={self.snapshot_entries}", "--snapshot-trailing=0"),
            f"--pre-vote={str(self.pre_vote).lower()}",
            *([f"--bug={self.bug}"] if self.bug else []),
        ]

    def form(self, node):
        """Do what `python -m splitbrain.raft found` does, without the time to start it."""
        servers = {name: Http(address, PORT, 1.0) for name, address in node.nodes.items()}
        statuses = [msgspec.convert(http.ask("GET", "/status"), MemberStatus) for http in servers.values()]
        if pending := pending_founding(statuses):
            for name in pending.names:
                servers[name].ask("POST", "/found", msgspec.to_builtins(FoundBody(pending.first_config)))
        for http in servers.values():
            http.close()

    def _get(self, node, path):
        http = Http(node.address, PORT, self.status_timeout_s)
        try:
            return http.ask("GET", path)
        finally:
            http.close()

    def leads(self, node):
        status = self._get(node, "/status")
        return status["role"] == "leader" and status["term"]

    def digests(self, node):
        response = self._get(node, "/v1/digest")
        current = str(response["applied_index"])
        return dict(sorted(response["digests"].items(), key=lambda item: item[0] != current))

    def connect(self, node, timeout_s):
        return Connection(node, timeout_s)

    def is_refusal(self, error):
        return isinstance(error, NotConnected) or (isinstance(error, BadStatus) and error.status in REFUSALS)

    def read(self, db, key):
        return db.http.ask("GET", f"/v1/keys/{key}")["value"]

    def write(self, db, key, value):
        self._update(db, "PUT", key, value)

    def cas(self, db, key, old, new):
        return self._update(db, "POST", key, {"expected": old, "new": new})

    def delete(self, db, key):
        self._update(db, "DELETE", key, None)

    def scan(self, db, prefix):
        page = db.http.ask("GET", f"/v1/keys?prefix={prefix}")
        if page["more"]:
            raise splitbrain.Refused("the keys do not fit one page")
        return {record["key"]: record["value"] for record in page["records"]}

    def _update(self, db, method, key, body):
        """Send an update. If its outcome is unknown, repeat it with the same request id on the next node."""
        state = client_state()
        state["seq"] = state.get("seq", 0) + 1
        headers = {
            "Client": state.setdefault("client", f"c{random.getrandbits(62)}"),
            "Seq": str(state["seq"]),
        }
        is_first = True
        while (left_s := time_left_s()) > 0:
            try:
                with db.http.waiting(min(ATTEMPT_S, left_s)):
                    return db.http.done(method, f"/v1/keys/{key}", body, headers)
            except (OSError, BadStatus) as error:
                if is_first and self.is_refusal(error):
                    raise
            is_first = False
            db.switch_node()
            time.sleep(RETRY_PAUSE_S)
        raise TimeoutError
