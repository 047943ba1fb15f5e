"""Adapters of correct servers, with the programming error that the option `mistake` names."""

import runpy
import time
from pathlib import Path

Abd = runpy.run_path(str(Path(__file__).with_name("designs.py")))["Abd"]


class Mistaken(Abd):
    """The mistakes begin after half a second, so each method has worked before."""

    mistake = "none"
    failover_s, restart_s, ready_timeout_s = 0.5, 0.5, 2.0

    def form(self, node):
        self.begins_s = time.monotonic() + 0.5
        *_, self.last_address = node.nodes.values()

    def makes(self, mistake):
        return self.mistake == mistake and time.monotonic() > self.begins_s

    def leads(self, node):
        return self.status(node)["trem"] if self.makes("leads") and node.number == 2 else node.number == 1

    def connect(self, node, timeout_s):
        return super().connect(node, timeout_s) if not self.makes("connect") else super().connect(node)

    def status(self, node):
        return Abd().status(node)

    def read(self, db, key):
        if self.makes("read") or (self.makes("one-node") and db.getpeername()[0] == self.last_address):
            return key.decode()
        if self.makes("once"):
            self.mistake = "none"
            return key.decode()
        if self.makes("timeout"):  # this is no mistake: it is how a stuck server looks
            raise TimeoutError
        return {key} if self.makes("result") else super().read(db, key)

    def write(self, db, key, value):
        super().write(db, key, value)
        if self.makes("write"):
            self.log(key)


class RefusesAll(Mistaken):
    refusals = (Exception,)
