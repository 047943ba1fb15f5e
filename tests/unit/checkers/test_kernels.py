"""The kernels: compiled where that is possible, never stale, and the same when they are interpreted."""

import os
import random
import shutil
import subprocess
import sys
import sysconfig
from array import array
from pathlib import Path

import pytest

from splitbrain.checkers import compiled
from splitbrain.checkers.compiled import arrays, build, fast
from splitbrain.harness.clusters import machine
from tests.mutants import interpreted
from tests.tiers import cases

ROOT = Path(__file__).parents[3]
FOLDER = Path(compiled.__file__).parent
COMPILED = pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")


def test_an_installation_with_a_compiler_has_compiled_them():
    has_headers = Path(sysconfig.get_path("include"), "Python.h").exists()
    if not has_headers or not shutil.which("gcc") or any(map(os.environ.get, compiled.SWITCHES)):
        pytest.skip("there is no C compiler, or compilation is switched off")
    assert fast.slowness() == ""
    assert arrays.full.__module__ == compiled.EXTENSION


@pytest.mark.integration
@COMPILED
@pytest.mark.skipif(not shutil.which("gcc"), reason="there is no gcc")
def test_a_compiler_without_the_flags_of_gcc_still_compiles_them(monkeypatch, tmp_path):
    compiler = tmp_path / "cc"
    compiler.write_text('#!/bin/sh\ncase "$*" in *-ftrack-macro*) exit 1;; esac\nexec gcc "$@"\n')
    compiler.chmod(0o755)
    monkeypatch.setenv("CC", str(compiler))
    monkeypatch.setattr(build, "translate", lambda *_: ["ANSWER = 42"])
    build.build(tmp_path / "built")
    (extension,) = (tmp_path / "built").iterdir()
    assert extension.name.startswith(compiled.EXTENSION)


def test_every_kernel_module_is_built():
    assert {path.stem for path in FOLDER.glob("*.py")} == {*compiled.MODULES, "__init__", "build", "fast"}


@pytest.mark.integration
@COMPILED
@pytest.mark.parametrize("name", [*compiled.MODULES, "build"])
def test_the_extension_is_not_used_after_any_source_has_changed(tmp_path, monkeypatch, name):
    shutil.copytree(FOLDER, tmp_path, dirs_exist_ok=True)
    monkeypatch.setattr(compiled, "__file__", str(tmp_path / "__init__.py"))
    assert compiled._load()[0] is not None
    with (tmp_path / f"{name}.py").open("a") as file:
        file.write("#")
    assert compiled._load() == (None, "their source has changed since they were compiled")


def test_doctor_says_that_checks_are_slower_without_the_extension(monkeypatch):
    for switch in compiled.SWITCHES:
        monkeypatch.delenv(switch, raising=False)
    monkeypatch.setattr(compiled, "EXTENSION", "no_such_extension")
    monkeypatch.setattr(compiled, "WHY_INTERPRETED", compiled._load()[1])
    monkeypatch.setattr(compiled, "IS_COMPILED", False)
    remedy = machine.facts()["checkers"].remedy
    assert remedy.startswith("checks are slower")
    assert "needs a C compiler" in remedy


def test_a_name_in_two_kernel_modules_is_rejected(tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.py").write_text("def same() -> int:\n    return 1\n")
    with pytest.raises(ValueError, match=r"b\.py defines same"):
        list(build.translate(tmp_path, "ab"))


@COMPILED
def test_an_index_out_of_range_is_an_error():
    for index in (1, -1):
        with pytest.raises(IndexError):
            arrays.take(array("q", [7]), array("q", [index]))


@pytest.mark.parametrize("module", [arrays, interpreted(arrays)], ids=["installed", "interpreted"])
def test_sorting_and_numbering(module):
    rng = random.Random(1)
    for count in (0, 1, 15, 16, 17, 100, 1000):
        keys = [rng.choice((n, rng.randrange(9), -(1 << 63), (1 << 63) - 1)) for n in range(count)]
        assert module.sort_order(array("q", keys)).tolist() == sorted(range(count), key=keys.__getitem__)
        numbering, expected = module.Numbering(), {}
        for pair in zip(reversed(keys), keys, strict=True):
            assert numbering.find(*pair) == expected.get(pair, -1)
            assert numbering.number(*pair) == expected.setdefault(pair, len(expected))


VERDICTS = """
import random, sys
sys.path.insert(0, "benchmarks")
import linearizability_fuzz, reader_fuzz
from splitbrain.checkers import check_linearizable
for seed in range({count}):
    form, data, mapping, order = reader_fuzz.random_file(random.Random(seed))
    print(reader_fuzz.outcome(data, form, mapping, order)[0])
    rng = random.Random(seed)
    print(check_linearizable(*linearizability_fuzz.random_history(rng, rng.choice(("kv", "string-kv", "counter")))))
"""


@pytest.mark.integration
@COMPILED
@pytest.mark.parametrize("count", cases([60, 10_000], default=[60]))
def test_verdicts_are_the_same_interpreted(count):
    argv = [sys.executable, "-P", "-c", VERDICTS.format(count=count)]
    one, other = (
        subprocess.run(
            argv,
            cwd=ROOT,
            env=os.environ | {"PYTHONHASHSEED": "0"} | more,
            capture_output=True,
            text=True,
            check=True,
        ).stdout.split("\n")
        for more in ({}, {"SPLITBRAIN_INTERPRETED": "1"})
    )
    assert len(one) > 2 * count
    assert one == other
