"""Imports one version of splitbrain, and forks for each command: most checks take less time than their imports.

    python fork_server.py SOURCE

Each line of input is `[arguments, folder]`, and each line of output `[exit code, CPU seconds]`.
"""

import gc
import importlib
import json
import multiprocessing
import os
import pkgutil
import sys
from pathlib import Path

import splitbrain
from splitbrain import checkers
from splitbrain.harness import cli

COMMAND_S_MAX = 600
CLEANUP_S_MAX = 30


def command(arguments, folder):
    os.chdir(folder)
    output = os.open("output.txt", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    os.dup2(output, sys.stdout.fileno())
    os.dup2(output, sys.stderr.fileno())
    sys.argv = ["splitbrain", *arguments]
    sys.exit(cli.main())


def cpu_of_children_s():
    times = os.times()
    return times.children_user + times.children_system


def serve():
    for line in sys.stdin:
        before_s = cpu_of_children_s()
        child = multiprocessing.get_context("fork").Process(target=command, args=json.loads(line))
        child.start()
        child.join(COMMAND_S_MAX)
        child.terminate()  # a run then cleans up
        child.join(CLEANUP_S_MAX)
        child.kill()
        child.join()
        print(json.dumps([child.exitcode, cpu_of_children_s() - before_s]), flush=True)


if __name__ == "__main__":
    source = Path(sys.argv[1]).resolve()
    if Path(splitbrain.__file__).resolve().parents[1] != source:
        sys.exit(f"splitbrain was imported from {splitbrain.__file__}, and not from {source}")
    importlib.import_module("splitbrain.harness.commands.check")
    for module in pkgutil.walk_packages(checkers.__path__, "splitbrain.checkers."):
        if module.name != "splitbrain.checkers.compiled.build":
            importlib.import_module(module.name)
    gc.freeze()
    serve()
