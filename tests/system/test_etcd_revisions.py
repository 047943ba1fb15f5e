"""A real etcd is the oracle of the revision models."""

import http.client
import json
import random
import shutil
import subprocess
import time
from base64 import b64decode, b64encode
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from splitbrain import check
from splitbrain.checkers import check_linearizable, linearizations, model_by_name
from tests.support.raft_processes import free_ports
from tests.support.revision_histories import ABSENT, Workload, is_valid_by_brute_force, with_false_revision
from tests.tiers import cases

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning")]
SHORT_SIZE, LONG_SIZE = 6, 50
START_TIMEOUT_S = 60
FIELDS = {"value": "value", "create": "create_revision", "mod": "mod_revision", "version": "version"}
RESULTS = {"=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}
REQUESTS = {"get": "request_range", "put": "request_put", "delete": "request_delete_range"}


def encoded(text):
    return b64encode(text.encode()).decode()


def record_of(response):
    if "kvs" not in response:
        return ABSENT
    fields = {name: response["kvs"][0][field] for name, field in FIELDS.items()}
    return {name: b64decode(text).decode() if name == "value" else int(text) for name, text in fields.items()}


def txn_request(body):
    conditions = [
        {
            "key": encoded(key),
            "target": target.upper(),
            "result": RESULTS[relation],
            FIELDS[target]: encoded(operand) if target == "value" else operand,
        }
        for key, target, relation, operand in body.get("compare", ())
    ]
    success, failure = (
        [command_request(*command) for command in body.get(name, ())] for name in ("then", "else")
    )
    return {"compare": conditions, "success": success, "failure": failure}


def command_request(name, *arguments):
    if name == "txn":
        return {"request_txn": txn_request(*arguments)}
    return {REQUESTS[name]: dict(zip(("key", "value"), map(encoded, arguments), strict=False))}


def txn_result(response):
    readers = {
        "response_range": lambda body: record_of(body)["value"],
        "response_put": lambda _: None,
        "response_delete_range": lambda body: int(body.get("deleted", 0)),
        "response_txn": txn_result,
    }
    results = [readers[name](body) for item in response.get("responses", ()) for name, body in item.items()]
    return {"succeeded": response.get("succeeded", False), "results": results}


class Etcd(http.client.HTTPConnection):
    def call(self, name, body):
        self.request("POST", f"/v3/kv/{name}", json.dumps(body))
        response = json.load(self.getresponse())
        assert "header" in response, (body, response)
        self.revision = int(response["header"]["revision"])
        return response

    def record(self, key):
        return record_of(self.call("range", {"key": encoded(key)}))

    def txn(self, body):
        return txn_result(self.call("txn", txn_request(body)))

    def is_ready(self):
        try:
            return self.record("k") == ABSENT
        except (OSError, AssertionError):
            self.close()
            return False


@pytest.fixture
def etcd(tmp_path):
    if shutil.which("etcd") is None:
        pytest.skip("no etcd; on Debian: apt-get install etcd-server")
    ports = free_ports(2)
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in ports)
    command = [
        "etcd",
        f"--data-dir={tmp_path / 'data'}",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}",
    ]
    with subprocess.Popen(command) as server, closing(Etcd("127.0.0.1", ports[0], timeout=30)) as client:
        try:
            deadline_s = time.monotonic() + START_TIMEOUT_S
            while not client.is_ready():
                assert time.monotonic() < deadline_s, "etcd did not start"
                time.sleep(0.05)
            yield client
        finally:
            server.kill()


@pytest.mark.parametrize("histories", cases([60, 200], default=[60]))
def test_histories_of_etcd_are_valid_and_false_revisions_are_found(etcd, histories):
    verdicts = Counter()
    for seed in range(histories):
        rng = random.Random(seed)
        workload = Workload(
            SHORT_SIZE if seed % 3 else LONG_SIZE,
            timeout_share=rng.choice((0, 0.15)),
            has_transactions=rng.random() < 0.5,
            has_initial_values=rng.random() < 0.5,
        )
        etcd.txn({"then": [["delete", key] for key in workload.key_names]})
        events = workload.record(rng, etcd)
        for name in (
            ["revision-kv"] if workload.has_transactions else ["revision-kv", "revision-register", "kv"]
        ):
            for strict in False, True:
                verdict = check(events, name, initial=workload.initial(name), strict=strict)
                assert verdict.valid == "valid", (seed, verdict.lines())
        assert check(events, checkers="revisions", strict=True).valid == "valid", seed
        model = model_by_name("revision-kv", workload.initial("revision-kv"))
        assert check_linearizable(events, model).valid == "valid", seed
        assert linearizations(events, model), seed
        if workload.size == SHORT_SIZE:
            falsified = with_false_revision(rng, events)
            expected = "valid" if is_valid_by_brute_force(falsified, workload) else "invalid"
            assert check_linearizable(falsified, model).valid == expected, seed
            verdicts[expected] += 1
    assert verdicts["invalid"] > verdicts["valid"] > 0


def scanning_client(port, prefix, seed, pages):
    """Return the records of a client whose scans make one request for each page. Some responses to updates are lost."""
    rng, records, process = random.Random(seed), [], 100 * seed
    with closing(Etcd("127.0.0.1", port, timeout=30)) as client:
        for number in range(25):
            f, key = rng.choices(("scan", "put", "delete"), (3, 5, 1))[0], prefix + rng.choice("abcd")
            record = {"process": process, "f": f, "key": key, "start": time.monotonic_ns()}
            if f == "scan":
                ranges = ({"key": encoded(prefix + a), "range_end": encoded(prefix + b)} for a, b in pages)
                pairs = [pair for bounds in ranges for pair in client.call("range", bounds).get("kvs", ())]
                listed = {b64decode(one["key"]).decode(): b64decode(one["value"]).decode() for one in pairs}
                record |= {"key": prefix, "result": listed}
            else:
                record |= {"value": f"{seed}.{number}"} if f == "put" else {}
                client.txn({"then": [[f, key, record["value"]] if f == "put" else [f, key]]})
                is_lost = rng.random() < 0.05
                record |= {"outcome": "info"} if is_lost else {"revision": client.revision}
                process += is_lost
            records.append(record | {"end": time.monotonic_ns()})
    return records


def history_with_scans(port, seed, pages):
    with ThreadPoolExecutor(4) as pool:
        parts = [pool.submit(scanning_client, port, f"{seed}/", 4 * seed + n, pages) for n in range(4)]
    return [record for part in parts for record in part.result()]


@pytest.mark.parametrize("histories", cases([15, 200], default=[15]))
def test_ranges_of_etcd_are_atomic_and_pages_are_not(etcd, histories):
    def verdicts(history, scans):
        models = ("kv", "revision-register", "revision-kv")
        return {check(history, name, fields=[f"assume={scans}"]).valid for name in models}

    for seed in range(histories):
        assert verdicts(history_with_scans(etcd.port, seed, ["az"]), "atomic-scans") == {"valid"}, seed
    for seed in range(histories, histories + 100):
        paged = history_with_scans(etcd.port, seed, ["ab", "bc", "cd", "dz"])
        assert verdicts(paged, "non-atomic-scans") == {"valid"}, seed
        if verdicts(paged, "atomic-scans") == {"invalid"}:
            return
    pytest.fail("no scan in pages was torn")
