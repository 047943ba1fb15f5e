from shards import Shards


class Declared(Shards):
    failover_s, restart_s, has_unique_terms = 0, 0.5, False
    cas = None


class SplitBrain(Declared):
    has_unique_terms = True
