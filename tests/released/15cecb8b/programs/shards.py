from mydb import MyDb


class Shards(MyDb):
    """Each node reports the term of the shard that it leads."""

    def leads(self, node):
        super().leads(node)
        return 1


class Single(MyDb):
    node_count, restart_s = 1, 0.5
