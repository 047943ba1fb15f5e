"""`splitbrain verify` finds each classic mistake of an adapter, and none in one that has none."""

import json
import shutil
import subprocess
import sys

import pytest

from splitbrain.nemesis.linux.netns import Netns, NetnsError

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

MISTAKES = '''
import json, re, socket
from splitbrain.harness.systems.adapters.etcd import Etcd
from splitbrain.harness.systems.adapters.etcd_gateway import Gateway
from splitbrain.harness.systems.adapters.http import NotConnected


class TimeoutsAreRefusals(Etcd):
    refusals = (NotConnected, OSError)


class ForgetsTheTimeout(Etcd):
    def connect(self, node, timeout_s):
        return Gateway(node.address, 2379, None)


class Shared(Etcd):
    def connect(self, node, timeout_s):
        self.shared = getattr(self, "shared", None) or Gateway(node.address, 2379, timeout_s)
        return self.shared


class Patient(Gateway):
    def ask(self, *asked):
        try:
            return super().ask(*asked)
        except OSError:
            return super().ask(*asked)


class Retries(Etcd):
    def connect(self, node, timeout_s):
        return Patient(node.address, 2379, timeout_s)


class CasIgnoresTheOldValue(Etcd):
    def cas(self, etcd, key, old, new):
        self.write(etcd, key, new)
        return True


class Pooled:
    """Keeps its connection after a time-out, and the answer that comes then."""

    def __init__(self, address, timeout_s):
        self.socket = socket.create_connection((address, 2379), timeout_s)
        self.said = b""

    def call(self, name, **asked):
        data = json.dumps(asked).encode()
        head = f"POST /v3/{name} HTTP/1.1\\r\\nHost: x\\r\\nContent-Length: {len(data)}\\r\\n\\r\\n"
        self.socket.sendall(head.encode() + data)
        while not (found := re.match(rb"(?s).*?Content-Length: (\\d+).*?\\r\\n\\r\\n", self.said)):
            part = self.socket.recv(65536)
            if not part:
                LateAnswers.pool.clear()
                raise ConnectionError("closed")
            self.said += part
        end = found.end() + int(found[1])
        answer, self.said = self.said[found.end() : end], self.said[end:]
        return json.loads(answer)


class LateAnswers(Etcd):
    pool = {}

    def connect(self, node, timeout_s):
        if node.address not in self.pool:
            self.pool[node.address] = Pooled(node.address, timeout_s)
        return self.pool[node.address]

import redis
from splitbrain.harness.systems.adapters.redis import Redis, connection_to


class RedisTimeoutsAreRefusals(Redis):
    refusals = (redis.TimeoutError,)


class RedisAsItsManualBegins(Redis):
    """A driver that tries again unless it is told not to."""

    def connect(self, node, timeout_s):
        (address, _) = connection_to(node.address, timeout_s, 26379).sentinel_get_master_addr_by_name("main")
        return redis.Redis(address, socket_timeout=timeout_s)


class RedisReadsNextDoor(Redis):
    def connect(self, node, timeout_s):
        db = super().connect(node, timeout_s)
        db.near = connection_to(node.address, timeout_s)
        return db

    def read(self, db, key):
        return super().read(db.near, key)
'''


@pytest.fixture(scope="module")
def verified(tmp_path_factory):
    """What is wrong with a system, by what was tried."""
    if shutil.which("etcd") is None:
        pytest.skip("no etcd; on Debian: apt-get install etcd-server")
    try:
        Netns(("n1",)).close()
    except NetnsError as error:
        pytest.skip(str(error))
    file = tmp_path_factory.mktemp("adapters") / "mistakes.py"
    file.write_text(MISTAKES)

    def verify(name):
        if name.startswith("Redis") and shutil.which("redis-server") is None:
            pytest.skip("no redis-server; on Debian: apt-get install redis-server")
        system = name if name.startswith("etcd") else f"{file}:{name}"
        command = [sys.executable, "-m", "splitbrain", "verify", system, "--json"]
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=400, cwd=file.parent
        )
        findings = json.loads(done.stdout.splitlines()[-1])["findings"]
        wrong = {one["what"]: one["why"] for one in findings if one["result"] == "wrong"}
        assert done.returncode == (1 if wrong else 0), done.stderr
        assert wrong or len(findings) == 16
        return wrong

    return verify


def test_a_good_adapter_has_none(verified):
    assert verified("etcd") == {}


@pytest.mark.parametrize(
    ("name", "what", "says"),
    [
        (
            "TimeoutsAreRefusals",
            "a timeout is prompt, and is reported as an unknown outcome",
            "from `refusals`",
        ),
        (
            "ForgetsTheTimeout",
            "a timeout is prompt, and is reported as an unknown outcome",
            "give the driver the `timeout_s`",
        ),
        ("Shared", "each client has its own connection", "returned the same object twice"),
        ("Retries", "the driver does not retry writes", "it was sent twice"),
        (
            "CasIgnoresTheOldValue",
            "a cas succeeds only on the expected value",
            "from None on an existing key",
        ),
        (
            "LateAnswers",
            "a late response is not mistaken for the next one",
            "must not return the old connection",
        ),
        (
            "RedisTimeoutsAreRefusals",
            "a timeout is prompt, and is reported as an unknown outcome",
            "from `refusals`",
        ),
        ("RedisAsItsManualBegins", "the driver does not retry writes", "it was sent twice"),
        (
            "RedisReadsNextDoor",
            "an isolated node serves no stale reads",
            "read from the leader",
        ),
        (
            "etcd:StaleReads",
            "an isolated node serves no stale reads",
            "linearizable read",
        ),
    ],
)
@pytest.mark.long
def test_each_mistake_is_found(verified, name, what, says):
    wrong = verified(name)
    assert what in wrong, wrong
    assert says in wrong[what]
