"""Generates correct reports in the format of etcd's robustness tests, and decides small ones by brute force.

`Server` shares no code with the checker.
"""

import copy
import json
import random

KEYS = [f"/k/{letter}" for letter in "abcd"]
COMPACTED = "mvcc: required revision has been compacted"
FUTURE = "mvcc: required revision is a future revision"


class Server:
    """A sequential etcd that keeps a snapshot of every revision."""

    def __init__(self):
        self.snapshots = [None, {}]
        self.events = []
        self.leases = set()
        self.compacted = -1

    @property
    def revision(self):
        return len(self.snapshots) - 1

    def fork(self):
        other = copy.copy(self)
        other.snapshots, other.events, other.leases = [*self.snapshots], [*self.events], {*self.leases}
        return other

    def apply(self, request):
        kind = request["Type"]
        return getattr(self, f"_{kind.lower()}")(request[kind[0].upper() + kind[1:]])

    def _range(self, read):
        revision = read.get("Revision") or self.revision
        if not self.compacted <= revision <= self.revision:
            return {"Error": COMPACTED if revision < self.compacted else FUTURE}
        return {"Range": _read(self.snapshots[revision], read), "Revision": self.revision}

    def _txn(self, txn):
        keys, events, results = dict(self.snapshots[-1]), [], []
        has_failed = not all(_holds(keys, condition) for condition in txn["Conditions"])
        for command in txn["OperationsOnFailure" if has_failed else "OperationsOnSuccess"]:
            if command["Type"] == "range-operation":
                results.append(_read(keys, command["Range"]))
            elif command["Type"] == "delete-operation":
                results.append({"Deleted": int(command["Delete"]["Key"] in keys)})
                self._delete(keys, command["Delete"]["Key"], events)
            elif command["Put"]["LeaseID"] in {0, *self.leases}:
                results.append({})
                self._put(keys, command["Put"], events)
            else:
                return {"Error": "etcdserver: requested lease not found"}
        self._commit(keys, events)
        return {"Txn": {"Failure": has_failed, "Results": results}, "Revision": self.revision}

    def _put(self, keys, put, events):
        before, _ = keys.get(put["Key"], (None, 0))
        version = before["Version"] + 1 if before else 1
        keys[put["Key"]] = (
            {"Value": put["Value"], "ModRevision": self.revision + 1, "Version": version},
            put["LeaseID"],
        )
        events.append(
            {"Type": "put-operation", "Key": put["Key"], "Value": put["Value"], "PrevValue": before}
        )

    def _delete(self, keys, key, events):
        if key in keys:
            events.append({"Type": "delete-operation", "Key": key, "PrevValue": keys.pop(key)[0]})

    def _commit(self, keys, events):
        if events:
            self.snapshots.append(keys)
            self.events.append(
                [{**one, "Revision": self.revision, "IsCreate": not one["PrevValue"]} for one in events]
            )

    def _leasegrant(self, lease):
        self.leases.add(lease["LeaseID"])
        return {"LeaseGrant": {}, "Revision": self.revision}

    def _leaserevoke(self, lease):
        keys, events = dict(self.snapshots[-1]), []
        for key in sorted(key for key, (_, owner) in keys.items() if owner == lease["LeaseID"]):
            self._delete(keys, key, events)
        self.leases.discard(lease["LeaseID"])
        self._commit(keys, events)
        return {"LeaseRevoke": {}, "Revision": self.revision}

    def _compact(self, compact):
        if not self.compacted < compact["Revision"] <= self.revision:
            return {"ClientError": FUTURE if compact["Revision"] > self.revision else COMPACTED}
        self.compacted = compact["Revision"]
        return {"Compact": {}, "Revision": -1}


def _holds(keys, condition):
    entry = keys[condition["Key"]][0] if condition["Key"] in keys else {}
    if "ExpectedVersion" in condition:
        return entry.get("Version") == condition["ExpectedVersion"]
    return entry.get("ModRevision", 0) == condition["ExpectedRevision"]


def _read(keys, read):
    found = sorted(key for key in keys if read["Start"] <= key < (read.get("End") or read["Start"] + "\0"))
    hidden = {"Value": {}} if read.get("KeysOnly") else {}
    pairs = [{"Key": key, **keys[key][0], **hidden} for key in found[: read.get("Limit") or None]]
    return {"KVs": pairs, "Count": len(found)}


def put(key, value, lease=0):
    return {"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": str(value)}, "LeaseID": lease}}


def txn(*then, conditions=(), otherwise=()):
    parts = {"Conditions": [*conditions], "OperationsOnSuccess": [*then], "OperationsOnFailure": [*otherwise]}
    return {"Type": "txn", "Txn": parts}


def _request(rng, server, number, granted):
    key, other = rng.sample(KEYS, 2)
    entry = server.snapshots[max(1, server.revision - rng.randrange(2))].get(key, ({}, 0))[0]
    condition = rng.choice(
        [{"ExpectedRevision": entry.get("ModRevision", 0)}, {"ExpectedVersion": entry.get("Version", 1)}]
    )
    delete = {"Type": "delete-operation", "Delete": {"Key": other}}
    every = {"Start": "/k/", "End": "/k0", "Limit": rng.choice([0, 0, 2]), "KeysOnly": rng.random() < 0.2}
    get = {"Type": "range-operation", "Range": {"Start": key}}
    lease = rng.choice(granted[-2:]) if granted else 0
    old = max(1, server.revision + 1 - rng.randrange(5))
    return rng.choice(
        [
            txn(put(key, number)),
            txn(put(key, number, lease)),
            txn(delete),
            txn(get, put(key, number), delete, {"Type": "range-operation", "Range": every}),
            txn(put(key, number), conditions=[{"Key": key, **condition}], otherwise=[get]),
            {"Type": "range", "Range": get["Range"]},
            {"Type": "range", "Range": every},
            {"Type": "range", "Range": {**every, "Revision": old}},
            {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": lease}}
            if lease and rng.random() < 0.5
            else {"Type": "leaseGrant", "LeaseGrant": {"LeaseID": 1000 + number}},
            {"Type": "compact", "Compact": {"Revision": old}}
            if rng.random() < 0.4
            else txn(put(key, number)),
        ]
    )


def generate(seed, length=60, timeouts=0.15):
    """Return the operations and the watches of a correct report."""
    rng, server, operations, grants = random.Random(seed), Server(), [], []
    for number in range(length):
        moment = 1000 + 10 * number
        call, returned = moment - rng.randrange(1, 25), moment + rng.randrange(1, 25)
        request = _request(rng, server, number, [lease for lease, known_at in grants if known_at < call])
        times_out = rng.random() < timeouts
        response = server.apply(request) if not times_out or rng.random() < 0.6 else {}
        if times_out:
            response, returned = {"Error": "context deadline exceeded"}, call + 1
        elif request["Type"] == "leaseGrant":
            grants.append((request["LeaseGrant"]["LeaseID"], returned))
        operations.append(
            {"ClientId": number % 6, "Input": request, "Call": call, "Output": response, "Return": returned}
        )
    starts = [("/k/", 2), ("/k/", server.revision // 2 + 1), (KEYS[0], 2)]
    watches = [_watch(server, key, start, 1100 + 10 * length) for key, start in starts]
    return json.loads(json.dumps([operations, watches]))


def _watch(server, key, start, time):
    responses = []
    for revision, events in enumerate(server.events, 2):
        matching = [event for event in events if event["Key"].startswith(key) and revision >= start]
        if matching:
            responses.append({"Events": matching, "Revision": revision, "Time": time + revision})
        if revision >= start and (revision % 7 == 0 or revision == server.revision):
            responses.append({"IsProgressNotify": True, "Revision": revision, "Time": time + revision})
    request = {"Key": key, "Revision": start, "WithPrefix": key.endswith("/"), "WithPrevKV": True}
    return {"Request": request, "Responses": responses}


def write(folder, operations, watches=()):
    """Write a report as etcd does: indented records, and a directory for each client."""
    files = {"client-9/watch.json": list(watches)} if watches else {}
    for operation in operations:
        files.setdefault(f"client-{operation['ClientId'] % 2}/operations.json", []).append(operation)
    for name, records in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("".join(json.dumps(record, indent=2) + "\n" for record in records))
    return folder


def is_linearizable(operations, server=None):
    """Try every order of the operations that real time allows; one with an error may also be left out."""
    server = server or Server()
    answered = [one for one in operations if "Error" not in one["Output"]]
    if not answered:
        return True
    deadline = min(one["Return"] for one in answered)
    for one in operations:
        if one["Call"] > deadline:
            continue
        after = server.fork()
        response = after.apply(one["Input"])
        fits = "Error" in one["Output"] or response == one["Output"]
        if fits and is_linearizable([other for other in operations if other is not one], after):
            return True
    return False
