"""Run the command line inside the test process; tests get `run_command` as the fixture `cli`.

A subprocess spends most of its time on imports. Start one only where the process is the subject of the test: signals,
resource limits, hash seeds, imported modules, installation.
"""

import contextlib
import io
import json
import pickle
import sys
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import NamedTuple

from splitbrain.checkers.plugins import own_code
from splitbrain.harness import cli
from splitbrain.harness.addons.asyncio.declaration import load_test
from splitbrain.harness.addons.asyncio.sim.isolation.modules import file_of, is_user_module
from splitbrain.harness.definition import drivers, workloads

#: The caches that keep user-defined code for the life of a process.
USER_CODE_CACHES = (own_code._from_file, drivers.by_name, workloads._load_user_workload, load_test)


class CommandResult(NamedTuple):
    """The exit code and the output of a command, named as in `subprocess.CompletedProcess`."""

    returncode: int
    stdout: str
    stderr: str

    @property
    def json(self):
        """The summary that `--json` prints as the last line."""
        assert self.stdout, self.stderr
        return json.loads(self.stdout.splitlines()[-1])


class InlineExecutor(Executor):
    """An executor that runs each task when it is submitted. Arguments and results are pickled, as for a worker."""

    def submit(self, function, /, *args):
        future = Future()
        result = function(*pickle.loads(pickle.dumps(args)))
        future.set_result(pickle.loads(pickle.dumps(result)))
        return future


def run_command(*args, cwd="."):
    """Run `splitbrain ARGS` in the directory `cwd`. The output of child processes is not captured."""
    stdout, stderr = (io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in range(2))
    with (
        contextlib.chdir(cwd),
        contextlib.redirect_stdout(stdout),
        contextlib.redirect_stderr(stderr),
        user_code_unloaded(),
    ):
        try:
            code = cli.main([str(arg) for arg in args])
        except SystemExit as error:  # from argparse
            code = error.code
    return CommandResult(code, stdout.buffer.getvalue().decode(), stderr.buffer.getvalue().decode())


@contextlib.contextmanager
def user_code_unloaded():
    """Unload the user-defined code that the block loads, so that the next command imports it as a new process would."""
    path, modules = [*sys.path], {*sys.modules}
    try:
        yield
    finally:
        if added := {*sys.path} - {*path}:
            sys.path[:] = path
            for name in sys.modules.keys() - modules:
                file = file_of(sys.modules[name])
                if is_user_module(name, file) and any(map(Path(file).is_relative_to, added)):
                    del sys.modules[name]
            for directory in added:
                sys.path_importer_cache.pop(directory, None)
            for cache in USER_CODE_CACHES:
                cache.cache_clear()
