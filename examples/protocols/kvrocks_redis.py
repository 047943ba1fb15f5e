"""One node of Apache Kvrocks over the Redis protocol: splitbrain verify kvrocks_redis.py:Kvrocks."""

from splitbrain import Node
from splitbrain.adapters import RedisSystem


class Kvrocks(RedisSystem):
    port, node_count = 6666, 1

    def start(self, node: Node) -> list[str]:
        return ["kvrocks", "--bind", node.address, "--dir", node.data, "--log-dir", "stdout"]
