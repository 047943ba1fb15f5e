"""An embedded store with a log that is compacted at 64 KiB, and a choice of defects."""

import json
import os
import tempfile
import threading
from pathlib import Path

import splitbrain


class LogStore(splitbrain.Embedded):
    takes_payloads = True
    ready_timeout_s = 3
    defect = "none"

    def open(self, directory):
        self.lock, self.path = threading.Lock(), Path("log")
        self.has_failed = False
        self.path.touch()
        if self.defect == "no-reopen" and self.path.stat().st_size:
            raise ValueError("bad header")
        return dict(map(json.loads, self.path.read_text().splitlines()))

    def read(self, state, key):
        with self.lock:
            return state.get(key)

    def write(self, state, key, value):
        with self.lock, self.path.open("ab", buffering=0) as log:
            if self.defect == "short-values":
                value = value[:500]
            if self.defect == "scratch-files":
                tempfile.NamedTemporaryFile(dir=".", suffix=".sort").close()
            if self.has_failed:
                raise splitbrain.Refused("read-only after a disk error")
            self.has_failed = True
            record = line(key, value)
            if (count := log.write(record)) < len(record):
                log.truncate(log.tell() - count)
                raise OSError("the disk is full")
            os.fsync(log.fileno())
            self.has_failed = False
            state[key] = value
            if log.tell() > 1 << 16:
                target = self.path if self.defect == "in-place" else Path("next")
                target.write_bytes(b"".join(line(*pair) for pair in state.items()))
                target.replace(self.path)


class WithDeletes(LogStore):
    def delete(self, state, key):
        if self.defect == "delete-not-logged":
            state.pop(key, None)
        elif self.defect != "wrong-requests":
            self.write(state, key, None)

    def scan(self, state, prefix):
        with self.lock:
            keys = [key for key in state if key.startswith(prefix) or self.defect == "wrong-requests"]
            return {key.encode(): state[key] for key in keys}


def line(key, value):
    return json.dumps([key, value]).encode() + b"\n"
