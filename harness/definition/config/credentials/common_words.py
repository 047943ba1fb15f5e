"""Words that programs print whatever their password is; see `masking` for a secret that is one of them."""

_DEFAULT_PASSWORDS = """
    administrator default demo development docker dummy example guest localhost master password production public root
    sample secret testing token username 01234567890 00000000
"""
_SERVERS = """
    airflow cassandra celery clickhouse cockroach consul couchdb django elasticsearch etcd grafana influxdb kafka
    keycloak mariadb memcached minio mongodb mysql nats neo4j nginx oracle postgresql python rabbitmq raft redis
    temporal valkey vault wordpress zookeeper
"""
_MESSAGES = """
    aborted address assertion backend broken cache cannot check client closed cluster committed config connection
    corrupted crashed database deadlock debug denied disk error exception exited failed failure false fatal file
    follower found http index info internal invalid invariant killed leader lost memory message missing node none null
    overflow panicked primary process query queue range ready replica request reset response runtime segmentation server
    service signal socket stack started state status stopped storage store system table thread traceback transaction
    true unavailable unexpected unreachable value violated warning worker
"""
#: The harness compares these: the errors of operations, and the calls in the names of failpoint sites.
_IDENTIFIERS = """
    compacted expired mismatch refused timeout unknown
    create fallocate fdatasync fsync ftruncate mkdir msync open pwrite rename rmdir send symlink unlink
"""

COMMON_WORDS = frozenset(f"{_DEFAULT_PASSWORDS}{_SERVERS}{_MESSAGES}{_IDENTIFIERS}".split())
