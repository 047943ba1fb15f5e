"""Runs commands of this checkout, or of any commit, each in a process of its own."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[3]
RELEASE = "443c3236"  # the last one, 0.13.0
UNPACKED = ROOT / "build" / "releases"
COMPILE = "import hatch_build, pathlib; here = pathlib.Path.cwd(); hatch_build.install_kernels(here, here)"
_unpacking = threading.Lock()


class MissingCommit(Exception):
    pass


class Outcome(NamedTuple):
    code: int
    cpu_s: float  # without the start of Python
    output: str = ""


def require(commit):
    found = subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False)
    if found.returncode:
        raise MissingCommit(f"this checkout lacks the commit {commit}; fetch it with git fetch --unshallow")


def unpack(commit, folder, *paths):
    """Write a commit's files into the folder: all of them, or those below the paths."""
    require(commit)
    archive = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)


def source_of(commit):
    """Return the folder with a commit's source and its compiled checkers. It is made once, in about half a minute."""
    require(commit)
    name = subprocess.check_output(["git", "rev-parse", "--short=8", commit], cwd=ROOT, text=True).strip()
    folder = UNPACKED / name
    with _unpacking:
        if not folder.exists():
            UNPACKED.mkdir(parents=True, exist_ok=True)
            partial = Path(tempfile.mkdtemp(dir=UNPACKED))
            unpack(commit, partial)
            if (partial / "checkers" / "compiled" / "build.py").exists():
                subprocess.run([sys.executable, "-c", COMPILE], cwd=partial, check=True)
            try:
                partial.rename(folder)
            except OSError:  # another process has made it meanwhile
                shutil.rmtree(partial)
    return folder


class Version:
    """The splitbrain of a commit, or without one that of this checkout. Nothing is unpacked until it is needed."""

    def __init__(self, commit=None):
        if commit:
            require(commit)
        self.commit = commit
        self.name = commit or "this checkout"
        self._idle_servers = []

    def run(self, arguments, folder):
        """Run a command in that folder, where its output goes to `output.txt`."""
        try:
            server = self._idle_servers.pop()
        except IndexError:
            server = self._start_server()
        print(json.dumps([arguments, str(folder)]), file=server.stdin, flush=True)
        code, cpu_s = json.loads(server.stdout.readline())
        self._idle_servers.append(server)
        return Outcome(code, cpu_s, (folder / "output.txt").read_text(errors="replace"))

    def _start_server(self):
        source = source_of(self.commit) if self.commit else ROOT
        environment = os.environ.copy()
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # else each command would compile its modules again
        if self.commit:
            environment["PYTHONPATH"] = str(source)
        command = [sys.executable, "-P", Path(__file__).with_name("fork_server.py"), source]
        return subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def close(self):
        while self._idle_servers:
            self._idle_servers.pop().communicate()
