# mine.py
import splitbrain
from splitbrain.generators import ask


class Hot(splitbrain.Workload):
    contract = "register"  # its operations mean what those of `register` do
    model = "etcd-register"  # checks the history
    final = "read"  # sent once per key, after the last fault

    def operations(self, settings, random):
        while True:
            if random.random() < 0.5:
                yield ask("read", "x")
            else:
                yield ask("write", "x", random.randrange(3))  # 0, 1 or 2

class NoThree:
    """No client writes a 3, so no read may return one."""

    def check(self, history):
        reads = [op for op in history.operations if op.f == "read"]
        return [("a read returned 3", [op]) for op in reads if op.result == 3]
