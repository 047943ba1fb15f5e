"""An application without a leader, as in docs/applications.md, with a fault that runs a command on a node."""

import splitbrain
from mydb import MyDb


class Application(splitbrain.System):
    port, mode = 7000, "safe"
    roles, client_roles = ("api", "worker"), ("api",)
    failover_s, restart_s, settle_s, status_timeout_s = 0, 0.5, 1, 2
    inapplicable_faults = {"clock-skew": "it reads no clock"}
    remove_if_empty = ["journal"]
    start, connect, call, read, write = MyDb.start, MyDb.connect, MyDb.call, MyDb.read, MyDb.write

    def is_settled(self, db):
        return True

    @splitbrain.fault(aim="one")
    def greet(self, node):
        assert node.run("echo", "hello", timeout_s=5) == "hello\n"
