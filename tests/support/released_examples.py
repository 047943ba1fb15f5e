"""A command for each example of the last release; `tests/e2e/releases/test_promise.py` runs them with today's code."""

from typing import NamedTuple


class Example(NamedTuple):
    """A shell command that runs in a copy of `examples/`, with its exit code and some words of its output."""

    command: str
    code: int
    words: str
    #: What the machine must have: programs, "tracer" for `--cluster virtual`, and "engine" for Docker. With
    #: "redis-server", one listens on `$PORT`.
    needs: tuple[str, ...] = ()
    #: The arguments of `pip install`.
    packages: str = ""
    is_long: bool = True


def valid(command, **more):
    return Example(command, 0, "VALID  seed 1", **more)


def replayed(failure, **more):
    command = f"splitbrain replay failures/{failure}"
    return Example(command, 1, "the failure was reproduced", needs=("tracer",), **more)


def planned(adapter, **more):
    """For an adapter whose server CI lacks: load it, validate its declarations, and draw a plan for it."""
    config = f"splitbrain.Config(system='{adapter}', cluster='local', time_limit_s=1)"
    program = f"import splitbrain; print('has operations:', bool(splitbrain.draw_plan({config}).ops))"
    return Example(f'python -c "{program}"', 0, "has operations: True", **more)


def node(workload, **more):
    program = f"maelstrom/{workload.replace('-', '_')}.py"
    short = "--node-count 3 --time-limit 2 --rate 60 --seed 1"
    return valid(f"splitbrain maelstrom -w {workload} --bin {program} {short}", **more)


def recorded(command, *needs, **more):
    command = f"cd recorders && {command} $PORT $PORT && splitbrain check history.jsonl --strict"
    return Example(command, 0, "valid: linearizable", needs=("redis-server", *needs), **more)


SHORT = "--time-limit 5 --rate 10 --seed 1"
RAFTOS = "--no-deps msgpack raftos==0.2.6"

#: By the example's file.
EXAMPLES = {
    "own_model.py": Example("python own_model.py", 0, "read 3 while the largest value was 5", is_long=False),
    "porcupine_model.py": Example("python porcupine_model.py", 0, "invalid: not linearizable", is_long=False),
    "run_from_python.py": Example("python run_from_python.py", 0, "verdict: INVALID", is_long=False),
    "primary_backup.py": Example(
        "splitbrain sim run primary_backup.py:scenario --seeds 0:50 --fault kill,partition --jobs 1 --shrink-time 0",
        1,
        "not linearizable",
        is_long=False,
    ),
    "tinyraft/adapter.py": valid(
        f"splitbrain run --system tinyraft/adapter.py:Tiny --cluster virtual --fault kill {SHORT}",
        needs=("tracer",),
        is_long=False,
    ),
    # -- histories
    "recorders/replica_reads.py": recorded("python replica_reads.py", is_long=False),
    "recorders/replica_reads.go": recorded("go run recorder.go replica_reads.go", "go"),
    "recorders/ReplicaReads.java": recorded("javac *.java && java ReplicaReads", "javac"),
    # -- Maelstrom's nodes
    "maelstrom/broadcast.py": node("broadcast"),
    "maelstrom/echo.py": node("echo"),
    "maelstrom/g_counter.py": node("g-counter"),
    "maelstrom/g_set.py": node("g-set"),
    "maelstrom/kafka.py": node("kafka"),
    "maelstrom/lin_kv.py": node("lin-kv", is_long=False),
    "maelstrom/lin_mutex.py": node("lin-mutex"),
    "maelstrom/pn_counter.py": node("pn-counter"),
    "maelstrom/txn_list_append.py": node("txn-list-append"),
    "maelstrom/txn_rw_register.py": node("txn-rw-register"),
    "maelstrom/unique_ids.py": node("unique-ids"),
    # -- bugs of asyncio programs
    "found/kademlia_lookup.py": Example(
        "splitbrain sim run found/kademlia_lookup.py:scenario --seeds 0:100 --shrink-time 0",
        1,
        "does not find it",
        packages="kademlia==2.2.3",
    ),
    "found/raftos_stale_read.py": Example(
        "splitbrain sim run found/raftos_stale_read.py:scenario --fault kill --shrink-time 0",
        1,
        "<== violation",
        packages=RAFTOS,
    ),
    "found/redis_cancelled.py": Example(
        "splitbrain sim run found/redis_cancelled.py:scenario --fault latency --shrink-time 0",
        1,
        "own pages",
        packages="redis==4.5.1",
    ),
    "found/saq_swept.py": Example(
        "splitbrain sim run found/saq_swept.py:scenario --shrink-time 0",
        1,
        "Status.ABORTED",
        packages="saq[redis]==0.26.4",
    ),
    # -- adapters with their servers
    "go_client/adapter.py": valid(
        "cd go_client && CGO_ENABLED=0 go build -o etcd-client main.go && "
        f"splitbrain run --system adapter.py:GoClient --cluster local --nodes 3 --fault none {SHORT}",
        needs=("go", "etcd"),
    ),
    "protocols/etcd_command.py": valid(
        f"splitbrain run --system protocols/etcd_command.py:Etcdctl --cluster local --nodes 3 --fault none {SHORT}",
        needs=("etcd", "etcdctl"),
    ),
    "orders/orders.py": valid(
        f"BOOKING=atomic splitbrain run --config orders/orders.toml --fault none {SHORT}", needs=("engine",)
    ),
    "stores/raftos_kv.py": Example(
        "splitbrain run --system stores/raftos_kv.py:Raftos --cluster virtual --nodes 3 --fault basic-restart "
        "--time-limit 9 --rate 5 --seed 0",
        1,
        "recovery: reads fail",
        needs=("tracer",),
        packages=RAFTOS,
    ),
    # -- saved failures
    "splitbrain.toml": replayed("pysyncobj-deposed-leader", is_long=False),
    "stores/duck_db.py": replayed("duckdb-early-read", packages="duckdb==2.0.1"),
    "stores/rocks_dict.py": replayed("rocksdict-open", packages="rocksdict==0.3.29"),
    "stores/turso_db.py": replayed("turso-failed-commit", packages="pyturso==0.8.4"),
    # -- adapters without their servers
    "jobs/jobs.py": planned("jobs/jobs.py:Mailer", is_long=False),
    "protocols/couchdb_http.py": planned("protocols/couchdb_http.py:CouchDb", is_long=False),
    "protocols/h2_sql.py": planned("protocols/h2_sql.py:H2", is_long=False),
    "protocols/kvrocks_redis.py": planned("protocols/kvrocks_redis.py:Kvrocks", is_long=False),
    "stores/beanstalk.py": planned("stores/beanstalk.py:Beanstalk", packages="greenstalk"),
    "stores/dqlite_demo.py": planned("stores/dqlite_demo.py:Dqlite", is_long=False),
    "stores/minio_cluster.py": planned("stores/minio_cluster.py:Minio", is_long=False),
    "stores/open_ldap.py": planned("stores/open_ldap.py:Ldap", packages="ldap3"),
    "stores/oxide_db.py": planned("stores/oxide_db.py:OxideDb", packages="oxidedb"),
    "stores/redis_raft.py": planned("stores/redis_raft.py:RedisRaft", is_long=False),
    "stores/slate_db.py": planned("stores/slate_db.py:SlateDb", packages="slatedb"),
    "stores/toy_db.py": planned("stores/toy_db.py:ToyDb", is_long=False),
}
#: The examples that import splitbrain and have no command, with the reasons.
NOT_RUN = {
    "dqlite.py": "its driver needs Python 3.13, and CI runs the tests on 3.11",
}
