"""The base class of adapters for servers that speak the Redis protocol. Only a subclass needs the package `redis`.

Each method from `read` on performs one operation of a test on the connection `db`. Values are stored as JSON, which
`decode_value` reads. A *register* is a key with one value, and `cas` (compare-and-set) changes it only if it is `old`.
*Refusals* are the errors which mean that a request had no effect.

Any other error leaves the outcome of a write unknown, since Redis rolls back neither a script nor a transaction. Scans
are not tested on a Redis Cluster, where SCAN covers one node. The default connection speaks RESP2; a subclass's
`connect` may use `protocol=3` or `decode_responses=True`.
"""

from __future__ import annotations

import importlib
import json
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, System
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.errors import SetupError

SCAN_BATCH = 1_000
#: A Lua script: if the key has the value ARGV[1], set it to ARGV[2] and return 1; otherwise return 0.
CAS = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('set', KEYS[1], ARGV[2]) and 1 or 0"
#: A Lua script: empty a list, and return all that it held.
DRAIN = "local all = redis.call('lrange', KEYS[1], 0, -1); redis.call('del', KEYS[1]); return all"


class RedisSystem(System):
    """The base class of adapters for the Redis protocol. Its connection is a `redis.Redis` that never retries.

    It has registers, sets, queues, counters and unique IDs. `cas` and `drain` are Lua scripts; for a server without
    those, set them to None. The errors READONLY, LOADING, MOVED and ASK are the default `refusals`.

    Attributes:
        redis_user, password: for AUTH.
        tls_ca_file: turns on TLS, and has the certificates to trust.
    """

    port = 6379
    redis_user = ""
    password = ""
    tls_ca_file = ""
    # For an *external* cluster, which the user runs and which has other data too: a scan also walks over that data,
    # and this is the command that the user is shown for removing a run's keys.
    _scan_walks_all_keys = True
    _external_removal = (
        "redis-cli -h {host} -p {port} --scan --pattern '{prefix}*' "
        "| sed 's/^/DEL /' | redis-cli -h {host} -p {port}"
    )
    _has_shards: bool | None = None  # None until the server has been asked

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        defaults = _client_module().REFUSALS  # importing it now also shows which packages the clients need
        # `System.refusals` hides those of any class that comes after it.
        before_system = cls.__mro__[: cls.__mro__.index(System)]
        has_own_refusals = any("refusals" in vars(base) for base in before_system)
        if not has_own_refusals:
            cls.refusals = defaults

    def connect(self, node: Node, timeout_s: float) -> Any:
        """Connect to the node's `port`."""
        return _client_module().connection_to(
            node.address, timeout_s, self.port, self.password, self.tls_ca_file, self.redis_user
        )

    def read(self, db: Any, key: str) -> Any:
        return decode_value(db.get(key))

    def write(self, db: Any, key: str, value: Any) -> None:
        db.set(key, json.dumps(value))

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return bool(db.set(key, json.dumps(new), nx=True))
        return bool(db.eval(CAS, 1, key, json.dumps(old), json.dumps(new)))  # 1 is the number of keys

    def delete(self, db: Any, key: str) -> None:
        db.delete(key)

    def scan(self, db: Any, prefix: str) -> dict[str, Any]:
        """SCAN returns at least the keys that exist from its start to its end."""
        if self._has_shards is None:
            self._has_shards = _client_module().is_part_of_cluster(db)
        if self._has_shards:
            raise NotImplementedError("SCAN covers only one node of a cluster")
        values = {}
        for key in db.scan_iter(f"{prefix}*", SCAN_BATCH):
            name = key.decode() if isinstance(key, bytes) else key  # that depends on `decode_responses`
            values[name] = self.read(db, key)
        return values

    def add(self, db: Any, key: str, element: Any) -> None:
        db.rpush(key, json.dumps(element))

    def elements(self, db: Any, key: str) -> list[Any]:
        return [decode_value(element) for element in db.lrange(key, 0, -1)]

    enqueue = add

    def dequeue(self, db: Any, key: str) -> Any:
        return decode_value(db.lpop(key))

    def drain(self, db: Any, key: str) -> list[Any]:
        return [decode_value(element) for element in db.eval(DRAIN, 1, key)]

    def increase(self, db: Any, key: str, number: int) -> None:
        db.incrby(key, number)

    def count(self, db: Any, key: str) -> Any:
        return decode_value(db.get(key))

    def next_id(self, db: Any, key: str) -> Any:
        if self.external_prefix:  # `key` begins with the run's prefix, which must stay in front
            return db.incrby(f"{key}/ids", 1)
        return db.incrby(f"ids/{key}", 1)


def _client_module() -> Any:
    """Import `redis_client` on first use, so that this module loads without the package `redis`."""
    try:
        return importlib.import_module(f"{__package__}.redis_client")
    except ModuleNotFoundError as error:
        from splitbrain._origin import install_command  # noqa: PLC0415 - it would delay the start of nodes

        raise SetupError(
            f"RedisSystem needs the package {error.name}; {install_command('databases')}"
        ) from None
