"""etcd: registers, transactions, leases, locks and watches.

No other built-in adapter supports the workload `watch`: the watches of Consul and ZooKeeper do not report every change.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import PANICS, Node, Refused, System
from splitbrain.harness.definition.drivers.custom_faults import fault
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.etcd_gateway import (
    Coordination,
    Gateway,
    all_keys,
    json_base64,
    key_and_value,
    put,
    range_of,
    value_and_revision,
)
from splitbrain.harness.systems.adapters.guarded import Guarded
from splitbrain.harness.systems.adapters.http import BadStatus, NotConnected, tls_context_of
from splitbrain.harness.systems.adapters.polling import PollConnections

#: Under load, members are rarely at the same revision. So each also reports its keys at the latest multiple of this
#: number, where they can be compared.
CHECKPOINT_REVISIONS = 50
ADMIN_TIMEOUT_S = 3.0
#: A new member exits unless it reaches the others, and its command line lists exactly the current members. This script
#: runs that command line, as it is and with each of some further flags, until the member has a write-ahead log.
_JOINING = (
    'while :; do for flag in "" {flags}; do "$@" $flag; code=$?; test -d etcd/member/wal && exit $code; done; '
    "sleep 0.5; done"
)
#: A removed member, which is about to exit, panics if it is asked for its status. On any other, the exit is reported.
_NOT_REMOVED = "(?!.*failed to find local ID)"
MEMBER_LISTS_MAX = 30
#: etcd gives these errors before it proposes a change.
_CHANGE_REFUSALS = ("unhealthy cluster", "not enough started members", "not leader", "bad leader transferee")

#: The connections for status polls, which are reused from one poll to the next.
_POLLS = PollConnections(lambda address, timeout_s: Gateway(address, 2379, timeout_s))


class Etcd(Coordination, Guarded, System):
    """A cluster with etcd's default settings.

    `Guarded` derives most operations from `look` and `put_if`. `Coordination` adds leases, locks and watches.

    Attributes:
        serializable: whether any member answers reads from its own state.
        snapshot_count: the number of entries between two snapshots, and from etcd 3.5.14 on also of those kept
            after one; 0 for etcd's defaults.
        has_experimental_flags: false from etcd 3.7 on, where the second of these settings has another name.
        etcd_user, etcd_password: the login on an external cluster that has authentication.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
    """

    port = 2379
    takes_payloads = True
    atomic_scans = True  # a range is read at one revision
    survives: Sequence[str] = ("power-loss", "disk-error")
    sweep_workloads: Sequence[str] = ("register", "append", "lease", "watch")
    packages = ("etcd-server",)
    refusals = (NotConnected,)
    bypasses_libc = True
    # etcd reports the term of its last applied entry, so a new leader may briefly report its predecessor's term.
    has_unique_terms = False
    log_patterns = (
        *(pattern + _NOT_REMOVED for pattern in (*PANICS, r'"level":"panic"')),
        r"\bC \| .*(?:corrupt|mismatch|out of range)",
    )
    removed_node_needs_wipe = True
    serializable = False
    snapshot_count = 0
    has_experimental_flags = True
    etcd_user = ""
    etcd_password = ""
    tls_ca_file = ""
    option_values: Mapping[str, Sequence[Any]] = {"snapshot_count": (0, 5, 5, 30)}
    _external_removal = "etcdctl --endpoints={hosts} del --prefix {prefix}"

    @derived
    def environment(self) -> Mapping[str, str]:
        """Shorten the log that a leader keeps; by default, only a lag of 5,000 entries makes it send a snapshot.

        Older versions ignore an unknown variable, but would reject the flag.
        Version 3.6 takes either name, but not both.
        """
        if not self.snapshot_count:
            return {}
        prefix = "ETCD_EXPERIMENTAL" if self.has_experimental_flags else "ETCD"
        return {f"{prefix}_SNAPSHOT_CATCHUP_ENTRIES": str(self.snapshot_count)}

    def start(self, node: Node) -> list[str]:
        peer_url, client_url = _peer_url(node), f"http://{node.address}:2379"
        return [
            "etcd",
            f"--name={node.name}",
            "--data-dir=etcd",
            _cluster_flag(node),
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            *([f"--snapshot-count={self.snapshot_count}"] if self.snapshot_count else []),
        ]

    def start_empty(self, node: Node) -> list[str]:
        """Return the command line of a member that a fault has wiped, and that must join the existing cluster."""
        others = [name for name in node.nodes if name != node.name]
        absences = (
            names for count in range(1, len(others)) for names in itertools.combinations(others, count)
        )
        flags = " ".join(
            _cluster_flag(node, absent) for absent in itertools.islice(absences, MEMBER_LISTS_MAX)
        )
        return [
            "sh",
            "-c",
            _JOINING.format(flags=flags),
            "join",
            *self.start(node),
            "--initial-cluster-state=existing",
        ]

    def leads(self, node: Node) -> int | bool:
        """Return the Raft term if the member is the leader, and otherwise False."""
        polls = _POLLS
        if self.external_prefix:  # each login costs the server a slow hash
            polls = vars(self).setdefault(
                "_polls",
                PollConnections(
                    lambda host, timeout_s: self._gateway(node._replace(address=host), timeout_s)
                ),
            )
        if (status := polls.poll(node.address, self.status_timeout_s, _status)) is None:
            return False
        return int(status["raftTerm"]) if status["leader"] == status["header"]["member_id"] else False

    def server_version(self, node: Node) -> str:
        return str(self._gateway(node, self.status_timeout_s).call("maintenance/status")["version"])

    def digests(self, node: Node) -> dict[int, Any]:
        """Return the member's own keys at its current revision, and at the latest checkpoint revision."""
        etcd = Gateway(node.address, 2379, 5.0)
        revision, keys = all_keys(etcd)
        digests = {revision: keys}
        if checkpoint := revision - revision % CHECKPOINT_REVISIONS:
            with contextlib.suppress(BadStatus):  # it may be compacted
                _, digests[checkpoint] = all_keys(etcd, checkpoint)
        return digests

    def connect(self, node: Node, timeout_s: float) -> Gateway:
        return self._gateway(node, timeout_s)

    def _gateway(self, node: Node, timeout_s: float) -> Gateway:
        if not self.external_prefix:
            return Gateway(node.address, 2379, timeout_s)
        tls = tls_context_of(self.tls_ca_file)
        headers = {}
        if self.etcd_user:
            with contextlib.closing(Gateway(node.address, self.port, timeout_s, tls=tls)) as etcd:
                login = etcd.ask(
                    "POST", "/v3/auth/authenticate", {"name": self.etcd_user, "password": self.etcd_password}
                )
            headers["Authorization"] = login["token"]
        return Gateway(node.address, self.port, timeout_s, headers, tls)

    def read(self, etcd: Gateway, key: str) -> Any:
        response = etcd.call("kv/range", key=json_base64(key), serializable=self.serializable)
        value, _revision = value_and_revision(response)
        return value

    def write(self, etcd: Gateway, key: str, value: Any) -> None:
        etcd.call("kv/put", key=json_base64(key), value=json_base64(value))

    def delete(self, etcd: Gateway, key: str) -> None:
        etcd.call("kv/deleterange", key=json_base64(key))

    def scan(self, etcd: Gateway, prefix: str) -> dict[str, Any]:
        response = etcd.call("kv/range", **range_of(prefix), serializable=self.serializable)
        return dict(map(key_and_value, response.get("kvs", ())))

    def look(self, etcd: Gateway, keys: Sequence[str]) -> dict[str, tuple[Any, int]]:
        """Read the keys atomically, and return the value and the modification revision of each."""
        _, responses = etcd.txn({}, [{"request_range": {"key": json_base64(key)}} for key in keys])
        return {
            key: value_and_revision(response["response_range"])
            for key, response in zip(keys, responses, strict=True)
        }

    def put_if(self, etcd: Gateway, writes: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        """Apply the writes atomically if each key still has its modification revision; return whether all did."""
        succeeded, _ = etcd.txn(versions, [put(key, value) for key, value in writes.items()])
        return succeeded

    @fault(choices={"keep": (0, 10, 100)}, removes=False)
    def compact(self, node: Node, keep: int) -> None:
        """All but the last 0 to 100 revisions are discarded."""
        etcd = self._gateway(node, ADMIN_TIMEOUT_S)
        # Any read reports the current revision. Compact at least up to 2, because the probe asks for revision 1.
        revision = int(etcd.call("kv/range", key=json_base64(""))["header"]["revision"])
        etcd.call("kv/compaction", revision=max(2, revision - keep), physical=True)

    @compact.probe
    def is_compacted(self, node: Node, keep: int) -> bool:  # noqa: ARG002 - a probe takes the fault's arguments
        try:
            self._gateway(node, ADMIN_TIMEOUT_S).call(
                "kv/range", key=json_base64(""), revision=1, serializable=True
            )
        except BadStatus as error:
            if "compacted" in str(error):
                return True
            raise
        return False

    @fault(removes=False)
    def defragment(self, node: Node) -> None:
        """A member rewrites its database file."""
        self._gateway(node, ADMIN_TIMEOUT_S).call("maintenance/defragment")

    @fault(nodes_min=3, wipes=True)
    def replace_member(self, node: Node) -> None:
        """A member is removed, and a new one with an empty disk takes its place."""
        _remove_member(_other_member(node), node)

    @replace_member.probe
    def is_removed(self, node: Node) -> bool:
        return not _member_ids(_other_member(node), node)

    @replace_member.undo
    def add_member(self, node: Node, via: Node | None = None) -> None:
        """Add the node as a new member.

        Without `via`, this undoes `replace_member`. etcd rejects the request while the old member exists. So once it
        has succeeded, wiping the node's disk is safe.
        """
        etcd = _admin(via.address) if via else _other_member(node)
        if via is None:
            _remove_member(etcd, node)
        if via is None or not _member_ids(etcd, node):
            _change(etcd, "cluster/member/add", peerURLs=[_peer_url(node)])

    def remove_member(self, node: Node, via: Node) -> None:
        etcd = _admin(via.address)
        if not _member_ids(etcd, node):
            etcd.call("kv/range", key=json_base64(""))  # after a linearizable read, the list is current
        _remove_member(etcd, node)

    def transfer_leadership(self, node: Node, via: Node) -> None:
        etcd = _admin(via.address)
        if not (member_ids := _member_ids(etcd, node)):
            raise Refused(f"{node.name} is no member")
        _change(etcd, "maintenance/transfer-leadership", targetID=member_ids[0])

    def voters(self, node: Node) -> list[str]:
        """Identify the members by their addresses, since one that has never started has no name."""
        members = self._gateway(node, self.status_timeout_s).call("cluster/member/list")["members"]
        urls = {url for member in members if not member.get("isLearner") for url in member["peerURLs"]}
        return [name for name, address in node.nodes.items() if f"http://{address}:2380" in urls]


def _status(etcd: Gateway) -> Any:
    """Return a member's status; None if it answers, but keeps its status from this account."""
    try:
        return etcd.call("maintenance/status")
    except BadStatus as error:
        if b"permission denied" not in error.body:
            raise
        return None


def _cluster_flag(node: Node, absent: Sequence[str] = ()) -> str:
    members = (f"{name}=http://{address}:2380" for name, address in node.nodes.items() if name not in absent)
    return f"--initial-cluster={','.join(members)}"


def _change(etcd: Gateway, endpoint: str, **fields: Any) -> None:
    try:
        etcd.call(endpoint, **fields)
    except BadStatus as error:
        if reason := next((text for text in _CHANGE_REFUSALS if text in str(error)), None):
            raise Refused(reason) from None
        raise


def _admin(address: str) -> Gateway:
    return Gateway(address, 2379, ADMIN_TIMEOUT_S)


def _peer_url(node: Node) -> str:
    return f"http://{node.address}:2380"


def _other_member(node: Node) -> Gateway:
    """Connect to another member that has a quorum, and has applied all changes up to now."""
    for address in node.nodes.values():
        if address != node.address:
            with contextlib.suppress(OSError, BadStatus, NotConnected):
                # A linearizable read, of any key, succeeds only on such a member.
                Gateway(address, 2379, 0.5).call("kv/range", key=json_base64(""))
                return _admin(address)
    raise ConnectionError(f"no member other than {node.name} has a quorum")


def _member_ids(etcd: Gateway, node: Node) -> list[str]:
    members = etcd.call("cluster/member/list")["members"]
    return [member["ID"] for member in members if _peer_url(node) in member["peerURLs"]]


def _remove_member(etcd: Gateway, node: Node) -> None:
    for member_id in _member_ids(etcd, node):
        _change(etcd, "cluster/member/remove", ID=member_id)


class StaleReads(Etcd):
    """Any member serves reads from its own state, so they are stale by design."""

    serializable = True
    sweep_workloads = ()
