"""Builds the extension: translates the kernels into Cython's pure-Python mode, and compiles them.

The translation only adds types and inlines constants, by the rules in `checkers.compiled`. So the kernels need not
import Cython, and pass the type checker unchanged. This file runs in a build environment, where splitbrain cannot be
imported: ``python build.py DIRECTORY [COMPILER FLAG ...]`` writes the extension to the directory.

A *kernel* is a plain Python module of inner loops in this package. All kernels become one Cython source file.
"""

from __future__ import annotations

import ast
import gc
import os
import re
import runpy
import sys
import sysconfig
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

_PACKAGE = "splitbrain.checkers.compiled"
#: The Cython type for each annotation in a kernel. Other annotations, except kernel classes, become `object`.
_C_TYPES = {
    "int": "cython.longlong",
    "bool": "cython.bint",
    "Ints": "cython.longlong[::1]",
    "Buffer": "cython.uchar[::1]",
    "Bytes": "cython.const[cython.uchar][::1]",
}
_DIRECTIVES = {
    "language_level": 3,
    "boundscheck": True,
    "wraparound": False,
    "initializedcheck": False,  # a buffer that was never set has the length 0, so the bounds check covers it
    "infer_types": False,
    "auto_pickle": False,
    "binding": False,
    "emit_code_comments": False,
}
#: The functions of the innermost loops, which are compiled inline.
_INLINED = {
    *("append", "mix", "_hash", "_slot", "length", "element", "step_kind", "new_list", "outcome", "rank"),
    *(
        "next_byte",
        "name",
        "to_value",
        "pass_comma",
        "_after",
        "after",
        "add_field",
        "type_token",
        "_pass_name",
        "_add_value",
        "_put",
    ),
}
#: With -O1, the build takes a fifth less time, but checks take up to a fifth longer.
_FLAGS = () if os.name == "nt" else ("-O2", "-g0", "-fwrapv", "-Wno-all", "-w")
#: Other compilers reject these.
_GCC_FLAGS = (
    "-ftrack-macro-expansion=0",  # parses faster
    '-DCYTHON_SMALL_CODE=__attribute__((optimize("O0")))',  # Cython's mark for code that rarely runs
)
#: Replacements in the generated C, which halve the time to compile it. It also works if one does not apply.
_C_REPLACEMENTS = {
    # The wrappers through which Python calls the kernels are half of the code, and have no loops.
    r"\nstatic (?=(PyObject \*|int )__pyx_(pw|setprop|tp)_)": "\nstatic CYTHON_SMALL_CODE ",
    # Cython's helpers convert arguments and count references. Inlining them everywhere gains nothing.
    r"static CYTHON_INLINE (?![^(\n]*__pyx_f_)": "static CYTHON_UNUSED ",
    # Without line numbers, which refer to a temporary file, a function needs only one path for errors.
    r"__pyx_lineno = lineno;": "__pyx_lineno = 1;",
}
#: One build serves this Python and all later ones, except those without the global interpreter lock.
HAS_STABLE_ABI = sys.implementation.name == "cpython" and not sysconfig.get_config_var("Py_GIL_DISABLED")


def _expression(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


def _int64_literal(value: int) -> ast.expr:
    """Return a 64-bit literal. Without the cast, Cython would turn a large number into a Python object."""
    return _expression(f"cython.cast(cython.longlong, {value})")


class _Translator(ast.NodeTransformer):
    """Adds Cython's declarations to the definitions of one kernel module."""

    def __init__(self, constants: dict[str, int], classes: set[str]) -> None:
        self.constants = constants
        self.classes = classes

    def c_type(self, annotation: ast.expr | None) -> ast.expr:
        name = "object" if annotation is None else ast.unparse(annotation)
        return _expression(name if name in self.classes else _C_TYPES.get(name, "object"))

    def visit_Name(self, node: ast.Name) -> ast.expr:
        if node.id == "_handle_signals":
            return _expression("PyErr_CheckSignals")
        if node.id not in self.constants:
            return node
        value = self.constants[node.id]
        return _expression(str(value)) if abs(value) < 1 << 31 else _int64_literal(value)

    def visit_BinOp(self, node: ast.BinOp) -> ast.expr:
        self.generic_visit(node)
        if isinstance(node.op, ast.LShift):  # in C, the result has the type of the left operand
            node.left = _expression(f"cython.cast(cython.longlong, {ast.unparse(node.left)})")
        return node

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.stmt:
        self.generic_visit(node)
        node.annotation = self.c_type(node.annotation)
        return node

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.stmt:
        self.generic_visit(node)
        for position, member in enumerate(node.body):
            if isinstance(member, ast.AnnAssign):
                name, c_type = ast.unparse(member.target), ast.unparse(member.annotation)
                # Make public attributes readable from Python, except buffer views, whose types contain brackets.
                if not name.startswith("_") and "[" not in c_type:
                    node.body[position] = ast.parse(
                        f"{name} = cython.declare({c_type}, visibility='public')"
                    ).body[0]
        node.decorator_list = [_expression("cython.final"), _expression("cython.cclass")]
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.stmt:
        # Local variables without an annotation are declared as 64-bit integers.
        declared = {argument.arg for argument in node.args.args}
        declared |= {
            ast.unparse(child.target) for child in ast.walk(node) if isinstance(child, ast.AnnAssign)
        }
        assigned = {
            child.id
            for child in ast.walk(node)
            if isinstance(child, ast.Name) and isinstance(child.ctx, ast.Store)
        }
        body = [self.visit(statement) for statement in node.body[ast.get_docstring(node) is not None :]]
        integers = [ast.parse(f"{name}: cython.longlong").body[0] for name in sorted(assigned - declared)]
        node.body = integers + body
        for argument in node.args.args:
            argument.annotation = None if argument.arg == "self" else self.c_type(argument.annotation)
        returns_nothing = isinstance(node.returns, ast.Constant)
        if node.name == "__init__":
            node.returns = None
            return node
        # Return an integer instead of `void`: an exception is then detected by a comparison rather than by a call.
        node.returns = _expression("cython.int") if returns_nothing else self.c_type(node.returns)
        if returns_nothing:
            for child in ast.walk(node):
                if isinstance(child, ast.Return):
                    child.value = ast.Constant(0)
        # A private function is callable only from C (cfunc), and a public one also from Python (ccall).
        decorators = ["cython.cfunc" if node.name.startswith("_") else "cython.ccall"]
        if ast.unparse(node.returns) in {"cython.int", "cython.bint"}:
            decorators.append("cython.exceptval(-1, check=False)")
        elif ast.unparse(node.returns) == "cython.longlong":  # -1, the default, is a common result
            decorators.append("cython.exceptval(-2147483647, check=True)")
        if node.name in _INLINED:
            decorators.append("cython.inline")
        node.decorator_list = list(map(_expression, decorators))
        return node


def translate(folder: Path, modules: Sequence[str]) -> Iterator[str]:
    """Yield the top-level statements of the extension.

    Raises:
        ValueError: two kernel modules define the same name.
    """
    constants: dict[str, dict[str, int]] = {}
    classes: set[str] = set()
    defined: set[str] = set()
    yield "import cython"
    yield "from cython.cimports.cpython.exc import PyErr_CheckSignals"
    for module in modules:
        module_constants = constants[f"{_PACKAGE}.{module}"] = {}
        statements = ast.parse((folder / f"{module}.py").read_text(encoding="utf-8")).body
        classes |= {node.name for node in statements if isinstance(node, ast.ClassDef)}
        for node in statements:
            if isinstance(node, ast.ImportFrom) and node.module in constants:
                imported = constants[node.module]
                module_constants |= {
                    name.asname or name.name: imported[name.name]
                    for name in node.names
                    if name.name in imported
                }
            elif isinstance(node, ast.ImportFrom) and node.module not in {_PACKAGE, "__future__", "typing"}:
                yield ast.unparse(node)
            elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]).isupper():
                exec(ast.unparse(node), {}, module_constants)  # noqa: S102 - a constant of our own source
            elif isinstance(node, ast.FunctionDef | ast.ClassDef) and node.name != "_handle_signals":
                if node.name in defined:
                    raise ValueError(
                        f"{module}.py defines {node.name}, as another kernel module does: rename it"
                    )
                defined.add(node.name)
                yield ast.unparse(
                    ast.fix_missing_locations(_Translator(module_constants, classes).visit(node))
                )


def build(target: Path, flags: Sequence[str] = ()) -> None:
    """Compile the kernels beside this file into an extension module in the target directory."""
    from Cython.Build import cythonize  # noqa: PLC0415 - only a build environment has these
    from setuptools import Extension  # noqa: PLC0415
    from setuptools.errors import CompileError  # noqa: PLC0415

    folder = Path(__file__).parent
    package = runpy.run_path(str(folder / "__init__.py"))
    name, digest = package["EXTENSION"], package["source_digest"](folder)
    with tempfile.TemporaryDirectory() as scratch:
        source = Path(scratch) / f"{name}.py"
        statements = [*translate(folder, package["MODULES"]), f"SOURCE_DIGEST = {digest!r}"]
        source.write_text("\n\n".join(statements) + "\n", encoding="utf-8")
        extension = Extension(
            name,
            [str(source)],
            define_macros=[("Py_LIMITED_API", "0x030B0000")] if HAS_STABLE_ABI else [],
            py_limited_api=HAS_STABLE_ABI,
        )
        (module,) = cythonize([extension], compiler_directives=_DIRECTIVES, quiet=True)  # type: ignore[no-untyped-call]
        _simplify(Path(module.sources[0]))
        try:
            _compile(module, [*_FLAGS, *_GCC_FLAGS, *flags], target, scratch)
        except CompileError:
            _compile(module, [*_FLAGS, *flags], target, scratch)


def _simplify(c_file: Path) -> None:
    text = c_file.read_text(encoding="utf-8")
    for pattern, replacement in _C_REPLACEMENTS.items():
        text = re.sub(pattern, replacement, text)
    c_file.write_text(text, encoding="utf-8")


def _compile(extension: Any, flags: list[str], target: Path, scratch: str) -> None:
    """Compile and link the C source of a setuptools extension with these flags."""
    from setuptools import Distribution  # noqa: PLC0415 - only a build environment has it

    extension.extra_compile_args = extension.extra_link_args = flags
    arguments = ["--quiet", "build_ext", "--build-lib", str(target), "--build-temp", scratch]
    distribution = Distribution({"ext_modules": [extension], "script_args": arguments})
    distribution.parse_command_line()
    distribution.run_commands()


if __name__ == "__main__":
    gc.disable()  # Cython keeps nearly all that it allocates
    build(Path(sys.argv[1]), sys.argv[2:])
