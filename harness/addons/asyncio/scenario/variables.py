"""Records each new value of the watched variables, for the timeline of a failing seed.

`sys.settrace` calls the recorder for each line of the user's files that names a watched variable. This cannot change
the run: time is virtual, and no user code is called except `__repr__`.

The watched variables are those that the user names, and those on the line where the seed failed. A variable is matched
by its last name: `balance` matches a local `balance` and `self.balance`.

A bare local name of the failing line, such as `result`, is too common to watch everywhere. It is watched only in that
function, and wherever else it refers to the same list or dict. Each of its distinct values is recorded only once per
call, so that a polling loop adds nothing.
"""

from __future__ import annotations

import ast
import asyncio
import functools
import inspect
import linecache
import re
import reprlib
import sys
import threading
import time
import types
import weakref
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file
from splitbrain.harness.definition.config.credentials.masking import mask

CHANGES_MAX = 20_000
FRAMES_MAX = 4  # innermost frames that a `Location` shows
RECORD_S = 10.0  # of CPU time, after which recording stops
CALLS_PER_CLOCK_CHECK = 1000
VALUE_MAX = 120  # characters of a formatted value
ITEMS_MAX = 30  # items of a formatted container
TEST_TASK = "ScenarioFaults.run_test"  # the coroutine whose task gets no label
NOTHING = object()  # the value of a variable or attribute that cannot be read
_NO_FRAME = 0  # in place of a frame's `id`, for a variable that is not local
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")
_IMMUTABLE = (int, float, complex, str, bytes, bool, type(None), tuple, frozenset)

Names = tuple[str, ...]  # the parts of a dotted expression


class WatchList(NamedTuple):
    """The variables to watch.

    Attributes:
        everywhere: names that are watched in all user code.
        here: names that are watched in one function.
        path, line: a line of that function.
    """

    everywhere: Collection[str] = ()
    here: Collection[str] = ()
    path: str = ""
    line: int = 0

    def __bool__(self) -> bool:
        return bool(self.everywhere or self.here)


class Change(NamedTuple):
    """A new value of a variable.

    Attributes:
        text, location: such as "self.balance = 3" and "bank.py:12".
        after: the number of other events of the timeline that came before it.
    """

    time_us: int
    host: str
    task: _Label
    text: str
    location: str
    after: int


class _Label:
    """The name of a task: its function, with a number if several tasks run that function."""

    def __init__(self, name: str, count: Counter[str]) -> None:
        count[name] += 1
        self._name, self._number, self._task_counts = name, count[name], count

    def __str__(self) -> str:
        return f"{self._name}#{self._number}" if self._task_counts[self._name] > 1 else self._name


class VariableRecorder:
    """A context manager that records the changes of the watched variables.

    `now` returns the virtual time in microseconds, the running host, and the number of events in the timeline so far.

    Attributes:
        changes: in order, at most `CHANGES_MAX`.
        is_complete: no limit was reached.
    """

    def __init__(self, watched: WatchList, now: Callable[[], tuple[int, str, int]]) -> None:
        self.changes: list[Change] = []
        self.is_complete = True
        self._watched = watched
        self._now = now
        self._deadline_s = 0.0
        self._calls = 0
        # By `id` of a code object: the object, which keeps the id unique, and the result of `_watched_lines`.
        self._lines_by_code: dict[int, tuple[types.CodeType, Mapping[int, list[Names]] | None]] = {}
        # A slot identifies a variable: (frame id, name) for a local, and (`_NO_FRAME`, owner, name) for any other.
        self._last_values: dict[Any, tuple[int, str]] = {}  # by slot: the id and text of its last value
        self._seen_texts: dict[Any, set[str]] = {}  # by slot: the texts of all its values
        self._object_texts: dict[int, str] = {}  # by `id` of a mutable object: its last text
        self._labels: weakref.WeakKeyDictionary[Any, _Label] = weakref.WeakKeyDictionary()
        self._task_counts: Counter[str] = Counter()
        self._no_label = _Label("", Counter())

    def __enter__(self) -> Self:
        self._saved_tracers = sys.gettrace(), threading.gettrace()
        self._deadline_s = time.process_time() + RECORD_S
        threading.settrace(self._trace_call)
        sys.settrace(self._trace_call)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._saved_tracers[0])
        threading.settrace(self._saved_tracers[1])

    # -- trace functions --------------------------------------------------------------------------------------

    def _trace_call(self, frame: types.FrameType, _event: str, _arg: Any) -> Any:
        """Return the line tracer for a function that starts or resumes, or None if it has no watched variable."""
        code = frame.f_code
        cached = self._lines_by_code.get(id(code))
        if cached is None:
            cached = self._lines_by_code[id(code)] = code, self._watched_lines(code)
        _, lines = cached
        if lines is None:
            return None
        self._calls += 1
        is_out_of_time = self._calls % CALLS_PER_CLOCK_CHECK == 0 and time.process_time() > self._deadline_s
        if is_out_of_time or len(self.changes) >= CHANGES_MAX:
            self.is_complete = False
            sys.settrace(None)
            return None
        last_line = frame.f_lineno
        if last_line == code.co_firstlineno:  # the function starts, rather than resumes
            for slot in [slot for slot in self._last_values if slot[0] == id(frame)]:
                del self._last_values[slot]  # left by an earlier frame with the same id
                self._seen_texts.pop(slot, None)

        def trace_line(frame: types.FrameType, _event: str, _arg: Any) -> Any:
            """Inspect the variables of the line that has just finished."""
            nonlocal last_line
            for names in lines.get(last_line, ()):
                self._inspect(frame, names, last_line)
            last_line = frame.f_lineno
            return trace_line

        return trace_line

    def _watched_lines(self, code: types.CodeType) -> Mapping[int, list[Names]] | None:
        """Return the watched expressions on each line of a function, or None if it has none."""
        if not is_user_file(code.co_filename):
            return None
        watched = {*self._watched.everywhere, *self._watched.here}
        if watched.isdisjoint((*code.co_names, *code.co_varnames, *code.co_freevars, *code.co_cellvars)):
            return None  # avoids parsing the source
        by_line = {}
        for number in {number for _, _, number in code.co_lines() if number}:
            if expressions := [
                names for names in _names_in_line(code.co_filename, number) if names[-1] in watched
            ]:
                by_line[number] = expressions
        return by_line or None

    # -- values -----------------------------------------------------------------------------------------------

    def _inspect(self, frame: types.FrameType, names: Names, line: int) -> None:
        """Evaluate a dotted expression, and record a `Change` if it is watched and its text has changed."""
        owner, value = _evaluate(frame, names)
        if (
            value is NOTHING
            or callable(value)
            or isinstance(value, types.ModuleType)
            or _is_simulator_object(value)
        ):
            return
        # Identify the variable by its slot, which is the same wherever the variable is used.
        code = frame.f_code
        if len(names) > 1:  # an attribute
            slot: Any = (_NO_FRAME, id(owner), names[-1])
        elif names[0] in code.co_freevars or names[0] in code.co_cellvars:  # shared with a closure
            slot = (_NO_FRAME, code.co_filename, names[0])
        elif names[0] in frame.f_locals:
            slot = (id(frame), names[0])
        else:  # a global
            slot = (_NO_FRAME, id(frame.f_globals), names[0])
        if not self._is_watched(names[-1], code, value):
            return
        text = shown(value)
        can_change = not isinstance(value, _IMMUTABLE)
        id_before, text_before = self._last_values.get(slot, (0, None))
        # A mutable object can have several names. Unless this variable was rebound, compare with the object's last text
        # under any name, so that one mutation is recorded once.
        is_rebound = text_before is not None and id_before != id(value)
        previous_text = self._object_texts.get(id(value)) if can_change and not is_rebound else text_before
        self._last_values[slot] = id(value), text
        if can_change:
            self._object_texts[id(value)] = text
        if text == previous_text or self._is_repeat(slot, names[-1], text):
            return
        if len(self.changes) >= CHANGES_MAX:
            self.is_complete = False
        else:
            location = f"{Path(code.co_filename).name}:{line}"
            at_us, host, after = self._now()
            self.changes.append(
                Change(at_us, host, self._label(), f"{'.'.join(names)} = {cut(text)}", location, after)
            )

    def _is_repeat(self, slot: Any, name: str, text: str) -> bool:
        """Whether a variable that the user did not ask for has had this value before."""
        if name in self._watched.everywhere:
            return False
        texts = self._seen_texts.setdefault(slot, set())
        is_old = text in texts
        texts.add(text)
        return is_old

    def _is_watched(self, name: str, code: types.CodeType, value: Any) -> bool:
        """Whether a name is watched everywhere or in this function, or refers to a mutable object already recorded."""
        watched = self._watched
        if name in watched.everywhere:
            return True
        if code.co_filename == watched.path:
            first, last = _function_around(watched.path, watched.line)
            if first <= code.co_firstlineno <= last:
                return True
        return not isinstance(value, _IMMUTABLE) and id(value) in self._object_texts

    def _label(self) -> _Label:
        """Return the label of the running task."""
        try:
            task = asyncio.current_task()
        except RuntimeError:  # a thread
            task = None
        if task is None:
            return self._no_label
        if task not in self._labels:
            name = getattr(task.get_coro(), "__qualname__", "task").rpartition("<locals>.")[2]
            self._labels[task] = _Label(name, self._task_counts) if name != TEST_TASK else self._no_label
        return self._labels[task]


@functools.lru_cache(maxsize=1000)
def _parse_file(path: str) -> ast.Module:
    try:
        return ast.parse("".join(linecache.getlines(path)))
    except (SyntaxError, ValueError):  # the file was changed meanwhile
        return ast.Module([], [])


@functools.lru_cache(maxsize=1000)
def _names_in_line(path: str, line: int) -> Sequence[Names]:
    """Return the dotted expressions in the statement at a source line; `a.b.c` gives `a.b.c`, `a.b` and `a`."""
    expressions: dict[Names, None] = {}
    for statement in _statements_around(_parse_file(path), line):
        # The statement without its nested blocks: of an `if`, only the condition.
        header = [
            child
            for child in ast.iter_child_nodes(statement)
            if not isinstance(child, (ast.stmt, ast.excepthandler, ast.match_case))
        ]
        ends = [end for child in header if (end := getattr(child, "end_lineno", None)) is not None]
        if line <= max(ends, default=statement.lineno):
            expressions.update(
                dict.fromkeys(
                    names for child in header for node in ast.walk(child) if (names := _dotted(node))
                )
            )
    return tuple(expressions)


def _statements_around(node: ast.AST, line: int) -> Iterator[ast.stmt]:
    """Yield the statements that contain a line, the outermost first."""
    for child in ast.iter_child_nodes(node):
        if getattr(child, "lineno", line) <= line <= getattr(child, "end_lineno", line):
            if isinstance(child, ast.stmt):
                yield child
            yield from _statements_around(child, line)


def _dotted(node: ast.AST) -> Names:
    """Return the parts of a name or a chain of attributes; an empty tuple for any other node."""
    if isinstance(node, ast.Name):
        return (node.id,)
    if isinstance(node, ast.arg):
        return (node.arg,)
    if isinstance(node, ast.Attribute):
        prefix = _dotted(node.value)
        return (*prefix, node.attr) if prefix else ()
    return ()


@functools.lru_cache(maxsize=1000)
def _function_around(path: str, line: int) -> tuple[int, int]:
    """Return the first and last line of the outermost function that contains a line."""
    for node in ast.walk(_parse_file(path)):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
            if first <= line <= (node.end_lineno or line):
                return first, node.end_lineno or line
    return 0, 0


def _is_simulator_object(value: Any) -> bool:
    return type(value).__module__.startswith("splitbrain.")


def _evaluate(frame: types.FrameType, names: Names) -> tuple[Any, Any]:
    """Evaluate a dotted expression; return the object before its last dot, and the value."""
    values = frame.f_locals
    value = values[names[0]] if names[0] in values else frame.f_globals.get(names[0], NOTHING)
    owner = None
    for name in names[1:]:
        owner, value = value, attribute(value, name)
        if value is NOTHING:
            break
    return owner, value


def attribute(owner: Any, name: str) -> Any:
    """Return an attribute, or `NOTHING`. Properties are not called, since they could have side effects."""
    value = inspect.getattr_static(owner, name, NOTHING)
    if isinstance(value, types.MemberDescriptorType):  # of `__slots__`
        try:
            return value.__get__(owner, type(owner))
        except AttributeError:
            return NOTHING
    return NOTHING if hasattr(type(value), "__get__") else value


class _BoundedRepr(reprlib.Repr):
    """A repr whose cost does not grow with the value."""

    def __init__(self) -> None:
        super().__init__()
        self.maxlevel = 6
        self.maxdict = self.maxlist = self.maxtuple = self.maxset = self.maxfrozenset = self.maxdeque = (
            ITEMS_MAX
        )
        self.maxstring = self.maxlong = self.maxother = VALUE_MAX

    def repr_str(self, x: str, level: int) -> str:
        """Mask secrets before the string is shortened, since a part of a secret would not be recognized."""
        return super().repr_str(mask(x), level)


def shown(value: Any) -> str:
    """Format a value deterministically."""
    text = _ADDRESS.sub("", mask(_bounded_repr.repr(value)))
    is_short = not isinstance(value, (list, dict, set)) or len(value) <= ITEMS_MAX
    return text if is_short else f"{len(value)} items: {text}"


def cut(text: str) -> str:
    """Truncate a value's text to fit a line."""
    return text if len(text) <= VALUE_MAX else f"{text[:VALUE_MAX]}..."


_bounded_repr = _BoundedRepr()


class Location(NamedTuple):
    """The source location of a failure.

    Attributes:
        lines: the user's source lines, and the values that the last one names.
        watched: the variables of that line.
    """

    lines: tuple[str, ...]
    watched: WatchList


def location_of(frames: Sequence[tuple[types.FrameType, int]]) -> Location:
    """Return the location for a stack of frames with their line numbers; the last one failed."""
    lines = []
    for frame, number in frames[-FRAMES_MAX:]:
        path = frame.f_code.co_filename
        lines += [
            f"{_relative(path)}:{number} in {frame.f_code.co_name}",
            f"    {linecache.getline(path, number).strip()}",
        ]
    if not frames:
        return Location((), WatchList())
    frame, line = frames[-1]
    values = dict(_values_in(frame, line))
    lines += [f"    where {name} = {cut(shown(value))}" for name, value in values.items()]
    # An attribute is watched in all user code, and a bare local only in the failing function.
    everywhere = [name.rpartition(".")[2] for name in values if "." in name]
    here = [name for name in values if "." not in name]
    return Location(tuple(lines), WatchList(everywhere, here, frame.f_code.co_filename, line))


def current_location() -> Location:
    """Return the line of user code that is running."""
    frame: types.FrameType | None = sys._getframe(1)  # noqa: SLF001 - `inspect` reads all the files on the way
    while frame is not None and not is_user_file(frame.f_code.co_filename):
        frame = frame.f_back
    return location_of([(frame, frame.f_lineno)] if frame is not None else [])


def location_of_function(function: types.FunctionType) -> Location:
    """Return where a function, such as the condition of `Sim.always`, is defined, and the variables on that line."""
    path, number = function.__code__.co_filename, function.__code__.co_firstlineno
    expressions = _names_in_line(path, number)
    watched = WatchList(
        [parts[-1] for parts in expressions if len(parts) > 1],
        [parts[0] for parts in expressions if len(parts) == 1],
        path,
        number,
    )
    return Location(
        (f"{_relative(path)}:{number}", f"    {linecache.getline(path, number).strip()}"), watched
    )


def _relative(path: str) -> str:
    try:
        return str(Path(path).relative_to(Path.cwd()))
    except ValueError:
        return path


def _values_in(frame: types.FrameType, line: int) -> Iterator[tuple[str, Any]]:
    """Yield the name and value of each local variable or attribute on a line; of `a` and `a.b`, only the longer."""
    values = {}
    for names in _names_in_line(frame.f_code.co_filename, line):
        if names[0] in frame.f_locals:
            _, value = _evaluate(frame, names)
            if value is not NOTHING and not callable(value) and not isinstance(value, types.ModuleType):
                values[names] = value
    for names, value in values.items():
        is_prefix_of_another = any(other != names and other[: len(names)] == names for other in values)
        if not is_prefix_of_another:
            yield ".".join(names), value
