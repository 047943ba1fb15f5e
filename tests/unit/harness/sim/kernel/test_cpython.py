"""The simulator rejects an interpreter on which one of its assumptions about CPython does not hold."""

import ast
import asyncio
import contextvars
import ctypes
import functools
import gc
import itertools
import os
import pkgutil
import platform
import sys
import threading
import types
from asyncio import sslproto
from pathlib import Path

import pytest

from splitbrain.harness.addons.asyncio.sim.patches.install import importing
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.kernel import cpython

REAL_REFERENTS = gc.get_referents


@pytest.fixture(autouse=True)
def unchecked():
    cpython.check_interpreter.cache_clear()


def hidden_from_the_collector(is_hidden):
    return gc, "get_referents", lambda obj: [] if is_hidden(obj) else REAL_REFERENTS(obj)


class OtherHandle:
    _run = asyncio.Handle._run

    def __init__(self, callback, args, loop, context):
        self._function, self._arguments = callback, args


class OtherLayout:
    def __init__(self):
        self._renamed = None


BREAKAGES = {  # by words of the assumption: the attribute that a different interpreter would have
    "is CPython": (platform, "python_implementation", lambda: "PyPy"),
    "asyncio handle": (asyncio, "Handle", OtherHandle),
    "asyncio task": (asyncio, "Task", OtherLayout),
    "__await__": hidden_from_the_collector(lambda obj: type(obj).__name__ == "coroutine_wrapper"),
    "TLS protocol": (sslproto, "SSLProtocol", OtherLayout),
    "started threads": (threading, "enumerate", list),
    "reentrant lock": (cpython, "PyRLock", OtherLayout),
    "os.environ": (os, "environb", type("Separate", (dict,), {})()),
    "reference counts": (sys, "getrefcount", lambda obj: 1 << 30),
    "datetime": hidden_from_the_collector(lambda obj: isinstance(obj, types.MappingProxyType)),
    "changed in place": (cpython, "_POINTER_BYTES", 1),
    "a flag marks": (cpython, "SubprocessTransport", int),
    "lru_cache": hidden_from_the_collector(lambda obj: isinstance(obj, type(functools.cache(hex)))),
    "threading.local": hidden_from_the_collector(lambda obj: isinstance(obj, threading.local)),
    "itertools.cycle": hidden_from_the_collector(lambda obj: isinstance(obj, itertools.cycle)),
    "context variable": hidden_from_the_collector(lambda obj: isinstance(obj, contextvars.ContextVar)),
}


def rejection(start=lambda: World(seed=1)):
    with pytest.raises(SetupError) as raised:
        start()
    return str(raised.value)


def test_this_interpreter_is_accepted():
    assert World(seed=1).run(lambda: asyncio.sleep(1, "done")) == "done"
    assert cpython.check_interpreter.cache_info().currsize == 1


@pytest.mark.parametrize("assumption", cpython.ASSUMPTIONS)
def test_a_broken_assumption_is_named_alone(assumption, monkeypatch):
    (breakage,) = (breakage for words, breakage in BREAKAGES.items() if words in assumption)
    with monkeypatch.context() as patch:
        patch.setattr(*breakage)
        message = rejection()
    assert f"do not hold: {assumption}. Use a version of CPython" in message
    assert platform.python_version() in message


@pytest.mark.parametrize("name", cpython.PRIVATE_NAMES)
def test_a_missing_private_name_is_named(name, monkeypatch):
    module, _, path = name.partition(":")
    owner, _, attribute = path.rpartition(".")
    with monkeypatch.context() as patch:
        patch.delattr(pkgutil.resolve_name(f"{module}:{owner}"), attribute)
        message = rejection()
    assert f"{name} exists" in message


def test_an_interpreter_without_the_c_api_is_rejected_before_anything_is_patched(monkeypatch):
    with monkeypatch.context() as patch:
        patch.delattr(ctypes, "pythonapi")
        message = rejection(importing().__enter__)
    assert "methods of datetime can be replaced" in message
    assert callable(cpython.dt.datetime.utcnow)


@pytest.mark.integration
def test_no_other_module_of_the_simulator_uses_internals():
    """A private attribute must be one that the simulator defines itself."""
    trees = {path: ast.parse(path.read_text()) for path in Path(cpython.__file__).parents[1].rglob("*.py")}
    del trees[Path(cpython.__file__)]
    nodes = [(path.name, node) for path, tree in trees.items() for node in ast.walk(tree)]
    attributes = [(file, node) for file, node in nodes if isinstance(node, ast.Attribute)]
    defined = {node.name for _, node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
    defined |= {
        node.id for _, node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    }
    defined |= {
        node.attr
        for _, node in attributes
        if isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self"
    }
    private = [(file, node.attr) for file, node in attributes if node.attr[0] == "_" and node.attr[-1] != "_"]
    assert len(private) > 500
    assert {(file, name) for file, name in private if name not in {*defined, "_replace"}} == set()
    assert [file for file, node in attributes if node.attr in ("pythonapi", "getrefcount", "__flags__")] == []
