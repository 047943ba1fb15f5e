"""A workload and checkers, as in docs/own-workload.md."""

import splitbrain
from splitbrain.generators import ask


class Hot(splitbrain.Workload):
    contract, model, final = "register", "etcd-register", "read"
    options = {"most": 3}

    def operations(self, settings, random):
        while True:
            yield ask("write", "x", random.randrange(settings["most"]))
            yield ask("read", "x")


class NoThree:
    def check(self, history):
        return ["a read returned 3" for op in history.operations if op.f == "read" and op.result == 3]
